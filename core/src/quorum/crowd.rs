//! Which resources several clients want: they are asked for through the queue at once, instead of
//! at all nodes and in vain.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Keys;

/// How long a resource counts as wanted after it last showed.
const REMEMBERED: Duration = Duration::from_millis(300);
/// Below this size, entries that are out of date are not worth removing.
const FULL: usize = 256;

/// What one client knows of the locks that others want.
#[derive(Debug, Default)]
pub struct Crowd(Mutex<Wanted>);

#[derive(Debug, Default)]
struct Wanted {
    /// Until when each counts.
    until: BTreeMap<Keys, Instant>,
    /// How many are too many to keep those among them that no longer count.
    full: usize,
}

impl Crowd {
    /// Others want `keys` as well.
    pub fn note(&self, keys: &Keys) {
        self.note_for(keys, REMEMBERED);
    }

    /// Records `keys` for `duration`.
    pub fn note_for(&self, keys: &Keys, duration: Duration) {
        let now = Instant::now();
        let mut wanted = self.wanted();
        if wanted.until.len() >= wanted.full.max(FULL) {
            wanted.until.retain(|_, until| *until > now);
            // Twice those that are left: else each note would sweep where thousands are wanted at a time.
            wanted.full = 2 * wanted.until.len();
        }
        wanted.until.insert(keys.clone(), now + duration);
    }

    /// Nobody else wants `keys` any more.
    pub fn forget(&self, keys: &Keys) {
        self.wanted().until.remove(keys);
    }

    /// True where others wanted `keys` lately.
    pub fn wants(&self, keys: &Keys) -> bool {
        let wanted = self.wanted();
        let until = wanted.until.get(keys);
        until.is_some_and(|until| *until > Instant::now())
    }

    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each note swept all of them: with 3,000 names wanted at a time it took 140 µs, on the engine's thread.
    #[tokio::test(start_paused = true)]
    async fn thousands_that_are_wanted_are_not_swept_for_each_note() {
        let crowd = Crowd::default();
        let keys = |name: usize| Keys::new("", &name.to_string()).expect("valid");
        for name in 0..10_000 {
            crowd.note(&keys(name));
        }
        assert!(crowd.wanted().full > 10_000, "the next note sweeps");
        assert!(crowd.wants(&keys(0)));
        tokio::time::advance(REMEMBERED).await;
        for name in 10_000..30_000 {
            crowd.note(&keys(name));
            tokio::time::advance(REMEMBERED / 100).await;
        }
        assert!(
            crowd.wanted().until.len() <= FULL,
            "what is over is dropped"
        );
    }
}
