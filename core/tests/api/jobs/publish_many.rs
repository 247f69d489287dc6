//! Tests `publish_many`: its results, failing rows, concurrent publishers, batches and node faults. Time is virtual.
//!
//! A row is one input of `publish_many`: a lock and the data of its job.

use std::cell::{Cell, RefCell};
use std::future::{pending, ready};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{
    AcquireOptions, BulkPublisher, Client, Error, ErrorKind, JobLock, Once, PublishError,
    PublishOptions, PublishResult, Result, Step, Ticket, blocking,
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
/// The default TTL.
const TTL: Duration = Duration::from_secs(10);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const BATCH: usize = BulkPublisher::BATCH;
/// The number of locks that a call holds for unsent jobs.
const WINDOW: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Status {
    Published,
    Held,
    Done,
    Failed(ErrorKind),
}
use Status::{Done, Failed, Held, Published};

type Call<T> = Result<Vec<PublishResult<T, Error>>, PublishError<T, Error>>;

/// Returns the results of a call, and checks that the call has failed exactly if a row has.
fn all_results<T>(call: Call<T>) -> Vec<PublishResult<T, Error>> {
    let has_failed = call.is_err();
    let results = call.unwrap_or_else(PublishError::into_results);
    let is_failure = |result: &_| matches!(result, PublishResult::Failed(_));
    assert_eq!(has_failed, results.iter().any(is_failure));
    results
}

fn statuses<T>(results: Call<T>) -> Vec<Status> {
    let status = |result| match result {
        PublishResult::Published(_) => Published,
        PublishResult::Held => Held,
        PublishResult::Done => Done,
        PublishResult::Failed(error) => Failed(Error::kind(&error)),
    };
    all_results(results).into_iter().map(status).collect()
}

fn payment(client: &Client, row: usize) -> Once {
    client.once(format!("payment:{row}"), WEEK)
}

fn payments(
    client: &Client,
    rows: impl IntoIterator<Item = usize>,
) -> impl Iterator<Item = (Once, usize)> {
    rows.into_iter().map(|row| (payment(client, row), row))
}

async fn accept<D>(_: Ticket, data: D) -> Result<D> {
    Ok(data)
}

async fn publish(client: &Client, rows: impl IntoIterator<Item = usize>) -> Vec<Status> {
    let jobs = payments(client, rows);
    statuses(client.publish_many(jobs, (), accept).await)
}

/// Starts a call for the first `rows` payments, as a binding does.
fn start_call(client: &Client, rows: u32, window: usize) -> BulkPublisher {
    let publisher = BulkPublisher::new(client).expect("client is open");
    publisher.set_window(window);
    let job = |row| (payment(client, row as usize).into(), PublishOptions::new());
    publisher.add((0..rows).map(|row| (row, Ok(job(row)))));
    publisher.add([]);
    publisher
}

async fn complete(client: &Client, row: usize) {
    let guard = payment(client, row).begin(()).await.expect("free");
    guard.expect("not done").complete().await.expect("held");
}

fn client_without(servers: &Servers, lost: &'static [usize]) -> Client {
    servers.client(|node, _| match lost.contains(&node) {
        true => Delivery::Lost,
        false => Delivery::Normal,
    })
}

fn lock_counts(servers: &Servers) -> [usize; 3] {
    servers.each_store(|store, now| store.dump(now).len())
}

#[tokio::test(start_paused = true)]
async fn publish_many_returns_one_result_per_row_in_input_order() {
    let servers = Servers::start();
    let (client, other) = (servers.healthy_client(), servers.healthy_client());
    publish(&other, [1]).await;
    complete(&other, 2).await;
    let _running = payment(&other, 3).begin(()).await.expect("free");
    let publishing = tokio::spawn(async move {
        // Later rows finish first.
        let send = |_, row: usize| async move {
            sleep(SECOND / (1 + row as u32)).await;
            Ok::<_, Error>(row)
        };
        let jobs: Vec<_> = payments(&client, 0..5).collect();
        client.publish_many(jobs, (), send).await
    });
    let results = publishing.await.expect("no panic").expect("client is open");
    use PublishResult::{Done, Held, Published};
    assert!(
        matches!(results[..], [Published(0), Held, Done, Held, Published(4)]),
        "{results:?}"
    );
    assert_eq!(publish(&other, []).await, []);
}

#[tokio::test(start_paused = true)]
async fn publish_many_publishes_each_lock_type_once_and_then_reports_it_as_held() {
    let client = Servers::start().healthy_client();
    for expected in [Published, Held] {
        let locks: [JobLock; 4] = [
            client.multi(["a", "b"]).into(),
            client.mutex("c").into(),
            client.semaphore("d", 1).into(),
            client.rwlock("e").write().into(),
        ];
        let results = client.publish_many(locks.map(|lock| (lock, ())), (), accept);
        assert_eq!(statuses(results.await), [expected; 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_row_fails_and_the_other_rows_are_published() {
    let servers = Servers::start();
    let (client, other) = (servers.healthy_client(), servers.healthy_client());
    let invalid = Failed(ErrorKind::InvalidArgument);
    let locks = [
        client.once("", WEEK),
        client.once("no retention", Duration::ZERO),
        payment(&other, 0),
        payment(&client, 1),
    ];
    let results = client.publish_many(locks.map(|lock| (lock, ())), (), accept);
    assert_eq!(
        statuses(results.await),
        [invalid, invalid, invalid, Published]
    );

    // A batch without a valid row is not the end of the rows.
    let locks = std::iter::repeat_n(client.once("", WEEK), BATCH).chain([payment(&client, 2)]);
    let results = client.publish_many(locks.map(|lock| (lock, ())), (), accept);
    assert_eq!(statuses(results.await)[BATCH - 1..], [invalid, Published]);
}

#[tokio::test(start_paused = true)]
async fn error_of_a_failed_row_converts_with_the_question_mark_and_shows_no_ticket() {
    type Boxed = Box<dyn std::error::Error + Send + Sync>;
    let client = Servers::start().healthy_client();
    let jobs = |name| [name, ""].map(|name| (client.once(name, WEEK), ()));
    let own = async {
        let send = |ticket, ()| ready(Ok::<_, Error>(ticket));
        Ok::<_, Error>(client.publish_many(jobs("a"), (), send).await?)
    };
    let own = own.await.expect_err("a row is invalid");
    assert_eq!(
        (own.kind(), own.field()),
        (ErrorKind::InvalidArgument, Some("name"))
    );
    let boxed = async {
        let send = |ticket: Ticket, ()| ready(Ok::<_, Boxed>(ticket.encode()));
        Ok::<_, Boxed>(client.publish_many(jobs("b"), (), send).await?)
    };
    let boxed = boxed.await.expect_err("a row is invalid");
    for text in [own.to_string(), boxed.to_string()] {
        assert!(
            text.contains("1 of 2 jobs") && text.contains("must not be empty"),
            "{text}"
        );
    }
    assert!(!format!("{boxed} {boxed:?}").contains("qlt2"));
}

/// Publishes `blocked` rows whose names have a mutex, and then a free row. Returns how many times a lock was inspected.
async fn check_rows_behind_mutexes(blocked: usize) -> usize {
    let mut servers = Servers::start();
    servers.size = 1;
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    let client = servers.client(move |_, command| {
        let is_read = matches!(command, Command::Inspect { .. });
        counter.fetch_add(is_read.into(), Ordering::SeqCst);
        Delivery::Normal
    });
    let editor = servers.healthy_client();
    let mut edits = Vec::new();
    for row in 0..blocked {
        let mutex = editor.mutex(payment(&editor, row).name());
        edits.push(mutex.acquire(()).await.expect("free"));
    }
    let start = Instant::now();
    let send = |_, _| ready(Ok::<_, Error>(start.elapsed().as_secs()));
    let options = PublishOptions::new().acquire(AcquireOptions::new().wait(3 * SECOND));
    let publishing = client.publish_many(payments(&client, 0..=blocked), options, send);
    let releasing = async {
        sleep(SECOND).await;
        drop(edits.remove(0));
    };
    let (results, ()) = tokio::join!(publishing, releasing);
    let all = results
        .as_ref()
        .expect_err("most mutexes stay held")
        .results();
    assert!(matches!(all[0], PublishResult::Published(1)));
    assert!(matches!(all[blocked], PublishResult::Published(0)));
    assert_eq!(
        statuses(results)[1..blocked],
        vec![Failed(ErrorKind::Timeout); blocked - 1]
    );
    assert_eq!(start.elapsed().as_secs(), 3);
    reads.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn window_of_rows_that_wait_for_a_mutex_delays_no_other_row() {
    check_rows_behind_mutexes(WINDOW).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: slow"]
async fn batches_of_rows_that_wait_for_a_mutex_delay_no_other_row_and_poll_less() {
    let reads = check_rows_behind_mutexes(2 * BATCH).await;
    // A single call polls more than 20 times.
    assert!(reads < 10 * 2 * BATCH, "{reads}");
}

#[tokio::test(start_paused = true)]
async fn failing_and_hanging_sends_fail_only_their_rows() {
    let client = Servers::start().healthy_client();
    let start = Instant::now();
    let send = |_, row| async move {
        match row {
            0 => pending().await,
            1 => Err(Error::invalid("broker", "is down")),
            _ => Ok(start.elapsed()),
        }
    };
    let rows = 0..2 * WINDOW;
    let results = client.publish_many(payments(&client, rows), (), send).await;
    assert_eq!(start.elapsed().as_secs(), TTL.as_secs());
    let is_prompt = |result: &_| matches!(result, PublishResult::Published(Duration::ZERO));
    assert!(
        results.as_ref().expect_err("two rows fail").results()[2..]
            .iter()
            .all(is_prompt)
    );
    assert_eq!(
        statuses(results)[..2],
        [ErrorKind::Timeout, ErrorKind::InvalidArgument].map(Failed)
    );
    assert_eq!(publish(&client, 0..3).await, [Published, Published, Held]);
}

#[tokio::test(start_paused = true)]
async fn row_is_not_sent_again_while_its_timed_out_send_is_still_running() {
    let client = Servers::start().healthy_client();
    let first = BulkPublisher::new(&client).expect("client is open");
    first.add([(0, Ok((payment(&client, 0).into(), PublishOptions::new())))]);
    first.add([]);
    let sending = first.start_next().await.expect("client is open").steps;
    assert!(matches!(sending[..], [(0, Step::Send(_))]));
    let overdue = first.start_next().await.expect("client is open").steps;
    assert!(matches!(overdue[..], [(0, Step::Failed(_))]));
    first.close();
    sleep(SECOND).await;

    let timed_out = Failed(ErrorKind::Timeout);
    assert_eq!(publish(&client, 0..2).await, [timed_out, Published]);
    drop(sending);
    first.finish(0);
    assert_eq!(publish(&client, 0..2).await, [Published, Held]);
}

#[tokio::test(start_paused = true)]
async fn unsent_jobs_of_a_dead_publisher_are_published_and_delay_no_other_row() {
    let servers = Servers::start();
    let (dead, client) = (servers.healthy_client(), servers.healthy_client());
    let mut unsent = Vec::new();
    let short = PublishOptions::new().acquire(AcquireOptions::new().ttl(SECOND));
    for row in 0..WINDOW {
        let offering = payment(&dead, row).start_publish(short.clone());
        unsent.push(offering.await.expect("free"));
    }
    let start = Instant::now();
    let send = |_, _| ready(Ok::<_, Error>(start.elapsed().as_secs()));
    let results = client.publish_many(payments(&client, 0..=WINDOW), (), send);
    let sent_at = |result| match result {
        PublishResult::Published(seconds) => seconds,
        other => panic!("{other:?}"),
    };
    let results = results.await.expect("client is open");
    let seconds: Vec<_> = results.into_iter().map(sent_at).collect();
    assert_eq!(seconds[..WINDOW], [1; WINDOW]);
    assert_eq!(seconds[WINDOW], 0);
}

#[tokio::test(start_paused = true)]
async fn two_publishers_with_rows_in_opposite_order_send_each_job_once() {
    let servers = Servers::start();
    let (rows, sent) = (2 * WINDOW + 50, RefCell::new(Vec::new()));
    let run = async |order: Vec<usize>| {
        let client = servers.client(|_, _| Delivery::LateReply(SECOND / 1000));
        let send = |_, row| {
            sent.borrow_mut().push(row);
            async {
                sleep(SECOND / 100).await;
                Ok(())
            }
        };
        statuses(
            client
                .publish_many(payments(&client, order), (), send)
                .await,
        )
    };
    let start = Instant::now();
    let (first, second) = tokio::join!(run((0..rows).collect()), run((0..rows).rev().collect()));
    assert!(start.elapsed() < SECOND);
    for pair in first.into_iter().zip(second.into_iter().rev()) {
        assert!(matches!(pair, (Published, Held) | (Held, Published)));
    }
    assert_eq!(sent.borrow().len(), rows);
}

#[tokio::test(start_paused = true)]
async fn repeated_name_is_sent_again_only_if_the_first_send_fails() {
    let client = Servers::start().healthy_client();
    let mut sends = 0;
    let send = |_, _| {
        sends += 1;
        ready(match sends {
            1 => Err(Error::invalid("broker", "is down")),
            _ => Ok(()),
        })
    };
    let results = client.publish_many(payments(&client, [7; 3]), (), send);
    let results = statuses(results.await);
    for status in [Failed(ErrorKind::InvalidArgument), Published, Held] {
        assert!(results.contains(&status), "{results:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_iterator_is_read_lazily_while_a_held_lock_is_renewed() {
    let mut servers = Servers::start();
    servers.size = 1;
    let client = servers.healthy_client();
    let short = AcquireOptions::new().ttl(SECOND / 2);
    let guard = client.mutex("held").acquire(short).await.expect("free");
    let (read, started, finished) = (Cell::new(0), Cell::new(0), &Cell::new(0));
    let rows = (0..2 * BATCH + 1).inspect(|_| read.set(read.get() + 1));
    let send = |_, _| {
        started.set(started.get() + 1);
        assert!(read.get() - finished.get() <= BATCH + WINDOW);
        assert!(started.get() - finished.get() <= WINDOW);
        async move {
            sleep(SECOND / 4).await;
            finished.set(finished.get() + 1);
            Ok(())
        }
    };
    let results = client.publish_many(payments(&client, rows), (), send).await;
    assert_eq!(statuses(results), [Published; 2 * BATCH + 1]);
    guard.check().expect("renewed");
}

#[tokio::test(start_paused = true)]
async fn cancelled_call_and_closed_client_leave_no_lock_and_no_completion() {
    for closes in [false, true] {
        let servers = Servers::start();
        let client = servers.healthy_client();
        let send = |_, _| pending::<Result<()>>();
        let jobs = payments(&client, 0..WINDOW + 10);
        let mut call = Box::pin(client.publish_many(jobs, (), send));
        timeout(SECOND, &mut call).await.expect_err("sends hang");
        assert_eq!(lock_counts(&servers), [WINDOW; 3]);
        if closes {
            assert!(client.close(SECOND).await.expect("client is open"));
            let error = call.await.expect_err("closed");
            assert_eq!(error.error().kind(), ErrorKind::Closed);
            assert_eq!(
                statuses(Err(error)),
                [Failed(ErrorKind::Closed); WINDOW + 10]
            );
        } else {
            drop(call);
        }
        sleep(SECOND).await;
        assert_eq!(lock_counts(&servers), [0; 3]);
        let next = servers.healthy_client();
        assert_eq!(publish(&next, [0, WINDOW]).await, [Published; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn completion_record_on_one_reachable_node_skips_the_job_and_is_copied_once() {
    let servers = Servers::start();
    complete(&client_without(&servers, &[2]), 0).await;
    publish(&servers.healthy_client(), [1]).await;
    let copies = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&copies);
    let client = servers.client(move |node, command| {
        if node == 2 && matches!(command, Command::MarkDone { .. }) {
            counter.fetch_add(1, Ordering::SeqCst);
        }
        match node {
            0 => Delivery::Lost,
            _ => Delivery::Normal,
        }
    });
    assert_eq!(publish(&client, 0..3).await, [Done, Held, Published]);
    assert_eq!(publish(&client, 0..3).await, [Done, Held, Held]);
    assert_eq!(copies.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn job_is_published_despite_a_stale_lock_key_on_one_of_three_nodes() {
    let servers = Servers::start();
    let holder = servers.client(|node, command| match (node, command) {
        (0, Command::Release(_)) => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let guard = holder.mutex("payment:0").acquire(()).await.expect("free");
    guard.release().await.expect("held");
    assert_eq!(lock_counts(&servers), [1, 0, 0]);
    assert_eq!(publish(&servers.healthy_client(), [0]).await, [Published]);
}

#[tokio::test(start_paused = true)]
async fn each_error_in_an_outage_names_its_own_lock() {
    let servers = Servers::start();
    let client = client_without(&servers, &[0, 1]);
    let jobs = payments(&client, 0..2 * WINDOW);
    let results = all_results(client.publish_many(jobs, (), accept).await);
    for (row, result) in results.iter().enumerate() {
        let PublishResult::Failed(error) = result else {
            panic!("row {row} has not failed");
        };
        assert_eq!(error.resource(), Some(payment(&client, row).name()));
    }
}

#[tokio::test(start_paused = true)]
async fn publish_many_fails_as_fast_for_1024_rows_as_for_one_during_an_outage() {
    let servers = Servers::start();
    let mut seconds = Vec::new();
    for rows in [1, 4 * WINDOW] {
        let (client, start) = (client_without(&servers, &[0, 1]), Instant::now());
        let unavailable = vec![Failed(ErrorKind::QuorumUnavailable); rows];
        assert_eq!(publish(&client, 0..rows).await, unavailable);
        seconds.push(start.elapsed().as_secs());
    }
    assert_eq!(seconds[0], seconds[1]);
}

#[tokio::test(start_paused = true)]
async fn rate_limited_sender_sends_each_job_once_and_gets_only_the_locks_that_it_can_use() {
    // The first `burst` sends are immediate. Without `is_ordered`, the sends poll for their turn.
    for (per_second, burst, ttl, is_ordered) in [
        (20, 0, TTL, true),
        (2, 0, TTL, true),
        (5, 270, TTL, true),
        (20, 50, SECOND, true),
        (20, 0, TTL, false),
    ] {
        let case = format!("{per_second}/s after {burst}, TTL {ttl:?}, ordered: {is_ordered}");
        let mut servers = Servers::start();
        servers.size = 1;
        let (client, start, rows) = (servers.healthy_client(), Instant::now(), 600);
        let (turns, last_backlog, sent) = (&Cell::new(0_u32), &Cell::new(0), &Cell::new(0));
        let next_turn = move || start + SECOND * turns.get().saturating_sub(burst) / per_second;
        let send = |_, row: usize| async move {
            last_backlog.set(row.saturating_sub(sent.get()));
            while !is_ordered && Instant::now() < next_turn() {
                sleep(Duration::from_millis(200 + row as u64 * 37 % 101)).await;
            }
            let turn = next_turn();
            turns.set(turns.get() + 1);
            sleep_until(turn).await;
            sent.set(sent.get() + 1);
            Ok(())
        };
        let options = PublishOptions::new().acquire(AcquireOptions::new().ttl(ttl));
        let results = client.publish_many(payments(&client, 0..rows), options, send);
        assert_eq!(statuses(results.await), vec![Published; rows], "{case}");
        assert!(Instant::now() < next_turn() + SECOND, "{case}");
        let usable = u64::from(per_second) * ttl.as_secs();
        assert!(last_backlog.get() as u64 <= usable * 3 / 4, "{case}");
        assert_eq!(publish(&client, 0..rows).await, vec![Held; rows], "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn call_keeps_its_locks_while_it_waits_behind_another_call_of_the_client() {
    let client = Servers::start().healthy_client();
    let connection = &tokio::sync::Mutex::new(());
    let run = async |delay: Duration, rows: std::ops::Range<usize>| {
        sleep(delay).await;
        let send = |_, _| async move {
            let _turn = connection.lock().await;
            sleep(2 * SECOND).await;
            Ok(())
        };
        statuses(client.publish_many(payments(&client, rows), (), send).await)
    };
    let (first, second) = tokio::join!(run(Duration::ZERO, 0..10), run(SECOND, 10..20));
    assert_eq!([first, second].concat(), [Published; 20]);
    assert_eq!(publish(&client, 0..20).await, [Held; 20]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_and_batching_senders_keep_the_full_window() {
    // Each send waits until `batch` sends have started, and then takes `ms` plus up to `spread_ms`.
    for (batch, ms, spread_ms) in [(1, 9000, 0), (1, 3000, 4000), (WINDOW, 3000, 0)] {
        let mut servers = Servers::start();
        servers.size = 1;
        let (client, start) = (servers.healthy_client(), Instant::now());
        let full = &tokio::sync::Barrier::new(batch);
        let send = |_, row: usize| async move {
            full.wait().await;
            sleep(Duration::from_millis(
                ms + row as u64 * 997 % (spread_ms + 1),
            ))
            .await;
            Ok(())
        };
        let results = client.publish_many(payments(&client, 0..3 * WINDOW), (), send);
        assert_eq!(statuses(results.await), [Published; 3 * WINDOW]);
        assert!(
            start.elapsed().as_secs() <= 3 * (ms + spread_ms) / 1000,
            "{ms} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn latency_spike_does_not_throttle_a_slow_concurrent_sender() {
    let mut servers = Servers::start();
    servers.size = 1;
    let (client, start) = (servers.healthy_client(), Instant::now());
    let send = |_, row: usize| async move {
        let spread_ms = if row < WINDOW { 12_000 } else { 1_500 };
        // One fast send does not show that the sender's latency is low.
        if row > 0 {
            sleep(Duration::from_millis(6_000 + row as u64 * 997 % spread_ms)).await;
        }
        Ok(())
    };
    let results = client.publish_many(payments(&client, 0..5 * WINDOW), (), send);
    assert_eq!(statuses(results.await), [Published; 5 * WINDOW]);
    // With the full window, the spike and four ordinary rounds take up to 48 s.
    assert!(start.elapsed() < 48 * SECOND + TTL, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn failed_sends_neither_extend_the_waiting_sends_nor_shrink_the_window() {
    let mut servers = Servers::start();
    servers.size = 1;
    let (client, start) = (servers.healthy_client(), Instant::now());
    let connection = &tokio::sync::Mutex::new(());
    let send = |_, _| async move {
        let _turn = connection.lock().await;
        sleep(TTL / 2).await;
        Err::<(), _>(Error::invalid("broker", "is down"))
    };
    let failing = client.publish_many(payments(&client, 0..3 * WINDOW), (), send);
    let competing = async {
        sleep(TTL + SECOND).await;
        publish(&servers.healthy_client(), [WINDOW / 2]).await
    };
    let (failed, published) = tokio::join!(failing, competing);
    assert!(statuses(failed).iter().all(|row| matches!(row, Failed(_))));
    assert_eq!(published, [Published]);
    assert!(start.elapsed() < 4 * TTL, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn slow_concurrent_sender_keeps_the_full_window_if_most_sends_fail() {
    let mut servers = Servers::start();
    servers.size = 1;
    let (client, start) = (servers.healthy_client(), Instant::now());
    let send = |_, row: usize| async move {
        sleep(3 * SECOND).await;
        match row % 10 {
            0 => Ok(()),
            _ => Err(Error::invalid("job", "was rejected")),
        }
    };
    let results = client.publish_many(payments(&client, 0..3 * WINDOW), (), send);
    assert_eq!(statuses(results.await).len(), 3 * WINDOW);
    assert!(start.elapsed() < TTL, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn hung_send_loses_its_lock_while_other_sends_continue() {
    for (duration, limit) in [(SECOND, TTL), (3 * SECOND, 4 * TTL)] {
        let servers = Servers::start();
        let (client, start) = (servers.healthy_client(), Instant::now());
        let publisher = start_call(&client, 50, 2);
        let mut hung = Vec::new();
        while hung.len() < 2 {
            for step in publisher.start_next().await.expect("client is open").steps {
                match step {
                    (0, step) => hung.push(step),
                    (number, Step::Send(guard)) => {
                        sleep(duration).await;
                        guard.start_confirm_sent().await.expect("no faults");
                        publisher.finish(number);
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(publish(&servers.healthy_client(), [0]).await, [Published]);
        assert!(start.elapsed() <= limit + 2 * duration, "{duration:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_caller_gets_no_more_locks_after_its_sends_time_out() {
    let client = Servers::start().healthy_client();
    let publisher = start_call(&client, 20, 2);
    for expected in [2, 4] {
        sleep(3 * TTL).await;
        assert_eq!(client.stats().expect("client is open").acquired, expected);
        publisher.start_next().await.expect("client is open");
    }
}

#[tokio::test(start_paused = true)]
async fn rows_without_a_quorum_fail_concurrently_and_the_other_rows_keep_to_the_window() {
    let servers = Servers::start();
    // These rows are then held on one reachable node, and free on the other.
    let queued = (0..200).filter(|row| row % 10 != 9);
    publish(&client_without(&servers, &[0]), queued).await;
    let (client, start) = (client_without(&servers, &[1]), Instant::now());
    assert_eq!(
        publish(&client, [0]).await,
        [Failed(ErrorKind::QuorumUnavailable)]
    );
    let (one_row, publisher) = (start.elapsed(), start_call(&client, 200, 1));
    let (mut failed, mut sent) = (0, 0);
    while (failed, sent) != (180, 20) {
        let steps = publisher.start_next().await.expect("client is open").steps;
        assert!(!steps.is_empty(), "{failed} failed, {sent} sent");
        let sent_before = sent;
        for (number, step) in steps {
            if let Step::Send(_) = step {
                sent += 1;
                publisher.finish(number);
            } else if let Step::Failed(_) = step {
                failed += 1;
                assert!(start.elapsed() < 10 * one_row);
            }
        }
        assert!(sent - sent_before <= 1);
    }
}

#[test]
fn blocking_call_sends_concurrently_and_returns_each_result() {
    let client = blocking::Client::connect(["memory://publishing-many"]).expect("valid");
    let done = client.once("done", WEEK).begin(()).expect("free");
    done.expect("not done").complete().expect("held");
    let jobs = || ["first", "", "done", "rejected"].map(|name| (client.once(name, WEEK), name));
    let both = Barrier::new(2);
    let results = client.publish_many(jobs(), (), |_, name| {
        both.wait();
        match name {
            "first" => Ok(()),
            _ => Err(Error::invalid("broker", "is down")),
        }
    });
    let invalid = Failed(ErrorKind::InvalidArgument);
    assert_eq!(statuses(results), [Published, invalid, Done, invalid]);
    let results = client.publish_many(jobs(), (), |_, _| Ok(()));
    assert_eq!(statuses(results), [Held, invalid, Done, Published]);
}
