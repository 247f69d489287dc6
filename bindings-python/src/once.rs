//! The compiled part of `Once` and `AsyncOnce`.

use pyo3::prelude::*;
use pyo3::types::PyDict;
use quorlock::Once;

use crate::arguments::acquire_options;
use crate::call::NativeCall;
use crate::errors::Raising;

/// A job that runs only once. It has no mutable state.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeOnce {
    pub(crate) once: Once,
}

#[pymethods]
impl NativeOnce {
    #[pyo3(signature = (**options))]
    fn begin(&self, options: Option<&Bound<'_, PyDict>>) -> Raising<NativeCall> {
        let pending = self.once.start_begin(acquire_options(options)?);
        Ok(NativeCall::new(pending))
    }

    fn is_done(&self) -> NativeCall {
        NativeCall::new(self.once.start_is_done())
    }
}
