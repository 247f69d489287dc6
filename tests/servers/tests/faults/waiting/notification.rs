//! Tests which waiter a release notifies if it finds a queue after deleting the lock key.

use quorlock::{Client, blocking};
use quorlock_test_support::{Flow, Monitor, ServerKind, Servers, eventually};

use crate::helpers::{LONG, owner, proxies, urls, within};

/// Returns a client that is connected to all nodes, and keeps its connections while replies are held back.
fn connected(urls: &[String]) -> blocking::Client {
    let builder = Client::builder().ttl(LONG).node_timeout(LONG / 3);
    let client = blocking::Client::from(builder.connect(urls).expect("valid"));
    eventually(LONG, "all nodes answer", || {
        let health = client.health().expect("open");
        health.nodes.iter().all(|node| node.fault.is_none())
    });
    client
}

/// Waits until the queue has `waiters` entries, and returns the index of the queue node.
fn queued(client: &blocking::Client, waiters: u64) -> usize {
    let mut queue_node = None;
    eventually(LONG, "the waiters are queued", || {
        let view = client.inspect("a").expect("open");
        queue_node = view
            .nodes
            .iter()
            .position(|node| node.waiters == Some(waiters));
        queue_node.is_some()
    });
    queue_node.expect("found")
}

/// Waits for the script that notifies without removing a waiter. Returns true if the script published a notification.
fn has_notified(monitor: &Monitor) -> bool {
    eventually(LONG, "the notification script runs", || {
        let commands = monitor.commands();
        let mut left = commands.iter().filter(|one| one.name() == "ZREM");
        left.any(|one| one.args[2].is_empty())
    });
    monitor.commands().iter().any(|one| one.name() == "PUBLISH")
}

/// A notified second waiter would contact all nodes concurrently with the first, and could overtake it.
#[test]
fn late_release_notifies_no_waiter_if_the_first_already_holds_the_lock() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let holder = connected(&urls(&proxies));
    let of_holder: Vec<_> = proxies.iter().map(|proxy| proxy.existing()).collect();
    let [first, second] = [(); 2].map(|()| connected(&urls(&proxies)));
    let held = holder.mutex("a").acquire(()).expect("free");
    owner(&servers, "a");
    std::thread::scope(|scope| {
        let wait = |client: blocking::Client| {
            scope.spawn(move || client.mutex("a").acquire(within(60_000)))
        };
        let one = wait(first.clone());
        queued(&first, 1);
        let two = wait(second);
        let queue_node = queued(&first, 2);

        // The holder sees the queue only after a waiter has found the lock free by polling.
        of_holder[queue_node].replies(Flow::Hold);
        held.release().expect("held");
        eventually(LONG, "a waiter holds the lock", || {
            one.is_finished() || two.is_finished()
        });
        let (won, waiting) = if one.is_finished() {
            (one, two)
        } else {
            (two, one)
        };
        let guard = won
            .join()
            .expect("no panic")
            .expect("acquired after waiting");
        owner(&servers, "a");
        let monitor = servers[queue_node].monitor();
        of_holder[queue_node].replies(Flow::Pass);
        let has_notified = has_notified(&monitor);

        guard.release().expect("held");
        drop(
            waiting
                .join()
                .expect("no panic")
                .expect("acquired after waiting"),
        );
        assert!(!has_notified, "{:#?}", monitor.lines());
    });
}

#[test]
fn first_waiter_is_notified_despite_a_stale_key() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let [holder, waiter] = [(); 2].map(|()| connected(&servers.urls()));
    let held = holder.mutex("a").acquire(()).expect("free");
    owner(&servers, "a");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.mutex("a").acquire(within(60_000)));
        let queue_node = &servers[queued(&waiter, 1)];
        let stale_owner = format!("q1.{}.dead", "0".repeat(40));
        queue_node.command(&["SET", "a", &stale_owner, "PX", "60000"]);
        let monitor = queue_node.monitor();
        held.release().expect("held");
        assert!(has_notified(&monitor), "{:#?}", monitor.lines());
        drop(
            waiting
                .join()
                .expect("no panic")
                .expect("acquired after waiting"),
        );
    });
}
