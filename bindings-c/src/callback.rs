//! Calling back into C: which thread is inside, and how a callback is stopped for good.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use engine::{Error, Process};

use crate::call_error::CallError;

thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// An error where the calling thread is inside a callback: a call that waits would wait for itself.
pub(crate) fn ensure_may_block() -> Result<(), Box<CallError>> {
    if is_in_callback() {
        return Err(
            Error::invalid("callback", "a callback must not make a call that waits").into(),
        );
    }
    Ok(())
}

fn is_in_callback() -> bool {
    DEPTH.get() > 0
}

/// Runs a callback of the user.
pub(crate) fn run_callback(callback: impl FnOnce()) {
    struct DepthGuard;
    impl Drop for DepthGuard {
        fn drop(&mut self) {
            DEPTH.set(DEPTH.get() - 1);
        }
    }
    DEPTH.set(DEPTH.get() + 1);
    let _depth = DepthGuard;
    callback();
}

/// Lets callbacks through until it is shut. Atomics only, since a forked child inherits it.
pub(crate) struct CallbackGate {
    open: AtomicBool,
    running: AtomicUsize,
    process: Process,
}

impl CallbackGate {
    pub(crate) fn new() -> Self {
        CallbackGate {
            open: AtomicBool::new(true),
            running: AtomicUsize::new(0),
            process: Process::current(),
        }
    }

    /// Runs a callback unless the door is shut.
    pub(crate) fn run(&self, callback: impl FnOnce()) {
        struct RunningGuard<'a>(&'a AtomicUsize);
        impl Drop for RunningGuard<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.running.fetch_add(1, Ordering::SeqCst);
        let _running = RunningGuard(&self.running);
        if self.open.load(Ordering::SeqCst) {
            run_callback(callback);
        }
    }

    /// Lets no further callback through and waits for those under way, so that what they use can be
    /// freed. Inside a callback it does not wait, which would be for itself; nor in a forked child,
    /// where the threads of the parent do not exist.
    pub(crate) fn close(&self) {
        self.open.store(false, Ordering::SeqCst);
        if is_in_callback() || self.process != Process::current() {
            return;
        }
        while self.running.load(Ordering::SeqCst) > 0 {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
