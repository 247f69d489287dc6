//! An LFU cache evicts new keys first, so lock keys get the highest frequency. If that is denied, grants do not count.

use std::thread;
use std::time::Duration;

use quorlock::{AcquireOptions, Error, PublishOptions, blocking};
use quorlock_test_support::{Cluster, Reply, Server, ServerKind, ServerOptions, eventually};

use super::cache::{self, assert_explains, configure};
use crate::health::warnings::documented_rule;
use crate::helpers::{LONG, blocking, client, patient_with_ttl, short_lived, value, within};
use crate::jobs::full_server::{self, LOCK_TYPES};

/// Without decay, a frequency does not drop at the end of a minute.
const NO_DECAY: &str = "maxmemory 100mb\nmaxmemory-policy volatile-lfu\nlfu-decay-time 0";

/// The additional permissions in `docs/operations/connecting.md`.
const PERMISSIONS: [&str; 3] = ["+dump", "+object|freq", "+restore"];

fn start(kind: ServerKind) -> Server {
    let options = ServerOptions::new(kind).config(NO_DECAY);
    options.start().expect("starts")
}

fn frequency(server: &Server, key: &str) -> Option<i64> {
    server.command(&["OBJECT", "FREQ", key]).int()
}

/// Waits until a key matches `pattern`, and returns that key.
fn find_key(server: &Server, pattern: &str) -> String {
    let find = || {
        let keys = server.command(&["KEYS", pattern]);
        keys.items().iter().find_map(Reply::text)
    };
    eventually(LONG, pattern, || find().is_some());
    find().expect("still stored")
}

/// Sets the frequency of a string key to zero, as hours of decay would.
fn decay(server: &Server, key: &str) {
    const DECAY: &str = "return redis.call('RESTORE', KEYS[1], redis.call('PTTL', KEYS[1]), \
        redis.call('DUMP', KEYS[1]), 'REPLACE', 'FREQ', 0)";
    server.expect_ok(&["EVAL", DECAY, "1", key]);
}

/// Adds `count` pages of 2 kB, each of which is read far more often than a lock.
fn add_popular_pages(server: &Server, count: u32) {
    const ADD: &str = "local now = redis.call('TIME') for page = 1, 50 do \
        local key = 'page:' .. now[1] .. now[2] .. ':' .. page \
        redis.call('SET', key, string.rep('x', 2000), 'EX', 3600) \
        redis.call('RESTORE', key, 3600000, redis.call('DUMP', key), 'REPLACE', 'FREQ', 50) end";
    for _ in 0..count.div_ceil(50) {
        assert_eq!(server.command(&["EVAL", ADD, "0"]).error(), None);
    }
}

/// Asserts that exactly the keys that record a holder or its ticket have the highest frequency, and that they still expire.
#[track_caller]
fn assert_protected(server: &Server, step: &str) {
    let keys = server.command(&["KEYS", "*"]);
    let mut count = 0;
    for key in keys.items().iter().filter_map(Reply::text) {
        let last = key.rsplit(':').next().unwrap_or_default();
        let has_holder = !key.starts_with("quorlock:")
            || key.contains(":ticket:")
            || ["seat", "readers", "operations", "worker", "0", "1"].contains(&last);
        let is_highest = frequency(server, &key) == Some(255);
        assert_eq!(is_highest, has_holder, "{:?} {step}: {key}", server.kind());
        let left_ms = server.command(&["PTTL", &key]).int().expect("a number");
        assert!(!has_holder || (1..=3_601_001).contains(&left_ms), "{key}");
        count += usize::from(has_holder);
    }
    assert!(count > 0, "{step}");
}

#[tokio::test]
async fn every_lock_type_has_the_highest_frequency_as_a_ticket_and_after_adoption() {
    for kind in ServerKind::tested() {
        let server = start(kind);
        let client = client(&[server.url()]);
        for name in LOCK_TYPES {
            let check = || assert_protected(&server, name);
            let ticket = full_server::publish(&client, name, check).await;
            check();
            let guard = client.adopt(&ticket.expect("free")).await.expect("adopted");
            check();
            guard.extend().await.expect("held");
            check();
            match guard.is_once() {
                true => guard.complete().await.expect("completed"),
                false => assert!(guard.release().await.is_ok()),
            }
        }
    }
}

