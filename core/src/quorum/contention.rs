//! Which resources several clients want: they are asked for through the queue at once, instead of
//! at all nodes and in vain.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::Keys;

/// How long a resource counts as wanted after it last showed.
const DEFAULT_LIFETIME: Duration = Duration::from_millis(300);
/// Below this size, entries that are out of date are not worth removing.
const PRUNE_MIN: usize = 256;

/// What one client knows of the locks that others want.
#[derive(Debug, Default)]
pub struct ContentionCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// Until when each counts.
    expiry: BTreeMap<Keys, Instant>,
    /// How many are too many to keep those among them that no longer count.
    prune_at: usize,
}

impl ContentionCache {
    /// Others want `keys` as well.
    pub fn insert(&self, keys: &Keys) {
        self.insert_for(keys, DEFAULT_LIFETIME);
    }

    /// Records `keys` for `duration`.
    pub fn insert_for(&self, keys: &Keys, duration: Duration) {
        let now = Instant::now();
        let mut wanted = self.entries();
        if wanted.expiry.len() >= wanted.prune_at.max(PRUNE_MIN) {
            wanted.expiry.retain(|_, until| *until > now);
            // Twice those that are left: else each note would sweep where thousands are wanted at a time.
            wanted.prune_at = 2 * wanted.expiry.len();
        }
        wanted.expiry.insert(keys.clone(), now + duration);
    }

    /// Nobody else wants `keys` any more.
    pub fn remove(&self, keys: &Keys) {
        self.entries().expiry.remove(keys);
    }

    /// True where others wanted `keys` lately.
    pub fn contains(&self, keys: &Keys) -> bool {
        let wanted = self.entries();
        let until = wanted.expiry.get(keys);
        until.is_some_and(|until| *until > Instant::now())
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each note swept all of them: with 3,000 names wanted at a time it took 140 µs, on the engine's thread.
    #[tokio::test(start_paused = true)]
    async fn thousands_that_are_wanted_are_not_swept_for_each_note() {
        let crowd = ContentionCache::default();
        let keys = |name: usize| Keys::new("", &name.to_string()).expect("valid");
        for name in 0..10_000 {
            crowd.insert(&keys(name));
        }
        assert!(crowd.entries().prune_at > 10_000, "the next note sweeps");
        assert!(crowd.contains(&keys(0)));
        tokio::time::advance(DEFAULT_LIFETIME).await;
        for name in 10_000..30_000 {
            crowd.insert(&keys(name));
            tokio::time::advance(DEFAULT_LIFETIME / 100).await;
        }
        assert!(
            crowd.entries().expiry.len() <= PRUNE_MIN,
            "what is over is dropped"
        );
    }
}
