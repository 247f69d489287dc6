//! Work that may block for long: it has a thread of its own, so that the engine's goes on.

use std::thread;

use tokio::sync::oneshot;

use crate::platform::{HAS_THREADS, spawn_without_signals};

/// What `work` gives; nothing where the system has no thread for it, or it panicked. Not on one of the runtime's
/// threads: that panics where the system has none to give, and takes the node with it. It cannot be interrupted, and
/// goes on where nobody waits for it any more.
pub(crate) async fn run_on_thread<T: Send + 'static>(
    name: &str,
    stack_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if !HAS_THREADS {
        return Some(work());
    }
    let (tell, told) = oneshot::channel();
    let work = move || {
        // Nobody listens where the client is gone.
        let _ = tell.send(work());
    };
    let thread = thread::Builder::new()
        .name(name.into())
        .stack_size(stack_bytes);
    spawn_without_signals(thread, work).ok()?;
    told.await.ok()
}
