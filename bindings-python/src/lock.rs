//! The compiled part of the lock classes. Every kind of lock is acquired through [`NativeLock`].

use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorlock::{Lock, RwLock};

use crate::arguments::{acquire_options, publish_options};
use crate::call::NativeCall;
use crate::errors::Raising;

/// A mutex, multi-resource lock, semaphore or one mode of a read/write lock. It has no mutable state.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeLock {
    pub(crate) lock: Lock,
}

impl NativeLock {
    pub(crate) fn new<K>(lock: Lock<K>) -> Self {
        let lock = lock.into_any();
        NativeLock { lock }
    }
}

#[pymethods]
impl NativeLock {
    fn names(&self) -> Vec<&str> {
        self.lock.names().iter().map(String::as_str).collect()
    }

    #[pyo3(signature = (**options))]
    fn acquire(&self, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let options = acquire_options(options)?;
        Ok(NativeCall::start(|| self.lock.start_acquire(options)))
    }

    #[pyo3(signature = (**options))]
    fn try_acquire(&self, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let options = acquire_options(options)?;
        Ok(NativeCall::start(|| self.lock.start_try_acquire(options)))
    }

    /// The result is a guard that has offered its ticket, or `None` for a duplicate.
    #[pyo3(signature = (ticket_ttl, delay, expires, **options))]
    fn publish(
        &self,
        ticket_ttl: Option<&Bound<'_, PyAny>>,
        delay: Option<&Bound<'_, PyAny>>,
        expires: Option<&Bound<'_, PyAny>>,
        options: Option<&Bound<'_, PyDict>>,
    ) -> Raising<NativeCall> {
        let options =
            publish_options(ticket_ttl, delay, expires)?.acquire(acquire_options(options)?);
        Ok(NativeCall::start(|| self.lock.start_publish(options)))
    }

    /// The result is a guard, or the tuple `(turn, delay in seconds)`.
    #[pyo3(signature = (turn, *, late, starving_wait, **options))]
    fn acquire_in_turn(
        &self,
        turn: Option<u64>,
        late: f64,
        starving_wait: f64,
        options: Option<&Bound<'_, PyDict>>,
    ) -> Raising<NativeCall> {
        let options = acquire_options(options)?;
        let [late, starving_wait] = [late, starving_wait]
            .map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
        let lock = &self.lock;
        let pending = lock.start_acquire_for_job(turn, late, starving_wait, options);
        Ok(NativeCall::new(pending))
    }
}

/// A read/write lock, which provides a [`NativeLock`] for each mode.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeRwLock {
    pub(crate) lock: RwLock,
}

#[pymethods]
impl NativeRwLock {
    fn read(&self) -> NativeLock {
        NativeLock::new(self.lock.read())
    }

    fn write(&self) -> NativeLock {
        NativeLock::new(self.lock.write())
    }

    fn upgradeable(&self) -> NativeLock {
        NativeLock::new(self.lock.upgradeable())
    }
}
