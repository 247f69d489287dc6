//! A health check reports each refusal, and its remedy ends the refusal for running and for new clients.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorlock::{Health, Warning, blocking};
use quorlock_test_support::{Server, ServerKind, eventually};

use super::cache::{self, add_pages, assert_explains, configure, deliver, pay, publish};
use crate::helpers::{LONG, blocking, short_lived, value, within};

/// A refusal lasts for this TTL after the last eviction.
const TTL_MS: u64 = 3_000;

fn health(client: &blocking::Client) -> (Health, Vec<Warning>) {
    let health = client.health().expect("a report");
    let warnings = health.warnings.iter().filter(|one| one.name() == "evicts");
    let warnings = warnings.cloned().collect();
    (health, warnings)
}

/// Asserts that `running` and a new client reject locks, and that both report `advice`. Then checks `remedy`.
fn check_remedy(server: &Server, running: &blocking::Client, advice: &str, remedy: impl FnOnce()) {
    let connect = || short_lived(&[server.url()], TTL_MS);
    for client in [running, &connect()] {
        let (health, warnings) = health(client);
        assert!(!health.has_quorum(), "{health:?}");
        assert_eq!(
            warnings.first(),
            Some(&Warning::EvictsLocks(server.url())),
            "{health:?}"
        );
        assert!(warnings[0].to_string().contains(advice), "{warnings:?}");
        let error = client.mutex("a").try_acquire(()).expect_err("rejected");
        assert_explains(&error, advice);
    }
    remedy();
    for client in [running, &connect()] {
        eventually(LONG, "the refusal ends", || {
            add_pages(server, 1);
            client.mutex("b").acquire(within(0)).is_ok()
        });
        let (health, warnings) = health(client);
        assert!(health.has_quorum() && warnings.is_empty(), "{health:?}");
    }
}

#[test]
fn backlog_that_evicts_a_held_lock_stops_locking_until_memory_is_raised() {
    // The clients connect before the server has a limit.
    let server = Server::start(ServerKind::Valkey);
    let [holder, running] = [(); 2].map(|()| short_lived(&[server.url()], TTL_MS));
    drop(running.mutex("b").acquire(()).expect("free"));
    configure(&server, "maxmemory", "30mb");
    configure(&server, "maxmemory-policy", "volatile-lru");
    thread::sleep(Duration::from_millis(1_100));
    let _held = holder.mutex("a").acquire(()).expect("free");
    let (job, mut count) = ("x".repeat(100_000), 0);
    while server
        .command(&["SET", &format!("job:{count}"), &job])
        .is_ok()
    {
        count += 1;
    }
    server.command(&[
        "DEL", "job:0", "job:1", "job:2", "job:3", "job:4", "job:5", "job:6",
    ]);
    assert_eq!(value(&server, "a"), None);
    check_remedy(&server, &running, "Raise maxmemory", || {
        configure(&server, "maxmemory", "64mb");
    });
}

#[test]
fn cache_with_a_policy_that_ignores_age_works_after_a_switch_to_lru() {
    let server = cache::start(ServerKind::Valkey, "volatile-ttl");
    let running = short_lived(&[server.url()], TTL_MS);
    pay(&running, "before the server is full");
    let expected = Warning::Evicts(server.url(), "volatile-ttl".to_owned());
    assert_eq!(health(&running).1, [expected]);
    add_pages(&server, 3_000);
    check_remedy(&server, &running, "volatile-lru", || {
        configure(&server, "maxmemory-policy", "volatile-lru");
    });
}

#[test]
fn first_health_check_reports_a_cache_that_turns_over_too_fast() {
    let server = cache::start(ServerKind::Valkey, "volatile-lfu");
    add_pages(&server, 3_000);
    let is_over = AtomicBool::new(false);
    let warnings = thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..3_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                add_pages(&server, 50);
                thread::sleep(Duration::from_millis(10));
            }
        });
        let warnings = health(&blocking(&[server.url()])).1;
        is_over.store(true, Ordering::Relaxed);
        warnings
    });
    assert_eq!(warnings, [Warning::EvictsLocks(server.url())]);
    assert_eq!(health(&blocking(&[server.url()])).1, []);
}

#[test]
fn jobs_resume_after_an_allkeys_policy_is_replaced() {
    let server = cache::start(ServerKind::Valkey, "allkeys-lru");
    let early = blocking(&[server.url()]);
    pay(&early, "done");
    let queued = publish(&early, "queued")
        .expect("no eviction yet")
        .expect("new");
    early.close(LONG).expect("closes");
    // Evict only a few old pages.
    let protected = server.command(&["KEYS", "*"]);
    let protected = protected.items().iter().filter_map(|key| key.text());
    let touch: Vec<String> = ["TOUCH".to_owned()].into_iter().chain(protected).collect();
    add_pages(&server, 1_000);
    thread::sleep(Duration::from_millis(2_100));
    server.command(&touch);
    let evict = || {
        let has_evicted = || {
            let stats = server.command(&["INFO", "stats"]).text().expect("a string");
            !stats.contains("evicted_keys:0")
        };
        while !has_evicted() {
            add_pages(&server, 20);
        }
    };
    evict();

    let running = blocking(&[server.url()]);
    let assert_rejected = || {
        let (health, warnings) = health(&running);
        assert!(health.has_quorum(), "{health:?}");
        assert_eq!(warnings, [Warning::EvictedRecords(server.url())]);
        assert!(warnings[0].to_string().contains("volatile-lru"));
        let job = running.once("new", cache::RETENTION);
        let errors = [
            publish(&running, "new").map(drop),
            job.begin(within(0)).map(drop),
            job.is_done().map(drop),
            deliver(&running, &queued).map(drop),
        ];
        for error in errors {
            assert_explains(&error.expect_err("rejected"), "allkeys");
        }
    };
    assert_rejected();
    assert_eq!(publish(&running, "done").expect("the record counts"), None);
    assert!(
        running
            .once("done", cache::RETENTION)
            .forget()
            .expect("removed")
    );

    // Resetting the counter is no remedy, because the cache continues to evict.
    server.expect_ok(&["CONFIG", "RESETSTAT"]);
    evict();
    assert_rejected();

    configure(&server, "maxmemory-policy", "volatile-lru");
    eventually(LONG, "the refusal ends", || {
        add_pages(&server, 1);
        deliver(&running, &queued).is_ok_and(|has_run| has_run)
    });
    assert_eq!(health(&running).1, []);
    pay(&blocking(&[server.url()]), "new");
}
