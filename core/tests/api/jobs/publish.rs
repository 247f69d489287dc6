//! Tests publishing a job with a lock: the order of send and confirmation, concurrent publishers, retries and run-once
//! tickets. Time is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.
//! Confirmation is the step after a successful send that extends the lock to the ticket's TTL.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{
    AcquireOptions, Client, Error, ErrorKind, Guard, Lock, PublishOptions, Result, Ticket,
    TicketState,
};
use tokio::time::{Instant, sleep, timeout};

use crate::acquire::break_lock::KINDS;
use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
/// The default TTL.
const TTL: Duration = Duration::from_secs(10);
const TICKET_TTL: Duration = Duration::from_secs(600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

fn options() -> PublishOptions {
    PublishOptions::new().ticket_ttl(TICKET_TTL)
}

pub(super) fn lock(client: &Client, kind: &str) -> Lock {
    match kind {
        "mutex" => client.mutex(kind).into_any(),
        "multi" => client.multi([kind, "second"]).into_any(),
        "permit" => client.semaphore(kind, 1).into_any(),
        "read" => client.rwlock(kind).read().into_any(),
        "upgradeable" => client.rwlock(kind).upgradeable().into_any(),
        _ => client.rwlock(kind).write().into_any(),
    }
}

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

async fn publish(client: &Client, kind: &str) -> Option<Ticket> {
    let published = lock(client, kind).publish(options(), keep).await;
    published.expect(kind)
}

async fn publish_once(client: &Client) -> Option<Ticket> {
    let published = client.once("mutex", WEEK).publish((), keep).await;
    published.expect("no faults")
}

fn broker_error() -> Error {
    Error::invalid("broker", "is down")
}

async fn relock(client: &Client, ticket: &Ticket) -> Result<Guard> {
    let options = AcquireOptions::new().relock(true);
    client.adopt_with(ticket, options).await
}

#[track_caller]
fn assert_spent(adopted: Result<Guard>) {
    let error = adopted.expect_err("the job is complete");
    assert_eq!(error.ticket_state(), Some(TicketState::Spent), "{error}");
}

/// Returns the remaining TTL of every lock key on every node.
fn key_ttls(servers: &Servers) -> Vec<Duration> {
    let locks = servers.each_store(|store, now| store.dump(now));
    let ttls = locks.iter().flatten().filter_map(|lock| lock.ttl_ms);
    ttls.map(Duration::from_millis).collect()
}

#[track_caller]
fn assert_keys_expire_within(servers: &Servers, more_than: Duration, at_most: Duration) {
    let ttls = key_ttls(servers);
    let is_in_range = |ttl: &Duration| *ttl > more_than && *ttl <= at_most;
    assert!(ttls.len() >= 3 && ttls.iter().all(is_in_range), "{ttls:?}");
}

/// Returns a client, and a switch that makes all its later requests disappear, as if its process had died.
fn killable_client(servers: &Servers) -> (Client, impl Fn()) {
    let is_dead = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&is_dead);
    let client = servers.client(move |_, _| match is_dead.load(Ordering::SeqCst) {
        true => Delivery::Lost,
        false => Delivery::Normal,
    });
    (client, move || switch.store(true, Ordering::SeqCst))
}

/// Publishes `guard` with a send that reaches the broker and then reports an error. Returns the new ticket.
async fn publish_without_reply(guard: &Guard, options: PublishOptions) -> Ticket {
    let mut sent = None;
    let send = async |ticket| {
        sent = Some(ticket);
        Err::<(), _>(broker_error())
    };
    guard.publish(options, send).await.expect_err("no reply");
    sent.expect("the send ran")
}

