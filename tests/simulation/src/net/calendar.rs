//! The queue of future events, ordered by time. Events with the same time run in insertion order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;

use quorlock::testing::protocol::{Capabilities, Encoded, Reply, Request};
use quorlock::{Fault, FaultClass};

use crate::net::faults::Trouble;
use crate::sockets::{SocketEvent, Sockets};

/// Something that happens in the network, at a server or to a process.
#[derive(Debug)]
pub(crate) enum Event {
    /// A command reaches its server.
    Arrive(Arrival),
    /// A reply reaches its client.
    Reply {
        wire: usize,
        connection: u64,
        request: u64,
        result: Result<Reply, Fault>,
        /// True if the reply comes from a different server run than the one that accepted the connection.
        is_outdated: bool,
    },
    /// A wake-up reaches its client.
    Wake { wire: usize, number: u64 },
    /// A connection ends.
    Break {
        wire: usize,
        connection: u64,
        class: FaultClass,
    },
    /// A client tries to connect.
    Dial { wire: usize },
    /// Commands that waited too long for a connection fail.
    Refuse { wire: usize },
    /// A client checks whether a server has stopped responding.
    Silence { wire: usize, connection: u64 },
    /// A fault starts or ends.
    Trouble(Trouble),
    /// The oracles run their time-based checks.
    Look,
    /// An event of the socket mode.
    Socket(SocketEvent),
}

/// A command in flight.
#[derive(Debug, Clone)]
pub(crate) struct Arrival {
    pub(crate) wire: usize,
    pub(crate) connection: u64,
    /// The run of the server that accepted the connection.
    pub(crate) run: u64,
    pub(crate) request: u64,
    pub(crate) sent: u64,
    pub(crate) command: Arc<Request>,
    /// The number of this copy of the command. Only one copy produces a reply.
    pub(crate) copy: u8,
    /// The encoded command that the server receives.
    pub(crate) encoded: Arc<Encoded>,
    pub(crate) can: Capabilities,
    /// The index of this line, if an acquire is sent as several Redis commands (lines).
    pub(crate) line: Option<usize>,
    /// True if the command was delayed until after its connection closed.
    pub(crate) late: bool,
}

struct Entry {
    at: u64,
    number: u64,
    event: Event,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Reverses the order, so that the max-heap returns the earliest entry first.
impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

/// All future events. Times are true time in microseconds since the run began.
#[derive(Default)]
pub(crate) struct Calendar {
    entries: BinaryHeap<Entry>,
    entered: u64,
}

impl Calendar {
    pub(crate) fn enter(&mut self, at: u64, event: Event) {
        self.entered += 1;
        self.entries.push(Entry {
            at,
            number: self.entered,
            event,
        });
    }

    /// Removes and returns the next due event, with its time.
    pub(crate) fn due(&mut self, now: u64) -> Option<(u64, Event)> {
        if self.entries.peek()?.at > now {
            return None;
        }
        self.entries.pop().map(|entry| (entry.at, entry.event))
    }

    /// Returns true while a command is in flight.
    pub(crate) fn has_arrivals(&self, sockets: &Sockets) -> bool {
        let mut events = self.entries.iter().map(|entry| &entry.event);
        events.any(|event| match event {
            Event::Socket(event) => event.may_deliver_late(sockets),
            event => matches!(event, Event::Arrive(_)),
        })
    }

    pub(crate) fn next(&self) -> Option<u64> {
        self.entries.peek().map(|entry| entry.at)
    }
}
