//! The compiled part of `Schedule` and `AsyncSchedule`.

use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorlock::{Firing, Schedule, due_from_ms};

use crate::arguments::acquire_options;
use crate::call::NativeCall;
use crate::errors::Raising;
use crate::reports::unix_seconds;

/// A job that runs once for each firing of its timers.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeSchedule {
    pub(crate) schedule: Schedule,
}

impl NativeSchedule {
    /// Returns the schedule for a call at the time `now` of Python's clock, in Unix seconds.
    fn at(&self, now: f64) -> Raising<Schedule> {
        Ok(self.schedule.with_clock(due_from_ms(now * 1000.0)?))
    }
}

#[pymethods]
impl NativeSchedule {
    /// Returns the firing for `due` in Unix seconds, or for `None` the firing of the current window.
    fn firing(&self, due: Option<f64>, now: f64) -> Raising<NativeFiring> {
        let due = due.map(|seconds| due_from_ms(seconds * 1000.0));
        let firing = self.at(now)?.firing(due.transpose()?)?;
        Ok(NativeFiring { firing })
    }

    fn manual_firing(&self, now: f64) -> Raising<NativeFiring> {
        let firing = self.at(now)?.manual_firing()?;
        Ok(NativeFiring { firing })
    }

    #[pyo3(signature = (now, **options))]
    fn unfinished(&self, now: f64, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let pending = self.at(now)?.start_unfinished(acquire_options(options)?);
        Ok(NativeCall::new(pending))
    }

    fn last_run(&self) -> NativeCall {
        NativeCall::new(self.schedule.start_last_run())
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
        unix_seconds(self.firing.due())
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
