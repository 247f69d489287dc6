//! Whom a release calls that finds a queue behind its delete.

use quorlock::{Client, blocking};
use quorlock_test_support::{Flow, Monitor, ServerKind, Servers, eventually};

use crate::helpers::{LONG, owner, proxies, urls, within};

/// A client that has all its connections, and gives none up while replies are held back.
fn connected(urls: &[String]) -> blocking::Client {
    let builder = Client::builder().ttl(LONG).node_timeout(LONG / 3);
    let client = blocking::Client::from(builder.connect(urls).expect("valid"));
    eventually(LONG, "all nodes answer", || {
        let health = client.health().expect("open");
        health.nodes.iter().all(|node| node.fault.is_none())
    });
    client
}

/// Waits until so many stand in the queue; gives the node that keeps it.
fn queued(client: &blocking::Client, waiters: u64) -> usize {
    let mut home = None;
    eventually(LONG, "they stand in the queue", || {
        let view = client.inspect("a").expect("open");
        home = view
            .nodes
            .iter()
            .position(|node| node.waiters == Some(waiters));
        home.is_some()
    });
    home.expect("found")
}

/// Waits for the script that calls, in which nobody leaves; true where it called somebody.
fn has_called(monitor: &Monitor) -> bool {
    eventually(LONG, "the call comes", || {
        let commands = monitor.commands();
        let mut left = commands.iter().filter(|one| one.name() == "ZREM");
        left.any(|one| one.args[2].is_empty())
    });
    monitor.commands().iter().any(|one| one.name() == "PUBLISH")
}

/// Called, the second asked all nodes while the first was on its way to them, and could overtake it.
#[test]
fn nobody_is_called_once_the_first_has_taken_the_lock() {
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
        let home = queued(&first, 2);

        // The holder hears of the queue only when a waiter has found the lock free by itself.
        of_holder[home].replies(Flow::Hold);
        held.release().expect("held");
        eventually(LONG, "one has it", || {
            one.is_finished() || two.is_finished()
        });
        let (won, waiting) = if one.is_finished() {
            (one, two)
        } else {
            (two, one)
        };
        let guard = won.join().expect("no panic").expect("its turn");
        owner(&servers, "a");
        let monitor = servers[home].monitor();
        of_holder[home].replies(Flow::Pass);
        let has_called = has_called(&monitor);

        guard.release().expect("held");
        drop(waiting.join().expect("no panic").expect("its turn"));
        assert!(!has_called, "{:#?}", monitor.lines());
    });
}

#[test]
fn the_first_is_called_past_a_key_that_was_left_behind() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let [holder, waiter] = [(); 2].map(|()| connected(&servers.urls()));
    let held = holder.mutex("a").acquire(()).expect("free");
    owner(&servers, "a");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.mutex("a").acquire(within(60_000)));
        let home = &servers[queued(&waiter, 1)];
        let of_the_dead = format!("q1.{}.dead", "0".repeat(40));
        home.command(&["SET", "a", &of_the_dead, "PX", "60000"]);
        let monitor = home.monitor();
        held.release().expect("held");
        assert!(has_called(&monitor), "{:#?}", monitor.lines());
        drop(waiting.join().expect("no panic").expect("its turn"));
    });
}
