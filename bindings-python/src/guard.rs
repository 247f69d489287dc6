//! A held lock.

use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorlock::{ErrorKind, Guard, Mode};

use crate::arguments::{acquire_options, span};
use crate::bridge::NativeBridge;
use crate::call::NativeCall;
use crate::client::NativeClient;
use crate::errors::Raising;
use crate::exit::Detached;
use crate::outbox::Delivery;

/// How long a thread waits for a loss before it looks for signals.
const SLICE: Duration = Duration::from_millis(50);

/// A guard of the engine. Freed while it holds the lock, it releases it in the background.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeGuard {
    guard: Guard,
    bell: OnceLock<Arc<Bell>>,
}

/// Wakes the threads that wait for a loss.
#[derive(Default)]
struct Bell {
    rung: Mutex<bool>,
    ring: Condvar,
}

impl Bell {
    fn ring(&self) {
        *self.rung.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.ring.notify_all();
    }

    fn wait(&self, limit: Duration) {
        let rung = self.rung.lock().unwrap_or_else(PoisonError::into_inner);
        // Rung or not, the caller looks at the guard.
        drop(self.ring.wait_timeout_while(rung, limit, |rung| !*rung));
    }
}

impl NativeGuard {
    pub(crate) fn new(guard: Guard) -> Self {
        NativeGuard {
            guard,
            bell: OnceLock::new(),
        }
    }

    fn bell(&self) -> &Arc<Bell> {
        self.bell.get_or_init(|| {
            let bell = Arc::new(Bell::default());
            let rung = Arc::clone(&bell);
            self.guard.on_lost(move |_| rung.ring());
            bell
        })
    }

    /// True where it can still be lost: neither lost nor released nor handed over.
    fn is_open(&self) -> bool {
        self.guard.check().is_ok()
    }
}

#[pymethods]
impl NativeGuard {
    #[getter]
    fn resource(&self) -> &str {
        self.guard.resource()
    }

    fn is_held(&self) -> bool {
        self.guard.is_held()
    }

    /// Seconds.
    fn remaining(&self) -> f64 {
        self.guard.remaining().as_secs_f64()
    }

    #[getter]
    fn fencing_token(&self) -> Option<u64> {
        self.guard.fencing_token().map(|token| token.get())
    }

    #[getter]
    fn is_adopted(&self) -> bool {
        self.guard.is_adopted()
    }

    /// True where releasing it says that a job is done.
    #[getter]
    fn is_once(&self) -> bool {
        self.guard.is_once()
    }

    #[getter]
    fn resources(&self) -> Vec<&str> {
        self.guard.resources()
    }

    #[getter]
    fn slots(&self) -> Vec<u32> {
        self.guard.slots().to_vec()
    }

    /// How a read/write lock is held.
    #[getter]
    fn mode(&self) -> Option<&'static str> {
        self.guard.mode().map(Mode::name)
    }

    #[pyo3(signature = (**options))]
    fn upgrade(&self, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let pending = self.guard.start_upgrade(acquire_options(options)?);
        Ok(NativeCall::new(pending))
    }

    fn downgrade(&self) -> NativeCall {
        NativeCall::new(self.guard.start_downgrade())
    }

    fn reenter(&self) -> Raising<NativeGuard> {
        Ok(NativeGuard::new(self.guard.reenter()?))
    }

    /// Why it was lost.
    fn loss(&self) -> Option<&'static str> {
        self.guard.loss().map(|loss| loss.name())
    }

    fn check(&self) -> Raising<()> {
        Ok(self.guard.check()?)
    }

    fn release(&self) -> NativeCall {
        NativeCall::new(self.guard.start_release())
    }

    fn complete(&self) -> NativeCall {
        NativeCall::new(self.guard.start_complete())
    }

    fn abandon(&self) -> NativeCall {
        NativeCall::new(self.guard.start_abandon())
    }

    #[pyo3(signature = (ttl))]
    fn extend(&self, ttl: Option<&Bound<'_, PyAny>>) -> Raising<NativeCall> {
        Ok(NativeCall::new(match ttl {
            Some(ttl) => self.guard.start_extend_for(span("extend.ttl_ms", ttl)?),
            None => self.guard.start_extend(),
        }))
    }

    /// What stands in the lock's key on every node.
    fn value(&self) -> &str {
        self.guard.value()
    }

    /// True in a process that was forked from the guard's own.
    fn is_elsewhere(&self) -> bool {
        self.guard
            .check()
            .is_err_and(|error| error.kind() == ErrorKind::Forked)
    }

    #[pyo3(signature = (ttl))]
    fn detach(&self, ttl: Option<&Bound<'_, PyAny>>) -> Raising<NativeCall> {
        let ttl = ttl.map(|ttl| span("detach.ttl_ms", ttl)).transpose()?;
        Ok(NativeCall::new(self.guard.start_detach(ttl)))
    }

    /// Has the loss told to `bridge` under `key`, or where the `client` was used last if that has ended.
    fn watch(&self, bridge: &NativeBridge, client: &NativeClient, key: u64) {
        let (outbox, host) = (Arc::clone(bridge.outbox()), Arc::clone(client.host()));
        self.guard.on_lost(move |loss| {
            let told = Delivery::Lost(key, loss);
            if outbox.has_closed() {
                host.tell(told);
            } else {
                outbox.push(told);
            }
        });
    }

    /// Blocks this thread until the lock is lost, released or handed over: true. For `limit`
    /// seconds and for a slice of 50 ms at most; then false.
    fn wait_over(&self, py: Python<'_>, limit: f64) -> PyResult<bool> {
        let slice = Duration::try_from_secs_f64(limit)
            .unwrap_or(SLICE)
            .min(SLICE);
        let bell = self.bell();
        if self.is_open() {
            Detached::begin()?.run(py, || bell.wait(slice));
            py.check_signals()?;
        }
        Ok(!self.is_open())
    }
}
