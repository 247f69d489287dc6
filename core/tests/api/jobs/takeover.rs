//! Tests run-once jobs that wait in their queue for longer than their ticket's TTL: takeovers, growing TTLs and slow
//! sends. Time is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.
//! In a takeover, a job with an expired ticket takes the lock from a queued duplicate, which is then displaced.
//! The expiry record counts how many of a job's tickets have expired, and determines the next ticket's TTL.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::testing::config::Settings;
use quorlock::testing::protocol::{Command, ExpiryAction};
use quorlock::{
    AcquireOptions, Client, ErrorKind, Guard, Once, PublishOptions, Result, Ticket, TicketState,
};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The default TTLs of a lock and of a run-once ticket.
const TTL: Duration = Duration::from_secs(10);
const TICKET_TTL: Duration = Duration::from_secs(600);

fn payment(client: &Client) -> Once {
    client.once("payment", Duration::from_secs(30 * 24 * 60 * 60))
}

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

async fn publish_with(client: &Client, options: PublishOptions) -> Ticket {
    let published = payment(client).publish(options, keep).await;
    published.expect("no faults").expect("the lock is free")
}

async fn publish(client: &Client) -> Ticket {
    publish_with(client, PublishOptions::new()).await
}

/// Publishes a job, and waits until its ticket has expired.
async fn expired_ticket(client: &Client) -> Ticket {
    let ticket = publish(client).await;
    sleep(ticket.ttl() + SECOND).await;
    ticket
}

/// Publishes a job whose send takes `duration`.
fn publish_slowly(client: &Client, duration: Duration) -> impl Future<Output = Ticket> + use<> {
    let payment = payment(client);
    let sending = tokio::spawn(async move {
        let send = async move |ticket| {
            sleep(duration).await;
            keep(ticket).await
        };
        payment.publish((), send).await
    });
    async {
        sending
            .await
            .expect("no panic")
            .expect("sent")
            .expect("free")
    }
}

/// Adopts as the queue adapters do: with `relock`, and without a wait.
async fn deliver(client: &Client, ticket: &Ticket) -> Result<Guard> {
    let options = AcquireOptions::new().relock(true).wait(Duration::ZERO);
    client.adopt_with(ticket, options).await
}

#[track_caller]
fn assert_state(adopted: Result<Guard>, state: TicketState) {
    let error = adopted.expect_err("the job must not run");
    assert_eq!(error.ticket_state(), Some(state), "{error}");
}

#[track_caller]
fn assert_contended(adopted: Result<Guard>) {
    let error = adopted.expect_err("the lock is held");
    assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
}

/// Returns the TTLs in minutes of `count` tickets that expire one after another.
async fn ttls_in_a_paused_queue(
    client: &Client,
    options: PublishOptions,
    count: usize,
) -> Vec<u64> {
    let mut minutes = Vec::new();
    for _ in 0..count {
        let ticket = publish_with(client, options.clone()).await;
        minutes.push(ticket.ttl().as_secs() / 60);
        sleep(ticket.ttl() + SECOND).await;
    }
    minutes
}

#[tokio::test(start_paused = true)]
async fn job_with_an_expired_ticket_takes_over_the_lock_and_its_duplicate_is_skipped() {
    let client = Servers::start().healthy_client();
    let first = expired_ticket(&client).await;
    let second = publish(&client).await;
    assert_state(client.adopt(&first).await, TicketState::Expired);

    let guard = deliver(&client, &first).await.expect("takes over");
    assert!(!guard.is_adopted() && guard.remaining() <= TTL);
    assert!(guard.fencing_token() > second.fencing_token());
    assert_state(deliver(&client, &first).await, TicketState::Adopted);
    assert_state(deliver(&client, &second).await, TicketState::Adopted);

    guard.complete().await.expect("no faults");
    assert_state(deliver(&client, &second).await, TicketState::Spent);
    assert_state(client.adopt(&second).await, TicketState::Spent);
}

