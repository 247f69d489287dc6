//! Tests the mutex: exclusion, waiting order, renewal, tickets, cancellation and closing.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! `detach` turns a held lock into a ticket, with which another process can become the holder.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.
//! A ticket is spent when its job has completed. A spent ticket is rejected.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Released, Ticket, blocking};

use crate::quorum::slow_nodes::Servers;

fn nodes(test: &str, count: usize) -> Vec<String> {
    (0..count)
        .map(|node| format!("memory://{test}-{node}"))
        .collect()
}

fn client(test: &str, count: usize) -> Client {
    Client::connect(nodes(test, count)).expect("valid")
}

fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

#[tokio::test]
async fn mutex_has_one_holder_at_a_time_on_1_to_31_nodes() {
    for count in 1..=31 {
        let name = format!("exclusive-{count}");
        let (ours, theirs) = (client(&name, count), client(&name, count));
        let guard = ours.mutex("a").acquire(()).await.expect("free");
        assert!(guard.is_held());
        assert!(
            theirs
                .mutex("a")
                .try_acquire(())
                .await
                .expect("nodes respond")
                .is_none()
        );
        let error = theirs
            .mutex("a")
            .acquire(within(5))
            .await
            .expect_err("held");
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
        assert_eq!(guard.release().await.expect("held"), Released::Released);
        assert_eq!(guard.release().await.expect("held"), Released::Released);
        assert!(!guard.is_held());
        let again = theirs
            .mutex("a")
            .try_acquire(())
            .await
            .expect("nodes respond")
            .expect("free");
        assert!(again.fencing_token() > guard.fencing_token());
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_of_different_clients_are_served_in_order() {
    let servers = Servers::start();
    let holder = servers.healthy_client();
    let guard = holder.mutex("a").acquire(()).await.expect("free");
    let served = Arc::new(AtomicU32::new(0));
    let mut waiters = Vec::new();
    for turn in 0..8 {
        let (waiter, served) = (servers.healthy_client(), Arc::clone(&served));
        waiters.push(tokio::spawn(async move {
            let guard = waiter
                .mutex("a")
                .acquire(within(10_000))
                .await
                .expect("in time");
            assert_eq!(served.fetch_add(1, Ordering::SeqCst), turn);
            guard.release().await.expect("held");
        }));
        while holder
            .inspect("a")
            .await
            .expect("client is open")
            .nodes
            .iter()
            .all(|node| node.waiters != Some(u64::from(turn) + 1))
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    guard.release().await.expect("held");
    for waiter in waiters {
        waiter.await.expect("no panic");
    }
}

#[tokio::test]
async fn concurrent_callers_of_one_client_exclude_each_other() {
    let client = client("local", 3);
    let sum = Arc::new(AtomicU32::new(0));
    let tasks: Vec<_> = (0..200)
        .map(|_| {
            let (client, sum) = (client.clone(), Arc::clone(&sum));
            tokio::spawn(async move {
                let mutex = client.mutex("sum");
                let work = mutex.using(within(20_000), async |_| {
                    let seen = sum.load(Ordering::SeqCst);
                    tokio::task::yield_now().await;
                    sum.store(seen + 1, Ordering::SeqCst);
                });
                work.await.expect("in time");
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic");
    }
    assert_eq!(sum.load(Ordering::SeqCst), 200);
}

#[tokio::test(start_paused = true)]
async fn renewal_keeps_the_lock_beyond_its_ttl_and_stops_on_release() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let short = AcquireOptions::new().ttl(Duration::from_millis(900));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(guard.is_held());
    guard.release().await.expect("held");
    tokio::time::sleep(Duration::from_millis(400)).await;
    assert!(
        client
            .inspect("a")
            .await
            .expect("client is open")
            .nodes
            .iter()
            .all(|node| node.owner.is_none())
    );
}

#[tokio::test]
async fn failed_attempt_does_not_raise_the_fencing_counter_of_an_embedded_node() {
    let client = client("shown-token", 1);
    let guard = client.mutex("a").acquire(()).await.expect("free");
    let tried = client.mutex("a").try_acquire(()).await;
    assert!(tried.expect("nodes respond").is_none());
    let view = client.inspect("a").await.expect("nodes respond");
    assert_eq!(view.nodes[0].fencing_counter, guard.fencing_token());
}

#[tokio::test(start_paused = true)]
async fn lock_is_lost_with_hold_limit_when_hold_max_elapses() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let capped = AcquireOptions::new()
        .ttl(Duration::from_millis(1_500))
        .hold_max(Duration::from_millis(2_500));
    let guard = client.mutex("a").acquire(capped).await.expect("free");
    let loss = tokio::time::timeout(Duration::from_secs(20), guard.lost())
        .await
        .expect("signalled");
    assert_eq!(loss, quorlock::Loss::HoldLimit);
    assert_eq!(
        guard.check().expect_err("lost").kind(),
        ErrorKind::LeaseLost
    );
}

/// The loss must be reported as `RenewalLimit`, not as `Expired`.
#[tokio::test(start_paused = true)]
async fn lock_is_lost_with_renewal_limit_when_renewals_max_is_reached() {
    let servers = Servers::start();
    let client = servers.configured_client(|settings| settings.renewals_max = Some(2));
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_500));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    let loss = tokio::time::timeout(Duration::from_secs(20), guard.lost()).await;
    assert_eq!(loss.expect("signalled"), quorlock::Loss::RenewalLimit);
    assert_eq!(guard.loss(), Some(quorlock::Loss::RenewalLimit));
    assert!(!guard.is_held());
}

#[tokio::test]
async fn ticket_can_be_adopted_only_once_and_is_spent_after_its_completion() {
    let (publisher, worker, other) = (
        client("ticket", 5),
        client("ticket", 5),
        client("ticket", 5),
    );
    let guard = publisher.mutex("a").acquire(()).await.expect("free");
    let first = guard.fencing_token();
    let text = guard.detach().await.expect("held").encode();
    assert!(!guard.is_held());
    assert_eq!(
        guard.release().await.expect_err("detached").kind(),
        ErrorKind::NotHeld
    );
    drop(guard);
    let ticket = Ticket::decode(&text).expect("a valid ticket");
    let adopted = worker.adopt(&ticket).await.expect("unused");
    assert!(adopted.is_adopted() && adopted.fencing_token() > first);
    let error = other.adopt(&ticket).await.expect_err("in use");
    assert_eq!(error.kind(), ErrorKind::NotHeld);
    assert!(
        error.message().contains("already adopted this ticket"),
        "{error}"
    );
    adopted.complete().await.expect("held");
    let error = other.adopt(&ticket).await.expect_err("spent");
    assert!(
        error.message().contains("cannot be adopted again"),
        "{error}"
    );
}

/// A ticket's TTL covers the time in the job queue. It must not keep the lock blocked after a worker has died.
#[tokio::test]
async fn adopted_lock_has_the_workers_ttl_instead_of_the_ticket_ttl() {
    let (publisher, worker) = (client("adopted-ttl", 3), client("adopted-ttl", 3));
    let guard = publisher.mutex("a").acquire(()).await.expect("free");
    let hour = Duration::from_secs(3600);
    let ticket = guard.detach_for(hour).await.expect("held");
    let adopted = worker.adopt(&ticket).await.expect("unused");
    let ttl = Duration::from_secs(10);
    assert!(adopted.remaining() <= ttl);
    let seen = worker.inspect("a").await.expect("client is open");
    let left = seen.nodes.iter().filter_map(|node| node.remaining).max();
    assert!(
        left.expect("held") <= ttl,
        "the keys also have the client's TTL"
    );
}

#[tokio::test(start_paused = true)]
async fn relock_acquires_an_expired_ticket_and_its_completion_spends_the_ticket() {
    let servers = Servers::start();
    let (publisher, worker) = (servers.healthy_client(), servers.healthy_client());
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_200));
    let guard = publisher.mutex("a").acquire(short).await.expect("free");
    let ticket = guard
        .detach_for(Duration::from_millis(1_200))
        .await
        .expect("held");
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let error = worker.adopt(&ticket).await.expect_err("too late");
    assert!(error.message().contains("has expired"), "{error}");
    let relock = || within(0).relock(true);
    let failed = worker.adopt_with(&ticket, relock()).await.expect("free");
    assert!(failed.fencing_token() > guard.fencing_token());
    assert!(
        !failed.is_adopted(),
        "another client may have held the lock in between"
    );
    let busy = publisher.adopt_with(&ticket, relock()).await;
    assert_eq!(
        busy.expect_err("another worker is running").kind(),
        ErrorKind::NotHeld
    );
    // The job fails, so the ticket stays usable.
    failed.abandon();
    let done = worker.adopt_with(&ticket, relock()).await.expect("free");
    done.complete().await.expect("held");
    let error = publisher.adopt_with(&ticket, relock()).await;
    let error = error.expect_err("spent");
    assert!(
        error.message().contains("cannot be adopted again"),
        "{error}"
    );
    let other = publisher.mutex("a").acquire(()).await.expect("free");
    let error = publisher.mutex("b").acquire(relock()).await;
    assert_eq!(error.expect_err("no ticket").field(), Some("relock"));
    drop(other);
}

