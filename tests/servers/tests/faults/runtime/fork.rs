//! A forked child uses locks independently of its parent, and a process exits cleanly while it holds locks.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorlock_server_tests::Worker;
use quorlock_test_support::{ServerKind, Servers, TempDir};

use crate::helpers::{LONG, assert_nothing_held, blocking, within, worker, workload};

fn fork_while(mode: &str) {
    let children: usize = workload(10, 30);
    let servers = Servers::start(3, ServerKind::Valkey);
    let tokens = TempDir::new().expect("a directory");
    let directory = tokens.path().display().to_string();
    let args = [
        servers.urls().join(","),
        mode.to_owned(),
        children.to_string(),
        directory,
    ];
    let began = Instant::now();
    let mut forker = Worker::start(env!("CARGO_BIN_EXE_forker"), &args);
    let status = forker.finish(Duration::from_secs(120));
    let mut owner_tokens = Vec::new();
    for entry in std::fs::read_dir(tokens.path())
        .expect("a directory")
        .flatten()
    {
        let text = std::fs::read_to_string(entry.path()).expect("a file");
        let name = entry.file_name().into_string().expect("ASCII");
        assert!(!name.starts_with("failed"), "{name}: {text}");
        owner_tokens.push(text.split(':').nth(4).expect("a token").to_owned());
    }
    assert!(status.success(), "{status:?} {:?}", forker.output());
    assert_eq!(forker.output(), ["done"]);
    assert_eq!(
        owner_tokens.len(),
        children + children / 5,
        "children and grandchildren"
    );
    let distinct: HashSet<&String> = owner_tokens.iter().collect();
    assert_eq!(
        distinct.len(),
        owner_tokens.len(),
        "an owner token was generated twice"
    );
    println!(
        "{mode}: {} children in {:?}",
        owner_tokens.len(),
        began.elapsed()
    );
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn children_of_an_idle_process_are_independent() {
    fork_while("idle");
}

#[test]
fn children_of_an_acquiring_process_are_independent() {
    fork_while("acquiring");
}

#[test]
fn children_of_a_renewing_process_are_independent() {
    fork_while("renewing");
}

/// In the child, reading a guard's state must not wait for a mutex that a parent thread held during the fork.
#[test]
#[ignore = "long: slow"]
fn children_of_a_process_that_reads_its_guards_are_independent() {
    fork_while("looking");
}

/// A custom runtime has no threads in the child, so a call that used it would hang.
#[test]
fn children_of_a_process_with_a_custom_runtime_are_independent() {
    fork_while("foreign");
}

/// The first process of a container has PID 1, and so does its first child in a new PID namespace.
#[test]
#[ignore = "long: needs PID namespaces, which many containers forbid"]
fn child_with_the_same_pid_as_its_parent_is_independent() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let directory = TempDir::new().expect("a directory");
    let args = [
        servers.urls().join(","),
        "namespace".to_owned(),
        "1".to_owned(),
        directory.path().display().to_string(),
    ];
    let mut forker = Worker::start(env!("CARGO_BIN_EXE_forker"), &args);
    let status = forker.finish(Duration::from_secs(60));
    assert!(status.success(), "{status:?} {:?}", forker.output());
    assert_eq!(forker.output(), ["done"]);
    assert_nothing_held(&servers);
}

#[test]
fn process_that_holds_locks_exits_cleanly_and_quickly() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    for way in ["exit", "return"] {
        for turn in 0..3 {
            let name = format!("{way}-{turn}");
            let mut holder = worker(&servers.urls(), 1_500, true);
            holder.send_line(&format!("acquire {name} 30000"));
            holder.read_line("acquired", LONG);
            let began = Instant::now();
            holder.send_line(way);
            let status = holder.finish(LONG);
            assert_eq!(status.code(), Some(0), "{way}");
            println!("{way}: ended after {:?}", began.elapsed());
            assert!(
                began.elapsed() < Duration::from_secs(5),
                "{way}: {:?}",
                began.elapsed()
            );
        }
        client
            .mutex(format!("{way}-0"))
            .acquire(within(30_000))
            .expect("after a ttl at most")
            .release()
            .expect("held");
    }
}
