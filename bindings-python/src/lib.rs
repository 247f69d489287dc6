//! The compiled module `quorlock._quorlock` of the Python binding.
//!
//! It converts arguments, results and errors, and contains no locking logic. The Python package wraps it in the
//! public classes. A method that does I/O returns a `NativeCall`, which a thread blocks on or an event loop awaits
//! through a `NativeBridge`.
#![forbid(unsafe_code)]

mod arguments;
mod bridge;
mod bulk;
mod call;
mod client;
mod command;
mod credentials;
mod election;
mod errors;
mod exit;
mod fence;
mod guard;
mod host;
mod lock;
mod once;
mod outbox;
mod reports;
mod schedule;
mod slots;
mod ticket;
#[cfg_attr(windows, path = "wake_windows.rs")]
mod wake;

use pyo3::prelude::*;

/// Resets the counts of waiting threads in a forked child.
#[pyfunction]
fn after_fork() {
    call::forget_other_threads();
    exit::forget_other_threads();
}

/// Starts waiting for the confirmations and job records of every client, even of a garbage-collected one.
#[pyfunction]
fn flush() -> Vec<call::NativeCall> {
    let flushes = quorlock::start_flushing_all(None);
    flushes.into_iter().map(call::NativeCall::new).collect()
}

/// Registers the module's classes and functions. The module needs no GIL, because all shared state is synchronized.
#[pymodule(gil_used = false)]
fn _quorlock(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add("ERROR_TABLE", errors::table(module.py())?)?;
    module.add_class::<bridge::NativeBridge>()?;
    module.add_class::<bulk::NativeBulkPublisher>()?;
    module.add_class::<call::NativeCall>()?;
    module.add_class::<client::NativeClient>()?;
    module.add_class::<credentials::NativeAsked>()?;
    module.add_class::<election::NativeElection>()?;
    module.add_class::<fence::NativeFence>()?;
    module.add_class::<guard::NativeGuard>()?;
    module.add_class::<lock::NativeLock>()?;
    module.add_class::<lock::NativeRwLock>()?;
    module.add_class::<once::NativeOnce>()?;
    module.add_class::<schedule::NativeSchedule>()?;
    module.add_class::<schedule::NativeFiring>()?;
    module.add_class::<ticket::NativeTicket>()?;
    module.add_function(wrap_pyfunction!(arguments::seconds_of, module)?)?;
    module.add_function(wrap_pyfunction!(command::run_command, module)?)?;
    module.add_function(wrap_pyfunction!(exit::leave, module)?)?;
    module.add_function(wrap_pyfunction!(ticket::verdict_of, module)?)?;
    module.add_function(wrap_pyfunction!(after_fork, module)?)?;
    module.add_function(wrap_pyfunction!(flush, module)?)?;
    Ok(())
}
