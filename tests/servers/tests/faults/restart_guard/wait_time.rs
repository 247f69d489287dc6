//! The restart guard waits for the TTLs of holders, and not for the TTLs of tickets.
//!
//! A "ticket" is a string that hands a held lock to another process, usually inside a job.
//! The "restart guard" excludes a server that may have lost data from the majority until its locks have expired.

use std::sync::mpsc;
use std::time::Duration;

use quorlock::{AcquireOptions, Error, EventKind, PublishOptions, Ticket, blocking};
use quorlock_test_support::{Server, ServerKind, Servers, eventually};

use crate::helpers::{LONG, patient, strict};

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a client with a TTL of 10 s, and the names of its warnings.
fn connect(servers: &Servers, is_strict: bool) -> (blocking::Client, mpsc::Receiver<String>) {
    let (sender, warnings) = mpsc::channel();
    let builder = patient().ttl(Duration::from_secs(10));
    let builder = builder.on_event(move |event| {
        if event.kind == EventKind::Warned {
            let _ = sender.send(event.detail.to_string());
        }
    });
    let client = match is_strict {
        true => strict(builder, &servers.urls()),
        false => builder.connect(servers.urls()).expect("valid").into(),
    };
    (client, warnings)
}

fn waiting() -> AcquireOptions {
    AcquireOptions::new().wait(LONG)
}

/// Returns how long the server would wait after a data loss.
fn recorded_ttl(server: &Server) -> Duration {
    let marker = server.command(&["GET", "quorlock:marker"]).text();
    let ms = marker.and_then(|marker| marker.split(' ').nth(3)?.parse().ok());
    Duration::from_millis(ms.expect("a marker"))
}

#[test]
fn long_ticket_ttl_does_not_lengthen_the_restart_guard() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let (client, warnings) = connect(&servers, true);
    let long = || PublishOptions::new().ticket_ttl(HOUR);
    let send = |ticket: Ticket| Ok::<_, Error>(ticket);

    let guard = client.mutex("detached").acquire(waiting()).expect("free");
    let ticket = guard.detach_for(HOUR).expect("held");
    let worker = client.adopt(&ticket).expect("queued");
    worker.publish(long(), send).expect("retried");
    let published = client.mutex("published").publish(long(), send);
    published.expect("sent").expect("free");
    let once = client
        .once("once", HOUR)
        .publish(PublishOptions::new(), send);
    once.expect("sent").expect("free");

    assert_eq!(recorded_ttl(&servers[0]), Duration::from_secs(10));
    assert!(warnings.try_iter().all(|name| name != "long_ttl"));
}

#[test]
fn long_lock_ttl_lengthens_the_restart_guard_and_emits_one_warning() {
    for extends in [false, true] {
        let servers = Servers::start(1, ServerKind::Valkey);
        let (client, warnings) = connect(&servers, true);
        for name in ["a", "b"] {
            let options = if extends {
                waiting()
            } else {
                waiting().ttl(HOUR)
            };
            let guard = client.mutex(name).acquire(options).expect("free");
            if extends {
                guard.extend_for(HOUR).expect("held");
            }
            guard.release().expect("held");
        }
        assert_eq!(recorded_ttl(&servers[0]), HOUR);
        assert_eq!(
            warnings
                .try_iter()
                .filter(|name| name == "long_ttl")
                .count(),
            1
        );

        servers[0].restart_empty();
        eventually(LONG, "the error names admit", || {
            let result = client.mutex("c").try_acquire(());
            result.is_err_and(|error| error.to_string().contains("quorlock admit"))
        });
    }
}

#[test]
fn long_lock_ttl_emits_no_warning_if_the_pause_is_short() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let (client, warnings) = connect(&servers, false);
    let guard = client.mutex("a").acquire(waiting().ttl(HOUR));
    guard.expect("free").release().expect("held");
    assert!(warnings.try_iter().all(|name| name != "long_ttl"));
}