#[tokio::test]
async fn only_one_of_four_concurrent_adopters_gets_the_lock() {
    for round in 0..30 {
        let name = format!("deliveries-{round}");
        let publisher = client(&name, 5);
        let ticket = publisher
            .mutex("a")
            .acquire(())
            .await
            .expect("free")
            .detach()
            .await
            .expect("held");
        let adopters = (0..4).map(|_| {
            let (client, ticket) = (client(&name, 5), ticket.clone());
            tokio::spawn(async move { client.adopt(&ticket).await })
        });
        let mut won = Vec::new();
        for adopter in adopters.collect::<Vec<_>>() {
            won.extend(adopter.await.expect("no panic").ok());
        }
        assert_eq!(won.len(), 1);
        assert!(won[0].is_held());
    }
}

#[tokio::test]
async fn cancelled_acquires_and_dropped_guards_leave_no_key_and_no_waiter() {
    let (ours, theirs) = (client("cancel", 3), client("cancel", 3));
    for step in 0..50 {
        let guard = ours.mutex("a").acquire(within(5_000)).await.expect("free");
        let mutex = theirs.mutex("a");
        let waiting = tokio::time::timeout(Duration::from_micros(step * 100), mutex.acquire(()));
        assert!(waiting.await.is_err());
        drop(guard);
    }
    let guard = ours.mutex("a").acquire(within(5_000)).await.expect("free");
    guard.release().await.expect("held");
    let view = ours.inspect("a").await.expect("client is open");
    assert!(
        view.nodes
            .iter()
            .all(|node| node.owner.is_none() && node.waiters == Some(0)),
        "{view:?}"
    );
}

