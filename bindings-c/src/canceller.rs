//! Cancellers, which let one thread cancel calls that are waiting on other threads or in a queue.
//!
//! Each call subscribes to its canceller for as long as it runs. Cancellation is permanent, so a call
//! that starts later is cancelled too.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::{ErrorKind, Pending, Process};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::handle::{Live, Table};
use crate::out_params::Out;
use crate::status::Status;

/// How often a blocked thread checks whether the engine thread has stopped. That happens if the program
/// closes the library's descriptors, and the call would then never complete.
pub(crate) const ENGINE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A token for cancelling calls that wait for a lock. Create it with `quorlock_canceller_new`, set it
/// in `quorlock_acquire_options`, and call `quorlock_canceller_cancel` from any thread.
///
/// Threads: any number of threads may use it concurrently. Fork: in the child, using it returns
/// `QUORLOCK_FORKED`.
pub struct CancellerHandle {
    _opaque: [u8; 0],
}

static CANCELLERS: Table<Canceller> = Table::new(3);

/// The object behind a [`CancellerHandle`].
pub(crate) struct Canceller {
    state: Mutex<State>,
    /// The process that created the canceller. A forked child must not lock `state`, because a thread of
    /// the parent may have held it during the fork.
    process: Process,
}

#[derive(Default)]
struct State {
    cancelled: bool,
    last_id: u64,
    /// The function that cancels each subscribed call, oldest first.
    calls: BTreeMap<u64, Box<dyn FnOnce() + Send>>,
}

impl Canceller {
    /// Looks up an optional canceller. Returns `None` for NULL, and an error in a forked child.
    pub(crate) fn of(
        handle: *const CancellerHandle,
    ) -> Result<Option<Arc<Live<Canceller>>>, Box<CallError>> {
        if handle.is_null() {
            return Ok(None);
        }
        let canceller = CANCELLERS.get("canceller", handle)?;
        drop(canceller.state()?);
        Ok(Some(canceller))
    }

    fn cancel(&self) -> Result<(), Box<CallError>> {
        let mut state = self.state()?;
        state.cancelled = true;
        let calls = std::mem::take(&mut state.calls);
        drop(state);
        // Newest first, so that a lock released here is not passed to a call that is cancelled next.
        for cancel in calls.into_values().rev() {
            cancel();
        }
        Ok(())
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, Box<CallError>> {
        if self.process != Process::current() {
            return Err(CallError::forked());
        }
        Ok(self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The registration of one call with a canceller. Dropping it unregisters the call.
pub(crate) struct Subscription {
    canceller: Arc<Live<Canceller>>,
    id: u64,
}

impl Subscription {
    /// Calls `cancel` when the canceller is cancelled, or immediately if it already is.
    pub(crate) fn new(
        canceller: Arc<Live<Canceller>>,
        cancel: impl FnOnce() + Send + 'static,
    ) -> Result<Self, Box<CallError>> {
        let mut state = canceller.state()?;
        state.last_id += 1;
        let id = state.last_id;
        if state.cancelled {
            drop(state);
            cancel();
        } else {
            state.calls.insert(id, Box::new(cancel));
            drop(state);
        }
        Ok(Subscription { canceller, id })
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.canceller.state().is_ok_and(|state| state.cancelled)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let state = self.canceller.state();
        drop(state.map(|mut state| state.calls.remove(&self.id)));
    }
}

/// Starts a call and blocks until it completes or `canceller` cancels it.
pub(crate) fn wait_cancellable<T: Send + 'static>(
    canceller: Arc<Live<Canceller>>,
    begin: impl FnOnce() -> Pending<T>,
) -> Result<T, Box<CallError>> {
    if canceller.state()?.cancelled {
        return Err(CallError::cancelled());
    }
    let (sender, receiver) = sync_channel(1);
    // Sending fails only if this thread has stopped waiting. The result is dropped then.
    let call = begin().deliver(move |result| drop(sender.send(result)));
    let to_cancel = call.clone();
    let _subscription = Subscription::new(canceller, move || to_cancel.cancel())?;
    loop {
        match receiver.recv_timeout(ENGINE_CHECK_INTERVAL) {
            Ok(result) => return Ok(result?),
            Err(RecvTimeoutError::Timeout) if !call.is_stranded() => {}
            Err(_) => {
                let message = "the library's thread stopped during this call, probably because \
                               the program closed the library's file descriptors";
                return Err(CallError::new(ErrorKind::Internal, message));
            }
        }
    }
}

/// Creates a canceller. Any number of calls can share it, concurrently or in sequence.
///
/// A canceller cannot be reset. After it is cancelled, new calls that use it are cancelled immediately.
///
/// Ownership: free the canceller with `quorlock_canceller_free`. Threads: you can call this
/// function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_canceller_new(
    canceller_out: *mut *mut CancellerHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("canceller_out", canceller_out) };
    boundary(out, |out| {
        let canceller = Canceller {
            state: Mutex::default(),
            process: Process::current(),
        };
        out.set(CANCELLERS.insert(canceller)?);
        Ok(())
    })
}

/// Cancels every call that uses this canceller. Each call returns `QUORLOCK_CANCELLED` and holds no
/// lock afterwards, unless it had already finished. Calling this again has no further effect.
///
/// `_async` calls are cancelled too. If an `_async` call has acquired its lock but you have not yet
/// read its completion with `quorlock_queue_next`, the lock is released and the completion has
/// `QUORLOCK_CANCELLED`.
///
/// Returns `QUORLOCK_FORKED` if the canceller was inherited from the parent process.
///
/// Threads: you can call this function from any thread, but not from a signal handler.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_canceller_cancel(canceller: *const CancellerHandle) -> Status {
    boundary((), |()| CANCELLERS.get("canceller", canceller)?.cancel())
}

/// Frees a canceller without cancelling it. Calls that use it keep waiting, and can no longer be
/// cancelled. Does nothing if `canceller` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_canceller_free(canceller: *mut CancellerHandle) -> Status {
    boundary((), |()| CANCELLERS.remove("canceller", canceller).map(drop))
}