#[tokio::test(start_paused = true)]
async fn lock_gets_the_ticket_ttl_only_between_send_and_adoption() {
    for kind in KINDS {
        let servers = Servers::start();
        let client = servers.healthy_client();
        let send = async |ticket| {
            // The lock is renewed during a slow send.
            sleep(3 * TTL).await;
            assert_keys_expire_within(&servers, TTL / 2, TTL);
            keep(ticket).await
        };
        let ticket = lock(&client, kind).publish(options(), send).await;
        let ticket = ticket.expect(kind).expect("free");
        assert_keys_expire_within(&servers, TICKET_TTL - SECOND, TICKET_TTL);
        let worker = servers.client(|_, command| match command {
            Command::Extend { .. } => Delivery::Lost,
            _ => Delivery::Normal,
        });
        let _guard = worker.adopt(&ticket).await.expect(kind);
        assert_keys_expire_within(&servers, TTL - SECOND, TTL);
    }
}

#[tokio::test(start_paused = true)]
async fn publish_returns_none_immediately_if_the_job_is_queued_or_running() {
    for kind in KINDS.into_iter().filter(|kind| *kind != "read") {
        let servers = Servers::start();
        let (first, second) = (servers.healthy_client(), servers.healthy_client());
        let ticket = publish(&first, kind).await.expect("free");
        let start = Instant::now();
        assert!(publish(&first, kind).await.is_none(), "{kind}");
        assert!(publish(&second, kind).await.is_none(), "{kind}");
        let _running = first.adopt(&ticket).await.expect(kind);
        assert!(publish(&second, kind).await.is_none(), "{kind}");
        assert_eq!(start.elapsed(), Duration::ZERO, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_publisher_publishes_after_the_first_has_died() {
    for kind in KINDS {
        let servers = Servers::start();
        let (first, kill) = killable_client(&servers);
        let unsent = lock(&first, kind).start_publish(options()).await;
        let _unsent = unsent.expect(kind).expect("free");
        kill();
        let start = Instant::now();
        let ticket = publish(&servers.healthy_client(), kind).await;
        assert!(ticket.is_some(), "{kind}");
        assert!(start.elapsed() < TTL + SECOND, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_publisher_publishes_only_if_the_first_send_fails() {
    for (outcome, is_duplicate) in [("sent", true), ("completed", true), ("failed", false)] {
        let servers = Servers::start();
        let (first, second) = (servers.healthy_client(), servers.healthy_client());
        let send = async |ticket| {
            sleep(SECOND).await;
            match outcome {
                "completed" => first.adopt(&ticket).await?.complete().await,
                "failed" => Err(broker_error()),
                _ => Ok(()),
            }
        };
        let waiting = async {
            sleep(SECOND / 10).await;
            publish(&second, "mutex").await
        };
        let mutex = first.mutex("mutex");
        let (sent, ticket) = tokio::join!(mutex.publish(options(), send), waiting);
        assert_eq!(sent.is_ok(), is_duplicate, "{outcome}");
        assert_eq!(ticket.is_none(), is_duplicate, "{outcome}");
        assert_eq!(key_ttls(&servers).is_empty(), outcome == "completed");
    }
}

#[tokio::test(start_paused = true)]
async fn publish_fails_with_timeout_or_contended_while_another_publishers_send_hangs() {
    let servers = Servers::start();
    let (first, second) = (servers.healthy_client(), servers.healthy_client());
    let _hung = first.mutex("mutex").start_publish(options()).await;
    for (wait, kind) in [
        (TTL, ErrorKind::Timeout),
        (Duration::ZERO, ErrorKind::Contended),
    ] {
        let options = options().acquire(AcquireOptions::new().wait(wait));
        let error = second.mutex("mutex").publish(options, keep).await;
        assert_eq!(error.expect_err("unknown outcome").kind(), kind);
    }
}

#[tokio::test(start_paused = true)]
async fn job_completed_during_its_send_reports_no_lost_lock_and_leaves_no_key() {
    // The longer send includes renewals of the publisher.
    for (kind, pause) in KINDS
        .into_iter()
        .flat_map(|kind| [(kind, Duration::ZERO), (kind, TTL)])
    {
        let servers = Servers::start();
        let client = servers.healthy_client();
        let guard = lock(&client, kind).acquire(()).await.expect(kind);
        guard.on_lost(|loss| panic!("reported {loss}"));
        let send = async |ticket| {
            assert!(!guard.is_held());
            client.adopt(&ticket).await?.complete().await?;
            sleep(pause).await;
            Ok::<_, Error>(())
        };
        guard.publish(options(), send).await.expect(kind);
        let stats = client.stats().expect("client is open");
        assert_eq!(
            (stats.lost, stats.failed, guard.loss()),
            (0, 0, None),
            "{kind}"
        );
        assert_eq!(key_ttls(&servers), [], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_send_releases_the_lock() {
    let servers = Servers::start();
    let guard = servers.healthy_client().mutex("mutex").acquire(()).await;
    let guard = guard.expect("free");
    let publishing = guard.publish(options(), async |_| {
        std::future::pending::<Result<()>>().await
    });
    timeout(SECOND, publishing).await.expect_err("hangs");
    assert_eq!(key_ttls(&servers), []);
}

#[tokio::test(start_paused = true)]
async fn publish_succeeds_and_counts_a_failure_if_nodes_are_unreachable_after_the_send() {
    let servers = Servers::start();
    let (client, disconnect) = killable_client(&servers);
    let send = async |ticket| {
        disconnect();
        keep(ticket).await
    };
    let ticket = client.mutex("mutex").publish(options(), send).await;
    let ticket = ticket.expect("the job is sent").expect("free");
    assert_eq!(client.stats().expect("client is open").failed, 1);
    sleep(TTL).await;
    let guard = relock(&servers.healthy_client(), &ticket).await;
    assert!(!guard.expect("free").is_adopted());
}

#[tokio::test(start_paused = true)]
async fn previous_ticket_becomes_invalid_only_after_the_next_job_is_sent_successfully() {
    for kind in KINDS {
        let client = Servers::start().healthy_client();
        let first = publish(&client, kind).await.expect("free");
        publish_without_reply(&client.adopt(&first).await.expect(kind), options()).await;
        let redelivered = relock(&client, &first).await.expect(kind);
        let retry = redelivered.publish(options(), keep).await.expect(kind);
        assert_spent(relock(&client, &first).await);
        assert!(client.adopt(&retry).await.expect(kind).is_adopted());
    }
}

#[tokio::test(start_paused = true)]
async fn completing_a_job_or_its_retry_invalidates_the_other_ticket() {
    for (kind, winner) in KINDS.into_iter().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        let client = Servers::start().healthy_client();
        let first = publish(&client, kind).await.expect("free");
        let guard = client.adopt(&first).await.expect(kind);
        let retry = publish_without_reply(&guard, options().retry(true)).await;
        let tickets = [first, retry];
        let guard = relock(&client, &tickets[winner]).await.expect(kind);
        guard.complete().await.expect(kind);
        assert_spent(relock(&client, &tickets[1 - winner]).await);
        let next_job = publish(&client, kind).await.expect("free");
        drop(client.adopt(&next_job).await.expect(kind));
    }
}

#[tokio::test(start_paused = true)]
async fn completing_a_job_does_not_invalidate_the_ticket_of_its_follow_up_job() {
    let client = Servers::start().healthy_client();
    let first = publish(&client, "mutex").await.expect("free");
    let guard = client.adopt(&first).await.expect("unused");
    let following = publish_without_reply(&guard, options()).await;
    let redelivered = relock(&client, &first).await.expect("not retired");
    redelivered.complete().await.expect("held");
    drop(relock(&client, &following).await.expect("other work"));
}

#[tokio::test(start_paused = true)]
async fn run_once_job_is_neither_published_nor_run_after_completion() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let expired = publish_once(&client).await.expect("not done");
    assert_eq!((expired.ttl(), expired.is_once()), (TICKET_TTL, true));
    sleep(TICKET_TTL + SECOND).await;
    let failing = publish_once(&client).await.expect("not done");
    let guard = client.adopt(&failing).await.expect("unused");
    // Neither a retry nor a permanent failure records the job.
    let retry = guard.publish((), keep).await.expect("held");
    client.adopt(&retry).await.expect("unused").abandon();
    let last = publish_once(&client).await.expect("not done");
    let last = Ticket::decode(&last.encode()).expect("valid");
    let guard = client.adopt(&last).await.expect("unused");
    guard.complete().await.expect("held");
    // The tickets' own marks have expired by now.
    sleep(WEEK / 2).await;
    assert!(publish_once(&client).await.is_none());
    for ticket in [expired, retry, last] {
        assert_spent(relock(&client, &ticket).await);
    }
    assert!(
        client
            .once("mutex", WEEK)
            .is_done()
            .await
            .expect("no faults")
    );
    assert_eq!(key_ttls(&servers), []);
}

#[tokio::test(start_paused = true)]
async fn adoption_without_a_majority_restores_the_ticket_ttl() {
    for kind in KINDS {
        let servers = Servers::start();
        let ticket = publish(&servers.healthy_client(), kind)
            .await
            .expect("free");
        let isolated = servers.client(|node, _| match node {
            0 => Delivery::Normal,
            _ => Delivery::Stalled,
        });
        isolated.adopt(&ticket).await.expect_err("no majority");
        assert_keys_expire_within(&servers, TICKET_TTL / 2, TICKET_TTL);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_adoption_of_an_expired_ticket_deletes_its_remaining_keys() {
    for kind in KINDS {
        let servers = Servers::start();
        let client = servers.healthy_client();
        let ticket = publish(&client, kind).await.expect("free");
        // This worker misses node 2, and then dies.
        let dying = servers.client(|node, command| match command.inner() {
            Command::Adopt { .. } if node < 2 => Delivery::Normal,
            _ => Delivery::Lost,
        });
        let _dead = dying.adopt(&ticket).await.expect(kind);
        sleep(TTL + SECOND).await;
        client.adopt(&ticket).await.expect_err("expired");
        assert_eq!(key_ttls(&servers), [], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn ticket_ttl_includes_the_job_delay_and_stays_between_the_lock_ttl_and_one_day() {
    let client = Servers::start().healthy_client();
    let cases = [
        (PublishOptions::new(), TICKET_TTL),
        (PublishOptions::new().delay(SECOND), TICKET_TTL + SECOND),
        (options().delay(WEEK), WEEK / 7),
        (options().expires(2 * TTL), 2 * TTL),
        (options().expires(SECOND), TTL),
    ];
    for (number, (options, ttl)) in cases.into_iter().enumerate() {
        let ticket = client
            .mutex(number.to_string())
            .publish(options, keep)
            .await;
        assert_eq!(ticket.expect("valid").expect("free").ttl(), ttl);
    }
    let silent = Servers::start().client(|_, command| match command {
        Command::Acquire(_) => panic!("invalid options must cause no request"),
        _ => Delivery::Normal,
    });
    let error = silent
        .mutex("a")
        .publish(options().ticket_ttl(WEEK), keep)
        .await;
    assert_eq!(error.expect_err("too long").field(), Some("detach.ttl_ms"));
}

#[tokio::test(start_paused = true)]
async fn lease_expiry_during_confirmation_returns_lease_lost_unless_the_job_was_adopted() {
    for is_adopted in [true, false] {
        let servers = Servers::start();
        let publisher = servers.client(|_, command| match command {
            Command::Extend { .. } => Delivery::LateReply(Duration::from_millis(50)),
            _ => Delivery::Normal,
        });
        let job = publisher.once("payment", Duration::from_secs(60));
        let guard = job.start_publish(PublishOptions::new()).await;
        let guard = guard.expect("free").expect("new");
        sleep(guard.time_to_send() - Duration::from_millis(10)).await;
        let (worker, ticket) = (servers.healthy_client(), guard.offered_ticket());
        let _running = match is_adopted {
            true => Some(
                worker
                    .adopt(&ticket.expect("offered"))
                    .await
                    .expect("valid"),
            ),
            false => {
                servers.each_store(|store, now| store.set_foreign(now, "payment", b"other", None));
                None
            }
        };
        let error = guard.start_confirm_sent().await.err();
        let expected = (!is_adopted).then_some(ErrorKind::LeaseLost);
        assert_eq!(error.map(|error| error.kind()), expected);
    }
}
