//! The entry point of the `quorlock` command that the package installs.

use std::ffi::OsString;

use pyo3::prelude::*;

/// Runs the command and returns its exit code. The first argument is the program name.
///
/// The command takes over the process, so the caller must exit immediately afterwards.
#[pyfunction]
pub(crate) fn run_command(py: Python<'_>, arguments: Vec<OsString>) -> u8 {
    py.detach(|| quorlock_cli::take_over(arguments))
}
