//! Tests the semaphore: its limit, acquiring several permits, waiting order, expiry and tickets.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A slot is one numbered permit of a semaphore, stored as a separate key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Guard, Released, Semaphore, Ticket, blocking};

use crate::quorum::slow_nodes::Servers;

fn client(test: &str, count: usize) -> Client {
    let nodes = (0..count).map(|node| format!("memory://semaphore-{test}-{node}"));
    Client::connect(nodes.collect::<Vec<_>>()).expect("valid")
}

fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

fn permits(permits: u32) -> AcquireOptions {
    AcquireOptions::new().permits(permits)
}

/// Waits until a node reports exactly `count` waiters.
async fn wait_for_waiters(semaphore: &Semaphore, count: u64) {
    loop {
        let seen = semaphore.inspect().await.expect("client is open");
        if seen.nodes.iter().any(|node| node.waiters == Some(count)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn each_permit_has_one_holder_and_further_attempts_fail() {
    for count in [1, 2, 3, 5] {
        let test = format!("as-many-{count}");
        let clients: Vec<Client> = (0..4).map(|_| client(&test, count)).collect();
        let mut held: Vec<Guard> = Vec::new();
        for one in 0..10 {
            let semaphore = clients[one % 4].semaphore("s", 10);
            held.push(semaphore.acquire(within(10_000)).await.expect("free"));
        }
        let mut slots: Vec<u32> = held
            .iter()
            .flat_map(|guard| guard.slots().to_vec())
            .collect();
        slots.sort_unstable();
        assert_eq!(slots, (0..10).collect::<Vec<_>>());
        for client in &clients {
            let semaphore = client.semaphore("s", 10);
            assert!(
                semaphore
                    .try_acquire(())
                    .await
                    .expect("nodes respond")
                    .is_none()
            );
        }
        let error = clients[0].semaphore("s", 10).acquire(within(20)).await;
        assert_eq!(error.expect_err("full").kind(), ErrorKind::Timeout);
        let freed = held.swap_remove(3);
        assert_eq!(freed.release().await.expect("held"), Released::Released);
        let next = clients[1].semaphore("s", 10).try_acquire(()).await;
        let next = next.expect("nodes respond").expect("one is free");
        assert_eq!(next.slots(), freed.slots());
        assert!(next.fencing_token() > freed.fencing_token());
    }
}

#[tokio::test]
async fn concurrent_holders_reach_but_never_exceed_the_limit() {
    for limit in [1, 2, 4] {
        let (inside, most) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let tasks: Vec<_> = (0..8)
            .map(|_| {
                let client = client(&format!("never-more-{limit}"), 3);
                let (inside, most) = (Arc::clone(&inside), Arc::clone(&most));
                tokio::spawn(async move {
                    for _ in 0..20 {
                        let semaphore = client.semaphore("s", limit);
                        let work = semaphore.using(within(30_000), async |_| {
                            let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                            most.fetch_max(now, Ordering::SeqCst);
                            tokio::time::sleep(Duration::from_millis(1)).await;
                            inside.fetch_sub(1, Ordering::SeqCst);
                        });
                        work.await.expect("in time");
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.expect("no panic");
        }
        assert_eq!(
            most.load(Ordering::SeqCst),
            limit,
            "the peak number of holders equals the limit"
        );
        let semaphore = client(&format!("never-more-{limit}"), 3).semaphore("s", limit);
        let seen = semaphore.inspect().await.expect("client is open");
        assert!(seen.slots.is_empty(), "{seen:?}");
        assert!(
            seen.nodes.iter().all(|node| node.waiters == Some(0)),
            "{seen:?}"
        );
    }
}

#[tokio::test]
async fn several_permits_are_acquired_together_or_not_at_all() {
    let (ours, theirs) = (client("weighted", 5), client("weighted", 5));
    let three = ours
        .semaphore("s", 4)
        .acquire(permits(3))
        .await
        .expect("free");
    assert_eq!(three.slots().len(), 3);
    let semaphore = theirs.semaphore("s", 4);
    assert!(
        semaphore
            .try_acquire(permits(2))
            .await
            .expect("nodes respond")
            .is_none()
    );
    let one = semaphore
        .try_acquire(())
        .await
        .expect("nodes respond")
        .expect("one is free");
    let seen = semaphore.inspect().await.expect("client is open");
    assert_eq!(seen.slots.len(), 4);
    drop(one);
    assert_eq!(three.release().await.expect("held"), Released::Released);
    let all = semaphore
        .acquire(permits(4).wait(Duration::from_secs(5)))
        .await
        .expect("free");
    assert_eq!(all.slots().len(), 4);
}

#[tokio::test]
async fn concurrent_try_acquires_of_one_client_get_all_50_permits() {
    let client = client("local", 3);
    let semaphore = client.semaphore("s", 50);
    let tasks: Vec<_> = (0..50)
        .map(|_| {
            let semaphore = semaphore.clone();
            tokio::spawn(async move { semaphore.try_acquire(()).await })
        })
        .collect();
    let mut held = Vec::new();
    for task in tasks {
        held.push(
            task.await
                .expect("no panic")
                .expect("nodes respond")
                .expect("enough for all"),
        );
    }
    assert!(
        semaphore
            .try_acquire(())
            .await
            .expect("nodes respond")
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn waiter_for_many_permits_is_overtaken_at_most_16_times() {
    let servers = Servers::start();
    let holder = servers.healthy_client().semaphore("s", 4);
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(holder.acquire(()).await.expect("free"));
    }
    let large = servers.healthy_client().semaphore("s", 4);
    let waiting = large.clone();
    let large_one = tokio::spawn(async move { waiting.acquire(permits(4)).await });
    wait_for_waiters(&holder, 1).await;
    let mut passed = 0;
    // Waiters for one permit overtake the large waiter, but only a limited number of times.
    loop {
        let small = servers.healthy_client().semaphore("s", 4);
        let small = tokio::spawn(async move { small.acquire(within(500)).await });
        wait_for_waiters(&holder, 2).await;
        held.pop().expect("held").release().await.expect("held");
        match small.await.expect("no panic") {
            Ok(guard) => held.push(guard),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Timeout);
                break;
            }
        }
        passed += 1;
    }
    assert_eq!(passed, 16);
    for guard in held {
        guard.release().await.expect("held");
    }
    let all = large_one.await.expect("no panic").expect("in time");
    assert_eq!(all.slots().len(), 4);
}

#[tokio::test]
async fn raised_limit_applies_immediately_and_lowered_limit_applies_after_holders_release() {
    let (old, new) = (client("limits", 3), client("limits", 3));
    let mut held = Vec::new();
    for _ in 0..2 {
        held.push(old.semaphore("s", 2).acquire(()).await.expect("free"));
    }
    // A client with a higher limit gets the additional permits.
    let mut more = Vec::new();
    for _ in 0..2 {
        more.push(
            new.semaphore("s", 4)
                .acquire(within(10_000))
                .await
                .expect("free"),
        );
    }
    assert!(
        new.semaphore("s", 4)
            .try_acquire(())
            .await
            .expect("nodes respond")
            .is_none()
    );
    // With the lower limit, the slots above it stay held until they are released, and are not acquired again.
    assert!(
        old.semaphore("s", 2)
            .try_acquire(())
            .await
            .expect("nodes respond")
            .is_none()
    );
    drop(more.pop());
    assert!(
        old.semaphore("s", 2)
            .try_acquire(())
            .await
            .expect("nodes respond")
            .is_none()
    );
    held.pop().expect("held").release().await.expect("held");
    let next = old
        .semaphore("s", 2)
        .acquire(within(10_000))
        .await
        .expect("one is free");
    assert!(next.slots()[0] < 2);
}

#[tokio::test(start_paused = true)]
async fn slots_of_a_dead_holder_expire_after_its_ttl() {
    let servers = Servers::start();
    let (dead, ours) = (servers.healthy_client(), servers.healthy_client());
    let brief = permits(2).ttl(Duration::from_millis(200)).renew(false);
    let gone = dead.semaphore("s", 3).acquire(brief).await.expect("free");
    let kept = ours.semaphore("s", 3).acquire(()).await.expect("free");
    let options = permits(2).wait(Duration::from_secs(10));
    let next = ours
        .semaphore("s", 3)
        .acquire(options)
        .await
        .expect("expired");
    assert!(!gone.is_held());
    assert!(kept.is_held());
    assert_eq!(next.slots().len(), 2);
}

#[tokio::test]
async fn ticket_transfers_the_same_slots() {
    let (ours, theirs) = (client("ticket", 3), client("ticket", 3));
    for wanted in [1, 2] {
        let guard = ours
            .semaphore("s", 3)
            .acquire(permits(wanted))
            .await
            .expect("free");
        let slots = guard.slots().to_vec();
        let text = guard.detach().await.expect("held").encode();
        let ticket = Ticket::decode(&text).expect("a valid ticket");
        assert_eq!(ticket.resource(), "s");
        let adopted = theirs.adopt(&ticket).await.expect("unused");
        assert_eq!(adopted.slots(), slots);
        assert!(adopted.fencing_token() > ticket.fencing_token());
        assert_eq!(
            ours.adopt(&ticket).await.expect_err("in use").kind(),
            ErrorKind::NotHeld
        );
        assert_eq!(adopted.release().await.expect("held"), Released::Released);
    }
    let all = theirs
        .semaphore("s", 3)
        .acquire(permits(3).wait(Duration::from_secs(5)))
        .await;
    assert_eq!(all.expect("all free").slots().len(), 3);
}

#[tokio::test]
async fn mutex_with_the_same_name_is_a_separate_lock() {
    let client = client("names", 3);
    let _mutex = client.mutex("s").acquire(()).await.expect("free");
    let permit = client.semaphore("s", 1).acquire(()).await.expect("free");
    assert_eq!((permit.resource(), permit.resources()), ("s", vec!["s"]));
    let other = client.semaphore("t", 1).try_acquire(()).await;
    assert!(other.expect("nodes respond").is_some());
}

#[test]
fn invalid_arguments_are_rejected_and_the_maximum_limit_works() {
    let client = blocking::Client::connect(["memory://semaphore-wrong"]).expect("valid");
    for (limit, wanted, field) in [
        (0, 1, "limit"),
        (1001, 1, "limit"),
        (3, 0, "permits"),
        (3, 4, "permits"),
    ] {
        let error = client
            .semaphore("s", limit)
            .acquire(permits(wanted))
            .expect_err("invalid");
        let found = (error.kind(), error.field());
        assert_eq!(found, (ErrorKind::InvalidArgument, Some(field)));
        assert_eq!(error.resource(), Some("s"));
    }
    let error = client
        .semaphore("", 1)
        .try_acquire(())
        .expect_err("invalid");
    assert_eq!(error.field(), Some("name"));
    let mut held = Vec::new();
    for _ in 0..1000 {
        held.push(client.semaphore("s", 1000).acquire(()).expect("free"));
    }
    assert!(
        client
            .semaphore("s", 1000)
            .try_acquire(())
            .expect("nodes respond")
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn small_request_can_overtake_a_large_request_of_the_same_client() {
    let servers = Servers::start();
    let semaphore = servers.healthy_client().semaphore("s", 4);
    let held = semaphore.acquire(()).await.expect("free");
    let waiting = semaphore.clone();
    let large = tokio::spawn(async move { waiting.acquire(permits(4)).await });
    wait_for_waiters(&semaphore, 1).await;
    let small = semaphore.acquire(within(2_000)).await;
    drop(small.expect("three are free"));
    drop(held);
    let all = large.await.expect("no panic").expect("in time");
    assert_eq!(all.slots().len(), 4);
}
