//! Delivers the engine's results to a Python event loop, or to the callback thread of the blocking clients.
//!
//! Each loop has one bridge. The engine's thread pushes to its outbox. The loop watches the outbox's descriptor and
//! calls [`NativeBridge::drain`], which handles everything that is queued.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pyo3::IntoPyObjectExt;
use pyo3::intern;
use pyo3::prelude::*;
use quorlock::{ErrorKind, Result};

use crate::call::NativeCall;
use crate::credentials::NativeAsked;
use crate::errors;
use crate::exit::Detached;
use crate::outbox::{Delivery, Outbox};
use crate::reports::{CallResult, event_to_python};
use crate::slots::{SlotId, Slots};

/// How long the callback thread blocks before it checks whether the interpreter is exiting.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The outbox and the calls in progress of one event loop.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeBridge {
    outbox: Arc<Outbox>,
    slots: Mutex<Slots>,
}

impl NativeBridge {
    pub(crate) fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the result of the call `id` to its future.
    ///
    /// If the future was cancelled, the result is dropped, which releases an acquired lock.
    fn resolve(&self, py: Python<'_>, id: SlotId, done: Result<CallResult>) -> PyResult<()> {
        let Some(future) = self.slots().end(id) else {
            return Ok(());
        };
        let future = future.bind(py);
        if future.call_method0(intern!(py, "done"))?.is_truthy()? {
            return Ok(());
        }
        match done {
            Ok(value) => {
                let value = value.into_python(py)?;
                future.call_method1(intern!(py, "set_result"), (value,))?;
            }
            Err(error) if error.kind() == ErrorKind::Cancelled => {
                future.call_method0(intern!(py, "cancel"))?;
            }
            Err(error) => {
                let exception = errors::exception(py, &error)?;
                future.call_method1(intern!(py, "set_exception"), (exception,))?;
            }
        }
        Ok(())
    }
}

#[pymethods]
impl NativeBridge {
    #[new]
    fn new() -> PyResult<Self> {
        Ok(NativeBridge {
            outbox: Arc::new(Outbox::new()?),
            slots: Mutex::default(),
        })
    }

    /// Returns the descriptor that becomes readable when there is something to drain.
    fn fileno(&self) -> i32 {
        self.outbox.wake.fileno()
    }

    /// Registers `future` to receive the result of `call` in a later `drain`. Returns the ID for `cancel`.
    fn begin(&self, call: &NativeCall, future: Py<PyAny>) -> PyResult<u64> {
        let id = self.slots().open(future);
        let outbox = Arc::clone(&self.outbox);
        let deliver = move |done| outbox.push(Delivery::Ended(id, done));
        match call.deliver(Box::new(deliver)) {
            Ok(canceller) => self.slots().arm(id, canceller),
            Err(error) => {
                self.slots().end(id);
                return Err(error);
            }
        }
        Ok(id.to_number())
    }

    /// Cancels a call. The engine rolls back partial work, and releases a lock that the call still acquires.
    fn cancel(&self, number: u64) {
        let cancelled = self.slots().give_up(SlotId::of_number(number));
        if let Some((Some(canceller), _)) = &cancelled {
            canceller.cancel();
        }
    }

    /// Resolves the futures of all finished calls, and responds to the engine's liveness checks.
    ///
    /// Returns the remaining notifications for Python to dispatch:
    ///
    /// - `("lost", guard key, reason)`
    /// - `("event", client key, (fields, log level, log message))`
    /// - `("asked", client key, credential request)`
    /// - `("dropped", 0, number of events)`
    fn drain(&self, py: Python<'_>) -> PyResult<Vec<Py<PyAny>>> {
        let drained = self.outbox.drain();
        let mut notifications = Vec::new();
        for delivery in drained.deliveries {
            match delivery {
                Delivery::Ended(id, done) => {
                    if let Err(error) = self.resolve(py, id, done) {
                        // Continue, so that one failing future does not block the others.
                        error.write_unraisable(py, None);
                    }
                }
                Delivery::Lost(key, loss) => {
                    notifications.push(("lost", key, loss.name()).into_py_any(py)?);
                }
                Delivery::Happened(key, event) => {
                    notifications
                        .push(("event", key, event_to_python(py, &event)?).into_py_any(py)?);
                }
                Delivery::Asked(key, asked) => {
                    notifications.push(("asked", key, NativeAsked(asked)).into_py_any(py)?);
                }
                Delivery::Pulse(host) => host.answered(&self.outbox),
            }
        }
        if drained.events_dropped > 0 {
            notifications.push(("dropped", 0, drained.events_dropped).into_py_any(py)?);
        }
        Ok(notifications)
    }

    /// Returns whether there is nothing to drain.
    fn is_empty(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Blocks until there is something to drain. Returns `false` once the bridge is closed.
    fn wait(&self, py: Python<'_>) -> PyResult<bool> {
        loop {
            if self.outbox.has_closed() {
                return Ok(false);
            }
            if !self.outbox.is_empty() {
                return Ok(true);
            }
            Detached::begin()?.run(py, || self.outbox.wake.wait(POLL_INTERVAL));
        }
    }

    /// Cancels every call. Results that are already queued are dropped by the next `drain`.
    fn give_up(&self) {
        if self.outbox.is_elsewhere() {
            return;
        }
        // Drop the futures after unlocking the mutex, because dropping them can run Python code.
        let (cancellers, _futures) = self.slots().give_up_all();
        for canceller in cancellers {
            canceller.cancel();
        }
    }

    /// Closes the bridge, and cancels every call in progress.
    fn close(&self) {
        if self.outbox.is_elsewhere() {
            return;
        }
        self.outbox.close();
        self.give_up();
    }
}

impl Drop for NativeBridge {
    fn drop(&mut self) {
        self.close();
    }
}