#[tokio::test]
async fn retry_has_a_note_and_a_backoff_mark_with_the_highest_frequency() {
    for kind in ServerKind::tested() {
        let server = start(kind);
        let client = client(&[server.url()]);
        let ticket = full_server::publish(&client, "once", || ()).await;
        let guard = client.adopt(&ticket.expect("free")).await.expect("adopted");
        // Leave the retry's note as the only match.
        let first_note = find_key(&server, "*:ticket:*");
        assert_eq!(server.command(&["DEL", &first_note]).int(), Some(1));
        let options = PublishOptions::new().retry(true);
        let options = options.delay(Duration::from_secs(600));
        let retry = guard.publish(options, async |ticket| Ok::<_, Error>(ticket));
        let retry = retry.await.expect("sent");
        for pattern in ["*:ticket:*", "*:backoff"] {
            let key = find_key(&server, pattern);
            assert_eq!(frequency(&server, &key), Some(255), "{kind:?} {key}");
            assert!(server.command(&["PTTL", &key]).int() > Some(0), "{key}");
        }

        // Completion marks would displace the cache's own keys.
        let guard = client.adopt(&retry).await.expect("adopted");
        guard.complete().await.expect("completed");
        assert!(frequency(&server, &find_key(&server, "*:spent:once")) < Some(255));
    }
}

#[tokio::test]
async fn rollback_of_an_adoption_gives_the_note_the_highest_frequency() {
    for name in ["once", "mutex"] {
        let servers = [(); 3].map(|()| start(ServerKind::Valkey));
        let client = client(&servers.each_ref().map(Server::url));
        let ticket = full_server::publish(&client, name, || ()).await;
        let notes = servers.each_ref().map(|one| find_key(one, "*:ticket:*"));
        decay(&servers[0], &notes[0]);
        for server in &servers[1..] {
            server.expect_ok(&["SET", name, "foreign", "PX", "60000"]);
        }
        let adopted = client.adopt(&ticket.expect("free")).await;
        assert!(adopted.is_err(), "{name}");
        eventually(LONG, "the rollback raises the frequency", || {
            frequency(&servers[0], &notes[0]) == Some(255)
        });
    }
}

#[test]
fn mode_changes_queue_grants_and_renewals_give_the_highest_frequency() {
    for kind in ServerKind::tested() {
        let server = start(kind);
        let [one, other] = [(); 2].map(|()| blocking(&[server.url()]));
        let shared = one.rwlock("shared").upgradeable().acquire(within(30_000));
        let shared = shared.expect("free");
        assert_protected(&server, "upgradeable");
        shared.upgrade(within(30_000)).expect("no reader");
        assert_protected(&server, "upgrade");
        shared.downgrade().expect("held");
        // A downgrade does not wait for the server.
        eventually(LONG, "the writer's key is deleted", || {
            value(&server, "quorlock:{shared}:seat").is_none()
        });
        assert_protected(&server, "downgrade");

        let first = one.mutex("a").acquire(()).expect("free");
        assert_protected(&server, "acquire");
        let waiter = other.mutex("a");
        let waiter = thread::spawn(move || waiter.acquire(within(30_000)));
        eventually(LONG, "the waiter is queued", || {
            server.command(&["EXISTS", "quorlock:{a}:queue"]).int() == Some(1)
        });
        first.release().expect("released");
        let second = waiter.join().expect("no panic").expect("granted");
        assert_protected(&server, "queue");
        decay(&server, "a");
        second.extend().expect("held");
        assert_protected(&server, "renewal");

        // Another library's lock is not touched.
        server.expect_ok(&["SET", "foreign", "token", "PX", "60000"]);
        let refused = one.mutex("foreign").try_acquire(()).expect("answered");
        assert!(refused.is_none() && frequency(&server, "foreign") < Some(255));
    }
}

#[test]
fn lock_that_is_written_back_after_a_restart_has_the_highest_frequency() {
    let server = start(ServerKind::Valkey);
    let client = blocking(&[server.url()]);
    let _held = client.mutex("a").acquire(within(30_000)).expect("free");
    server.restart_empty();
    eventually(LONG, "the lock is written back", || {
        value(&server, "a").is_some()
    });
    assert_eq!(frequency(&server, "a"), Some(255));
}

