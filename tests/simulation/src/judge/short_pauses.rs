//! Recognizes the limits of the restart guard's rule for one or two nodes. See "One or two nodes" in
//! `docs/internals/proofs.md`.
//!
//! After each data loss, this file derives from the true events how long the server must wait. A client *misses* the
//! wait if the server has waited that long, and a fault has kept the client away until the end. A slow round trip
//! counts as such a fault only for the grace of 250 ms, and a slow reconnect never counts on its own. Only a lease that
//! the server granted to such a client before the loss may overlap with another holder. A wait that is too short, or a
//! holder that reacts too late, excuses nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorlock::testing::protocol::{GRACE, SHORT_PAUSE_MAX};
use quorlock::testing::types::{OwnerToken, placeholder_id};

use crate::counts::Count;
use crate::judge::Judge;
use crate::judge::causes::StoredKey;
use crate::net::server::Kept;
use crate::net::{Net, micros};
use crate::plan::Plan;

/// The longest round trip for which the grace of 250 ms is enough, in microseconds.
const ROUND_TRIP_MAX: u64 = 35_000;

/// The time in which a holder writes its keys back after a fault has ended, in microseconds.
const WRITE_BACK_MAX: u64 = 1_500_000;

/// The time of the latest check of each marker, by its key. Each shard of a cluster has a separate marker.
type Checks = BTreeMap<String, u64>;

/// The history of each node's markers.
#[derive(Default)]
pub(crate) struct ShortPauses {
    nodes: BTreeMap<usize, History>,
    /// The misses that the judge has not received yet.
    pub(crate) misses: Vec<Miss>,
}

#[derive(Default)]
struct History {
    checks: Checks,
    /// The checks that the last snapshot contains.
    saved_checks: Checks,
    /// The lock keys that the node had at any of its losses. A key may still be missing when the next loss occurs.
    lost_keys: Vec<StoredKey>,
    loss: Option<Loss>,
}

/// The latest data loss of a node.
struct Loss {
    at: u64,
    /// The clients that counted the node's votes at that time.
    witnesses: Vec<usize>,
    /// The checks that have survived.
    checks: Checks,
    /// True if a proxy has kept the connections open.
    is_hidden: bool,
    /// True if the node is an earlier run that has returned.
    has_returned: bool,
    /// The time of each client's first marker check since the loss.
    noticed_at: BTreeMap<usize, u64>,
    waits: BTreeMap<String, Wait>,
}

/// The wait of one marker.
struct Wait {
    detected_at: u64,
    /// The minimum length that the rule requires.
    required: u64,
    /// The clients that have checked the marker before the wait ended.
    arrived: BTreeSet<usize>,
    is_over: bool,
}

/// A client that has missed the wait of a node.
pub(crate) struct Miss {
    client: usize,
    node: usize,
    lost_at: u64,
    /// The node's [`History::lost_keys`] at that loss.
    lost_keys: Vec<StoredKey>,
}

/// A lease that overlaps with another holder.
#[derive(Clone)]
pub(crate) struct Lease<'a> {
    pub(crate) client: usize,
    pub(crate) identity: Identity<'a>,
}

/// How to recognize the keys of a lease.
#[derive(Clone)]
pub(crate) enum Identity<'a> {
    Owner(OwnerToken),
    /// The lock's name, for a leader whose caller has no guard. An election does not expose its owner token.
    Name(&'a str),
}

impl Lease<'_> {
    /// Returns true if `key` belongs to this lease, or is the placeholder with which a break has replaced its key.
    fn owns(&self, key: &StoredKey) -> bool {
        match &self.identity {
            Identity::Owner(owner) => key
                .owner
                .as_ref()
                .is_some_and(|stored| stored == owner || stored.id() == placeholder_id(owner)),
            Identity::Name(name) => key.writer == Some(self.client) && key.name.contains(name),
        }
    }
}

impl ShortPauses {
    /// Records that `node` has saved a snapshot.
    pub(crate) fn see_snapshot(&mut self, node: usize) {
        let history = self.nodes.entry(node).or_default();
        history.saved_checks = history.checks.clone();
    }

    /// Records that the latest loss of `node` has closed no connection.
    pub(crate) fn keep_connections(&mut self, node: usize) {
        if let Some(loss) = self.loss_of(node) {
            loss.is_hidden = true;
        }
    }

    /// Records that the latest loss of `node` was the return of an earlier run.
    pub(crate) fn see_returned_run(&mut self, node: usize) {
        if let Some(loss) = self.loss_of(node) {
            loss.has_returned = true;
        }
    }

    fn loss_of(&mut self, node: usize) -> Option<&mut Loss> {
        self.nodes.get_mut(&node)?.loss.as_mut()
    }
}

impl Net {
    /// Records that `node` is about to restart with the data that is `kept`.
    pub(crate) fn see_restart(&mut self, at: u64, node: usize, kept: Kept) {
        if !self.plan.may_pause_briefly() || !self.plan.forgets() {
            return;
        }
        let keys = self.keys_on(at, node);
        let history = self.short_pauses.nodes.entry(node).or_default();
        if kept != Kept::All {
            history.lost_keys.extend(keys);
        }
        match kept {
            Kept::All => {}
            Kept::Saved => history.checks = history.saved_checks.clone(),
            Kept::Nothing => (history.checks, history.saved_checks) = Default::default(),
        }
        // A restart with all data matters only if it interrupts the wait for an earlier loss.
        let is_waiting =
            |loss: &Loss| loss.waits.is_empty() || loss.waits.values().any(|wait| !wait.is_over);
        if kept == Kept::All && !history.loss.as_ref().is_some_and(is_waiting) {
            return;
        }
        let connected = self
            .wires
            .iter()
            .filter(|wire| wire.node == node && wire.votes());
        history.loss = Some(Loss {
            at,
            witnesses: connected.map(|wire| wire.client).collect(),
            checks: history.checks.clone(),
            is_hidden: false,
            has_returned: false,
            noticed_at: BTreeMap::new(),
            waits: BTreeMap::new(),
        });
    }