#[tokio::test]
async fn close_releases_locks_and_rejects_new_calls() {
    let (closing, other) = (client("close", 3), client("close", 3));
    let guard = closing.mutex("a").acquire(()).await.expect("free");
    assert!(closing.close(Duration::from_secs(5)).await.expect("closes"));
    assert!(!guard.is_held());
    assert_eq!(
        closing
            .mutex("b")
            .acquire(())
            .await
            .expect_err("closed")
            .kind(),
        ErrorKind::Closed
    );
    assert!(
        other
            .mutex("a")
            .try_acquire(())
            .await
            .expect("nodes respond")
            .is_some()
    );
}

/// A waiting caller must not make `close` wait for its whole time limit.
#[tokio::test]
async fn close_fails_waiting_calls() {
    let (closing, other) = (client("close-waiting", 3), client("close-waiting", 3));
    let guard = other.mutex("a").acquire(()).await.expect("free");
    let mutex = closing.mutex("a");
    let waiting = tokio::spawn(async move { mutex.acquire(within(60_000)).await });
    while (other
        .inspect("a")
        .await
        .expect("client is open")
        .nodes
        .iter())
    .all(|node| node.waiters == Some(0))
    {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(
        closing
            .close(Duration::from_secs(30))
            .await
            .expect("closes")
    );
    let error = waiting.await.expect("no panic").expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(
        error
            .to_string()
            .starts_with("acquire \"a\": the client was closed"),
        "{error}"
    );
    guard.release().await.expect("held");
}

#[test]
fn blocking_calls_work_on_threads_and_are_rejected_in_an_async_runtime() {
    let client = blocking::Client::connect(nodes("blocking", 3)).expect("valid");
    let sum = Arc::new(AtomicU32::new(0));
    let threads: Vec<_> = (0..8)
        .map(|_| {
            let (client, sum) = (client.clone(), Arc::clone(&sum));
            std::thread::spawn(move || {
                for _ in 0..50 {
                    let guard = client
                        .mutex("sum")
                        .acquire(within(20_000))
                        .expect("in time");
                    let seen = sum.load(Ordering::SeqCst);
                    std::thread::yield_now();
                    sum.store(seen + 1, Ordering::SeqCst);
                    guard.release().expect("held");
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("no panic");
    }
    assert_eq!(sum.load(Ordering::SeqCst), 400);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("runtime");
    let error = runtime
        .block_on(async { client.mutex("a").acquire(()) })
        .expect_err("inside a runtime");
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    assert!(error.message().contains("async runtime"), "{error}");
}

#[tokio::test]
async fn invalid_arguments_are_rejected_before_any_io() {
    let client = client("bad", 1);
    for name in ["".to_owned(), "x".repeat(1025)] {
        let error = client.mutex(name).acquire(()).await.expect_err("bad name");
        assert_eq!(
            (error.kind(), error.field()),
            (ErrorKind::InvalidArgument, Some("name"))
        );
    }
    let error = client
        .mutex("a")
        .acquire(AcquireOptions::new().ttl(Duration::ZERO))
        .await
        .expect_err("invalid TTL");
    assert_eq!(error.field(), Some("acquire.ttl_ms"));
    assert!(
        error
            .to_string()
            .starts_with("acquire \"a\": ttl (0s) must be at least 10ms"),
        "{error}"
    );
}

/// Otherwise, stale keys could allow a second adoption of the first ticket much later.
#[tokio::test]
async fn detaching_an_adopted_lock_spends_its_ticket() {
    let (publisher, relay, other) = (client("relay", 3), client("relay", 3), client("relay", 3));
    let guard = publisher.mutex("a").acquire(()).await.expect("free");
    let first = guard.detach().await.expect("held");
    let second = relay
        .adopt(&first)
        .await
        .expect("unused")
        .detach()
        .await
        .expect("held");
    let error = other.adopt(&first).await.expect_err("spent");
    assert!(
        error.message().contains("cannot be adopted again"),
        "{error}"
    );
    let guard = other.adopt(&second).await.expect("not used yet");
    guard.release().await.expect("held");
}

/// A job's retry continues with the lock of the previous attempt, even if that attempt had to reacquire the lock.
#[tokio::test(start_paused = true)]
async fn relocked_lock_can_be_detached_again() {
    let servers = Servers::start();
    let (publisher, worker, other) = (
        servers.healthy_client(),
        servers.healthy_client(),
        servers.healthy_client(),
    );
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_200));
    let guard = publisher.mutex("a").acquire(short).await.expect("free");
    let first = guard.detach().await.expect("held");
    tokio::time::sleep(Duration::from_millis(1_300)).await;
    let relock = within(0).relock(true);
    let failed = worker.adopt_with(&first, relock).await.expect("free");
    let next = failed.detach().await.expect("held");
    let error = other.adopt(&first).await.expect_err("spent");
    assert!(
        error.message().contains("cannot be adopted again"),
        "{error}"
    );
    let taken = other
        .mutex("a")
        .try_acquire(())
        .await
        .expect("nodes respond");
    assert!(taken.is_none(), "the new ticket keeps the lock");
    let guard = other.adopt(&next).await.expect("not used yet");
    assert_eq!(guard.release().await.expect("held"), Released::Released);
}
