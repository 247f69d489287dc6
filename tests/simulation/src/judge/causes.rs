//! The Refusal and Progress oracles, which demand a cause for every negative result while faults are active.
//!
//! * Refusal: "held", "already adopted" and "already done" must be true.
//! * Progress: a client that can use a majority acquires a free lock, and keeps a lock that it renews.
//!
//! The causes that are accepted here are the conditions in "Every refusal has a cause" of `docs/guarantees.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::owner_of;
use quorlock::testing::protocol::{Command, RenewStatus, Reply};
use quorlock::testing::types::{BreakNotice, OwnerToken, quorum};
use quorlock::{Loss, Mode};

use crate::counts::Count;
use crate::judge::response_times::{Responses, SlowResponses};
use crate::judge::sharing::together;
use crate::judge::{Judge, Oracle};
use crate::net::micros;
use crate::plan::Plan;

/// How long a waiter may leave a free lock unused, and how long a holder may need to renew its lease.
pub(super) const PROGRESS: Duration = Duration::from_secs(4);

/// The rounds that start a firing and wait for every node: three done checks, and four exchanges of the run history.
const FIRING_ROUNDS: u32 = 7;

/// How long a queue outlives the last heartbeat of a waiter that could not leave it.
const QUEUE_LIFETIME: Duration = Duration::from_millis(1700);

/// A snapshot of the true state. Times are in microseconds since the start of the run.
pub(crate) struct Truth {
    pub(crate) now: u64,
    /// The servers of each client that the snapshot covers.
    pub(crate) reach: Vec<Option<Reach>>,
    pub(crate) keys: Vec<StoredKey>,
    /// The end of each client's latest temporary fault.
    pub(crate) healed: Vec<u64>,
}

/// The servers on a client's node list, each with the time from which it responds to that client and may vote.
pub(crate) struct Reach(pub(crate) Vec<(usize, u64)>);

impl Reach {
    /// Returns since when one majority has been usable, without the servers in the bit mask `excluded`.
    fn majority_since(&self, excluded: u64) -> u64 {
        let included = self.0.iter().filter(|(node, _)| excluded >> node & 1 == 0);
        let mut times: Vec<u64> = included.map(|(_, since)| *since).collect();
        times.sort_unstable();
        times
            .get(quorum(self.0.len()) - 1)
            .copied()
            .unwrap_or(u64::MAX)
    }

    /// Returns the servers as a lease can use them: each only after its last response that was too slow.
    fn after(&self, slow: &SlowResponses) -> Reach {
        let later = |&(node, since): &(usize, u64)| (node, since.max(slow.fast_since(node)));
        Reach(self.0.iter().map(later).collect())
    }
}

/// A lock key on one server.
#[derive(Clone)]
pub(crate) struct StoredKey {
    pub(crate) node: usize,
    pub(crate) name: String,
    pub(crate) owner: Option<OwnerToken>,
    /// The remaining TTL.
    pub(crate) ttl: Duration,
    /// The client that created the owner token. `None` for a placeholder and for a key from before the run.
    pub(crate) writer: Option<usize>,
    /// The same, unless the write arrived too late for any cleanup.
    pub(crate) client: Option<usize>,
}

/// For each owner, a bit mask of the servers on which its renewals have met another owner's key since the last sample.
/// The key of a competing attempt can come and go between two samples.
#[derive(Default)]
pub(crate) struct Displaced(BTreeMap<OwnerToken, u64>);

impl Displaced {
    /// Records a command that `node` has run.
    pub(crate) fn see(&mut self, node: usize, command: &Command, reply: &Reply) {
        if let (Command::Extend { leases, .. }, Reply::Extended(statuses)) = (command, reply) {
            for (lease, status) in leases.iter().zip(statuses) {
                if *status == RenewStatus::OtherOwner {
                    *self.0.entry(lease.token.clone()).or_default() |= 1 << node;
                }
            }
        }
    }
}

