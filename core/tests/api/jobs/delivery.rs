//! Tests `Client::handle`, which runs one delivery of a job and decides whether its message may be acknowledged. Time
//! is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorlock::{
    AcquireOptions, Client, Error, ErrorKind, Guard, Released, Result, Ticket, Verdict,
};
use tokio::time::{Instant, sleep};

use crate::lease::expire_soon;
use crate::quorum::slow_nodes::{Delivery, Servers};

const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

async fn publish(client: &Client) -> Ticket {
    let published = client.once("payment", WEEK).publish((), keep).await;
    published.expect("no faults").expect("the lock is free")
}

async fn pay(guard: &Guard) -> Result<&'static str> {
    guard.check().map(|()| "paid")
}

async fn must_not_run(_: &Guard) -> Result<()> {
    panic!("the work must not run")
}

#[tokio::test(start_paused = true)]
async fn second_delivery_of_a_completed_job_is_skipped() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    assert_eq!(client.handle(&ticket, (), pay).await.unwrap(), Some("paid"));
    assert_eq!(
        client.handle(&ticket, (), must_not_run).await.unwrap(),
        None
    );
    assert!(client.once("payment", WEEK).is_done().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn failed_work_runs_again_in_an_immediate_redelivery() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    let fail = async |_: &Guard| Err::<(), _>(Error::invalid("card", "was declined"));
    let error = client.handle(&ticket, (), fail).await.unwrap_err();
    assert_eq!(error.field(), Some("card"));
    assert_eq!(client.handle(&ticket, (), pay).await.unwrap(), Some("paid"));
}

