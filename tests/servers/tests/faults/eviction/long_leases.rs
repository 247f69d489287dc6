//! A holder keeps the keys of its long leases recently used, so that a cache evicts other keys.

use std::thread;
use std::time::Duration;

use quorlock::AcquireOptions;
use quorlock_test_support::{Reply, Server, ServerKind, eventually};

use super::cache::{self, add_pages};
use crate::helpers::{LONG, blocking};

const TTL_MS: i64 = 300_000;

/// Returns an integer reply. The commands of this file do not count as a use of a key.
fn number(server: &Server, words: &[&str]) -> i64 {
    server.command(words).int().expect("the key exists")
}

#[test]
fn long_leases_of_every_type_outlast_older_pages() {
    for kind in ServerKind::tested() {
        let server = cache::start(kind, "volatile-lru");
        cache::configure(&server, "maxmemory-samples", "64");
        let client = blocking(&[server.url()]);
        let long = || AcquireOptions::new().ttl(Duration::from_millis(TTL_MS as u64));
        let queued = client.semaphore("held-job", 2).acquire(()).expect("free");
        let job = client.adopt(&queued.detach().expect("held"));
        let guards = [
            client.mutex("held").acquire(long()),
            client.mutex("held-fixed").acquire(long().renew(false)),
            client.multi(["held-a", "held-b"]).acquire(long()),
            client.semaphore("held-slots", 2).acquire(long()),
            client.rwlock("held-r").read().acquire(long()),
            client.rwlock("held-w").write().acquire(long()),
            job.and_then(|job| job.extend_for(Duration::from_secs(300)).map(|()| job)),
        ]
        .map(|guard| guard.expect("free"));
        let keys = server.command(&["KEYS", "*held*"]);
        let mut keys: Vec<_> = keys.items().iter().filter_map(Reply::text).collect();
        // A ticket's marks and note have other TTLs, and are not part of a lease.
        keys.retain(|key| (60_000..TTL_MS + 2_000).contains(&number(&server, &["PTTL", key])));
        assert_eq!(keys.len(), 11, "{keys:?}");

        // Without touches, the locks are older than all pages.
        thread::sleep(Duration::from_secs(2));
        add_pages(&server, 1_500);
        thread::sleep(Duration::from_secs(2));
        let changes = || {
            let info = server.command(&["INFO", "commandstats"]).text();
            let info = info.expect("text");
            let line = info.lines().find(|line| line.contains("_pexpire:"));
            line.map(str::to_owned)
        };
        let before = changes();
        eventually(LONG, "all keys were just used", || {
            (keys.iter()).all(|key| number(&server, &["OBJECT", "IDLETIME", key]) <= 1)
        });
        eventually(LONG, "keys are written, as LRM requires", || {
            changes() != before
        });
        add_pages(&server, 1_000);
        let stats = server.command(&["INFO", "stats"]).text().expect("text");
        assert!(!stats.contains("\nevicted_keys:0"), "{kind:?}");
        for key in &keys {
            assert_eq!(number(&server, &["EXISTS", key]), 1, "{kind:?} {key}");
        }
        assert!(number(&server, &["PTTL", "held-fixed"]) < TTL_MS - 4_000);
        assert!(guards.iter().all(|guard| guard.is_held()), "{kind:?}");
    }
}
