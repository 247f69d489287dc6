//! Tests that a mutex excludes other processes: no update of a counter is lost while a minority of servers fails.

use std::path::Path;
use std::time::Duration;

use quorlock_server_tests::{PlainStore, Worker};
use quorlock_test_support::{Flow, ServerKind, Servers, TempDir, holds_within};

use crate::counting::{Counting, PROCESSES};
use crate::helpers::{LONG, assert_nothing_held, five, five_durable, proxies, worker, workload};

const THREADS: u64 = 3;

/// Several processes and threads that increment a counter under one mutex.
fn mutex(nodes: &[String], times: u64) -> Counting {
    let order = |file: &Path| format!("count sum {} {THREADS} {times}", file.display());
    Counting::start(nodes, order, "counted", PROCESSES * THREADS * times)
}

/// Starts the same workload as [`mutex`], for a test that injects faults.
fn mutex_during_faults(nodes: &[String]) -> Counting {
    let order = |file: &Path, times| format!("count sum {} {THREADS} {times}", file.display());
    Counting::during_faults(nodes, order, "counted", PROCESSES * THREADS, 600)
}

#[test]
fn no_update_is_lost_without_faults_on_any_kind_of_server() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(5, kind);
        mutex(&servers.urls(), workload(5, 40)).check();
        assert_nothing_held(&servers);
    }
}

#[test]
#[ignore = "long: slow"]
fn no_update_is_lost_while_a_minority_is_killed_and_restarted() {
    let servers = five_durable();
    let mut counting = mutex_during_faults(&servers.urls());
    counting.while_two_are_killed(&servers, 40);
    counting.check();
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn no_update_is_lost_while_a_minority_is_paused() {
    let servers = five();
    let mut counting = mutex_during_faults(&servers.urls());
    counting.while_two_are_stopped(&servers, 40);
    counting.check();
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn no_update_is_lost_while_connections_to_a_minority_are_slow_or_cut() {
    let servers = five();
    let proxies = proxies(&servers);
    let nodes: Vec<String> = proxies.iter().map(|proxy| proxy.url()).collect();
    let mut counting = mutex_during_faults(&nodes);
    let slow = Flow::delay_between(Duration::from_millis(5), Duration::from_millis(400));
    for step in 0..12 {
        let (late, cut) = (&proxies[step % 5], &proxies[(step + 2) % 5]);
        late.both(slow);
        cut.hold_replies_then_cut();
        let continues = counting.advance(20);
        cut.cut();
        late.pass();
        cut.pass();
        if !continues || !counting.advance(20) {
            break;
        }
    }
    counting.check();
    assert_nothing_held(&servers);
}

/// Control for the other tests: the workload reports a violation if the lock excludes no one.
#[test]
fn counter_workload_detects_two_holders_if_each_process_uses_a_separate_server() {
    let dir = TempDir::new().expect("a directory");
    let file = dir.join("counter");
    PlainStore::open(&file).expect("a file");
    // Each process uses a separate server, so the processes do not exclude each other.
    let servers = Servers::start(2, ServerKind::Valkey);
    let mut workers: Vec<Worker> = servers
        .iter()
        .map(|server| worker(&[server.url()], 10_000, true))
        .collect();
    // The workers have no limit, because one worker could finish a short run before the other starts.
    for worker in &mut workers {
        worker.send_line(&format!("count sum {} 1 {}", file.display(), u64::MAX));
    }
    let is_detected = || {
        let mut lines = workers.iter_mut().flat_map(Worker::output);
        lines.any(|line| line.starts_with("violation token") || line.starts_with("violation torn"))
    };
    assert!(
        holds_within(LONG, is_detected),
        "two concurrent holders were not detected"
    );
}
