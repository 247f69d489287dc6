//! No waiter starves, even with many contenders in several clients.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorlock_test_support::{ServerKind, Servers, eventually};
use tokio::task::JoinHandle;

use crate::helpers::{LONG, blocking, client, within};

const CLIENTS: usize = 5;
const CONTENDERS: usize = 50;
const TURNS: usize = 60 * CONTENDERS;

/// A wait is counted in turns that others take meanwhile, so a pause of the machine does not change it.
#[tokio::test]
#[ignore = "long: tight time limit"]
async fn no_contender_waits_longer_than_twenty_rounds() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let clients: Vec<_> = (0..CLIENTS).map(|_| client(&servers.urls())).collect();
    let over = Arc::new(AtomicBool::new(false));
    let taken = Arc::new(AtomicUsize::new(0));
    let waits = Arc::new(Mutex::new(vec![Vec::new(); CONTENDERS]));
    let contenders: Vec<_> = (0..CONTENDERS)
        .map(|number| {
            let mutex = clients[number % CLIENTS].mutex("a");
            let (over, waits) = (Arc::clone(&over), Arc::clone(&waits));
            let taken = Arc::clone(&taken);
            tokio::spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    let before = taken.load(Ordering::Relaxed);
                    let guard = mutex
                        .acquire(within(60_000))
                        .await
                        .expect("acquired after waiting");
                    let waited = taken.fetch_add(1, Ordering::Relaxed) - before;
                    waits.lock().expect("no panic")[number].push(waited);
                    guard.release().await.expect("held");
                }
            })
        })
        .collect();
    while taken.load(Ordering::Relaxed) < TURNS && !contenders.iter().any(JoinHandle::is_finished) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    over.store(true, Ordering::Relaxed);
    for contender in contenders {
        contender.await.expect("no panic");
    }
    let waits = waits.lock().expect("no panic");
    let turns: Vec<usize> = waits.iter().map(Vec::len).collect();
    let longest = *waits.iter().flatten().max().expect("some");
    println!("longest wait: {longest} turns; turns of each contender: {turns:?}");
    assert!(turns.iter().all(|&turns| turns > 0), "{turns:?}");
    assert!(longest <= 20 * CONTENDERS, "waited for {longest} turns");
}

/// A release checks for waiters on the lock's queue node, so all clients must choose the same queue node.
#[test]
fn client_with_another_node_order_does_not_starve_a_waiter() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let mut rotated = servers.urls();
    rotated.rotate_left(1);
    let (looping, waiter) = (blocking(&rotated), blocking(&servers.urls()));
    for name in ["a", "b", "c", "d", "e", "f"] {
        let held = looping.mutex(name).acquire(()).expect("free");
        let mutex = waiter.mutex(name);
        let waiting = thread::spawn(move || mutex.acquire(within(30_000)).map(drop));
        let is_queued = || {
            let view = looping.inspect(name).expect("open");
            view.nodes.iter().any(|node| node.waiters == Some(1))
        };
        eventually(LONG, "the waiter is queued", is_queued);
        held.release().expect("held");
        let mut turns = 0;
        while !waiting.is_finished() {
            let held = looping
                .mutex(name)
                .acquire(within(30_000))
                .expect("acquired after waiting");
            thread::sleep(Duration::from_millis(5));
            held.release().expect("held");
            turns += 1;
        }
        waiting
            .join()
            .expect("no panic")
            .expect("acquired after waiting");
        assert!(
            turns < 20,
            "{name}: the other client acquired the lock {turns} times first"
        );
    }
}
