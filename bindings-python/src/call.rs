//! An engine call in progress. A thread blocks on it, or a bridge delivers its result to an event loop.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use quorlock::{Canceller, Pending, Released, Result, start_batched};

use crate::errors::raised;
use crate::exit::Detached;
use crate::reports::CallResult;

/// How long a thread blocks before it checks for signals.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The number of threads that have the result of a call, and wait for the GIL.
static RESUMING: AtomicUsize = AtomicUsize::new(0);

/// Resets [`RESUMING`] in a forked child, which does not have those threads.
pub(crate) fn forget_other_threads() {
    RESUMING.store(0, Ordering::Relaxed);
}

/// A callback that receives the result of a call.
pub(crate) type Sink = Box<dyn FnOnce(Result<CallResult>) + Send>;

/// A [`Pending`] call whose result type is erased.
trait PendingCall: Send {
    fn wait_for(&mut self, limit: Duration) -> Option<Result<CallResult>>;
    fn deliver(self: Box<Self>, sink: Sink) -> Canceller;
}

impl<T: Into<CallResult> + Send + 'static> PendingCall for Pending<T> {
    fn wait_for(&mut self, limit: Duration) -> Option<Result<CallResult>> {
        Pending::wait_for(self, limit).map(|done| done.map(Into::into))
    }

    fn deliver(self: Box<Self>, sink: Sink) -> Canceller {
        Pending::deliver(*self, |done| sink(done.map(Into::into)))
    }
}

/// A call in progress. Dropping it before its result is taken cancels it, without leaking a lock.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeCall {
    call: Mutex<Option<Box<dyn PendingCall>>>,
    /// Whether this is a release that a local handover has already completed.
    pub(crate) is_handover: bool,
}

impl NativeCall {
    pub(crate) fn new<T: Into<CallResult> + Send + 'static>(pending: Pending<T>) -> Self {
        NativeCall {
            call: Mutex::new(Some(Box::new(pending))),
            is_handover: false,
        }
    }

    /// Starts an acquire or a release. While several threads wait for the GIL, sending the command on this thread would
    /// delay them all, and they are likely to start calls that can share a write.
    pub(crate) fn start<T: Into<CallResult> + Send + 'static>(
        start: impl FnOnce() -> Pending<T>,
    ) -> Self {
        NativeCall::new(match RESUMING.load(Ordering::Relaxed) {
            0 | 1 => start(),
            _ => start_batched(start),
        })
    }

    fn call(&self) -> MutexGuard<'_, Option<Box<dyn PendingCall>>> {
        self.call.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> PyResult<Box<dyn PendingCall>> {
        self.call()
            .take()
            .ok_or_else(|| PyRuntimeError::new_err("the result of this call was already consumed"))
    }

    /// Registers `sink` for the result. It runs on the engine's thread, or immediately if the call has finished.
    pub(crate) fn deliver(&self, sink: Sink) -> PyResult<Canceller> {
        Ok(self.take()?.deliver(sink))
    }
}

#[pymethods]
impl NativeCall {
    /// Waits for the result for up to 50 ms, without the GIL.
    ///
    /// Returns `...` if the call is still in progress, and the caller then calls again. Between two calls, Python
    /// handles signals and asynchronous exceptions.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut call = self.take()?;
        let done = Detached::begin()?.run(py, || {
            let done = call.wait_for(POLL_INTERVAL);
            RESUMING.fetch_add(usize::from(done.is_some()), Ordering::Relaxed);
            done
        });
        RESUMING.fetch_sub(usize::from(done.is_some()), Ordering::Relaxed);
        match done {
            Some(Ok(value)) => value.into_python(py),
            Some(Err(error)) => Err(raised(py, &error)),
            None => {
                *self.call() = Some(call);
                py.check_signals()?;
                Ok(py.Ellipsis())
            }
        }
    }

    /// Returns the result of a release that a local handover has already completed, or else `None`.
    fn handover_result(&self, py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
        let result = || CallResult::Released(Released::Released).into_python(py);
        self.is_handover.then(result).transpose()
    }

    /// Cancels the call.
    fn cancel(&self) {
        let call = self.call().take();
        drop(call);
    }
}
