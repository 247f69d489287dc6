//! The conditions of the Fencing oracle, as in "Fencing tokens after data loss" in `docs/concepts/server-failures.md`.
//!
//! * Each token is at least a *floor* that follows from the clocks. No fault excuses a smaller token.
//! * Each token exceeds the tokens of earlier holders, except a token that the nodes may have lost.
//!
//! A token can therefore decrease only after a loss, and only until the floor has passed the lost token.

use std::sync::Arc;

use quorlock::testing::owner_of;
use quorlock::{Guard, Mode};

use crate::clock::Pace;
use crate::counts::Count;
use crate::judge::sharing::together;
use crate::judge::{Judge, Oracle};
use crate::net::{Net, micros};

/// How far a proposal may be from a server's clock.
const TOLERANCE_MICROS: u64 = 1_000_000;

/// The resolution of the creation time in an owner token.
const STAMP_MICROS: u64 = 100_000;

/// A fencing token that a holder has received.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Issued {
    pub(crate) token: u64,
    mode: Option<Mode>,
    /// A true time at or before the start of the attempt that acquired the lease.
    since: u64,
}

/// The clocks and losses that the order of tokens depends on.
#[derive(Default)]
pub(crate) struct FencingConditions {
    servers: Vec<Arc<Pace>>,
    /// For each client, the smallest and largest offset so far from the true time to its wall clock.
    wall_offsets: Vec<(u64, u64)>,
    /// True if clients read the servers' clocks over a connection, so that a reading can lag by the tolerance.
    has_delayed_readings: bool,
    /// The number of data losses and node list changes so far, and the time of the latest.
    losses: u64,
    lost_at: Option<u64>,
}

impl FencingConditions {
    fn observe(&mut self, now: u64, net: &Net, list_changes: u64) {
        if self.servers.is_empty() {
            self.servers
                .extend(net.servers.iter().map(|server| Arc::clone(&server.pace)));
            self.has_delayed_readings = net.plan.scenario.sockets.is_some();
            self.wall_offsets = vec![(u64::MAX, 0); net.paces.len()];
        }
        for ((low, high), pace) in self.wall_offsets.iter_mut().zip(&net.paces) {
            let offset = pace.wall_micros(0);
            (*low, *high) = (offset.min(*low), offset.max(*high));
        }
        let count = |count| net.counts.of(count);
        // A renamed server keeps its counters.
        let mut losses = if net.plan.relists > 0 {
            list_changes
        } else {
            0
        };
        losses += count(Count::Tailed) + count(Count::Replaced);
        if losses > 0 || !survives_idle_wipes(net) {
            losses += count(Count::Wiped);
        }
        if losses > self.losses {
            (self.losses, self.lost_at) = (losses, Some(now));
        }
    }

    /// Returns the token of `guard`, which `client` has just received.
    pub(crate) fn issued(&self, now: u64, client: usize, guard: &Guard) -> Option<Issued> {
        let offset = self.wall_offsets[client].1;
        let age = owner_of(guard).age(offset + now);
        Some(Issued {
            token: guard.fencing_token()?.get(),
            mode: guard.mode(),
            since: age.map_or(0, |age| now.saturating_sub(micros(age) + STAMP_MICROS)),
        })
    }

    /// Returns true if a node has lost data, or the node list has changed, since `issued` was requested.
    pub(crate) fn may_be_lost(&self, issued: Issued) -> bool {
        self.lost_at.is_some_and(|at| at >= issued.since)
    }

    /// Returns the smallest token for an attempt that `client` starts at `at`.
    fn floor(&self, client: usize, at: u64) -> Option<u64> {
        let slowest = self
            .servers
            .iter()
            .map(|pace| pace.server_micros(at))
            .min()?;
        // Plain commands rely on an estimate of the server's clock. It has an allowance of 1/64, and drifts by less.
        let lowest = slowest - TOLERANCE_MICROS - at / 32;
        // The client proposes its own time, or the time of a server if a majority contradicts its clock.
        let server_time = if self.has_delayed_readings {
            lowest
        } else {
            slowest
        };
        Some((self.wall_offsets[client].0 + at).clamp(lowest, server_time))
    }
}

/// Returns true if every release stores its token on all nodes. Idle wipes always hit the same node, so a majority
/// then keeps the token.
fn survives_idle_wipes(net: &Net) -> bool {
    let (plan, scenario) = (&net.plan, &net.plan.scenario);
    let outages = [
        Count::Crashed,
        Count::Hung,
        Count::Frozen,
        Count::Died,
        Count::Firewalled,
        Count::NeverHealed,
    ];
    plan.nodes >= 3
        && !plan.hostile
        && scenario.sockets.is_none()
        && plan.drop_per_myriad + scenario.cuts.1 + scenario.breaks.1 == 0
        && outages.iter().all(|outage| net.counts.of(*outage) == 0)
}

impl Judge {
    /// Records the current clocks, and any new data loss or node list change.
    pub(crate) fn observe_fencing(&mut self, now: u64, net: &Net) {
        self.fencing
            .observe(now, net, self.counts.of(Count::Relisted));
    }

    /// Checks the token of a new holder or writer of `resource`.
    pub(crate) fn check_token(&mut self, now: u64, client: usize, resource: usize, issued: Issued) {
        let (log, Issued { token, mode, since }) = (&mut self.resources[resource], issued);
        let is_concurrent = |other: &Issued| {
            mode.zip(other.mode)
                .is_some_and(|(one, other)| together(one, other))
        };
        let larger = log.tokens.iter().rfind(|earlier| {
            earlier.token >= token
                && !is_concurrent(earlier)
                && !self.fencing.may_be_lost(**earlier)
        });
        let problem = match (larger, self.fencing.floor(client, since)) {
            (Some(earlier), _) => format!("an earlier holder had {}", earlier.token),
            (_, Some(floor)) if token < floor => format!("the clocks require at least {floor}"),
            _ => return log.tokens.push(issued),
        };
        let what = format!(
            "{}: client {client} got token {token} ({mode:?}), but {problem}",
            log.name
        );
        self.report_violation(now, Oracle::Fencing, what);
    }
}
