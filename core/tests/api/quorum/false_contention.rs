//! Tests that a free lock is never reported as held if nodes stall or replies are lost. Time is virtual.
//!
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A rollback undoes the writes of an attempt that did not reach a majority.
//! A slot is one numbered permit of a semaphore, stored as a separate key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{AcquireOptions, ErrorKind};
use tokio::time::{Instant, sleep};

use crate::acquire::break_lock::{KINDS, try_acquire};
use crate::quorum::slow_nodes::{Delivery, Servers};

/// Returns a network that loses the replies to the first attempt, and delays all cleanups by a second.
fn overtaken_rollback() -> impl Fn(usize, &Command) -> Delivery {
    let start = Instant::now();
    move |_, command| match command.inner() {
        Command::Acquire(_) | Command::Adopt { .. } if start.elapsed().is_zero() => {
            Delivery::LostReply
        }
        Command::Release(_) | Command::Unadopt { .. }
            if start.elapsed() < Duration::from_secs(1) =>
        {
            Delivery::Stalled
        }
        _ => Delivery::Normal,
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_retry_succeeds_if_it_arrives_before_the_rollback_of_the_first_attempt() {
    for kind in KINDS {
        let client = Servers::start().client(overtaken_rollback());
        assert!(try_acquire(&client, kind).await.is_some(), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn adopt_retry_succeeds_if_it_arrives_before_the_rollback_of_the_first_attempt() {
    for kind in KINDS {
        let servers = Servers::start();
        let publisher = servers.healthy_client();
        let guard = try_acquire(&publisher, kind).await.expect("free");
        let ticket = guard.detach().await.expect("held");
        let worker = servers.client(overtaken_rollback());
        assert!(worker.adopt(&ticket).await.expect(kind).is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn every_caller_of_one_client_gets_quorum_unavailable_if_all_nodes_stall() {
    let client = Servers::start().client(|_, _| Delivery::Stalled);
    let mutex = client.mutex("a");
    let briefly = AcquireOptions::new().wait(Duration::from_secs(1));
    let (first, tried, waited) = tokio::join!(
        mutex.acquire(()),
        mutex.try_acquire(()),
        mutex.acquire(briefly)
    );
    for error in [first.err(), tried.err(), waited.err()] {
        assert_eq!(
            error.map(|error| error.kind()),
            Some(ErrorKind::QuorumUnavailable)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn try_acquire_with_a_node_down_returns_none_only_if_a_majority_has_the_holders_key() {
    let servers = Servers::start();
    let without = |down| {
        servers.client(move |node, _| {
            if node == down {
                Delivery::Stalled
            } else {
                Delivery::Normal
            }
        })
    };
    let holder = without(2);
    let _guard = holder.mutex("a").acquire(()).await.expect("free");
    let error = without(0)
        .mutex("a")
        .try_acquire(())
        .await
        .expect_err("undecided");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable);
    assert!(
        without(2)
            .mutex("a")
            .try_acquire(())
            .await
            .expect("decided")
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "long: slow"]
async fn rollback_is_sent_after_a_stall_of_several_ttls() {
    let (start, was_sent) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&was_sent);
    let client = Servers::start().client(move |_, command| {
        if start.elapsed() < Duration::from_secs(60) {
            return Delivery::LostReply;
        }
        flag.fetch_or(matches!(command, Command::Release(_)), Ordering::Relaxed);
        Delivery::Normal
    });
    client
        .mutex("a")
        .try_acquire(())
        .await
        .expect_err("no reply");
    sleep(Duration::from_secs(100)).await;
    assert!(was_sent.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn semaphore_waiter_tries_another_slot_if_only_a_minority_granted_its_last_attempt() {
    // For a third of the names, the node that lacks the holder's key is the queue node.
    for number in 0..30 {
        let name = format!("pool-{number}");
        let servers = Servers::start();
        let holder = servers.client(|node, _| match node {
            0 => Delivery::Stalled,
            _ => Delivery::Normal,
        });
        // Hold either slot, so that some waiters guess the held one.
        let pool = holder.semaphore(&name, 2);
        let guards = [pool.acquire(()).await, pool.acquire(()).await].map(|one| one.expect("free"));
        guards[number % 2].release().await.expect("held");
        let distant = servers.client(|_, _| Delivery::LateReply(Duration::from_millis(20)));
        let briefly = AcquireOptions::new().wait(Duration::from_millis(5));
        let acquired = distant.semaphore(&name, 2).acquire(briefly).await;
        assert!(acquired.is_ok(), "{name}: {:?}", acquired.err());
    }
}