#[test]
fn lock_in_a_cluster_has_the_highest_frequency() {
    let cluster = Cluster::start_with(ServerKind::Valkey, 2, 0, NO_DECAY);
    let client = blocking(&[cluster.url("")]);
    let _held = client.mutex("a").acquire(within(30_000)).expect("free");
    let mut servers = cluster.servers.iter();
    assert!(servers.any(|server| frequency(server, "a") == Some(255)));
}

#[test]
fn full_cache_keeps_held_locks_and_grants_new_ones() {
    for kind in ServerKind::tested() {
        let server = cache::start(kind, "volatile-lfu");
        add_popular_pages(&server, 3_000);
        let [one, other] = [(); 2].map(|()| blocking(&[server.url()]));
        let long = || AcquireOptions::new().ttl(Duration::from_secs(300));
        let names: Vec<String> = (0..100).map(|number| format!("lock:{number}")).collect();
        let acquire = |name| one.mutex(name).acquire(long()).expect("free");
        let _held: Vec<_> = names.iter().map(acquire).collect();
        add_popular_pages(&server, 500);
        for name in &names {
            let second = other.mutex(name).try_acquire(()).expect("answered");
            assert!(second.is_none(), "{kind:?} {name}");
        }
        drop(other.mutex("free").acquire(()).expect("granted"));
    }
}

#[test]
fn denied_restore_rejects_locks_only_while_the_server_evicts() {
    for kind in ServerKind::tested() {
        let server = cache::start(kind, "volatile-lfu");
        assert!(server.command(&documented_rule()).is_ok());
        let connect = || {
            let builder = patient_with_ttl(Duration::from_secs(2)).key_prefix("app:");
            let client = builder.connect([server.url_as("app", "hunter2")]);
            blocking::Client::from(client.expect("valid"))
        };
        let report = |client: &blocking::Client| {
            let health = client.health().expect("a report");
            let warnings = health.warnings.iter().filter(|one| one.name() == "evicts");
            let named = warnings.map(|one| one.to_string().contains("+dump +object|freq +restore"));
            (health.has_quorum(), named.collect::<Vec<_>>())
        };
        let running = connect();
        drop(running.mutex("a").acquire(within(30_000)).expect("free"));
        assert_eq!(report(&running), (true, vec![true]), "{kind:?}");

        add_popular_pages(&server, 3_000);
        for client in [&connect(), &running] {
            add_popular_pages(&server, 100);
            assert_eq!(report(client), (false, vec![true, true]), "{kind:?}");
            let error = client.mutex("a").try_acquire(()).expect_err("rejected");
            assert_explains(&error, "+restore");
        }

        server.expect_ok(&[&["ACL", "SETUSER", "app"], &PERMISSIONS[..]].concat());
        eventually(LONG, "the rejection ends", || {
            let held = running.mutex("b").acquire(within(0));
            held.is_ok() && frequency(&server, "app:b") >= Some(254)
        });
        assert_eq!(report(&connect()), (true, vec![]), "{kind:?}");
    }
}

#[test]
fn touch_raises_the_frequency_of_a_lock_that_is_older_than_the_policy() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    let client = blocking(&[server.url()]);
    let long = AcquireOptions::new().ttl(Duration::from_secs(3600));
    let _held = client.mutex("a").acquire(long).expect("free");
    configure(&server, "maxmemory-policy", "volatile-lfu");
    eventually(LONG, "a touch raises the frequency", || {
        frequency(&server, "a") == Some(255)
    });
}

#[test]
fn frequency_is_raised_only_while_the_policy_is_lfu() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    let client = short_lived(&[server.url()], 3_000);
    let held = client.mutex("a").acquire(within(30_000)).expect("free");
    let is_used = |command: &str| {
        let stats = server.command(&["INFO", "commandstats"]).text();
        stats.expect("a string").contains(command)
    };
    held.extend().expect("held");
    assert!(!is_used("cmdstat_object") && !is_used("cmdstat_restore"));

    configure(&server, "maxmemory-policy", "volatile-lfu");
    eventually(LONG, "a renewal raises the frequency", || {
        frequency(&server, "a") == Some(255)
    });

    configure(&server, "maxmemory-policy", "volatile-lru");
    eventually(LONG, "the client notices the policy", || {
        server.expect_ok(&["CONFIG", "RESETSTAT"]);
        held.extend().expect("held");
        !is_used("cmdstat_object") && !is_used("cmdstat_restore")
    });
}
