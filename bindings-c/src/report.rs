//! Why a call failed, kept per thread in the form C reads it.

use std::cell::RefCell;
use std::ffi::CString;
use std::time::Duration;

use engine::{Error, ErrorKind, NodeOutcome, NodeStatus};

use crate::status::Status;
use crate::text::owned;

thread_local! {
    static LAST: RefCell<Option<Box<Report>>> = const { RefCell::new(None) };
}

/// An error as C reads it.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) status: Status,
    pub(crate) text: CString,
    pub(crate) message: CString,
    pub(crate) field: Option<CString>,
    pub(crate) resource: Option<CString>,
    pub(crate) operation: Option<CString>,
    pub(crate) ticket_state: Option<CString>,
    pub(crate) attempts: u32,
    pub(crate) elapsed: Duration,
    pub(crate) outcomes: Vec<Outcome>,
}

/// What one node said, as C reads it.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) node: CString,
    pub(crate) status: CString,
    pub(crate) fault: Option<CString>,
    pub(crate) detail: Option<CString>,
    pub(crate) elapsed: Duration,
}

impl Report {
    /// An error of `kind` that the engine did not see.
    pub(crate) fn new(kind: ErrorKind, message: &str) -> Box<Self> {
        Box::new(Report {
            status: Status::of(kind),
            text: owned(message),
            message: owned(message),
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
    pub(crate) fn misuse(argument: impl Into<String>, message: &'static str) -> Box<Self> {
        Error::invalid(argument, message).into()
    }

    /// The error of a call that its canceller cancelled.
    pub(crate) fn cancelled() -> Box<Self> {
        Report::new(ErrorKind::Cancelled, "the call was cancelled")
    }

    /// The error of a `try_acquire` that found the lock held.
    pub(crate) fn contended() -> Box<Self> {
        Report::new(ErrorKind::Contended, "the lock is already held")
    }

    /// A handle of the parent of this forked process.
    pub(crate) fn forked() -> Box<Self> {
        let message = "belongs to the parent of this forked process; make a new one here";
        Report::new(ErrorKind::Forked, message)
    }

    /// The same, about `resource`, unless it says already what it is about.
    pub(crate) fn about(mut self: Box<Self>, operation: &str, resource: &str) -> Box<Self> {
        if self.resource.is_none() && self.field.is_none() {
            let text = format!(
                "{operation} {resource:?}: {}",
                self.message.to_string_lossy()
            );
            self.text = owned(&text);
            self.operation = Some(owned(operation));
            self.resource = Some(owned(resource));
        }
        self
    }

    /// Makes this the calling thread's last error. A thread that ends has none any more.
    pub(crate) fn keep(self: Box<Self>) -> Status {
        let status = self.status;
        let _ = LAST.try_with(|last| last.replace(Some(self)));
        status
    }

    /// Reads the calling thread's last error, if it has one.
    pub(crate) fn last<T>(read: impl FnOnce(Option<&Report>) -> T) -> T {
        let last = LAST.try_with(RefCell::take).ok().flatten();
        let done = read(last.as_deref());
        let _ = LAST.try_with(|place| place.replace(last));
        done
    }
}

/// What the engine says outside of errors. The members of the option structs are called as the engine calls its
/// options, with their units.
pub(crate) fn said(text: &str) -> CString {
    let none = Error::invalid("", "");
    owned(&none.renamed(str::to_owned).rename(text))
}

impl From<Error> for Box<Report> {
    fn from(error: Error) -> Self {
        let renamed = error.renamed(str::to_owned);
        let outcomes = error.outcomes().iter().map(Outcome::from);
        Box::new(Report {
            status: Status::of(error.kind()),
            text: owned(&renamed.text()),
            message: owned(&renamed.message()),
            field: error.field().map(owned),
            resource: error.resource().map(owned),
            operation: error.operation().map(owned),
            ticket_state: error.ticket_state().map(|state| owned(state.name())),
            attempts: error.attempts(),
            elapsed: error.elapsed(),
            outcomes: outcomes.collect(),
        })
    }
}

impl From<&NodeOutcome> for Outcome {
    fn from(outcome: &NodeOutcome) -> Self {
        let fault = match &outcome.status {
            NodeStatus::Faulted(fault) => Some(fault),
            _ => None,
        };
        Outcome {
            node: owned(&outcome.node),
            status: owned(outcome.status.name()),
            fault: fault.map(|fault| owned(fault.class.name())),
            detail: fault.map(|fault| said(&fault.detail)),
            elapsed: outcome.elapsed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_engine_says_has_the_names_of_members() {
        let text = said(
            "answers in 90 ms, and node_timeout is 50 ms: \"node_timeout\" stays, tls_verify too",
        );
        let named = "answers in 90 ms, and node_timeout_ms is 50 ms: \"node_timeout\" stays, tls_verify too";
        assert_eq!(text.to_str(), Ok(named));
    }
}
