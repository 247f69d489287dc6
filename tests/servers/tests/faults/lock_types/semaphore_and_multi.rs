//! Tests semaphores and multi-resource locks on real servers with random delays.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorlock::AcquireOptions;
use quorlock_server_tests::{Worker, worker::VIOLATION};
use quorlock_test_support::{Flow, Proxy, ServerKind, Servers, TempDir};

use crate::helpers::{LONG, assert_nothing_held, blocking, five, proxies, within, worker};

const PROCESSES: usize = 4;

/// Delays every command and reply by a random time of up to 3 ms. Such delays make a semaphore that counts holders on
/// each node admit too many.
fn delayed(servers: &Servers) -> (Vec<Proxy>, Vec<String>) {
    let proxies = proxies(servers);
    for proxy in &proxies {
        proxy.both(Flow::delay_between(
            Duration::ZERO,
            Duration::from_millis(3),
        ));
    }
    let urls = proxies.iter().map(Proxy::url).collect();
    (proxies, urls)
}

/// Sends `order` to all workers, and waits until each has printed `word` without reporting a violation.
fn run_on_all_workers(nodes: &[String], order: &str, word: &str) {
    let start = |_| worker(nodes, 10_000, true);
    let mut workers: Vec<Worker> = (0..PROCESSES).map(start).collect();
    for worker in &mut workers {
        worker.send_line(order);
    }
    for mut worker in workers {
        let done = worker.read_line_within(word, LONG * 4);
        let output = worker.output();
        let violations = output.iter().filter(|line| line.starts_with(VIOLATION));
        let violations: Vec<_> = violations.collect();
        assert!(violations.is_empty(), "{order}: {violations:?}");
        assert!(done.is_some(), "{order}: not done");
    }
}

#[test]
#[ignore = "long: slow"]
fn semaphore_never_exceeds_its_limit_under_random_delays() {
    let servers = five();
    let (_proxies, nodes) = delayed(&servers);
    for limit in [1, 2, 4, 10] {
        let directory = TempDir::new().expect("a directory");
        let order = format!(
            "permits s{limit} {limit} {} 2 25",
            directory.path().display()
        );
        run_on_all_workers(&nodes, &order, "permitted");
    }
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn multi_resource_locks_are_exclusive_in_any_name_order() {
    let servers = five();
    let (_proxies, nodes) = delayed(&servers);
    let directory = TempDir::new().expect("a directory");
    let order = format!("bundles {} 2 20", directory.path().display());
    run_on_all_workers(&nodes, &order, "bundled");
    assert_nothing_held(&servers);
}

#[test]
fn multi_resource_locks_and_semaphores_work_on_every_kind_of_server() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(3, kind);
        let (ours, theirs) = (blocking(&servers.urls()), blocking(&servers.urls()));
        let both = ours.multi(["a", "b"]).acquire(()).expect("free");
        assert!(
            theirs
                .mutex("b")
                .try_acquire(())
                .expect("answered")
                .is_none()
        );
        let ticket = both.detach().expect("held");
        let both = theirs.adopt(&ticket).expect("first");
        assert!(both.fencing_token() > ticket.fencing_token());
        both.extend().expect("held");
        both.release().expect("held");
        let two = AcquireOptions::new().permits(2);
        let two = ours.semaphore("s", 3).acquire(two).expect("free");
        let one = theirs.semaphore("s", 3).acquire(()).expect("one is free");
        let seen = theirs.semaphore("s", 3).inspect().expect("open");
        assert_eq!(seen.slots.len(), 3, "{kind:?}: {seen:?}");
        assert!(
            ours.semaphore("s", 3)
                .try_acquire(())
                .expect("answered")
                .is_none()
        );
        let adopted = theirs.adopt(&two.detach().expect("held")).expect("first");
        assert_eq!(adopted.slots().len(), 2);
        adopted.release().expect("held");
        one.release().expect("held");
        assert_nothing_held(&servers);
    }
}

/// The count of how many times a waiter was overtaken must not expire while slow holders keep their permits.
#[test]
#[ignore = "long: slow"]
fn waiter_for_all_permits_is_not_starved_by_slow_holders() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for number in 0..12 {
            let (client, is_over) = (blocking(&servers.urls()), &is_over);
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(250 * number));
                while !is_over.load(Ordering::Relaxed) {
                    let Ok(guard) = client.semaphore("s", 8).acquire(within(1_000)) else {
                        continue;
                    };
                    thread::sleep(Duration::from_secs(2));
                    guard.release().expect("held");
                }
            });
        }
        thread::sleep(Duration::from_secs(2));
        let client = blocking(&servers.urls());
        let all = client.semaphore("s", 8).acquire(within(60_000).permits(8));
        is_over.store(true, Ordering::Relaxed);
        all.expect("overtaken at most sixteen times")
            .release()
            .expect("held");
    });
}
