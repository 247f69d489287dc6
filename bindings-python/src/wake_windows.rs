//! The wake-up signal on Windows, which has no descriptor that every event loop can watch.
//!
//! A Python thread blocks on a condition variable instead, and notifies the loop.

use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A flag that is set while the outbox has items.
#[derive(Default)]
pub(crate) struct Wake {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Wake {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Wake::default())
    }

    /// Sets the flag and wakes the waiting threads.
    pub(crate) fn up(&self) {
        *self.is_set() = true;
        self.changed.notify_all();
    }

    /// Clears the flag.
    pub(crate) fn settle(&self) {
        *self.is_set() = false;
    }

    /// Returns an invalid descriptor, because there is none to watch.
    pub(crate) fn fileno(&self) -> i32 {
        -1
    }

    /// Blocks until the flag is set, for at most `limit`.
    pub(crate) fn wait(&self, limit: Duration) {
        // The caller checks the queue again, even after a timeout.
        let waited = self
            .changed
            .wait_timeout_while(self.is_set(), limit, |is_set| !*is_set);
        drop(waited);
    }

    fn is_set(&self) -> MutexGuard<'_, bool> {
        self.is_set.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
