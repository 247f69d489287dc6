//! Tests the pause of a run-once job that keeps killing its workers. Time is virtual.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{
    AcquireOptions, BreakOptions, BreakOutcome, Client, Error, ErrorKind, Guard, PublishOptions,
    Ticket,
};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

fn adapter() -> AcquireOptions {
    AcquireOptions::new().obeying_pause(true)
}

async fn publish(client: &Client) -> Option<Ticket> {
    let send = async |ticket| Ok::<_, Error>(ticket);
    let published = client.once("payment", WEEK).publish((), send).await;
    published.expect("no faults")
}

/// Starts the job. Returns `None` if it is held or paused.
async fn deliver(client: &Client, ticket: &Ticket, options: AcquireOptions) -> Option<Guard> {
    match client.start_job(ticket, options).await {
        Err(error) if error.kind() == ErrorKind::Contended => None,
        started => Some(started.expect("no faults").expect("not done")),
    }
}

/// Starts the job on a worker that then loses all of its commands. Returns false if the job did not start.
async fn crash(servers: &Servers, ticket: &Ticket, options: AcquireOptions) -> bool {
    let is_dead = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_dead);
    let worker = servers.client(move |_, _| match flag.load(Ordering::Relaxed) {
        true => Delivery::Lost,
        false => Delivery::Normal,
    });
    let guard = deliver(&worker, ticket, options).await;
    sleep(SECOND / 10).await;
    is_dead.store(true, Ordering::Relaxed);
    guard.is_some()
}

/// Returns a job whose lock has expired after its last crash.
async fn after_crashes(count: u32, options: AcquireOptions) -> (Servers, Client, Ticket) {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let ticket = publish(&client).await.expect("the lock is free");
    for _ in 0..count {
        assert!(crash(&servers, &ticket, options.clone()).await);
        sleep(TTL).await;
    }
    (servers, client, ticket)
}

async fn pause(client: &Client) -> Option<Duration> {
    client.inspect("payment").await.expect("open").job_pause
}

async fn delay(client: &Client, ticket: &Ticket) -> Duration {
    client
        .start_copy_delay("payment", Some(ticket))
        .await
        .expect("open")
}

#[tokio::test(start_paused = true)]
async fn one_crash_changes_nothing() {
    let (_servers, client, ticket) = after_crashes(1, adapter()).await;
    let copy = publish(&client).await.expect("the lock is free");
    let guard = deliver(&client, &copy, adapter()).await.expect("no pause");
    assert!(deliver(&client, &ticket, adapter()).await.is_none());
    assert_eq!(pause(&client).await, None);
    assert_eq!(delay(&client, &ticket).await, Duration::ZERO);
    guard.start_abandon().await.unwrap();
    assert!(deliver(&client, &ticket, adapter()).await.is_some());
    assert_eq!(client.stats().unwrap().jobs_paused, 0);
}

