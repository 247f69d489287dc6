//! Where the engine's work runs: its thread, calls under way, processes and forks, the system's clock.

pub(crate) mod calls;
pub(crate) mod launch;
pub(crate) mod lending;
pub(crate) mod pending;
pub(crate) mod process;
pub(crate) mod system;
pub(crate) mod thread;
pub(crate) mod watchdog;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The content of a mutex whether or not a thread panicked while holding it: no invariant here
/// spans a panic, and a second panic would help nobody.
pub(crate) fn locked<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a caller's own code: an observer, a loss callback, a pulse. Its panic is its own: the panic
/// hook has reported it, and neither a lock nor the engine's thread shall be lost by it.
pub(crate) fn run_user_callback(theirs: impl FnOnce()) {
    // Nothing of ours is borrowed that a panic could leave half done.
    drop(catch_unwind(AssertUnwindSafe(theirs)));
}