#[tokio::test(start_paused = true)]
async fn displaced_job_is_skipped_even_after_the_completion_record_expires() {
    let client = Servers::start().healthy_client();
    let payment = client.once("payment", SECOND);
    let publish = async || {
        payment
            .publish((), keep)
            .await
            .expect("sent")
            .expect("free")
    };
    let first = publish().await;
    sleep(TICKET_TTL + SECOND).await;
    let second = publish().await;
    let guard = deliver(&client, &first).await.expect("takes over");
    guard.complete().await.expect("no faults");
    sleep(TICKET_TTL).await;
    assert_state(deliver(&client, &second).await, TicketState::Spent);
}

#[tokio::test(start_paused = true)]
async fn displaced_job_runs_without_relock_if_the_first_job_fails() {
    let client = Servers::start().healthy_client();
    let first = expired_ticket(&client).await;
    let second = publish(&client).await;
    drop(deliver(&client, &first).await.expect("takes over"));

    let other = client.mutex("payment").acquire(()).await.expect("free");
    let started = Instant::now();
    assert_state(client.adopt(&second).await, TicketState::Adopted);
    assert!(started.elapsed() < SECOND);
    other.release().await.expect("no faults");

    let guard = client.adopt(&second).await.expect("it has time left");
    guard.start_abandon().await.expect("no faults");
    assert_state(client.adopt(&second).await, TicketState::Expired);
}

#[tokio::test(start_paused = true)]
async fn job_displaced_just_before_its_ticket_expires_can_still_run_a_minute_later() {
    let client = Servers::start().healthy_client();
    let first = expired_ticket(&client).await;
    let second = publish(&client).await;
    sleep(second.ttl() - SECOND).await;
    drop(deliver(&client, &first).await.expect("takes over"));
    sleep(MINUTE).await;
    let guard = client.adopt(&second).await.expect("it was displaced");
    assert!(!guard.is_adopted());
}

#[tokio::test(start_paused = true)]
async fn duplicate_job_is_rejected_during_a_backoff_and_runs_if_the_retry_fails() {
    for retry_options in [
        PublishOptions::new().retry(true).delay(MINUTE),
        PublishOptions::new().delay(MINUTE),
    ] {
        let client = Servers::start().healthy_client();
        let (first, copy) = (expired_ticket(&client).await, expired_ticket(&client).await);
        let second = publish(&client).await;
        let guard = deliver(&client, &first).await.expect("takes over");
        let retry = guard.publish(retry_options, keep).await.expect("sent");

        assert_state(deliver(&client, &first).await, TicketState::Adopted);
        assert_state(deliver(&client, &second).await, TicketState::Adopted);
        assert_contended(deliver(&client, &copy).await);
        drop(client.adopt(&retry).await.expect("it has kept the lock"));
        drop(deliver(&client, &second).await.expect("the retry failed"));
    }
}

#[tokio::test(start_paused = true)]
async fn copy_is_delayed_until_just_after_the_retry_is_due_and_runs_after_a_lost_retry_has_expired()
{
    let client = Servers::start().client(|node, _| match node {
        0 => Delivery::Stalled,
        _ => Delivery::Normal,
    });
    let delay = async || {
        client
            .start_copy_delay("payment", None)
            .await
            .expect("open")
    };
    let copy = expired_ticket(&client).await;
    let queued = publish(&client).await;
    assert_eq!(delay().await, Duration::ZERO);
    let guard = client.adopt(&queued).await.expect("valid");
    assert_eq!(delay().await, Duration::ZERO);
    let options = PublishOptions::new().retry(true).delay(3 * MINUTE);
    guard.publish(options, keep).await.expect("sent");

    sleep(MINUTE).await;
    let left = delay().await;
    assert!(left > 2 * MINUTE + SECOND && left <= 2 * (MINUTE + SECOND));
    sleep(left).await;
    assert_eq!(delay().await, Duration::ZERO);
    assert_contended(deliver(&client, &copy).await);
    sleep(TICKET_TTL).await;
    drop(deliver(&client, &copy).await.expect("the lock is free"));
}

