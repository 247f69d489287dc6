//! Runs blocking work, such as DNS lookups and file reads, on a separate thread so that it cannot stall the engine.

use std::thread;

use tokio::sync::oneshot;

use crate::platform::{HAS_THREADS, spawn_without_signals};

/// Runs `work` on a new thread and returns its result. Returns `None` if the thread cannot start or `work` panics.
///
/// Tokio's `spawn_blocking` is not used: it panics if the system is out of threads, which would kill the node's driver.
/// Dropping the future does not interrupt `work`. On platforms without threads, `work` runs inline.
pub(crate) async fn run_on_thread<T: Send + 'static>(
    name: &str,
    stack_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if !HAS_THREADS {
        return Some(work());
    }
    let (sender, receiver) = oneshot::channel();
    let work = move || {
        // The receiver is gone if the caller timed out or the client was closed.
        let _ = sender.send(work());
    };
    let thread = thread::Builder::new()
        .name(name.into())
        .stack_size(stack_bytes);
    spawn_without_signals(thread, work).ok()?;
    receiver.await.ok()
}