#[tokio::test(start_paused = true)]
async fn release_or_complete_inside_handle_neither_frees_the_lock_nor_completes_the_job() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    let release = async |guard: &Guard| {
        assert_eq!(guard.reenter()?.release().await?, Released::StillHeld);
        assert_eq!(guard.release().await?, Released::StillHeld);
        guard.complete().await?;
        guard.complete_for(WEEK).await?;
        pay(guard).await
    };
    let fail = async |guard: &Guard| {
        release(guard).await?;
        Err::<(), _>(Error::invalid("card", "was declined"))
    };
    let error = client.handle(&ticket, (), fail).await.unwrap_err();
    assert_eq!(error.field(), Some("card"));
    assert_eq!(
        client.handle(&ticket, (), release).await.unwrap(),
        Some("paid")
    );
    assert!(client.once("payment", WEEK).is_done().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn delivery_of_a_running_job_fails_immediately_with_contended() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    let _running = client.adopt(&ticket).await.unwrap();
    let started = Instant::now();
    let error = client.handle(&ticket, (), must_not_run).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert_eq!(Verdict::of_error(&error), Verdict::Held);
    assert!(error.message().contains("Have the message redelivered"));
    assert!(started.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn delivery_with_an_expired_ticket_fails_immediately_if_the_lock_is_held() {
    let client = Servers::start().healthy_client();
    let mutex = client.mutex("account");
    let ticket = mutex.publish((), keep).await.unwrap().unwrap();
    sleep(ticket.ttl() * 2).await;
    let holder = mutex.acquire(()).await.unwrap();
    let started = Instant::now();
    let error = client.handle(&ticket, (), must_not_run).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert!(error.message().contains("expires after its TTL"));
    assert!(started.elapsed() < Duration::from_secs(1));
    holder.release().await.unwrap();
    assert_eq!(client.handle(&ticket, (), pay).await.unwrap(), Some("paid"));
}

#[tokio::test(start_paused = true)]
async fn older_job_with_an_expired_ticket_runs_and_its_newer_duplicate_is_skipped() {
    let client = Servers::start().healthy_client();
    let old = publish(&client).await;
    sleep(old.ttl() * 2).await;
    let new = publish(&client).await;
    assert_eq!(client.handle(&old, (), pay).await.unwrap(), Some("paid"));
    assert_eq!(client.handle(&new, (), must_not_run).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn work_that_loses_its_lock_is_cancelled_and_not_recorded() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    let endless = async |_: &Guard| pending::<Result<()>>().await;
    let options = AcquireOptions::new().renew(false);
    let error = client.handle(&ticket, options, endless).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LeaseLost);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(client.handle(&ticket, (), pay).await.unwrap(), Some("paid"));
}

#[tokio::test(start_paused = true)]
async fn publishing_inside_handle_completes_the_job_and_passes_its_lock_to_the_new_job() {
    let client = Servers::start().healthy_client();
    let first = client
        .mutex("order")
        .publish((), keep)
        .await
        .unwrap()
        .unwrap();
    let pass_on = async |guard: &Guard| guard.publish((), keep).await;
    let second = client.handle(&first, (), pass_on).await.unwrap().unwrap();
    assert_eq!(client.handle(&first, (), must_not_run).await.unwrap(), None);
    assert_eq!(client.handle(&second, (), pay).await.unwrap(), Some("paid"));
}

#[tokio::test(start_paused = true)]
async fn reclaiming_an_earlier_attempts_ticket_fails_and_a_newer_job_keeps_its_lock() {
    let client = Servers::start().healthy_client();
    let first = publish(&client).await;
    let guard = client.adopt(&first).await.unwrap();
    let retry = guard.publish((), keep).await.unwrap();
    let reclaimed = client.start_reclaim(&retry).await.unwrap();
    reclaimed.start_abandon().await.unwrap();
    let newer = publish(&client).await;
    let error = client.start_reclaim(&first).await.unwrap_err();
    assert_eq!(Verdict::of_error(&error), Verdict::Expired);
    assert!(client.adopt(&newer).await.unwrap().is_adopted());
}

#[tokio::test(start_paused = true)]
async fn adoption_retries_a_stalled_majority_without_waiting_for_a_hung_node() {
    let servers = Servers::start();
    let ticket = publish(&servers.healthy_client()).await;
    let started = Instant::now();
    let worker = servers.client(move |node, _| match node {
        0 => Delivery::Lost,
        _ if started.elapsed() < Duration::from_millis(10) => Delivery::Stalled,
        _ => Delivery::Normal,
    });
    let guard = worker.adopt(&ticket).await.unwrap();
    assert!(guard.is_adopted());
    assert!(started.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn handle_rejects_relock_set_to_false() {
    let client = Servers::start().healthy_client();
    let ticket = publish(&client).await;
    let options = AcquireOptions::new().relock(false);
    let error = client
        .handle(&ticket, options, must_not_run)
        .await
        .unwrap_err();
    assert_eq!(
        (error.kind(), error.field()),
        (ErrorKind::InvalidArgument, Some("relock"))
    );
}

#[tokio::test(start_paused = true)]
async fn job_that_closes_its_client_fails_with_lease_lost_and_runs_again_on_redelivery() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let ticket = publish(&client).await;
    let close = async |_: &Guard| client.close(Duration::from_secs(1)).await;
    let error = client.handle(&ticket, (), close).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LeaseLost);
    sleep(Duration::from_secs(1)).await;
    let other = servers.healthy_client();
    assert_eq!(other.handle(&ticket, (), pay).await.unwrap(), Some("paid"));
}

#[test]
fn blocking_work_that_outlasts_its_lock_is_not_recorded() {
    let client = quorlock::blocking::Client::connect(["memory://"]).unwrap();
    let ticket = client.once("payment", WEEK).publish((), Ok::<_, Error>);
    let ticket = ticket.unwrap().unwrap();
    let options = AcquireOptions::new().renew(false);
    let error = client.handle(&ticket, options, |guard| {
        expire_soon(guard);
        while guard.is_held() {
            std::thread::sleep(Duration::from_millis(20));
        }
        guard.release()
    });
    assert_eq!(error.unwrap_err().kind(), ErrorKind::LeaseLost);
    assert!(!client.once("payment", WEEK).is_done().unwrap());
}

#[test]
fn verdict_redelivers_after_a_node_error_and_fails_after_an_invalid_setting() {
    for (code, state, has_outcomes, verdict) in [
        ("QUORLOCK_NOT_HELD", Some("spent"), true, "done"),
        ("QUORLOCK_NOT_HELD", Some("adopted"), true, "held"),
        ("QUORLOCK_NOT_HELD", Some("expired"), true, "expired"),
        ("QUORLOCK_TIMEOUT", None, true, "held"),
        ("QUORLOCK_QUORUM_UNAVAILABLE", None, false, "unavailable"),
        ("QUORLOCK_CLOSED", None, false, "unavailable"),
        ("QUORLOCK_PROTOCOL", None, true, "unavailable"),
        ("QUORLOCK_INVALID_CONFIG", None, true, "unavailable"),
        ("QUORLOCK_INVALID_CONFIG", None, false, "failed"),
        (
            "QUORLOCK_INVALID_ARGUMENT",
            Some("newer"),
            false,
            "unavailable",
        ),
        ("QUORLOCK_INVALID_ARGUMENT", None, false, "failed"),
        ("ECONNRESET", None, false, "failed"),
    ] {
        assert_eq!(
            Verdict::of_names(code, state, has_outcomes).name(),
            verdict,
            "{code}"
        );
    }
}

/// Returns a client whose nodes reject all requests for `outage`, starting in one second.
fn client_with_outage(servers: &Servers, outage: Duration) -> Client {
    let start = Instant::now() + Duration::from_secs(1);
    servers.client(
        move |_, _| match (start..start + outage).contains(&Instant::now()) {
            true => Delivery::Stalled,
            false => Delivery::Normal,
        },
    )
}

async fn pay_slowly(guard: &Guard) -> Result<&'static str> {
    sleep(Duration::from_millis(1100)).await;
    pay(guard).await
}

#[tokio::test(start_paused = true)]
async fn flush_waits_until_a_finished_job_is_recorded() {
    for (is_once, by_handle) in [(true, true), (true, false), (false, true), (false, false)] {
        let servers = Servers::start();
        let other = servers.healthy_client();
        let ticket = match is_once {
            true => publish(&other).await,
            false => other.mutex("job").publish((), keep).await.unwrap().unwrap(),
        };
        let started = Instant::now();
        let worker = client_with_outage(&servers, Duration::from_secs(4));
        if by_handle {
            worker.handle(&ticket, (), pay_slowly).await.unwrap();
        } else {
            let guard = worker.adopt(&ticket).await.unwrap();
            pay_slowly(&guard).await.unwrap();
            assert!(matches!(guard.finish().await, Ok(Released::Unknown(_))));
        }
        assert!(started.elapsed() < Duration::from_secs(5));
        worker.start_flush().await.unwrap();
        assert!(started.elapsed() < Duration::from_secs(8));
        assert_eq!(other.handle(&ticket, (), must_not_run).await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn record_is_stored_before_the_lock_expires_if_the_nodes_reject_writes_for_a_while() {
    for seconds in 1..=8 {
        let servers = Servers::start();
        let other = servers.healthy_client();
        let ticket = publish(&other).await;
        let start = Instant::now() + Duration::from_secs(1);
        let outage = start..start + Duration::from_secs(seconds);
        let end = outage.end;
        let worker = servers.client(move |_, _| match outage.contains(&Instant::now()) {
            true => Delivery::Rejected,
            false => Delivery::Normal,
        });
        worker.handle(&ticket, (), pay_slowly).await.unwrap();
        sleep(end + Duration::from_millis(1050) - Instant::now()).await;
        let handled = other.handle(&ticket, (), must_not_run).await;
        assert_eq!(handled.expect("recorded"), None, "{seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn record_that_a_majority_has_is_retried_with_a_backoff() {
    let servers = Servers::start();
    let ticket = publish(&servers.healthy_client()).await;
    let (start, rejected) = (Instant::now(), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&rejected);
    let worker = servers.client(move |node, _| {
        if node > 0 || start.elapsed() < Duration::from_secs(1) {
            return Delivery::Normal;
        }
        count.fetch_add(1, Ordering::Relaxed);
        Delivery::Rejected
    });
    worker.handle(&ticket, (), pay_slowly).await.unwrap();
    sleep(Duration::from_millis(4500)).await;
    let before = rejected.load(Ordering::Relaxed);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(rejected.load(Ordering::Relaxed) - before, 1);
}

#[tokio::test(start_paused = true)]
async fn record_is_stored_after_its_client_was_dropped() {
    let servers = Servers::start();
    let other = servers.healthy_client();
    let ticket = publish(&other).await;
    let worker = client_with_outage(&servers, Duration::from_secs(7));
    worker.handle(&ticket, (), pay_slowly).await.unwrap();
    drop(worker);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(other.handle(&ticket, (), must_not_run).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn flush_returns_after_five_seconds_if_the_job_cannot_be_recorded() {
    let servers = Servers::start();
    let ticket = publish(&servers.healthy_client()).await;
    let (worker, started) = (client_with_outage(&servers, WEEK), Instant::now());
    let handled = worker.handle(&ticket, (), pay_slowly).await;
    assert_eq!(handled.unwrap(), Some("paid"));
    worker.start_flush().await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 1 + 5);
}
