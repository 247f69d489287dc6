//! Handles Ctrl-C, so that the demo can stop its servers and delete its directories.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{SigSet, Signal};

/// Records whether the user has interrupted the demo.
#[derive(Clone)]
pub(crate) struct Flag(Arc<AtomicBool>);

impl Flag {
    /// Returns `true` after an interrupt.
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Starts the signal-handling thread. Call this before starting any other thread, so that the other
/// threads inherit the blocked signals.
pub(crate) fn listen() -> Flag {
    let flag = Flag(Arc::default());
    let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]
        .into_iter()
        .collect();
    if signals.thread_block().is_ok() {
        let raised = flag.clone();
        std::thread::spawn(move || {
            if signals.wait().is_ok() {
                raised.0.store(true, Ordering::SeqCst);
            }
        });
    }
    flag
}