#[tokio::test(start_paused = true)]
async fn copy_delay_does_not_wait_for_a_hung_node() {
    let servers = Servers::start();
    let settings = Settings {
        node_timeout: Some(SECOND),
        ..Settings::default()
    };
    let worker = servers.client_with(settings, |node, _| match node {
        0 => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let delay = async || {
        let start = Instant::now();
        let left = worker
            .start_copy_delay("payment", None)
            .await
            .expect("open");
        assert!(start.elapsed() < SECOND / 10, "{:?}", start.elapsed());
        left
    };
    let client = servers.healthy_client();
    // A queued job has no backoff mark, and a running job has no ticket note.
    let queued = publish(&client).await;
    assert_eq!(delay().await, Duration::ZERO);
    let guard = client.adopt(&queued).await.expect("valid");
    assert_eq!(delay().await, Duration::ZERO);
    let options = PublishOptions::new().retry(true).delay(MINUTE);
    guard.publish(options, keep).await.expect("sent");
    assert!(delay().await > MINUTE);
}

#[tokio::test(start_paused = true)]
async fn delayed_copy_finds_the_completion_record_of_a_retry_that_ran_early() {
    let client = Servers::start().healthy_client();
    let payment = client.once("payment", MINUTE);
    let first = payment.publish((), keep).await.expect("sent");
    let guard = client.adopt(&first.expect("free")).await.expect("valid");
    let options = PublishOptions::new().retry(true).delay(5 * MINUTE);
    let retry = guard.publish(options, keep).await.expect("sent");
    let delay = client
        .start_copy_delay("payment", None)
        .await
        .expect("open");

    let guard = client.adopt(&retry).await.expect("valid");
    guard.complete().await.expect("no faults");
    sleep(delay).await;
    assert!(!delay.is_zero() && payment.is_done().await.expect("no faults"));
}

#[tokio::test(start_paused = true)]
async fn takeover_fails_if_the_holder_is_running_or_either_ticket_is_not_run_once() {
    let client = Servers::start().healthy_client();
    let first = expired_ticket(&client).await;
    let running = client.adopt(&publish(&client).await).await.expect("valid");
    assert_contended(deliver(&client, &first).await);
    running.extend().await.expect("still held");
    running.start_abandon().await.expect("no faults");

    let other_work = client.mutex("payment").publish((), keep).await;
    let other_work = other_work.expect("no faults").expect("free");
    assert_contended(deliver(&client, &first).await);
    sleep(other_work.ttl() + SECOND).await;

    let queued = publish(&client).await;
    assert_contended(deliver(&client, &other_work).await);
    assert!(client.adopt(&queued).await.expect("valid").is_adopted());
}

#[tokio::test(start_paused = true)]
async fn worker_takes_over_only_after_the_publisher_has_sent_its_job() {
    let servers = Servers::start();
    let (publisher, worker) = (servers.healthy_client(), servers.healthy_client());
    let first = expired_ticket(&publisher).await;
    let _sending = publish_slowly(&publisher, 2 * SECOND);
    sleep(SECOND).await;

    let started = Instant::now();
    drop(deliver(&worker, &first).await.expect("takes over"));
    assert!(started.elapsed() >= SECOND && started.elapsed() < 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn waiting_worker_takes_over_a_job_that_is_queued_during_its_wait() {
    let servers = Servers::start();
    let (publisher, worker) = (servers.healthy_client(), servers.healthy_client());
    let first = expired_ticket(&publisher).await;
    let holder = payment(&publisher)
        .begin(())
        .await
        .expect("free")
        .expect("not done");
    let started = Instant::now();
    let publishing = async {
        sleep(SECOND).await;
        holder.publish((), keep).await
    };
    let waiting = worker.adopt_with(&first, AcquireOptions::new().relock(true));
    let (published, guard) = tokio::join!(publishing, waiting);
    published.expect("sent");
    drop(guard.expect("takes over"));
    assert!(started.elapsed() < 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn takeover_succeeds_if_a_job_is_queued_after_the_worker_saw_a_stale_key_on_one_node() {
    let servers = Servers::start();
    let publisher = servers.healthy_client();
    let first = expired_ticket(&publisher).await;
    let other = servers.client(|node, command| match (node, command) {
        (0, Command::Release(_)) => Delivery::Lost,
        _ => Delivery::Normal,
    });
    drop(other.mutex("payment").acquire(()).await.expect("free"));
    sleep(SECOND).await;

    let worker = servers.client(|_, command| match command {
        Command::Adopt { .. } => Delivery::LateReply(SECOND / 5),
        _ => Delivery::Normal,
    });
    let publishing = async {
        sleep(SECOND / 100).await;
        publish(&publisher).await
    };
    let (_, guard) = tokio::join!(publishing, deliver(&worker, &first));
    drop(guard.expect("takes over"));
}

#[tokio::test(start_paused = true)]
async fn key_of_an_abandoned_ticket_is_deleted_when_its_node_becomes_reachable_again() {
    let servers = Servers::start();
    let without = |down, until: Duration| {
        let returns_at = Instant::now() + until;
        servers.client(
            move |node, _| match node == down && Instant::now() < returns_at {
                true => Delivery::Stalled,
                false => Delivery::Normal,
            },
        )
    };
    let ticket = publish(&without(0, 60 * MINUTE)).await;
    let worker = without(1, MINUTE / 2);
    drop(worker.adopt(&ticket).await.expect("a majority responds"));
    sleep(MINUTE).await;
    let locks = servers.each_store(|store, now| store.dump(now).len());
    assert_eq!(locks, [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn job_runs_while_a_ticket_is_on_one_of_two_reachable_nodes() {
    for is_own_ticket in [true, false] {
        let servers = Servers::start();
        let without = |down| {
            servers.client(move |node, _| match node == down {
                true => Delivery::Stalled,
                false => Delivery::Normal,
            })
        };
        let (publisher, worker) = (without(0), without(1));
        let first = expired_ticket(&publisher).await;
        let second = publish(&publisher).await;
        let adopted = match is_own_ticket {
            true => worker.adopt(&second).await,
            false => deliver(&worker, &first).await,
        };
        let guard = adopted.expect("a majority is reachable");
        guard.complete().await.expect("no faults");
        assert_state(deliver(&publisher, &second).await, TicketState::Spent);
    }
}

#[tokio::test(start_paused = true)]
async fn default_ticket_ttl_doubles_after_each_expiry_up_to_a_day_and_expiries_are_counted() {
    let client = Servers::start().healthy_client();
    let minutes = ttls_in_a_paused_queue(&client, PublishOptions::new(), 10).await;
    assert_eq!(minutes, [10, 20, 40, 80, 160, 320, 640, 1280, 1440, 1440]);
    assert_eq!(client.stats().expect("client is open").tickets_expired, 9);
}

#[tokio::test(start_paused = true)]
async fn explicit_ticket_ttl_grows_only_up_to_the_maximum() {
    for (explicit, max, expected) in [
        (Some(1), None, [1, 1, 1, 1]),
        (Some(1), Some(5), [1, 2, 4, 5]),
        (Some(7), Some(5), [7, 7, 7, 7]),
        (None, Some(25), [10, 20, 25, 25]),
        (None, Some(5), [5, 5, 5, 5]),
    ] {
        let settings = Settings {
            ticket_ttl_max: max.map(|max| MINUTE * max),
            ..Settings::default()
        };
        let client = Servers::start().client_with(settings, |_, _| Delivery::Normal);
        let options = explicit.map_or_else(PublishOptions::new, |ttl| {
            PublishOptions::new().ticket_ttl(MINUTE * ttl)
        });
        assert_eq!(ttls_in_a_paused_queue(&client, options, 4).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn doubled_ticket_ttl_is_reset_only_after_a_job_is_delivered_before_it_expires() {
    let client = Servers::start().healthy_client();
    let first = expired_ticket(&client).await;
    publish(&client).await;
    drop(deliver(&client, &first).await.expect("takes over"));
    let third = publish(&client).await;
    assert_eq!(third.ttl(), 2 * TICKET_TTL);

    drop(deliver(&client, &third).await.expect("valid"));
    sleep(60 * MINUTE).await;
    assert_eq!(publish(&client).await.ttl(), TICKET_TTL);
    assert_eq!(client.stats().expect("client is open").tickets_expired, 1);
}

/// Fails the job of `ticket`, and delivers its retry in time.
async fn start_retry(client: &Client, ticket: &Ticket) -> Guard {
    let guard = deliver(client, ticket).await.expect("the job runs");
    let retry = guard.publish((), keep).await.expect("sent");
    deliver(client, &retry).await.expect("valid")
}

#[tokio::test(start_paused = true)]
async fn retry_keeps_the_doubled_ticket_ttl_until_the_job_completes() {
    for (completes, expected) in [(false, 2 * TICKET_TTL), (true, TICKET_TTL)] {
        let client = Servers::start().healthy_client();
        let first = expired_ticket(&client).await;
        publish(&client).await;
        let guard = start_retry(&client, &first).await;
        if completes {
            guard.complete().await.expect("no faults");
            payment(&client).forget().await.expect("no faults");
        }
        drop(guard);
        assert_eq!(publish(&client).await.ttl(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_retry_without_copies_does_not_count_as_an_expired_ticket() {
    let client = Servers::start().healthy_client();
    drop(start_retry(&client, &publish(&client).await).await);
    sleep(60 * MINUTE).await;
    assert_eq!(publish(&client).await.ttl(), TICKET_TTL);
    assert_eq!(client.stats().expect("client is open").tickets_expired, 0);
}

#[tokio::test(start_paused = true)]
async fn ticket_ttl_is_not_doubled_after_the_previous_job_completed() {
    for is_late in [true, false] {
        let client = Servers::start().healthy_client();
        let payment = client.once("payment", MINUTE);
        let send = async |ticket: Ticket| {
            if !is_late {
                client.adopt(&ticket).await?.complete().await?;
            }
            keep(ticket).await
        };
        let ticket = payment
            .publish((), send)
            .await
            .expect("sent")
            .expect("free");
        sleep(TICKET_TTL + SECOND).await;
        if is_late {
            deliver(&client, &ticket)
                .await
                .expect("free")
                .complete()
                .await
                .expect("no faults");
            sleep(2 * MINUTE).await;
        }
        assert_eq!(publish(&client).await.ttl(), TICKET_TTL);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_read_of_the_expiry_record_resets_the_ttl_of_only_one_ticket() {
    let is_failing = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_failing);
    let client = Servers::start().client(move |_, command| match command {
        Command::Expiries {
            action: ExpiryAction::Read,
            ..
        } if fails.load(Ordering::Relaxed) => Delivery::Stalled,
        _ => Delivery::Normal,
    });
    let mut minutes = Vec::new();
    for round in 0..4 {
        is_failing.store(round == 2, Ordering::Relaxed);
        minutes.push(expired_ticket(&client).await.ttl().as_secs() / 60);
    }
    assert_eq!(minutes, [10, 20, 10, 40]);
}

#[tokio::test(start_paused = true)]
async fn hung_publisher_blocks_its_job_for_one_ttl() {
    let servers = Servers::start();
    let (hung, healthy) = (servers.healthy_client(), servers.healthy_client());
    let started = Instant::now();
    let sending = publish_slowly(&hung, MINUTE);
    sleep(SECOND).await;
    let second = publish(&healthy).await;
    assert!(started.elapsed() < TTL + SECOND);

    // The late job still runs, even in a worker that does not use `relock`.
    let guard = healthy.adopt(&sending.await).await.expect("displaced");
    guard.complete().await.expect("no faults");
    assert_state(healthy.adopt(&second).await, TicketState::Spent);
}

#[tokio::test(start_paused = true)]
async fn long_job_that_runs_inside_the_send_is_not_counted_as_failed_or_lost() {
    let client = Servers::start().healthy_client();
    let run = async |ticket: Ticket| {
        let guard = client.adopt(&ticket).await?;
        sleep(3 * TTL).await;
        guard.complete().await
    };
    payment(&client).publish((), run).await.expect("no faults");
    let stats = client.stats().expect("client is open");
    assert_eq!((stats.failed, stats.lost), (0, 0));
}
