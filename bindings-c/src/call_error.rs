//! The error type of this crate, and the thread-local slot for each thread's last error.
//!
//! Exported functions return only a status code. The details are converted to C strings and stored here
//! until the thread's next failure, much like `errno`. C reads them through the functions in
//! `last_error.rs`.

use std::cell::RefCell;
use std::ffi::CString;
use std::time::Duration;

use engine::{Error, ErrorKind, NodeOutcome, NodeStatus, excerpt};

use crate::c_string::to_c_string;
use crate::status::Status;

thread_local! {
    static LAST: RefCell<Option<Box<CallError>>> = const { RefCell::new(None) };
}

/// The error of one failed call. It owns the strings that `quorlock_error` points to.
#[derive(Debug)]
pub(crate) struct CallError {
    pub(crate) status: Status,
    /// The complete one-line description, which `quorlock_last_error_message` returns.
    pub(crate) text: CString,
    /// The reason alone, without the operation, resource or node outcomes.
    pub(crate) message: CString,
    pub(crate) field: Option<CString>,
    pub(crate) resource: Option<CString>,
    pub(crate) operation: Option<CString>,
    pub(crate) ticket_state: Option<CString>,
    pub(crate) attempts: u32,
    pub(crate) elapsed: Duration,
    pub(crate) outcomes: Vec<OwnedOutcome>,
}

/// The result of a request on one node. It owns the strings that `quorlock_outcome` points to.
#[derive(Debug)]
pub(crate) struct OwnedOutcome {
    pub(crate) node: CString,
    pub(crate) status: CString,
    pub(crate) fault: Option<CString>,
    pub(crate) detail: Option<CString>,
    pub(crate) elapsed: Duration,
}

impl CallError {
    /// Creates an error that originates in the binding instead of the engine.
    pub(crate) fn new(kind: ErrorKind, message: &str) -> Box<Self> {
        Box::new(CallError {
            status: Status::of(kind),
            text: to_c_string(message),
            message: to_c_string(message),
            field: None,
            resource: None,
            operation: None,
            ticket_state: None,
            attempts: 0,
            elapsed: Duration::ZERO,
            outcomes: Vec::new(),
        })
    }

    /// Creates a `QUORLOCK_INVALID_ARGUMENT` error, for example for a NULL pointer or a freed handle.
    pub(crate) fn invalid_argument(
        argument: impl Into<String>,
        message: &'static str,
    ) -> Box<Self> {
        Error::invalid(argument, message).into()
    }

    /// Creates the error for a call that was cancelled through its canceller.
    pub(crate) fn cancelled() -> Box<Self> {
        CallError::new(ErrorKind::Cancelled, "the call was cancelled")
    }

    /// Creates the error for a `try_acquire` that found the lock held.
    pub(crate) fn contended() -> Box<Self> {
        CallError::new(ErrorKind::Contended, "the lock is already held")
    }

    /// Creates the error for a handle that a forked child inherited from its parent.
    pub(crate) fn forked() -> Box<Self> {
        let message = "the handle was inherited through fork(). Create a new one in this process";
        CallError::new(ErrorKind::Forked, message)
    }

    /// Adds the operation and resource, unless the error already names a resource or a field.
    pub(crate) fn with_subject(mut self: Box<Self>, operation: &str, resource: &str) -> Box<Self> {
        if self.resource.is_none() && self.field.is_none() {
            let text = format!(
                "{operation} {:?}: {}",
                excerpt(resource),
                self.message.to_string_lossy()
            );
            self.text = to_c_string(&text);
            self.operation = Some(to_c_string(operation));
            self.resource = Some(to_c_string(resource));
        }
        self
    }

    /// Stores this as the calling thread's last error, and returns its status. Stores nothing if the thread
    /// is exiting and its thread-local storage is already destroyed.
    pub(crate) fn set_last(self: Box<Self>) -> Status {
        let status = self.status;
        let _ = LAST.try_with(|last| last.replace(Some(self)));
        status
    }

    /// Removes and returns the calling thread's last error. Its strings stay valid while the result exists.
    pub(crate) fn take_last() -> Option<Box<Self>> {
        LAST.try_with(RefCell::take).ok().flatten()
    }

    /// Calls `read` with the calling thread's last error, or with `None` if no call has failed.
    pub(crate) fn with_last<T>(read: impl FnOnce(Option<&CallError>) -> T) -> T {
        let last = CallError::take_last();
        let result = read(last.as_deref());
        let _ = LAST.try_with(|slot| slot.replace(last));
        result
    }
}

/// Converts an engine message, such as a warning, to a C string. Option names in the message become the
/// field names of the C option structs, for example `node_timeout_ms` for `node_timeout`.
pub(crate) fn to_c_message(text: &str) -> CString {
    let none = Error::invalid("", "");
    to_c_string(&none.renamed(str::to_owned).rename(text))
}

impl From<Error> for Box<CallError> {
    fn from(error: Error) -> Self {
        let renamed = error.renamed(str::to_owned);
        let outcomes = error.outcomes().iter().map(OwnedOutcome::from);
        Box::new(CallError {
            status: Status::of(error.kind()),
            text: to_c_string(&renamed.text()),
            message: to_c_string(&renamed.message()),
            field: error.field().map(to_c_string),
            resource: error.resource().map(to_c_string),
            operation: error.operation().map(to_c_string),
            ticket_state: error.ticket_state().map(|state| to_c_string(state.name())),
            attempts: error.attempts(),
            elapsed: error.elapsed(),
            outcomes: outcomes.collect(),
        })
    }
}

impl From<&NodeOutcome> for OwnedOutcome {
    fn from(outcome: &NodeOutcome) -> Self {
        let fault = match &outcome.status {
            NodeStatus::Faulted(fault) => Some(fault),
            _ => None,
        };
        OwnedOutcome {
            node: to_c_string(&outcome.node),
            status: to_c_string(outcome.status.name()),
            fault: fault.map(|fault| to_c_string(fault.class.name())),
            detail: fault.map(|fault| to_c_message(&fault.detail)),
            elapsed: outcome.elapsed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_name_is_whole_only_in_its_field() {
        let name = "ü".repeat(100_000);
        let error = CallError::cancelled().with_subject("acquire", &name);
        assert!(error.text.count_bytes() < 200);
        assert_eq!(error.resource, Some(to_c_string(&name)));
    }

    #[test]
    fn engine_messages_use_c_option_names() {
        let text = to_c_message(
            "answers in 90 ms, and node_timeout is 50 ms: \"node_timeout\" stays, tls_verify too",
        );
        let named = "answers in 90 ms, and node_timeout_ms is 50 ms: \"node_timeout\" stays, tls_verify too";
        assert_eq!(text.to_str(), Ok(named));
    }
}