/// What a call asks for.
#[derive(Clone, Default)]
pub(crate) struct Demand {
    /// The indexes in `Judge::resources` of the names, or of all slots that the caller may use.
    pub(crate) places: Vec<usize>,
    /// The number of slots, for a semaphore.
    pub(crate) permits: Option<usize>,
    pub(crate) mode: Option<Mode>,
    pub(crate) wait: Duration,
    /// The ticket, for an adoption.
    pub(crate) ticket: Option<String>,
    /// The current owner, for an upgrade.
    pub(crate) owner: Option<OwnerToken>,
    /// True if the call may fail before its wait ends, although no fault is permanent.
    pub(crate) may_fail_early: bool,
    /// True for a schedule's firing.
    pub(crate) is_firing: bool,
}

impl Demand {
    /// Creates the demand for one name.
    pub(crate) fn name(place: usize, wait: Duration) -> Self {
        Demand {
            places: vec![place],
            wait,
            ..Demand::default()
        }
    }

    fn overlaps(&self, other: &Demand) -> bool {
        self.places.iter().any(|place| other.places.contains(place))
    }

    fn conflicts_with(&self, mode: Option<Mode>) -> bool {
        !self
            .mode
            .zip(mode)
            .is_some_and(|(own, other)| together(own, other))
    }
}

/// The result of a call, as far as it needs a cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    /// No guard, `Contended` or `Timeout`.
    Held,
    Adopted,
    Spent,
    Unavailable,
    /// No quorum, because an ACL that has changed during the run denies a command.
    Denied,
    /// A success, a cancellation or another error.
    Other,
}

struct Request {
    client: usize,
    demand: Demand,
    began: u64,
    ended: Option<(u64, Answer)>,
    /// True if a holder, or the keys of another client, justified "held" at some time during the call.
    was_held: bool,
    /// The last time at which a holder, a stored key or a fault kept the call from acquiring.
    blocked_at: u64,
    /// For a refusal without a holder, the requests that competed with it.
    rivals: Vec<usize>,
}

impl Request {
    fn is_refused_without_holder(&self) -> bool {
        matches!(self.ended, Some((_, Answer::Held))) && !self.was_held
    }
}

/// The state of both oracles.
pub(crate) struct Causes {
    pub(super) plan: Arc<Plan>,
    requests: Vec<Request>,
    open: BTreeSet<usize>,
    /// The owners that reached the application as guards. Every other owner belongs to an attempt.
    granted: BTreeSet<OwnerToken>,
    /// For each holder with automatic renewal, the last time at which it could not use a majority, and the responses
    /// that were too slow for it.
    renewing: BTreeMap<u64, (u64, SlowResponses)>,
    /// The losses that the next sample checks.
    losses: Vec<LostLease>,
}

struct LostLease {
    client: usize,
    loss: Loss,
    at: u64,
    blocked_at: u64,
    slow: SlowResponses,
}

impl Causes {
    pub(crate) fn new(plan: &Arc<Plan>) -> Self {
        Causes {
            plan: Arc::clone(plan),
            requests: Vec::new(),
            open: BTreeSet::new(),
            granted: BTreeSet::new(),
            renewing: BTreeMap::new(),
            losses: Vec::new(),
        }
    }

    /// Records a new guard. The callers that wait for a related lock have a cause to wait longer.
    pub(crate) fn granted(&mut self, now: u64, owner: OwnerToken, places: &[usize]) {
        self.granted.insert(owner);
        for number in self.open.clone() {
            if self
                .with_rivals(number)
                .places
                .iter()
                .any(|place| places.contains(place))
            {
                self.requests[number].blocked_at = now;
            }
        }
    }

    /// Requires a cause if the holder with this number loses its lease.
    pub(crate) fn expect_renewal(
        &mut self,
        now: u64,
        (holder, client): (u64, usize),
        owner: OwnerToken,
    ) {
        if !self.plan.hostile {
            let slow = SlowResponses::new(client, owner, self.plan.ttl);
            self.renewing.insert(holder, (now, slow));
        }
    }

    /// Records that a holder has lost its lease.
    pub(crate) fn lost(&mut self, at: u64, (holder, client): (u64, usize), loss: Loss) {
        if let Some((blocked_at, slow)) = self.renewing.remove(&holder)
            && matches!(loss, Loss::Expired | Loss::Majority)
        {
            self.losses.push(LostLease {
                client,
                loss,
                at,
                blocked_at,
                slow,
            });
        }
    }

