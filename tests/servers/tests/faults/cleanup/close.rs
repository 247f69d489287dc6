//! Closing a client while a server hangs, as a deploy does during an outage.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorlock::{Event, EventKind, blocking};
use quorlock_test_support::{ServerKind, Servers, eventually};

use crate::helpers::{LONG, patient, value};

const LIMIT: Duration = Duration::from_secs(5);

/// A client, and the nodes it said to have left something on.
fn watched(nodes: &[String]) -> (blocking::Client, Arc<Mutex<Vec<String>>>) {
    let left = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&left);
    let hear = move |event: &Event| {
        if event.kind == EventKind::LeftBehind {
            told.lock().expect("whole").push(event.detail.to_string());
        }
    };
    let client = patient()
        .node_timeout(Duration::from_millis(100))
        .on_event(hear)
        .connect(nodes);
    (client.expect("valid").into(), left)
}

#[test]
#[ignore = "long: tight time limit"]
fn one_of_three_that_hangs_does_not_hold_it_up() {
    for is_released in [false, true] {
        let servers = Servers::start(3, ServerKind::Valkey);
        let (client, left) = watched(&servers.urls());
        client.health().expect("open");
        let guard = client.mutex("a").acquire(()).expect("free");
        eventually(LONG, "held everywhere", || {
            servers.iter().all(|server| value(server, "a").is_some())
        });
        servers[1].pause();
        if is_released {
            guard.release().expect("held");
        }
        let began = Instant::now();
        let is_over = client.close(LIMIT).expect("own");
        let took = began.elapsed();
        assert!(!is_over, "one has not answered");
        assert!(took < LIMIT / 3, "released {is_released}: {took:?}");
        assert_eq!(*left.lock().expect("whole"), [servers[1].url()]);
        for free in [0, 2] {
            assert_eq!(value(&servers[free], "a"), None, "server {free}");
        }
        // While the process lives the engine goes on with it.
        servers[1].resume();
        eventually(LIMIT, "long before its ttl", || {
            value(&servers[1], "a").is_none()
        });
    }
}

/// Nobody else can have the lock before its ttl: whoever closes is to have the time to give it back.
#[test]
fn two_of_three_that_hang_are_waited_for() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (client, left) = watched(&servers.urls());
    let _guard = client.mutex("a").acquire(()).expect("free");
    for hangs in [0, 1] {
        servers[hangs].pause();
    }
    let (limit, began) = (Duration::from_millis(700), Instant::now());
    assert!(!client.close(limit).expect("own"));
    assert!(began.elapsed() >= limit, "{:?}", began.elapsed());
    assert_eq!(left.lock().expect("whole").len(), 2);
}

#[test]
fn nothing_is_said_where_nothing_is_left() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (client, left) = watched(&servers.urls());
    let _guards = ["a", "b"].map(|name| client.mutex(name).acquire(()).expect("free"));
    assert!(client.close(LIMIT).expect("own"), "all of it ended");
    assert!(left.lock().expect("whole").is_empty());
}
