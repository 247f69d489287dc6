//! Under a cache load, no eviction policy repeats a job or gives a lock a second holder.

use std::time::Duration;

use quorlock::{AcquireOptions, Ticket};
use quorlock_test_support::{ServerKind, eventually};

use super::cache::{self, add_pages, assert_explains, deliver, pay, publish, turn_over};
use crate::helpers::{LONG, blocking, value, within};

const COMMON_POLICIES: [&str; 2] = ["volatile-lru", "allkeys-lru"];
const OTHER_POLICIES: [&str; 5] = [
    "volatile-lfu",
    "volatile-ttl",
    "volatile-random",
    "allkeys-lfu",
    "allkeys-random",
];

fn check_payments(kind: ServerKind, policy: &str) {
    let server = cache::start(kind, policy);
    let name = |number| format!("payment:{number}");
    let first = blocking(&[server.url()]);
    let tickets: Vec<Ticket> = (0..20).map(|number| pay(&first, &name(number))).collect();
    first.close(LONG).expect("closes");
    eventually(LONG, "records are evicted", || {
        turn_over(&server);
        let marks = cache::marks(&server);
        marks.iter().filter(|key| key.ends_with(":once")).count() < 10
    });

    let client = blocking(&[server.url()]);
    let is_safe = ["volatile-lru", "volatile-lfu"].contains(&policy);
    for (number, ticket) in tickets
        .iter()
        .enumerate()
        .take(if is_safe { 20 } else { 3 })
    {
        let published = publish(&client, &name(number)).map(|ticket| ticket.is_some());
        for result in [published, deliver(&client, ticket)] {
            match result {
                Ok(is_repeated) => assert!(!is_repeated, "{kind:?} {policy}"),
                Err(error) if is_safe => panic!("{kind:?} {policy}: {error}"),
                Err(error) => assert_explains(&error, "evict"),
            }
        }
    }
    // A server that evicts young keys is rejected only while it is full.
    add_pages(&server, 500);
    match publish(&client, "new") {
        Ok(ticket) => assert!(is_safe && ticket.is_some(), "{kind:?} {policy}"),
        Err(error) => assert!(!is_safe, "{kind:?} {policy}: {error}"),
    }

    // The control has neither the copies nor the checks.
    cache::delete_copies(&server);
    let control = blocking(&[format!("{}?allow_eviction", server.url())]);
    let runs_again = |number| {
        let job = control.once(name(number), cache::RETENTION);
        job.begin(within(20_000)).expect("allowed").is_some()
    };
    assert!(
        (0..20).filter(|number| runs_again(*number)).count() > 10,
        "{kind:?} {policy}"
    );
}

fn check_held_lock(kind: ServerKind, policy: &str) {
    let server = cache::start(kind, policy);
    let (first, second) = (blocking(&[server.url()]), blocking(&[server.url()]));
    let long = AcquireOptions::new().ttl(Duration::from_secs(300));
    let held = first.mutex("a").acquire(long).expect("free");
    drop(second.mutex("b").acquire(()).expect("free"));
    eventually(LONG, "the lock is evicted", || {
        turn_over(&server);
        // Unlike `GET`, this does not count as a use.
        server.command(&["EXISTS", "a"]).int() == Some(0)
    });
    let error = second.mutex("a").acquire(within(1_000));
    assert_explains(&error.expect_err(policy), "second holder");
    eventually(LONG, "the discarded grant is undone", || {
        value(&server, "a").is_none()
    });

    let control = blocking(&[format!("{}?allow_eviction", server.url())]);
    let duplicate = control.mutex("a").acquire(within(20_000)).expect("allowed");
    assert!(duplicate.is_held(), "{kind:?} {policy}");
    eventually(LONG, "the holder detects the eviction", || !held.is_held());
}

#[test]
fn completed_jobs_do_not_run_again_under_the_common_policies() {
    for kind in ServerKind::tested() {
        for policy in COMMON_POLICIES {
            check_payments(kind, policy);
        }
    }
}

#[test]
#[ignore = "long: slow"]
fn completed_jobs_do_not_run_again_under_the_other_policies() {
    for kind in ServerKind::tested() {
        for policy in OTHER_POLICIES {
            check_payments(kind, policy);
        }
    }
}

#[test]
fn evicted_lock_gets_no_second_holder_under_the_common_policies() {
    for kind in ServerKind::tested() {
        for policy in COMMON_POLICIES {
            check_held_lock(kind, policy);
        }
    }
}

#[test]
#[ignore = "long: slow"]
fn evicted_lock_gets_no_second_holder_under_the_other_policies() {
    for kind in ServerKind::tested() {
        // LFU does not evict a held lock: see `lfu`.
        for policy in OTHER_POLICIES.iter().filter(|one| !one.ends_with("lfu")) {
            check_held_lock(kind, policy);
        }
    }
}

#[test]
fn healthy_full_cache_grants_every_lock_and_has_no_warning() {
    for policy in ["volatile-lru", "volatile-lfu", "allkeys-lru"] {
        let server = cache::start(ServerKind::Valkey, policy);
        add_pages(&server, 5_000);
        let client = blocking(&[server.url()]);
        let health = client.health().expect("a report");
        let count = |name| {
            health
                .warnings
                .iter()
                .filter(|one| one.name() == name)
                .count()
        };
        let is_volatile = policy.starts_with("volatile");
        assert!(health.has_quorum(), "{health:?}");
        assert_eq!(
            (count("evicts"), count("low_memory")),
            (usize::from(!is_volatile), 0),
            "{health:?}"
        );
        for number in 0..30 {
            add_pages(&server, 10);
            drop(client.mutex("page").acquire(()).expect(policy));
            let firing = client
                .schedule(format!("report:{number}"))
                .run_now((), |_, _| Ok::<_, quorlock::Error>(()));
            firing.expect(policy);
            if is_volatile {
                pay(&client, &format!("payment:{number}"));
            }
        }
    }
}
