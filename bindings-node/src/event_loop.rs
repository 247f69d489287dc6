//! Wakes the event loop of one JavaScript environment, and keeps it alive while calls are pending.
//!
//! The WebAssembly build uses `wasm/event_loop.rs` instead.

use std::sync::Arc;

use napi::bindgen_prelude::Unknown;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Env, Result, Status, sys};

use crate::answer::Answers;
use crate::dispatcher::Dispatcher;

/// The thread-safe function that runs the dispatcher. It is weak, so by default it does not keep the loop alive.
pub(crate) type Wake = ThreadsafeFunction<(), (), Answers, Status, false, true, 0>;

/// A handle to one environment's event loop. Clones refer to the same loop.
#[derive(Clone)]
pub(crate) struct EventLoop {
    wake: Arc<Wake>,
    dispatcher: Dispatcher,
}

impl EventLoop {
    /// Creates a handle. `wake` must pass the queued deliveries to `dispatcher`.
    pub(crate) fn new(wake: Wake, dispatcher: Dispatcher) -> Self {
        EventLoop {
            wake: Arc::new(wake),
            dispatcher,
        }
    }

    /// Wakes the loop, so that it fetches the queued deliveries. Any thread may call this.
    pub(crate) fn notify(&self) {
        // This fails only if the environment is closing, and then no caller is waiting.
        let _ = self.wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
    }

    /// Passes `batch` to the dispatcher. Call it only on the environment's thread.
    pub(crate) fn dispatch(&self, batch: Unknown<'_>) -> Result<()> {
        self.dispatcher.call(batch)
    }

    /// Sets whether the dispatcher is kept for events. Call it only on the environment's thread.
    pub(crate) fn keep_listening(&self, keep: bool) {
        self.dispatcher.keep(keep);
    }

    /// Sets whether the loop and the dispatcher must stay alive. Call it only on the environment's thread.
    pub(crate) fn keep_alive(&self, env: &Env, keep: bool) {
        self.dispatcher.keep(keep);
        // SAFETY: this runs on the thread of `env`. The function is valid, because the cleanup hook drops this handle
        // before Node.js frees the function.
        unsafe {
            if keep {
                sys::napi_ref_threadsafe_function(env.raw(), self.wake.raw());
            } else {
                sys::napi_unref_threadsafe_function(env.raw(), self.wake.raw());
            }
        }
    }

    /// Deletes the reference to the dispatcher. No clone of this handle may use the dispatcher afterwards.
    pub(crate) fn forget(self) {
        self.dispatcher.forget();
    }
}