    /// Returns the demand of a request, widened by the demands of all waiters that may be ahead of it.
    fn with_rivals(&self, number: usize) -> Demand {
        let mut demand = self.requests[number].demand.clone();
        let others = self.open.iter().filter(|other| **other != number);
        for other in others
            .clone()
            .chain(others)
            .map(|other| &self.requests[*other].demand)
        {
            if demand.overlaps(other) {
                demand.mode = demand.mode.filter(|mode| other.mode == Some(*mode));
                if demand.permits.is_some()
                    && (other.places != demand.places || other.permits > Some(1))
                {
                    demand.permits = None;
                }
                demand.places.extend(&other.places);
                demand.places.sort_unstable();
                demand.places.dedup();
            }
        }
        demand
    }
}

impl Judge {
    /// Returns true if a sample of the true state is needed.
    pub(crate) fn has_work_in_progress(&self) -> bool {
        let causes = &self.causes;
        let is_alive = |number: &usize| !self.processes[causes.requests[*number].client].is_dead();
        causes.open.iter().any(is_alive) || !causes.renewing.is_empty() || !causes.losses.is_empty()
    }

    /// Records the start of a call, and returns its number.
    pub(crate) fn demanded(&mut self, client: usize, demand: Demand, truth: &Truth) -> usize {
        let number = self.causes.requests.len();
        self.trace
            .note(truth.now, "demand", &[client as u64, number as u64], || {
                format!("{:?} {:?} {:?}", demand.places, demand.mode, demand.wait)
            });
        self.causes.requests.push(Request {
            client,
            demand,
            began: truth.now,
            ended: None,
            was_held: false,
            blocked_at: 0,
            rivals: Vec::new(),
        });
        self.causes.open.insert(number);
        self.sample_request(number, truth);
        number
    }

    /// Checks the result of a call. `truth` is `None` if the result needs no cause.
    pub(crate) fn answered(
        &mut self,
        now: u64,
        number: usize,
        answer: Answer,
        truth: Option<&Truth>,
    ) {
        if let Some(truth) = truth {
            self.count(Count::CauseChecked);
            self.sample_request(number, truth);
            self.causes.requests[number].rivals = self.rivals(number, truth);
        }
        self.causes.open.remove(&number);
        self.causes.requests[number].ended = Some((now, answer));
        let (request, plan) = (&self.causes.requests[number], &self.causes.plan);
        let is_alone = !request.was_held && request.rivals.is_empty();
        let ticket = request.demand.ticket.as_deref();
        // `break_lock` adopts a ticket too.
        let has_other_worker = || {
            let is_worker = |(index, other): (usize, &Request)| {
                index != number && other.demand.ticket.as_deref() == ticket
            };
            self.checks_deadlines || self.causes.requests.iter().enumerate().any(is_worker)
        };
        let is_early = now + 5000 < request.began + micros(request.demand.wait);
        let (oracle, what) = match answer {
            // `break_lock` also breaks an attempt whose keys already block a majority.
            Answer::Held if self.calls.values().any(|call| call.what == "break_lock") => return,
            Answer::Held if is_alone => (Oracle::Refusal, "is refused a free lock"),
            Answer::Adopted if !has_other_worker() => (
                Oracle::Refusal,
                "is its ticket's only worker, but is refused",
            ),
            Answer::Spent if !ticket.is_some_and(|ticket| self.was_ticket_adopted(ticket)) => {
                (Oracle::Refusal, "skips a ticket that no worker has adopted")
            }
            // Such a call fails without waiting.
            Answer::Denied
                if truth.is_some_and(|truth| {
                    truth.healed[request.client] + micros(plan.recovery()) < request.began
                }) =>
            {
                (
                    Oracle::Progress,
                    "is denied although the ACL has been repaired",
                )
            }
            Answer::Unavailable if plan.scenario.waiters_max.is_some() => return,
            Answer::Unavailable if is_early && !request.demand.may_fail_early => {
                (Oracle::Progress, "gives up before the end of its wait")
            }
            // An upgrade needs a majority of the lease's node list, which can be older than the client's.
            Answer::Unavailable if request.demand.owner.is_some() && plan.relists > 0 => return,
            Answer::Unavailable if is_alone && request.blocked_at < request.began => (
                Oracle::Progress,
                "reports no quorum although it can use a majority",
            ),
            _ => return,
        };
        self.object_to_request(now, oracle, number, what);
    }

