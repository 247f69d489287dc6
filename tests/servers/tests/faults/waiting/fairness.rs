//! Nobody starves. Many contenders in many clients, and the longest wait of all.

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
async fn no_contender_waits_twenty_times_as_long_as_the_others() {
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
                    let guard = mutex.acquire(within(60_000)).await.expect("its turn comes");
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

/// A release looks for waiters at the home of the name: all clients must mean the same node by that.
#[test]
fn who_names_the_nodes_in_another_order_lets_others_in() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let mut turned = servers.urls();
    turned.rotate_left(1);
    let (greedy, modest) = (blocking(&turned), blocking(&servers.urls()));
    for name in ["a", "b", "c", "d", "e", "f"] {
        let held = greedy.mutex(name).acquire(()).expect("free");
        let mutex = modest.mutex(name);
        let waiting = thread::spawn(move || mutex.acquire(within(30_000)).map(drop));
        let stands = || {
            let view = greedy.inspect(name).expect("open");
            view.nodes.iter().any(|node| node.waiters == Some(1))
        };
        eventually(LONG, "it stands in the queue", stands);
        held.release().expect("held");
        let mut turns = 0;
        while !waiting.is_finished() {
            let held = greedy
                .mutex(name)
                .acquire(within(30_000))
                .expect("its turn comes");
            thread::sleep(Duration::from_millis(5));
            held.release().expect("held");
            turns += 1;
        }
        waiting.join().expect("no panic").expect("its turn comes");
        assert!(turns < 20, "{name}: {turns} turns of another came first");
    }
}
