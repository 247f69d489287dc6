//! Converts the engine's errors to the exceptions of `quorlock.errors`.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyTuple;
use quorlock::option_schema::{DurationUnit, Language};
use quorlock::{Error, ErrorKind, Fault, NodeOutcome, NodeStatus, TicketState};

/// The function `quorlock.errors.from_native`, which chooses the exception class by the error code.
static FROM_NATIVE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// The result of a method that Python calls. `?` converts an engine error, which pyo3 then raises.
pub(crate) type Raising<T> = Result<T, Raised>;

/// An engine error that converts to a [`PyErr`].
pub(crate) struct Raised(Error);

impl From<Error> for Raised {
    fn from(error: Error) -> Self {
        Raised(error)
    }
}

impl From<Raised> for PyErr {
    fn from(Raised(error): Raised) -> Self {
        Python::attach(|py| raised(py, &error))
    }
}

/// Converts `error` to a [`PyErr`].
pub(crate) fn raised(py: Python<'_>, error: &Error) -> PyErr {
    match exception(py, error) {
        // Unlike `from_value`, this keeps an exception that is being handled as `__context__`.
        Ok(exception) => PyErr::from_type(exception.get_type(), exception.unbind()),
        // This only happens if `quorlock.errors` cannot be imported.
        Err(broken) => broken,
    }
}

fn from_native(py: Python<'_>) -> PyResult<&Bound<'_, PyAny>> {
    let make = FROM_NATIVE.get_or_try_init(py, || {
        py.import("quorlock.errors")?
            .getattr("from_native")
            .map(Bound::unbind)
    })?;
    Ok(make.bind(py))
}

/// How Python's callers spell an option of the engine.
fn python_name(option: &str) -> String {
    match option {
        // Of what ends within a limit, as `close`.
        "limit_ms" => "timeout".to_owned(),
        _ => Language::Python.spell(option),
    }
}

/// Creates the Python exception object for `error`, without raising it.
pub(crate) fn exception<'py>(py: Python<'py>, error: &Error) -> PyResult<Bound<'py, PyAny>> {
    let outcomes = error
        .outcomes()
        .iter()
        .map(|outcome| self::outcome(py, outcome))
        .collect::<PyResult<Vec<_>>>()?;
    let renamed = error.renamed(python_name).with_unit(DurationUnit::Seconds);
    from_native(py)?.call1((
        error.code(),
        renamed.text(),
        renamed.message(),
        error.field(),
        renamed.argument(),
        error.resource(),
        error.operation(),
        error.attempts(),
        error.elapsed().as_secs_f64(),
        outcomes,
        error.ticket_state().map(TicketState::name),
    ))
}

/// Converts one node's outcome to `(node, status, fault, remaining, is_foreign, elapsed)`.
pub(crate) fn outcome<'py>(
    py: Python<'py>,
    outcome: &NodeOutcome,
) -> PyResult<Bound<'py, PyTuple>> {
    let (remaining, foreign) = match &outcome.status {
        NodeStatus::HeldByAnother { ttl, foreign } => (ttl.map(|ttl| ttl.as_secs_f64()), *foreign),
        NodeStatus::HeldByNewer { ttl } => (ttl.map(|ttl| ttl.as_secs_f64()), false),
        _ => (None, false),
    };
    let fault = match &outcome.status {
        NodeStatus::Faulted(fault) => Some(self::fault(fault)),
        _ => None,
    };
    let elapsed = outcome.elapsed.as_secs_f64();
    (
        &outcome.node,
        outcome.status.name(),
        fault,
        remaining,
        foreign,
        elapsed,
    )
        .into_pyobject(py)
}

/// Converts a fault to `(class, detail, may_have_run)`.
pub(crate) fn fault(fault: &Fault) -> (&'static str, &str, bool) {
    (fault.class.name(), &fault.detail, fault.may_have_run)
}

/// Returns `(name, number, code, is_retryable)` for each kind of error.
pub(crate) fn table(py: Python<'_>) -> PyResult<Bound<'_, PyTuple>> {
    let rows = ErrorKind::ALL
        .iter()
        .map(|kind| (kind.name(), kind.number(), kind.code(), kind.is_retryable()));
    PyTuple::new(py, rows.collect::<Vec<_>>())
}