    /// Checks at the end of a run that competing calls were not all refused.
    pub(crate) fn check_split_votes(&mut self, now: u64) {
        let requests = &self.causes.requests;
        let is_refused = |request: &Request| {
            request.is_refused_without_holder() && request.demand.wait.is_zero()
        };
        let mut unjustified: BTreeSet<usize> = (0..requests.len())
            .filter(|one| is_refused(&requests[*one]))
            .collect();
        while let Some(&number) = unjustified.iter().find(|one| {
            requests[**one]
                .rivals
                .iter()
                .any(|rival| !unjustified.contains(rival))
        }) {
            unjustified.remove(&number);
        }
        if let Some(&number) = unjustified.first() {
            self.object_to_request(
                now,
                Oracle::Refusal,
                number,
                "and all its rivals are refused a free lock",
            );
        }
    }

    /// Checks the progress of all waiters and holders.
    pub(crate) fn sample(&mut self, truth: &Truth, displaced: &Displaced, responses: &Responses) {
        for number in self.causes.open.clone() {
            self.sample_request(number, truth);
        }
        let limit = micros(PROGRESS.min(self.causes.plan.ttl * 9 / 10));
        for lost in std::mem::take(&mut self.causes.losses) {
            let LostLease {
                client,
                loss,
                at,
                blocked_at,
                mut slow,
            } = lost;
            slow.add(responses, at);
            let since = truth.reach[client]
                .as_ref()
                .map_or(u64::MAX, |reach| reach.after(&slow).majority_since(0));
            self.count(Count::CauseChecked);
            // A broken reader can expire before it learns of the break, and its placeholder conflicts with no reader.
            let may_be_broken = self.checks_deadlines && self.causes.plan.shared;
            let had_time = at > since.max(blocked_at).saturating_add(limit);
            if self.causes.plan.scenario.keeps_leases || !may_be_broken && had_time {
                let what = format!(
                    "client {client} lost its lease ({loss:?}) although it could use a majority"
                );
                self.report_violation(at, Oracle::Progress, what);
            }
        }
        let mut renewing = std::mem::take(&mut self.causes.renewing);
        renewing.retain(|number, (blocked_at, slow)| {
            let Some(holder) = self.holders.iter().find(|holder| holder.number == *number) else {
                return false;
            };
            let (Some(guard), Some(reach)) = (holder.guard.upgrade(), &truth.reach[holder.client])
            else {
                return false;
            };
            let demand = Demand {
                mode: guard.mode(),
                owner: Some(owner_of(&guard)),
                ..Demand::default()
            };
            let taken = |(place, _): &(usize, _)| self.nodes_with_key(*place, &demand, None, truth);
            let met = displaced.0.get(&owner_of(&guard)).copied().unwrap_or(0);
            let taken = holder
                .resources
                .iter()
                .map(taken)
                .fold(met, |all, nodes| all | nodes);
            slow.add(responses, truth.now);
            let since = reach.after(slow).majority_since(taken);
            *blocked_at = since.min(truth.now).max(*blocked_at);
            !holder.is_given_up && !self.processes[holder.client].is_dead()
        });
        self.causes.renewing = renewing;
    }

    fn sample_request(&mut self, number: usize, truth: &Truth) {
        let request = &self.causes.requests[number];
        let Some(reach) = &truth.reach[request.client] else {
            return;
        };
        let demand = &request.demand;
        // A call that waits, or asks for a permit, relies on one node. Any other call must see keys that block every
        // majority.
        let trusts_one_node = !demand.wait.is_zero() || demand.permits.is_some();
        let blocks =
            |nodes| nodes != 0 && (trusts_one_node || reach.majority_since(nodes) == u64::MAX);
        let was_held =
            request.was_held || self.is_taken(demand, Some(request.client), truth, blocks);
        let blocks = |nodes| reach.majority_since(nodes) > truth.now;
        let blocked_at = match self.is_taken(&self.causes.with_rivals(number), None, truth, blocks)
        {
            true => truth.now,
            false => request.blocked_at.max(reach.majority_since(0)),
        };
        let plan = &self.causes.plan;
        let slack = if plan.has_default_timeouts {
            Duration::ZERO
        } else if demand.is_firing {
            plan.node_timeout * FIRING_ROUNDS
        } else {
            plan.node_timeout * 2
        };
        let is_overdue = truth.now
            > blocked_at
                .max(request.began)
                .saturating_add(micros(PROGRESS + slack));
        let request = &mut self.causes.requests[number];
        (request.was_held, request.blocked_at) = (was_held, blocked_at);
        if is_overdue {
            self.object_to_request(
                truth.now,
                Oracle::Progress,
                number,
                "still waits for a free lock",
            );
        }
    }

