//! Detects two guards that are valid at the same time.

use std::sync::{Arc, Mutex, PoisonError};

use quorlock::blocking::Guard;

/// The guards of all clients that must exclude each other.
///
/// The result does not depend on timing. A guard is valid for one uninterrupted interval. If an earlier guard is still
/// valid after a new guard was acquired, and the new guard is valid after that, the two intervals overlap.
#[derive(Default)]
pub struct Holders(Mutex<Vec<Arc<Guard>>>);

impl Holders {
    /// Registers `guard`, runs `work`, and releases the guard. Returns true if another guard was valid at the same time.
    pub fn overlaps(&self, guard: Guard, work: impl FnOnce()) -> bool {
        let guard = Arc::new(guard);
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut holders = lock();
        let overlaps = holders.iter().any(|other| other.is_held()) && guard.is_held();
        holders.push(Arc::clone(&guard));
        drop(holders);
        work();
        lock().retain(|other| !Arc::ptr_eq(other, &guard));
        // A fault may make the release fail. The key then expires.
        let _ = guard.release();
        overlaps
    }
}
