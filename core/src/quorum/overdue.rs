//! Tracks the locks whose release or rollback has not reached a node yet.
//!
//! A cleanup normally runs before the client's next attempt, because both use one connection. A cleanup that has to be
//! retried loses that order. The next attempt can then find the client's own key, which is not contention.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::types::Keys;

/// The number of retried cleanups on one node, by the hash of the lock's name.
#[derive(Default)]
pub(super) struct OverdueCleanups(Mutex<HashMap<u64, usize>>);

/// One entry of [`OverdueCleanups`]. Dropping it removes the entry.
pub(super) struct Overdue(Arc<OverdueCleanups>, Keys);

impl OverdueCleanups {
    pub(super) fn insert(self: &Arc<Self>, keys: &Keys) -> Overdue {
        for name in keys.queue_keys() {
            *self.counts().entry(name.hash()).or_default() += 1;
        }
        Overdue(Arc::clone(self), keys.clone())
    }

    /// Returns true if a cleanup of any name in `keys` is being retried.
    pub(super) fn contains(&self, keys: &Keys) -> bool {
        let counts = self.counts();
        keys.queue_keys()
            .iter()
            .any(|name| counts.contains_key(&name.hash()))
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<u64, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Overdue {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        for name in self.1.queue_keys() {
            if let Some(count @ 2..) = counts.remove(&name.hash()) {
                counts.insert(name.hash(), count - 1);
            }
        }
    }
}