    /// Records that `node` has run the marker script for `client`. `is_current` is false if the client still expects
    /// an earlier run on that connection.
    pub(crate) fn see_marker_check(
        &mut self,
        at: u64,
        (client, node): (usize, usize),
        key: &str,
        is_current: bool,
    ) {
        if !self.plan.may_pause_briefly() || !self.plan.forgets() {
            return;
        }
        let (history, server) = (
            self.short_pauses.nodes.entry(node).or_default(),
            &self.servers[node],
        );
        history.checks.insert(key.to_owned(), at);
        let Some(loss) = &mut history.loss else {
            return;
        };
        loss.noticed_at.entry(client).or_insert(at);
        // Allow for the drift between the clocks.
        let ttl = micros(self.plan.ttls[client]) * 98 / 100;
        let pause = micros(self.plan.ttls[client].min(SHORT_PAUSE_MAX));
        if is_current && !loss.waits.contains_key(key) {
            let was_in_use = loss.checks.get(key).is_some_and(|used| at < used + ttl);
            let is_old = server.uptime_secs(at) >= Some(SHORT_PAUSE_MAX.as_secs());
            let has_grace = server.is_promoted() || !is_old || loss.checks.contains_key(key);
            let has_pause = server.is_promoted() && was_in_use || loss.has_returned;
            let grace = micros(self.plan.graces[node]) * u64::from(has_grace);
            let required = grace.max(pause * u64::from(has_pause));
            let wait = Wait {
                detected_at: at,
                required,
                arrived: BTreeSet::new(),
                is_over: false,
            };
            loss.waits.insert(key.to_owned(), wait);
        }
        let Some(wait) = loss.waits.get_mut(key).filter(|wait| !wait.is_over) else {
            return;
        };
        if is_current && loss.witnesses.contains(&client) && at < loss.at + ttl {
            wait.required = wait.required.max(pause);
        }
        wait.is_over = server.is_open(at, key);
        if is_current && !wait.is_over {
            wait.arrived.insert(client);
        }
        if !wait.is_over || at + 1000 < wait.detected_at + wait.required * 98 / 100 {
            return;
        }
        // In the longest pause, a touch reveals the loss to the real node.
        let has_ping =
            self.plan.scenario.sockets.is_some() && wait.required == micros(SHORT_PAUSE_MAX);
        for wire in self.wires.iter().filter(|wire| wire.node == node) {
            let (client, lost_at) = (wire.client, loss.at);
            let mut away_until = self.disturbances.until(client, node);
            if loss.is_hidden && !has_ping {
                away_until = away_until.max(*loss.noticed_at.get(&client).unwrap_or(&at));
            }
            // A fault can also delay the next connection attempt.
            away_until += micros(self.plan.reconnect_delay());
            let is_away = away_until + micros(GRACE) > wait.detected_at + wait.required
                && away_until + WRITE_BACK_MAX > at;
            let is_too_slow = wait.required == micros(GRACE)
                && 2 * wire.delay.1 > ROUND_TRIP_MAX
                && !wait.arrived.contains(&client);
            if is_away || is_too_slow || self.plan.hostile {
                self.trace
                    .note(at, "missed", &[client as u64, node as u64], String::new);
                self.short_pauses.misses.push(Miss {
                    client,
                    node,
                    lost_at,
                    lost_keys: history.lost_keys.clone(),
                });
            }
        }
    }
}

/// The clients that have missed a wait.
#[derive(Default)]
pub(crate) struct Misses(pub(crate) Vec<Miss>);

impl Misses {
    /// Returns true if every node has lost the key of the lease `absent`, its client has missed the wait for that loss,
    /// and the client `present` does not wait for such leases.
    pub(crate) fn explain(
        &self,
        now: u64,
        plan: &Plan,
        absent: &Lease<'_>,
        present: usize,
    ) -> bool {
        let ttl = micros(plan.ttl) * (1 + u64::from(plan.scenario.retime > 0));
        let has_missed = |node: usize| {
            let mut misses = self.0.iter();
            misses.any(|miss| {
                (miss.client, miss.node) == (absent.client, node)
                    && now < miss.lost_at + ttl * 101 / 100
                    && miss.lost_keys.iter().any(|key| absent.owns(key))
            })
        };
        // A list that changes can have a single node.
        let needed = if plan.relists > 0 { 1 } else { plan.nodes };
        plan.assumes_fresh(present)
            && (0..plan.servers()).filter(|node| has_missed(*node)).count() >= needed
    }
}

impl Judge {
    /// Ends the run without a violation, because two holders overlap at a limit of the rule. Other oracles may have
    /// reported the same overlap at this instant.
    pub(crate) fn end_at_limit(&mut self, now: u64) {
        if !std::mem::replace(&mut self.is_beyond_limits, true) {
            self.trace.note(now, "limit", &[], String::new);
            self.count(Count::BeyondLimits);
            self.violation.take_if(|violation| violation.at == now);
        }
    }
}
