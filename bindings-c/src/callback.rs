//! Runs the program's callbacks safely.
//!
//! - A callback may run on the engine thread, so a blocking call inside it would deadlock. A
//!   thread-local counter lets blocking functions detect this and return an error.
//! - The program may free a callback's `user_data` as soon as the owning handle is freed.
//!   [`CallbackGate`] guarantees that the callback is no longer running by then.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use engine::{Error, Process};

use crate::call_error::CallError;

thread_local! {
    /// The number of callbacks on this thread's stack.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Returns an error if this thread is inside a callback, in which a blocking call could deadlock.
pub(crate) fn ensure_may_block() -> Result<(), Box<CallError>> {
    if is_in_callback() {
        let message = "blocking functions cannot be called inside a callback. \
                       Make the call after the callback has returned";
        return Err(Error::invalid("callback", message).into());
    }
    Ok(())
}

fn is_in_callback() -> bool {
    DEPTH.get() > 0
}

/// Runs `callback`, and marks this thread as inside a callback for the duration.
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

/// A switch that permanently disables a callback and waits for its running invocations.
///
/// It uses only atomics, because a forked child could inherit a mutex in the locked state.
pub(crate) struct CallbackGate {
    open: AtomicBool,
    /// The number of threads that are currently in [`CallbackGate::run`].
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

    /// Runs `callback` unless the gate is closed.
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

    /// Disables the callback and waits for running invocations, so that the caller can free their data.
    ///
    /// Does not wait inside a callback, because the thread could be waiting for itself. Does not wait in a
    /// forked child either, because the parent's threads do not exist there.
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
