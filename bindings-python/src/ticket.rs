//! The compiled part of `Ticket`, which passes a held lock to another process.

use pyo3::prelude::*;
use quorlock::{Ticket, Verdict};

use crate::arguments::text;
use crate::errors::Raising;

/// The engine's ticket.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeTicket {
    pub(crate) ticket: Ticket,
    /// Whether `adopt` rejects this ticket while its job is paused.
    pub(crate) obeys_pause: bool,
}

impl NativeTicket {
    pub(crate) fn new(ticket: Ticket) -> Self {
        NativeTicket {
            ticket,
            obeys_pause: false,
        }
    }
}

#[pymethods]
impl NativeTicket {
    #[staticmethod]
    fn decode(encoded: &Bound<'_, PyAny>) -> Raising<Self> {
        let encoded = text("ticket", encoded)?;
        Ok(NativeTicket::new(Ticket::decode(&encoded)?))
    }

    /// Returns a copy for an adapter that can requeue a paused job. Applications can override `Client.adopt`, so that
    /// method cannot gain an argument.
    fn obeying_pause(&self) -> Self {
        NativeTicket {
            ticket: self.ticket.clone(),
            obeys_pause: true,
        }
    }

    fn encode(&self) -> String {
        self.ticket.encode()
    }

    #[getter]
    fn id(&self) -> &str {
        self.ticket.id()
    }

    #[getter]
    fn resource(&self) -> &str {
        self.ticket.resource()
    }

    /// Returns the ticket's TTL in seconds.
    #[getter]
    fn ttl(&self) -> f64 {
        self.ticket.ttl().as_secs_f64()
    }

    #[getter]
    fn is_once(&self) -> bool {
        self.ticket.is_once()
    }

    /// Returns whether the ticket's TTL has certainly not elapsed at the Unix time `unix_ms`.
    fn has_time_left(&self, unix_ms: u64) -> bool {
        self.ticket.time_left(unix_ms).is_some()
    }

    #[getter]
    fn fencing_token(&self) -> Option<u64> {
        self.ticket.fencing_token().map(|token| token.get())
    }
}

/// Returns what an error from acquiring a job's lock means for the job's message.
#[pyfunction]
#[pyo3(signature = (code, ticket_state, has_outcomes))]
pub(crate) fn verdict_of(
    code: &str,
    ticket_state: Option<&str>,
    has_outcomes: bool,
) -> &'static str {
    Verdict::of_names(code, ticket_state, has_outcomes).name()
}
