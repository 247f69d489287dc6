//! Where the engine's work runs: its thread, calls under way, processes and forks, the system's clock.

mod caller_poll;
mod calls;
mod eager_start;
mod pending;
mod process;
mod system;
mod thread;
mod watchdog;

pub(crate) use caller_poll::return_to_engine;
pub(crate) use calls::{CallStyle, Calls, usable};
pub(crate) use pending::forked_error;
pub use pending::{Canceller, Pending};
pub use process::Process;
pub(crate) use process::{ProcessEpoch, ProcessLocal, current_epoch};
pub(crate) use system::{SystemClock, SystemEntropy};
pub use thread::lose_engine;
pub(crate) use thread::{
    Executor, OnRuntimeLost, check_descriptors, check_may_block, notify_on_runtime_lost,
};
pub use watchdog::Pulse;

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
