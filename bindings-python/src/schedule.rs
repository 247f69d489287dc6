//! The compiled part of `Schedule` and `AsyncSchedule`.

use std::time::UNIX_EPOCH;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorlock::{Firing, Schedule, due_from_ms};

use crate::arguments::acquire_options;
use crate::call::NativeCall;
use crate::errors::Raising;

/// A job that runs once for each firing of its timers.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeSchedule {
    pub(crate) schedule: Schedule,
}

#[pymethods]
impl NativeSchedule {
    /// Returns the firing for `due` in Unix seconds, or for `None` the firing of the current window.
    fn firing(&self, due: Option<f64>) -> Raising<NativeFiring> {
        let due = due.map(|seconds| due_from_ms(seconds * 1000.0));
        let firing = self.schedule.firing(due.transpose()?)?;
        Ok(NativeFiring { firing })
    }
}

/// One planned run of a schedule.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeFiring {
    firing: Firing,
}

#[pymethods]
impl NativeFiring {
    /// The firing's time in Unix seconds.
    #[getter]
    fn due(&self) -> f64 {
        let since = self.firing.due().duration_since(UNIX_EPOCH);
        since.unwrap_or_default().as_secs_f64()
    }

    #[getter]
    fn warning(&self) -> Option<&str> {
        self.firing.warning()
    }

    #[pyo3(signature = (**options))]
    fn begin(&self, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let pending = self.firing.start_begin(acquire_options(options)?);
        Ok(NativeCall::new(pending))
    }

    fn is_done(&self) -> NativeCall {
        NativeCall::new(self.firing.start_is_done())
    }
}
