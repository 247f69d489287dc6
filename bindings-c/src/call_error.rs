//! Why a call failed, kept per thread in the form C reads it.

use std::cell::RefCell;
use std::ffi::CString;
use std::time::Duration;

use engine::{Error, ErrorKind, NodeOutcome, NodeStatus};

use crate::convert::to_c_string;
use crate::status::Status;

thread_local! {
    static LAST: RefCell<Option<Box<CallError>>> = const { RefCell::new(None) };
}

/// An error as C reads it.
#[derive(Debug)]
pub(crate) struct CallError {
    pub(crate) status: Status,
    pub(crate) text: CString,
    pub(crate) message: CString,
    pub(crate) field: Option<CString>,
    pub(crate) resource: Option<CString>,
    pub(crate) operation: Option<CString>,
    pub(crate) ticket_state: Option<CString>,
    pub(crate) attempts: u32,
    pub(crate) elapsed: Duration,
    pub(crate) outcomes: Vec<OwnedOutcome>,
}

/// What one node said, as C reads it.
#[derive(Debug)]
pub(crate) struct OwnedOutcome {
    pub(crate) node: CString,
    pub(crate) status: CString,
    pub(crate) fault: Option<CString>,
    pub(crate) detail: Option<CString>,
    pub(crate) elapsed: Duration,
}

impl CallError {
    /// An error of `kind` that the engine did not see.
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

    /// An argument that only C lets through.
    pub(crate) fn invalid_argument(
        argument: impl Into<String>,
        message: &'static str,
    ) -> Box<Self> {
        Error::invalid(argument, message).into()
    }

    /// The error of a call that its canceller cancelled.
    pub(crate) fn cancelled() -> Box<Self> {
        CallError::new(ErrorKind::Cancelled, "the call was cancelled")
    }

    /// The error of a `try_acquire` that found the lock held.
    pub(crate) fn contended() -> Box<Self> {
        CallError::new(ErrorKind::Contended, "the lock is already held")
    }

    /// A handle of the parent of this forked process.
    pub(crate) fn forked() -> Box<Self> {
        let message = "belongs to the parent of this forked process; make a new one here";
        CallError::new(ErrorKind::Forked, message)
    }

    /// The same, about `resource`, unless it says already what it is about.
    pub(crate) fn with_subject(mut self: Box<Self>, operation: &str, resource: &str) -> Box<Self> {
        if self.resource.is_none() && self.field.is_none() {
            let text = format!(
                "{operation} {resource:?}: {}",
                self.message.to_string_lossy()
            );
            self.text = to_c_string(&text);
            self.operation = Some(to_c_string(operation));
            self.resource = Some(to_c_string(resource));
        }
        self
    }

    /// Makes this the calling thread's last error. A thread that ends has none any more.
    pub(crate) fn set_last(self: Box<Self>) -> Status {
        let status = self.status;
        let _ = LAST.try_with(|last| last.replace(Some(self)));
        status
    }

    /// Reads the calling thread's last error, if it has one.
    pub(crate) fn with_last<T>(read: impl FnOnce(Option<&CallError>) -> T) -> T {
        let last = LAST.try_with(RefCell::take).ok().flatten();
        let result = read(last.as_deref());
        let _ = LAST.try_with(|slot| slot.replace(last));
        result
    }
}

/// What the engine says outside of errors. The members of the option structs are called as the engine calls its
/// options, with their units.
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
    fn engine_messages_use_c_option_names() {
        let text = to_c_message(
            "answers in 90 ms, and node_timeout is 50 ms: \"node_timeout\" stays, tls_verify too",
        );
        let named = "answers in 90 ms, and node_timeout_ms is 50 ms: \"node_timeout\" stays, tls_verify too";
        assert_eq!(text.to_str(), Ok(named));
    }
}
