//! Lets a language binding influence which thread runs its calls. Above all, the binding can read the replies to its
//! calls on its own thread. `lending.rs` has the rules.
//!
//! During a turn, the engine's callbacks run on the caller's thread. That is safe for the Python and Node.js bindings,
//! whose callbacks only add to a queue. Callbacks in Rust and C are user code that may lock the same mutexes as the
//! caller, so those languages do not take turns.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::error::Result;
#[cfg(target_os = "linux")]
use crate::platform::{clear_readiness, readiness_descriptor};
pub use crate::runtime::calls::start_batched;
use crate::runtime::pending::Pending;
use crate::runtime::system::SHARED;
use crate::runtime::thread::LENDING_ENABLED;

/// Allows turns in this process and its forked children. Call it before the first client is created.
pub fn enable() {
    LENDING_ENABLED.store(true, Ordering::Release);
}

/// Blocks like [`Pending::wait_for`], and reads the call's replies on this thread if the engine allows that.
///
/// # Errors
/// Same as [`Pending::wait_for`].
pub fn wait_for<T>(pending: &mut Pending<T>, limit: Duration) -> Option<Result<T>> {
    let shared = SHARED.get().filter(|shared| shared.runtime.offer());
    let result = shared.and_then(|shared| shared.runtime.take_turn(&mut *pending));
    result.or_else(|| pending.wait_for(limit))
}

/// Declares that an event loop can read the replies to the call that it has just started.
///
/// If this returns a descriptor, the loop must call [`run_ready_tasks`] whenever the descriptor is readable. The
/// descriptor changes only if the engine is restarted, as in a forked child.
#[cfg(target_os = "linux")]
pub fn offer() -> Option<std::os::fd::BorrowedFd<'static>> {
    let descriptor = readiness_descriptor()?;
    SHARED.get()?.runtime.offer().then_some(descriptor)
}

/// Reads the replies that have arrived, and runs the tasks that are ready. Does not wait for a server.
///
/// Returns false if the engine thread has taken over. The loop must then stop watching the descriptor.
#[cfg(target_os = "linux")]
pub fn run_ready_tasks() -> bool {
    // Reading a socket clears its readiness. This only stops a socket that the engine does not read from keeping the
    // loop busy, so it need not cost a system call in every turn.
    static TURNS: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    if TURNS.fetch_add(1, Ordering::Relaxed).is_multiple_of(16) {
        clear_readiness();
    }
    let turn = async {
        // The runtime polls its sockets and timers during the first yield, and runs the woken tasks during the second.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
    };
    SHARED
        .get()
        .is_some_and(|shared| shared.runtime.take_turn(turn).is_some())
}
