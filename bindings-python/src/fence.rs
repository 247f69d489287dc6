//! The compiled part of `guard.fence()`, which `_fence.py` drives.

use pyo3::prelude::*;
use quorlock::Fence;

use crate::errors::Raising;

/// The engine's fence in progress.
#[pyclass(module = "quorlock._quorlock")]
pub(crate) struct NativeFence(pub(crate) Fence);

#[pymethods]
impl NativeFence {
    /// Makes this fence also store the token of `other`.
    fn include(&mut self, other: &NativeFence) {
        self.0.include(&other.0);
    }

    /// Returns the next statement, or `None` at the end. `failure` describes the previous statement's error.
    fn next_statement(&mut self, failure: Option<&str>) -> Raising<Option<String>> {
        if let Some(message) = failure {
            self.0.report_failure(message);
        }
        Ok(self.0.next_statement()?)
    }
}
