//! Converts tickets for JavaScript. A ticket is a string with which another process can take over a held lock.

use napi::Either;
use napi_derive::napi;
use quorlock::{Ticket, Verdict};

use crate::failure::Failure;
use crate::report::number_of;

/// The fields of a ticket. `text` is its encoded form, which is a secret.
#[napi(object, use_nullable = true)]
pub struct TicketReport {
    pub id: String,
    pub resource: String,
    pub ttl_ms: f64,
    pub fencing_token: Option<f64>,
    pub is_once: bool,
    pub text: String,
}

impl From<&Ticket> for TicketReport {
    fn from(ticket: &Ticket) -> Self {
        TicketReport {
            id: ticket.id().to_owned(),
            resource: ticket.resource().to_owned(),
            ttl_ms: ticket.ttl().as_secs_f64() * 1e3,
            fencing_token: ticket.fencing_token().map(number_of),
            is_once: ticket.is_once(),
            text: ticket.encode(),
        }
    }
}

/// Parses an encoded ticket.
#[napi]
pub fn read_ticket(text: String) -> Either<TicketReport, Failure> {
    match Ticket::decode(&text) {
        Ok(ticket) => Either::A(TicketReport::from(&ticket)),
        Err(error) => Either::B(Failure::from(&error)),
    }
}

/// Returns what an error from acquiring a job's lock means for the job's message.
#[napi]
pub fn verdict_of(code: String, ticket_state: Option<String>, has_outcomes: bool) -> String {
    let verdict = Verdict::of_names(&code, ticket_state.as_deref(), has_outcomes);
    verdict.name().to_owned()
}
