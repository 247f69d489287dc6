//! The premise of the Progress oracle for leases: a usable node responds within a twelfth of the lease's TTL.
//!
//! See "Response time" in `docs/internals/proofs.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::testing::types::OwnerToken;

use crate::net::micros;

const TTL_DIVISOR: u64 = 12;

/// One response of a server. Times are in microseconds since the start of the run.
pub(crate) struct Response {
    pub(crate) client: usize,
    pub(crate) node: usize,
    /// When the client sent the request.
    pub(crate) sent: u64,
    /// When the response reaches the client.
    pub(crate) due: u64,
}

/// The responses since the last sample, and the TTL in each owner's latest renewal during that time.
#[derive(Default)]
pub(crate) struct Responses {
    all: Vec<Response>,
    ttls: BTreeMap<OwnerToken, Duration>,
}

impl Responses {
    pub(crate) fn record(&mut self, response: Response) {
        self.all.push(response);
    }

    /// Records a command that a server has run.
    pub(crate) fn see(&mut self, command: &Command) {
        if let Command::Extend { leases, .. } = command {
            for lease in leases.iter().filter(|lease| !lease.is_touch) {
                let ttl = lease.holder_ttl.as_duration();
                self.ttls.insert(lease.token.clone(), ttl);
            }
        }
    }
}

/// The responses that were too slow for one lease.
pub(super) struct SlowResponses {
    client: usize,
    owner: OwnerToken,
    ttl: Duration,
    /// For each server, the arrival of its last slow response.
    last: BTreeMap<usize, u64>,
}

impl SlowResponses {
    /// Starts the record of a lease. `ttl` applies until a renewal shows the lease's TTL.
    pub(super) fn new(client: usize, owner: OwnerToken, ttl: Duration) -> Self {
        SlowResponses {
            client,
            owner,
            ttl,
            last: BTreeMap::new(),
        }
    }

    /// Adds the responses to the requests that the lease's client sent before `until`.
    pub(super) fn add(&mut self, responses: &Responses, until: u64) {
        self.ttl = *responses.ttls.get(&self.owner).unwrap_or(&self.ttl);
        for response in &responses.all {
            let is_slow = (response.due - response.sent) * TTL_DIVISOR > micros(self.ttl);
            if is_slow && response.client == self.client && response.sent < until {
                let last = self.last.entry(response.node).or_default();
                *last = response.due.max(*last);
            }
        }
    }

    /// Returns the time from which all responses of `node` were fast enough.
    pub(super) fn fast_since(&self, node: usize) -> u64 {
        self.last.get(&node).copied().unwrap_or(0)
    }
}