    /// Returns true if holders, or keys on a set of nodes that `blocks`, leave too little for `demand`.
    fn is_taken(
        &self,
        demand: &Demand,
        caller: Option<usize>,
        truth: &Truth,
        blocks: impl Fn(u64) -> bool,
    ) -> bool {
        let (mut free, mut nodes) = (0, 0);
        for &place in &demand.places {
            let with_key = self.nodes_with_key(place, demand, caller, truth);
            if !self.has_holder(place, demand) && !blocks(nodes | with_key) {
                (free, nodes) = (free + 1, nodes | with_key);
            }
        }
        free < demand.permits.unwrap_or(demand.places.len())
    }

    fn has_holder(&self, place: usize, demand: &Demand) -> bool {
        let holders = self.holders.iter();
        holders
            .filter(|holder| holder.resources.iter().any(|(held, _)| *held == place))
            .filter_map(|holder| holder.guard.upgrade())
            .any(|guard| {
                guard.is_held()
                    && demand.conflicts_with(guard.mode())
                    && Some(owner_of(&guard)) != demand.owner
            })
    }

    /// Returns a bit mask of the servers with a key that conflicts with `demand`. With a `caller`, ignores the attempts
    /// of that caller and of clients without faults, which either succeed or are rolled back.
    fn nodes_with_key(
        &self,
        place: usize,
        demand: &Demand,
        caller: Option<usize>,
        truth: &Truth,
    ) -> u64 {
        let is_attempt = |owner: &OwnerToken| {
            !self.causes.granted.contains(owner) && BreakNotice::of(owner).is_none()
        };
        let conflicts = |key: &&StoredKey| {
            let is_ignored =
                |client| Some(client) == caller || caller.is_some() && truth.healed[client] == 0;
            let is_own =
                key.client.is_some_and(is_ignored) && key.owner.as_ref().is_some_and(is_attempt);
            key.name.contains(&self.resources[place].name)
                && !is_own
                && (key.owner.is_none() || key.owner != demand.owner)
                && demand.conflicts_with(key.name.ends_with(":readers").then_some(Mode::Read))
        };
        truth
            .keys
            .iter()
            .filter(conflicts)
            .fold(0, |all, key| all | 1 << key.node)
    }

    /// Returns the calls whose attempts or queue positions the request with this number may have met.
    fn rivals(&self, number: usize, truth: &Truth) -> Vec<usize> {
        let (requests, plan) = (&self.causes.requests, &self.causes.plan);
        let own = &requests[number];
        let competes = |other: &Request| {
            let Some((ended, _)) = other.ended else {
                return true;
            };
            let has_queued = !other.demand.wait.is_zero() || other.demand.permits.is_some();
            let healed = truth.healed[other.client];
            let last_effect = match healed > 0 && healed + micros(plan.recovery()) >= other.began {
                _ if other.client == own.client && !has_queued => ended,
                // The commands of a broken connection can run up to half a TTL late.
                true => ended.max(healed) + micros(plan.ttl / 2 + QUEUE_LIFETIME),
                false => ended + 20_000 + 4 * plan.scenario.delay_micros.1,
            };
            last_effect >= own.began
        };
        let is_rival = |other: &Request| {
            own.demand.overlaps(&other.demand)
                && own.demand.conflicts_with(other.demand.mode)
                && competes(other)
        };
        (0..requests.len())
            .filter(|other| *other != number && is_rival(&requests[*other]))
            .collect()
    }

    fn object_to_request(&mut self, now: u64, oracle: Oracle, number: usize, what: &str) {
        let Request {
            client,
            demand,
            began,
            ..
        } = &self.causes.requests[number];
        let name = &self.resources[demand.places[0]].name;
        let what = format!(
            "{name}: client {client} {what} (call {number} at {began} µs, wait {:?})",
            demand.wait
        );
        self.report_violation(now, oracle, what);
    }
}