#[tokio::test(start_paused = true)]
async fn pause_doubles_up_to_ten_minutes_even_on_a_full_server() {
    let (servers, client, ticket) = after_crashes(1, adapter()).await;
    servers.each_store(|store, _| store.set_full(true));
    for doublings in 0..7 {
        let started = Instant::now();
        assert!(crash(&servers, &ticket, adapter()).await);
        sleep(TTL).await;
        sleep(pause(&client).await.expect("paused").saturating_sub(SECOND)).await;
        assert!(!crash(&servers, &ticket, adapter()).await);
        sleep(SECOND).await;
        let expected = (30 << doublings).min(480)..=(50 << doublings).min(600);
        assert!(
            expected.contains(&started.elapsed().as_secs()),
            "{:?}",
            started.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn paused_job_gets_one_copy_which_keeps_its_ticket() {
    let (_servers, client, ticket) = after_crashes(2, adapter()).await;
    let copy = publish(&client).await.expect("no message may exist");
    for message in [&copy, &ticket, &copy] {
        assert!(deliver(&client, message, adapter()).await.is_none());
        assert!(publish(&client).await.is_none());
    }
    assert_eq!(client.stats().unwrap().jobs_paused, 3);
    assert!((19..=30).contains(&delay(&client, &copy).await.as_secs()));
    sleep(TTL * 4).await;
    let guard = deliver(&client, &copy, adapter()).await.expect("no pause");
    assert!(guard.is_adopted());
}

#[tokio::test(start_paused = true)]
async fn delivery_returns_within_the_retention_and_its_tickets_ttl() {
    for (retention, ticket_ttl) in [(TTL, TTL * 60), (WEEK, TTL)] {
        let (_servers, client, _) = after_crashes(2, adapter()).await;
        let options = PublishOptions::new().ticket_ttl(ticket_ttl);
        let send = async |ticket| Ok::<_, Error>(ticket);
        let copy = client
            .once("payment", retention)
            .publish(options, send)
            .await;
        assert_eq!(delay(&client, &copy.unwrap().unwrap()).await, TTL / 2);
    }
}

#[tokio::test(start_paused = true)]
async fn delivery_that_waits_for_a_dead_worker_is_paused() {
    let (servers, client, ticket) = after_crashes(1, adapter()).await;
    let copy = publish(&client).await.expect("the lock is free");
    assert!(crash(&servers, &copy, adapter()).await);
    assert!(
        deliver(&client, &ticket, adapter().wait(TTL * 2))
            .await
            .is_none()
    );
    assert!(pause(&client).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn handle_runs_a_paused_job_and_its_end_resets_the_count() {
    let (servers, client, ticket) = after_crashes(2, adapter()).await;
    let guard = deliver(&client, &ticket, AcquireOptions::new()).await;
    guard.expect("not paused").start_abandon().await.unwrap();
    assert!(crash(&servers, &ticket, adapter()).await);
    sleep(TTL).await;
    assert_eq!(pause(&client).await, None);
}

#[tokio::test(start_paused = true)]
async fn publishers_skip_the_job_within_the_pause_and_keep_queued() {
    for (kept, skipped) in [(TTL * 2, TTL * 2), (TTL * 60, TTL * 5)] {
        let options = AcquireOptions::new().keep_queued(kept);
        let (_servers, client, _) = after_crashes(1, options.clone()).await;
        assert!(publish(&client).await.is_some());
        let (_servers, client, _) = after_crashes(2, options).await;
        assert!(publish(&client).await.is_none());
        assert_eq!(client.stats().unwrap().jobs_paused, 1);
        sleep(skipped.saturating_sub(TTL)).await;
        assert!(publish(&client).await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn crashes_that_are_ten_minutes_apart_cause_no_pause() {
    let (servers, client, ticket) = after_crashes(1, adapter()).await;
    sleep(TTL * 60).await;
    assert!(crash(&servers, &ticket, adapter()).await);
    sleep(TTL).await;
    assert_eq!(pause(&client).await, None);
}

#[tokio::test(start_paused = true)]
async fn exit_counts_as_a_crash_but_an_explicit_close_does_not() {
    for is_exit in [false, true] {
        let (servers, client, ticket) = after_crashes(1, adapter()).await;
        let worker = servers.healthy_client();
        let _guard = deliver(&worker, &ticket, adapter()).await;
        match is_exit {
            true => worker.start_close_at_exit(SECOND).await.unwrap(),
            false => worker.close(SECOND).await.unwrap(),
        };
        assert_eq!(pause(&client).await.is_some(), is_exit);
    }
}

#[tokio::test(start_paused = true)]
async fn break_ends_the_pause() {
    let (_servers, client, ticket) = after_crashes(2, adapter()).await;
    for outcome in [BreakOutcome::Freed, BreakOutcome::NotHeld] {
        let report = client
            .break_lock("payment", BreakOptions::new("fixed"))
            .await;
        assert_eq!(report.unwrap().outcome, outcome);
    }
    assert!(deliver(&client, &ticket, adapter()).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn healthy_job_takes_two_round_trips_and_never_waits_for_its_record() {
    for is_lost in [false, true] {
        let (servers, _client, ticket) = after_crashes(0, adapter()).await;
        let worker = servers.client(move |_, command| match command {
            Command::Crashes { .. } if is_lost => Delivery::Lost,
            _ => Delivery::LateReply(SECOND / 10),
        });
        worker.inspect("payment").await.unwrap();
        let started = Instant::now();
        let guard = deliver(&worker, &ticket, adapter())
            .await
            .expect("no pause");
        guard.start_end_job(true).await.unwrap();
        assert_eq!(started.elapsed().as_millis() / 100, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn paused_copy_of_a_publisher_that_stored_no_note_can_be_taken_over() {
    let (servers, client, ticket) = after_crashes(2, adapter()).await;
    let publisher = servers.client(|_, command| match command {
        Command::StoreTicketNote { .. } => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let copy = publish(&publisher).await.expect("the lock is free");
    assert!(deliver(&client, &copy, adapter()).await.is_none());
    sleep(TTL * 4).await;
    assert!(deliver(&client, &ticket, adapter()).await.is_some());
}
