//! Reports the loss of a lock to C: the reason codes, the loss callbacks, and the blocking wait.
//!
//! A lease is one period of holding a lock. It ends either with a loss or by an action of the holder.

use std::ffi::{CStr, c_char, c_void};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::boundary::boundary_or;
use crate::callback::CallbackGate;

/// Why a lock was lost.
///
/// cbindgen:rename-all=QualifiedScreamingSnakeCase
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The lock was not lost.
    None = 0,
    /// A majority of nodes no longer has the lock's key.
    Majority = 1,
    /// The lock expired, because renewal is off or a majority did not confirm a renewal in time.
    Expired = 2,
    /// The lock was held for `hold_max_ms`.
    HoldLimit = 3,
    /// The lock was renewed `renewals_max` times.
    RenewalLimit = 4,
    /// The program's event loop did not respond for longer than `silence_max_ms`.
    HostSilent = 5,
    /// The leader resigned.
    Resigned = 6,
    /// The client was closed.
    Closed = 7,
    /// An operator broke the lock.
    Broken = 8,
}

impl Loss {
    pub(crate) fn of(loss: Option<engine::Loss>) -> Self {
        match loss {
            None => Loss::None,
            Some(engine::Loss::Majority) => Loss::Majority,
            Some(engine::Loss::HoldLimit) => Loss::HoldLimit,
            Some(engine::Loss::RenewalLimit) => Loss::RenewalLimit,
            Some(engine::Loss::HostSilent) => Loss::HostSilent,
            Some(engine::Loss::Resigned) => Loss::Resigned,
            Some(engine::Loss::Closed) => Loss::Closed,
            Some(engine::Loss::Broken) => Loss::Broken,
            // A reason that this binding does not know yet is also reported as an expiry.
            Some(_) => Loss::Expired,
        }
    }
}

/// The type of a callback for `quorlock_guard_on_lost`. It is called once if the lock is lost.
///
/// It runs on the library's thread or inside a Quorlock call. If the lock is already lost, it runs
/// inside `quorlock_guard_on_lost`. It must return quickly, and must not block, throw or `longjmp`. It
/// may call Quorlock functions that do not block. Blocking functions return
/// `QUORLOCK_INVALID_ARGUMENT`.
pub type LossCallback = Option<unsafe extern "C" fn(loss: Loss, user_data: *mut c_void)>;

/// Returns the stable name of a `quorlock_loss`, such as `expired`. Returns `none` for
/// `QUORLOCK_LOSS_NONE`, and `unknown` for an invalid value. The string is static and never NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_loss_name(loss: i32) -> *const c_char {
    boundary_or(c"unknown", || name(loss)).as_ptr()
}

fn name(loss: i32) -> &'static CStr {
    match loss {
        0 => c"none",
        1 => c"majority",
        2 => c"expired",
        3 => c"hold_limit",
        4 => c"renewal_limit",
        5 => c"host_silent",
        6 => c"resigned",
        7 => c"closed",
        8 => c"broken",
        _ => c"unknown",
    }
}

/// The callbacks and blocked threads that are waiting for the loss of one guard's lock.
pub(crate) struct LossWatch {
    state: Mutex<State>,
    changed: Condvar,
    pub(crate) gate: CallbackGate,
}

#[derive(Default)]
struct State {
    end: Option<End>,
    callbacks: Vec<Callback>,
    /// Whether the lease has ended and all its callbacks have returned.
    callbacks_finished: bool,
}

/// How a lease ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Lost(engine::Loss),
    /// The guard was released, handed over or freed.
    ByHolder,
}

struct Callback {
    function: unsafe extern "C" fn(Loss, *mut c_void),
    user_data: *mut c_void,
}

// SAFETY: `quorlock.h` states that the callback and its user data are used on another thread.
unsafe impl Send for Callback {}

impl LossWatch {
    /// Creates a watch and registers it with the engine's `guard`.
    pub(crate) fn new(guard: &engine::Guard) -> Arc<Self> {
        let watch = Arc::new(LossWatch {
            state: Mutex::default(),
            changed: Condvar::new(),
            gate: CallbackGate::new(),
        });
        let notifier = EndNotifier(Arc::clone(&watch));
        guard.on_lost(move |loss| notifier.0.end(End::Lost(loss)));
        watch
    }

    /// Registers `function` to be called if the lock is lost. Calls it immediately if the lock is already
    /// lost.
    pub(crate) fn add(
        &self,
        function: unsafe extern "C" fn(Loss, *mut c_void),
        user_data: *mut c_void,
    ) {
        let callback = Callback {
            function,
            user_data,
        };
        let mut state = self.state();
        match state.end {
            None => state.callbacks.push(callback),
            Some(End::ByHolder) => {}
            Some(End::Lost(loss)) => {
                drop(state);
                self.invoke(&callback, loss);
            }
        }
    }

    /// Waits up to `limit` for the lease to end. Returns `None` if it has not ended.
    ///
    /// It also waits for the callbacks. The caller may free the guard next, which would suppress any
    /// callback that has not run yet.
    pub(crate) fn wait(&self, limit: Duration) -> Option<End> {
        let is_pending = |state: &mut State| !state.callbacks_finished;
        let waited = self
            .changed
            .wait_timeout_while(self.state(), limit, is_pending);
        waited.unwrap_or_else(PoisonError::into_inner).0.end
    }

    /// Records how the lease ended, runs the callbacks after a loss, and wakes the waiting threads. Only
    /// the first call has an effect.
    fn end(&self, end: End) {
        let mut state = self.state();
        if state.end.is_some() {
            return;
        }
        state.end = Some(end);
        let callbacks = std::mem::take(&mut state.callbacks);
        drop(state);
        if let End::Lost(loss) = end {
            for callback in callbacks {
                self.invoke(&callback, loss);
            }
        }
        self.state().callbacks_finished = true;
        self.changed.notify_all();
    }

    fn invoke(&self, callback: &Callback, loss: engine::Loss) {
        self.gate.run(|| {
            // SAFETY: the function and its data are valid until the guard is freed. Freeing the guard closes the
            // gate, which waits for this call.
            unsafe { (callback.function)(Loss::of(Some(loss)), callback.user_data) };
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of the engine's loss callback. If the lease ends without a loss, the engine drops the
/// callback without calling it, and `Drop` reports that to the watch.
struct EndNotifier(Arc<LossWatch>);

impl Drop for EndNotifier {
    fn drop(&mut self) {
        self.0.end(End::ByHolder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_its_own_number_and_name() {
        let reasons = [
            engine::Loss::Majority,
            engine::Loss::Expired,
            engine::Loss::HoldLimit,
            engine::Loss::RenewalLimit,
            engine::Loss::HostSilent,
            engine::Loss::Resigned,
            engine::Loss::Closed,
            engine::Loss::Broken,
        ];
        for (index, reason) in reasons.into_iter().enumerate() {
            let loss = Loss::of(Some(reason)) as i32;
            assert_eq!(loss, index as i32 + 1);
            assert_eq!(name(loss).to_str(), Ok(reason.name()));
        }
    }
}
