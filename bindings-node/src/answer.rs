//! Defines the results and events that are delivered to JavaScript.
//!
//! They are queued as Rust values on the engine's thread. `answer_conversion.rs` converts them on the JavaScript
//! thread, because only that thread may create JavaScript values.

use quorlock::Inspection;
use quorlock::{
    BreakReport, Error, Event, Firing, Guard, Health, Listing, Loss, Progress, Released,
    ScheduleRun, Ticket,
};

use crate::credentials::NativeAsked;
use crate::failure::Failure;

/// The result of a call, or an event for a listener.
pub(crate) enum Answer {
    Nothing,
    Yes(bool),
    Delay(std::time::Duration),
    Guard(Guard),
    Released(Released),
    Ticket(Ticket),
    Inspection(Inspection),
    Health(Health),
    Listing(Listing),
    Broken(BreakReport),
    Label(Option<String>),
    Firings(Vec<Firing>),
    Run(Option<ScheduleRun>),
    Progress(Progress),
    Event(Event),
    Loss(Loss),
    Asked(NativeAsked),
    Failed(Box<Failure>),
}

impl Answer {
    /// Converts an optional guard. `None` becomes `undefined`.
    pub(crate) fn maybe(guard: Option<Guard>) -> Self {
        guard.map_or(Answer::Nothing, Answer::Guard)
    }

    pub(crate) fn failed(error: Error) -> Self {
        Answer::Failed(Box::new(Failure::from(&error)))
    }
}

/// A result or event, with the id of the call or listener that receives it.
pub(crate) struct Delivery {
    pub(crate) kind: Kind,
    pub(crate) id: i64,
    pub(crate) answer: Answer,
}

/// The kind of a delivery. The numbers must match `ts/bridge.ts` and `ts/wasm/session.ts`.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Done = 0,
    Failed = 1,
    Event = 2,
}

impl Delivery {
    /// Creates the delivery that settles the call `id`.
    pub(crate) fn call(id: i64, answer: Answer) -> Self {
        let kind = match answer {
            Answer::Failed(_) => Kind::Failed,
            _ => Kind::Done,
        };
        Delivery { kind, id, answer }
    }

    /// Creates an event for the listener `id`. Calls and listeners share one counter, so their ids never collide.
    pub(crate) fn news(id: i64, answer: Answer) -> Self {
        Delivery {
            kind: Kind::Event,
            id,
            answer,
        }
    }
}

/// A batch of deliveries. JavaScript receives it as a flat array of (kind, id, value) triples.
pub struct Answers(pub(crate) Vec<Delivery>);
