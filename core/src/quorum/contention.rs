//! Remembers for a short time which locks are contended.
//!
//! An acquire normally asks all nodes concurrently, which is fastest for a free lock. For a contended lock that attempt
//! would fail and have to be undone. If the lock is in this cache, the acquire joins the lock's wait queue directly,
//! and the release notifies the next waiter directly. The engine uses the same type for other short-lived facts about
//! locks.
//!
//! The cache only affects performance. Mutual exclusion does not depend on it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::Keys;

/// How long a lock counts as contended after contention was last seen.
const DEFAULT_LIFETIME: Duration = Duration::from_millis(300);
/// The size below which expired entries are not worth removing.
const PRUNE_MIN: usize = 256;

/// A set of locks in which each entry expires after a short time.
#[derive(Debug, Default)]
pub struct ContentionCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The expiry time of each entry.
    expiry: BTreeMap<Keys, Instant>,
    /// The size at which expired entries are removed next.
    prune_at: usize,
}

impl ContentionCache {
    /// Adds `keys` for the default lifetime of 300 ms.
    pub fn insert(&self, keys: &Keys) {
        self.insert_for(keys, DEFAULT_LIFETIME);
    }

    /// Adds `keys` for `duration`.
    pub fn insert_for(&self, keys: &Keys, duration: Duration) {
        let now = Instant::now();
        let mut entries = self.entries();
        if entries.expiry.len() >= entries.prune_at.max(PRUNE_MIN) {
            entries.expiry.retain(|_, expiry| *expiry > now);
            // Doubling the threshold avoids a full scan on every insert when thousands of entries are live.
            entries.prune_at = 2 * entries.expiry.len();
        }
        entries.expiry.insert(keys.clone(), now + duration);
    }

    /// Removes `keys`.
    pub fn remove(&self, keys: &Keys) {
        self.entries().expiry.remove(keys);
    }

    /// Returns true if `keys` has an entry that has not expired.
    pub fn contains(&self, keys: &Keys) -> bool {
        let entries = self.entries();
        let expiry = entries.expiry.get(keys);
        expiry.is_some_and(|expiry| *expiry > Instant::now())
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scan on every insert would block the engine's thread for about 140 µs with 3,000 live entries.
    #[tokio::test(start_paused = true)]
    async fn inserts_do_not_rescan_thousands_of_live_entries() {
        let cache = ContentionCache::default();
        let keys = |name: usize| Keys::new("", &name.to_string()).expect("valid");
        for name in 0..10_000 {
            cache.insert(&keys(name));
        }
        assert!(
            cache.entries().prune_at > 10_000,
            "the next insert would scan"
        );
        assert!(cache.contains(&keys(0)));
        tokio::time::advance(DEFAULT_LIFETIME).await;
        for name in 10_000..30_000 {
            cache.insert(&keys(name));
            tokio::time::advance(DEFAULT_LIFETIME / 100).await;
        }
        assert!(
            cache.entries().expiry.len() <= PRUNE_MIN,
            "expired entries are removed"
        );
    }
}
