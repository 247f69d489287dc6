//! Replaces `../event_loop.rs` in the WebAssembly build.
//!
//! JavaScript drives the engine and receives results at the end of each turn, so a wake-up only needs to set a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use napi::Env;

/// The flag that marks queued deliveries. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct EventLoop {
    is_notified: Arc<AtomicBool>,
}

impl EventLoop {
    /// Records that deliveries are queued.
    pub(crate) fn notify(&self) {
        self.is_notified.store(true, Ordering::Relaxed);
    }

    /// Returns whether deliveries were queued since the last call, and clears the flag.
    pub(crate) fn take_notified(&self) -> bool {
        self.is_notified.swap(false, Ordering::Relaxed)
    }

    /// Does nothing, because JavaScript counts its pending calls and keeps the process alive.
    pub(crate) fn keep_alive(&self, _: &Env, _: bool) {}

    /// Does nothing, because there is no reference to delete.
    pub(crate) fn forget(self) {}
}
