//! A caller's position in a lock's wait queue, and the timing of its attempts.
//!
//! The queue is stored on one node, the lock's *queue node*. A release notifies the first waiter over pub/sub. That
//! waiter also polls, which covers lost notifications and expired holders. The others send heartbeats. If the queue
//! node fails, waiters move to the next node and keep their order through their score (arrival time).
//!
//! Waiters also set a *waiting flag* on some other nodes. A *newcomer* (a caller without a queue position) that sees
//! the flag waits for the queue node's reply, and so does not overtake the queue.
//!
//! The queue only provides fairness. Safety never depends on it, because every acquisition needs a majority.
//!
//! A waiter that cannot get the votes of a majority leaves the queue, because it would keep healthy clients from a free
//! lock. It retries as a newcomer, and returns to its old position when the nodes respond again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::acquire::stale_key::{HeldReply, StaleKeyCheck};
use crate::acquire::write_intents::WriteIntents;
use crate::engine::{Engine, WakeListener};
use crate::error::NodeStatus;
use crate::lease::LocalWaiter;
use crate::protocol::{Command, QueuePosition, WaiterId};
use crate::quorum::{
    ClaimFailure, Evidence, FailReason, HolderPosition, NodeSet, Strategy, VoteFailure,
    announce_waiter, pick_queue_node,
};
use crate::types::{InjectedBug, Keys, Mode, RwState};

/// The maximum time between polls. Each poll keeps the waiter's position alive.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest time between polls, for a waiter near the front that cannot receive notifications.
pub(super) const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Slows down fast polling while the queue does not move. The interval is the time without progress divided by this
/// number, for example 100 ms after one second.
const IDLE_BACKOFF_DIVISOR: u32 = 10;
/// The number of missed polls after which a waiter counts as dead and loses its position.
const MISSED_POLLS_MAX: u32 = 3;
/// How long a waiter keeps its position without polling. Requests send it as `heartbeat_ms`.
pub(super) const POSITION_TTL: Duration = POLL_INTERVAL.saturating_mul(MISSED_POLLS_MAX);
/// The minimum time between two updates of a lock's waiting flag by one client.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(150);
/// The TTL of the waiting flag. If the first waiters die, the flag lasts until their positions have expired and the
/// next waiter has polled.
const FLAG_LIFETIME: Duration = ANNOUNCE_INTERVAL
    .saturating_add(POSITION_TTL)
    .saturating_add(POLL_INTERVAL);
/// The upper limit of the jittered backoff.
const RETRY_MAX: Duration = Duration::from_millis(200);
/// The base of the jittered backoff. The measured round trip is used if it is longer.
const RETRY_MIN: Duration = Duration::from_millis(4);
/// How long a waiter avoids a queue node that has failed.
const QUEUE_NODE_COOLDOWN: Duration = Duration::from_secs(1);

/// How many attempts in a row may lack the deciding votes before the waiter lets other waiters try.
const UNDECIDED_MAX: usize = 32;
/// How many of them one owner may block. A key that changes its owner belongs to newcomers, who roll it back.
const SAME_OWNER_MAX: usize = 3;

/// How many times in a row a multi-resource waiter may switch queues before it backs off.
const IMMEDIATE_MOVES_MAX: u32 = 2;

/// The number of waiters at the front of a semaphore's queue that poll for slots without a notification.
pub(super) const SLOT_POLLERS: u64 = 8;
/// The maximum number of other slots that a semaphore's waiter tries after its wait has ended.
const LATE_SLOT_ATTEMPTS_MAX: u32 = 3;
/// The most callers for which one poll reserves semaphore slots.
const FOLLOWERS_MAX: usize = 256;

/// The round trip from which a waiter needs a latency allowance, and the largest allowance.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(50);
const ALLOWANCE_MAX: Duration = Duration::from_millis(2500);

/// The reason for a waiter's attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Timer,
    Notification,
    StaleKeyCheck,
}

/// A caller's queue position and its subscription to notifications. Dropping it leaves the queue.
pub(crate) struct Waiter {
    pub(super) engine: Arc<Engine>,
    pub(super) nodes: Arc<NodeSet>,
    pub(super) keys: Keys,
    /// The requested mode of a read/write lock. `None` for other lock types.
    rw_state: Option<RwState>,
    pub(super) listener: Arc<WakeListener>,
    intents: Option<WriteIntents>,
    /// The duration of its latest request.
    round_trip: Duration,
    /// The time that slow servers add to the lifetime of its position, and to its backoff.
    allowance: Duration,
    /// The node that reported its position in the last attempt.
    pub(super) confirmed_by: Option<usize>,
    /// The waiter's sort key in the queue, lowest first. Usually `None` until a queue node assigns one.
    score: Option<u64>,
    /// The nodes on which it may have a queue position.
    queued_on: BTreeSet<usize>,
    /// For each node, the time until which the waiter does not use it as the queue node.
    avoided_until: Vec<Option<Instant>>,
    /// Whether the caller waits long enough to accept a short delay that saves requests.
    pub(super) can_defer_polls: bool,
    /// Set if a semaphore's waiter joins a queue without naming the slots. It then polls for slots only if fewer than this
    /// many waiters are ahead.
    pub(super) needs_slots_below: Option<u64>,
    /// The number of consecutive attempts that the queue node granted but the majority did not.
    minority_grants: u32,
    /// Whether too few nodes responded to its last attempt.
    lacks_majority: bool,
    /// The owners that blocked the consecutive votes in which only a minority refused, and the deciding nodes failed.
    undecided: Vec<u64>,
    /// The number of consecutive switches to another resource's queue.
    moves: u32,
    /// Whether it was first in the queue at its last poll.
    is_first: bool,
    /// The number of waiters ahead at the last poll, and when that number last changed.
    pub(super) last_progress: (Option<u64>, Instant),
    /// When the queue node last confirmed its position.
    pub(super) confirmed_at: Instant,
    /// When it last sent a request to the queue node.
    pub(super) polled_at: Instant,
    /// The schedule for checking whether the queue node has a stale key.
    pub(super) recheck: StaleKeyCheck,
    /// For a multi-resource lock, the index of the resource it waits for. For a semaphore, its preferred slot.
    pub(super) key_index: usize,
}

impl Waiter {
    pub(crate) fn new(
        engine: &Arc<Engine>,
        nodes: &Arc<NodeSet>,
        keys: &Keys,
        rw_state: Option<RwState>,
        score: Option<u64>,
    ) -> Self {
        // An upgrade goes before every other writer, so it gets the lowest score. Operation 1 is the acquisition, so a
        // higher `op` is a mode change of a lock that is already held.
        let upgrades = rw_state.is_some_and(|rw_state| rw_state.op > 1);
        // If this client recently had to bypass the lock's queue node, the stale key is probably still there.
        let recheck = match engine.bypassed_queue_nodes.contains(&keys.queue_key()) {
            true => StaleKeyCheck::immediate(),
            false => StaleKeyCheck::default(),
        };
        Waiter {
            engine: Arc::clone(engine),
            nodes: Arc::clone(nodes),
            keys: keys.clone(),
            rw_state,
            listener: Arc::new(engine.wakeups.listen()),
            intents: None,
            round_trip: Duration::MAX,
            allowance: Duration::ZERO,
            confirmed_by: None,
            score: upgrades.then_some(0).or(score),
            queued_on: BTreeSet::new(),
            avoided_until: vec![None; nodes.size()],
            can_defer_polls: false,
            needs_slots_below: None,
            minority_grants: 0,
            lacks_majority: false,
            undecided: Vec::new(),
            moves: 0,
            is_first: false,
            last_progress: (None, Instant::now()),
            confirmed_at: Instant::now(),
            polled_at: Instant::now(),
            recheck,
            key_index: engine.context.slot_hints.first(keys),
        }
    }

    /// Returns the lock's queue node, or the next usable node in the lock's ranking. Returns `None` if the waiter must
    /// stay out of the queue.
    pub(crate) fn queue_node(&self) -> Option<usize> {
        if self.lacks_majority
            || !self.nodes.can_vote_on(&self.keys)
                && !self
                    .nodes
                    .env
                    .bugs
                    .has(InjectedBug::WaiterWithoutMajorityStays)
        {
            return None;
        }
        let now = Instant::now();
        let avoided = |node: usize| self.avoided_until[node].is_some_and(|until| until > now);
        pick_queue_node(&self.nodes, self.keys.queue_at(self.key_index), avoided)
    }

    /// Switches to the list `nodes`, keeping the waiter's score. Returns true if the list has changed.
    pub(crate) fn switch_nodes(&mut self, nodes: &Arc<NodeSet>) -> bool {
        if Arc::ptr_eq(&self.nodes, nodes) {
            return false;
        }
        self.leave_queues();
        self.nodes = Arc::clone(nodes);
        self.avoided_until = vec![None; nodes.size()];
        self.recheck = StaleKeyCheck::default();
        true
    }

    /// Returns true if it is time to check the other nodes for a stale key on the queue node.
    pub(crate) fn is_recheck_due(&self) -> bool {
        // For a semaphore, the check replaces the poll of the queue node, so only the first waiter may run it.
        let may_ask = self.is_first || !self.keys.is_semaphore();
        may_ask
            && self
                .recheck
                .next()
                .is_some_and(|next| next <= Instant::now())
    }

    /// Returns the reason for the attempt that is about to start.
    pub(super) fn trigger(&self, is_notified: bool) -> Trigger {
        match is_notified {
            true => Trigger::Notification,
            false if self.is_recheck_due() => Trigger::StaleKeyCheck,
            false => Trigger::Timer,
        }
    }

    /// Refreshes the waiter's state on the other nodes, and returns the strategy of its next attempt. `followers` is the
    /// number of local callers that wait behind it.
    pub(super) fn prepare(&mut self, trigger: Trigger, followers: usize) -> Strategy {
        let Some(mut queue_node) = self.queue_node() else {
            self.leave_queues();
            return Strategy::Newcomer;
        };
        self.announce(queue_node, trigger == Trigger::Notification);
        self.renew_intents(queue_node);
        // After a minority grant, the slots that are free on the queue node may be held on the others.
        let mut followers = if self.minority_grants == 0 {
            followers.min(FOLLOWERS_MAX)
        } else {
            0
        };
        if trigger == Trigger::StaleKeyCheck && self.keys.is_semaphore() {
            // A semaphore cannot check on all nodes, because one node must choose the slots. That other node does not
            // know the queue, so it cannot tell which slots are spare.
            (queue_node, followers) = (self.alternative_to(queue_node), 0);
        }
        let position = QueuePosition {
            followers,
            omits_slots: self.keys.is_semaphore()
                && self.can_defer_polls
                && trigger == Trigger::Timer
                && self.confirmed_by != Some(queue_node)
                && self.needs_slots_below.is_some(),
            ..self.position_on(queue_node)
        };
        // An older position may have expired, or would expire during a series of notifications. A read/write lock
        // always polls.
        let is_fresh = self.rw_state.is_some() || self.confirmed_at.elapsed() < POSITION_TTL / 2;
        match trigger {
            Trigger::Notification if is_fresh => Strategy::Notified(queue_node, position),
            Trigger::Notification | Trigger::StaleKeyCheck => {
                Strategy::BypassQueueNode(queue_node, position)
            }
            Trigger::Timer => Strategy::QueueFirst(queue_node, position),
        }
    }

    /// Updates all of the waiter's state after a failed attempt.
    pub(super) fn after_failure(
        &mut self,
        queue_node: Option<usize>,
        failure: &ClaimFailure,
        trigger: Trigger,
    ) {
        self.record_failure(queue_node, failure);
        self.leave_without_majority(failure);
        // The waiter may have moved to the front.
        if let Some(queue_node) = queue_node.filter(|_| failure.refusals.waiters_ahead.is_some()) {
            self.announce(queue_node, false);
        }
        self.update_recheck(queue_node, failure, trigger);
        if self.keys.is_semaphore() && failure.is_contended() {
            // Later callers of this client must not guess slots ahead of this waiter.
            self.nodes.env.contention.insert_for(
                &self.keys.queue_key(),
                POLL_INTERVAL * 3 / 2 + self.allowance,
            );
        }
        if trigger == Trigger::StaleKeyCheck && self.keys.is_semaphore() {
            // The check asked another node, so the waiter must poll the queue node before its next check.
            self.is_first = false;
        }
    }

    /// Blocks new readers on the other nodes, if this waiter is a writer.
    pub(super) fn renew_intents(&mut self, queue_node: usize) {
        if let Some(RwState {
            mode: Mode::Write,
            op,
        }) = self.rw_state
        {
            let (id, heartbeat_ms) = (self.id(), self.heartbeat_ms(POSITION_TTL));
            let intents = self
                .intents
                .get_or_insert_with(|| WriteIntents::new(&self.nodes, &self.keys, op > 1));
            intents.renew(queue_node, id, heartbeat_ms);
        }
    }

    /// Returns true if the slots that the queue node chose last are held on other nodes, and another choice may succeed.
    pub(super) fn has_untried_slots(&self) -> bool {
        let keys = &self.keys;
        keys.is_semaphore() && {
            let spare = keys
                .total_permits()
                .saturating_sub(keys.requested_permits());
            (1..=spare.min(LATE_SLOT_ATTEMPTS_MAX)).contains(&self.minority_grants)
        }
    }

    pub(super) fn is_reader(&self) -> bool {
        self.rw_state
            .is_some_and(|rw_state| rw_state.mode == Mode::Read)
    }

    /// Records how long the fastest reply to a failed attempt took.
    pub(super) fn record_latency(&mut self, failure: &ClaimFailure) {
        let replies = failure.outcomes.iter().filter(|outcome| {
            !matches!(
                outcome.status,
                NodeStatus::Faulted(_) | NodeStatus::Unheard | NodeStatus::NotAsked
            )
        });
        if let Some(round_trip) = replies.map(|outcome| outcome.elapsed).min() {
            self.record_round_trip(round_trip);
        }
    }

    /// Updates the latency allowance. One late reply after a fast one does not raise it.
    pub(super) fn record_round_trip(&mut self, round_trip: Duration) {
        let typical = std::mem::replace(&mut self.round_trip, round_trip).min(round_trip);
        let is_ignored = typical < SLOW_ROUND_TRIP
            || self.nodes.env.bugs.has(InjectedBug::PositionIgnoresLatency);
        self.allowance = if is_ignored {
            Duration::ZERO
        } else {
            (typical * 2).min(ALLOWANCE_MAX)
        };
    }

    /// Returns `ttl` plus the latency allowance, in milliseconds.
    pub(super) fn heartbeat_ms(&self, ttl: Duration) -> u64 {
        u64::try_from((ttl + self.allowance).as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn record_progress(&mut self, waiters_ahead: Option<u64>) {
        if let Some(ahead) = waiters_ahead {
            self.needs_slots_below = (ahead >= SLOT_POLLERS).then_some(SLOT_POLLERS);
        }
        if self.last_progress.0 != waiters_ahead {
            self.last_progress = (waiters_ahead, Instant::now());
        }
    }

    /// Stops using `node` as the queue node for a while.
    pub(super) fn avoid(&mut self, node: usize) {
        self.avoided_until[node] = Some(Instant::now() + QUEUE_NODE_COOLDOWN);
        if self.score.is_none() {
            // A burst of new waiters may have overloaded the node.
            self.needs_slots_below = Some(SLOT_POLLERS);
        }
    }

    /// Returns true if a poll without slots found this waiter near the front, so that it must poll again with them.
    pub(super) fn needs_slots_after(&mut self, failure: &ClaimFailure) -> bool {
        let ahead = failure.refusals.waiters_ahead;
        self.score = failure.refusals.score.or(self.score);
        let is_near_front = |below: &mut u64| ahead.is_some_and(|ahead| ahead < *below);
        self.needs_slots_below.take_if(is_near_front).is_some()
    }

    /// Wraps `command` if the lock is a read/write lock.
    pub(super) fn for_lock_type(&self, command: Command) -> Command {
        match self.rw_state {
            None => command,
            Some(rw_state) => Command::RwLock(rw_state, Box::new(command)),
        }
    }

    /// Sets the lock's waiting flag on some other nodes, which makes newcomers yield to the queue on `queue_node`. A
    /// waiter with two or more waiters ahead of it does nothing, unless it `may_be_first` by now.
    pub(crate) fn announce(&self, queue_node: usize, may_be_first: bool) {
        if !may_be_first && self.last_progress.0 > Some(1) {
            return;
        }
        let keys = self.keys.queue_at(self.key_index);
        let (announced, queue_key) = (&self.engine.announced, keys.queue_key());
        if !announced.contains(&queue_key) {
            announced.insert_for(&queue_key, ANNOUNCE_INTERVAL);
            announce_waiter(
                &self.nodes,
                keys,
                queue_node,
                FLAG_LIFETIME + self.allowance,
            );
            self.engine.address_recorder.record(&self.nodes);
        }
    }

    /// Returns the node to ask when `queue_node` reports all slots as held. Rotates with each failed check.
    pub(crate) fn alternative_to(&self, queue_node: usize) -> usize {
        let nodes = &self.nodes;
        let others = nodes.size().saturating_sub(1).max(1);
        let mut skipped = vec![queue_node];
        for _ in 0..=self.recheck.failed_checks() as usize % others {
            match nodes.queue_node(self.keys.queue_at(self.key_index), |node| {
                skipped.contains(&node)
            }) {
                Some(node) => skipped.push(node),
                None => break,
            }
        }
        skipped.last().copied().unwrap_or(queue_node)
    }

    /// Updates the stale-key schedule after a failed attempt.
    fn update_recheck(
        &mut self,
        queue_node: Option<usize>,
        failure: &ClaimFailure,
        trigger: Trigger,
    ) {
        let (was_notified, was_recheck) = (
            trigger == Trigger::Notification,
            trigger == Trigger::StaleKeyCheck,
        );
        if was_recheck {
            self.recheck.record_failed_check();
        }
        let reply = queue_node.and_then(|queue_node| failure.outcomes.get(queue_node));
        let held_ttl = match reply.map(|reply| &reply.status) {
            Some(NodeStatus::HeldByAnother { ttl, .. } | NodeStatus::HeldByNewer { ttl }) => {
                Some(*ttl)
            }
            // Some slots are free, but too few for this waiter. The others may be stale.
            Some(NodeStatus::Queued) if self.keys.is_semaphore() && self.is_first => Some(None),
            _ => None,
        };
        let nodes = &self.nodes;
        if held_ttl.is_none() && !was_recheck {
            self.recheck.cancel();
        } else if held_ttl.is_some() && was_notified && self.rw_state.is_none() {
            self.recheck.record_held_after_wakeup(nodes);
        } else {
            let held_reply = HeldReply {
                queue_node: queue_node.filter(|_| !was_recheck),
                waiters_ahead: failure.refusals.waiters_ahead.unwrap_or(0),
                key_ttl: held_ttl.flatten(),
                writes: self
                    .rw_state
                    .is_some_and(|rw_state| rw_state.mode != Mode::Read),
                is_suspect: self
                    .engine
                    .bypassed_queue_nodes
                    .contains(&self.keys.queue_key()),
            };
            self.recheck.record_held(nodes, &held_reply);
        }
    }

    pub(super) fn gets_notifications(&self, queue_node: usize) -> bool {
        let capabilities = self.nodes.server(queue_node, &self.keys).capabilities();
        // A stale key on the queue node can suppress notifications.
        let is_stale = self
            .engine
            .bypassed_queue_nodes
            .contains(&self.keys.queue_key());
        capabilities.is_some_and(|server| server.wake) && !is_stale
    }

    /// Returns the polling interval for a waiter with `waiters_ahead` others before it on `queue_node`.
    pub(super) fn poll_interval(&self, queue_node: usize, waiters_ahead: u64) -> Duration {
        if self.gets_notifications(queue_node) {
            return POLL_INTERVAL;
        }
        // A waiter further back can poll less often.
        let base = FAST_POLL_INTERVAL
            * u32::try_from(waiters_ahead.max(1))
                .unwrap_or(u32::MAX)
                .min(10);
        (self.last_progress.1.elapsed() / IDLE_BACKOFF_DIVISOR).clamp(base, POLL_INTERVAL)
    }

    /// Returns the position to send with the next request to `queue_node`, and remembers to leave that queue later.
    pub(crate) fn position_on(&mut self, queue_node: usize) -> QueuePosition {
        self.queued_on.insert(queue_node);
        self.polled_at = Instant::now();
        QueuePosition {
            waiter: self.id(),
            heartbeat_ms: self.heartbeat_ms(POSITION_TTL),
            score: self.score,
            index: self.key_index,
            followers: 0,
            omits_slots: false,
        }
    }

    /// Leaves the queue on `queue_node` after acquiring the lock. If the removal is deferred to save a request, returns
    /// the position, which the release must then remove.
    pub(crate) fn depart(
        &mut self,
        queue_node: usize,
        local_waiter: &LocalWaiter,
    ) -> Option<Arc<HolderPosition>> {
        if self.rw_state.is_some() || self.keys.has_multiple_queues() {
            // Dropping the waiter leaves the queue.
            return None;
        }
        self.queued_on.remove(&queue_node);
        let position = HolderPosition::new(&self.nodes, queue_node, &self.keys, self.id());
        self.engine
            .departures
            .depart(&self.nodes, position, local_waiter.is_handover_likely())
    }

    pub(super) fn id(&self) -> WaiterId {
        WaiterId {
            client: self.engine.id().clone(),
            number: self.listener.number(),
        }
    }

    /// Updates the position, the queue node to use and the backoff state after a failed attempt.
    pub(crate) fn record_failure(&mut self, queue_node: Option<usize>, failure: &ClaimFailure) {
        self.score = failure.refusals.score.or(self.score);
        // For a read/write lock, only the queue node knows who goes next after a release.
        self.is_first = match failure.refusals.waiters_ahead {
            Some(0) => self.rw_state.is_none(),
            // The only position ahead belongs to this client's holder of the mutex, whose `depart` was deferred.
            Some(1) => !self.keys.is_semaphore() && self.engine.departures.is_pending(&self.keys),
            _ => false,
        };
        if failure.refusals.waiters_ahead.is_some() {
            self.confirmed_at = Instant::now();
        }
        self.confirmed_by = queue_node
            .filter(|_| failure.is_contended() && failure.refusals.waiters_ahead.is_some());
        self.record_progress(failure.refusals.waiters_ahead);
        let reply = queue_node.and_then(|queue_node| failure.outcomes.get(queue_node));
        // A node that does not know the read lock cannot upgrade it.
        let lacks_read_lock = reply.is_some_and(|outcome| outcome.status == NodeStatus::Missing);
        if let Some(queue_node) = queue_node
            .filter(|_| lacks_read_lock || matches!(failure.reason, FailReason::QueueNodeFailed))
        {
            self.avoid(queue_node);
        }
        let contended = matches!(failure.reason, FailReason::Vote(VoteFailure::Contended));
        let is_queued = queue_node.is_some_and(|queue_node| self.queued_on.contains(&queue_node));
        let is_minority_grant = is_queued && contended && failure.refusals.waiters_ahead.is_none();
        self.minority_grants = if is_minority_grant {
            self.minority_grants + 1
        } else {
            0
        };
        if self.keys.is_semaphore() {
            // The slot that the queue node chose is held on other nodes. Try the next slot.
            if is_minority_grant {
                self.needs_slots_below = None;
                self.key_index = failure.refusals.blocked_index.unwrap_or(self.key_index) + 1;
            }
        } else if let Some(key_index) = failure
            .refusals
            .blocked_index
            .filter(|&key_index| contended && key_index != self.key_index)
        {
            self.move_to(key_index);
        } else {
            self.moves = 0;
        }
    }

    /// Leaves all queues if `failure` shows that this waiter could not acquire even a free lock. Returns true if so.
    pub(crate) fn leave_without_majority(&mut self, failure: &ClaimFailure) -> bool {
        if self
            .nodes
            .env
            .bugs
            .has(InjectedBug::WaiterWithoutMajorityStays)
        {
            return false;
        }
        self.score = failure.refusals.score.or(self.score);
        self.lacks_majority = matches!(failure.reason, FailReason::Vote(VoteFailure::Unavailable));
        match failure.refusals.evidence {
            _ if !failure.is_contended() => {}
            Evidence::Queue => {}
            Evidence::Holder | Evidence::SplitVote => self.undecided.clear(),
            Evidence::Minority => self.undecided.push(failure.refusals.blocked_by),
        }
        let is_latest = |owner: &&u64| Some(*owner) == self.undecided.last();
        let is_stuck = self.undecided.len() >= UNDECIDED_MAX
            || self.undecided.iter().filter(is_latest).count() >= SAME_OWNER_MAX;
        if is_stuck {
            // The next waiter may reach the nodes that this one lacks.
            self.undecided.clear();
            self.avoided_until
                .fill(Some(Instant::now() + QUEUE_NODE_COOLDOWN));
        }
        if is_stuck || self.lacks_majority {
            self.leave_queues();
        }
        is_stuck || self.lacks_majority
    }

    /// Leaves all queues. Call it before an attempt as a newcomer, which would otherwise yield to its own position.
    pub(crate) fn leave_queues(&mut self) {
        self.send_leave();
        self.queued_on.clear();
        (self.is_first, self.confirmed_by, self.intents) = (false, None, None);
    }

    /// Moves to the queue of the resource at `key_index`, which blocked the last attempt. The waiter keeps its score.
    fn move_to(&mut self, key_index: usize) {
        self.leave_queues();
        self.avoided_until.fill(None);
        (self.key_index, self.minority_grants) = (key_index, 0);
        self.moves += 1;
    }

    /// Returns `wanted`, or an earlier time if the position would expire by then. An attempt that waited for a slow
    /// node has already used part of [`POSITION_TTL`].
    pub(crate) fn poll_by(&self, wanted: Instant) -> Instant {
        match self.queued_on.is_empty() {
            true => wanted,
            false => wanted.min(self.polled_at + POSITION_TTL + self.allowance / 2 - POLL_INTERVAL),
        }
    }

    /// Returns how long to sleep before the next attempt, unless a notification arrives.
    pub(crate) fn pause(&self, failure: &ClaimFailure, tries: u32) -> Duration {
        let nodes = &self.nodes;
        let slowest = failure
            .outcomes
            .iter()
            .map(|outcome| outcome.elapsed)
            .max()
            .unwrap_or_default();
        let base = RETRY_MIN.max(slowest.min(RETRY_MAX / 4));
        let jittered =
            |limit: Duration| base / 2 + nodes.env.jitter(limit.min(RETRY_MAX) + self.allowance);
        let backed_off = base * 2u32.saturating_pow(tries.min(6));
        match &failure.reason {
            // Retry immediately with another queue node.
            FailReason::QueueNodeFailed => Duration::ZERO,
            FailReason::Vote(VoteFailure::Contended) if failure.refusals.foreign => jittered(
                failure
                    .refusals
                    .holder_ttl
                    .unwrap_or(RETRY_MAX)
                    .min(backed_off * 4),
            ),
            FailReason::Vote(VoteFailure::Contended) => match self.queue_node() {
                // The resources' queue nodes keep sending the waiter to each other. Back off.
                Some(_) if self.moves > IMMEDIATE_MOVES_MAX => {
                    jittered(base * 2u32.saturating_pow(self.moves.min(6)))
                }
                // Join the queue immediately.
                Some(_) if self.queued_on.is_empty() => Duration::ZERO,
                // The queue node granted the lock, but the majority did not. Retry soon as the first waiter. If the
                // holder acquired the lock without the queue node, its release still notifies us.
                Some(_) if failure.refusals.waiters_ahead.is_none() => {
                    jittered(base * 2u32.saturating_pow(self.minority_grants.clamp(1, 6)))
                }
                Some(queue_node) => {
                    let interval =
                        self.poll_interval(queue_node, failure.refusals.waiters_ahead.unwrap_or(0));
                    // The first waiter retries as soon as the holder's key expires.
                    let expiry = failure
                        .refusals
                        .holder_ttl
                        .map(|ttl| ttl + Duration::from_millis(1));
                    if failure.refusals.waiters_ahead == Some(0) {
                        expiry.unwrap_or(interval).min(interval)
                    } else {
                        interval
                    }
                }
                None => jittered(backed_off),
            },
            _ => jittered(backed_off),
        }
    }

    /// Sleeps until `until`, the next stale-key check or a notification. Returns true for a notification.
    ///
    /// Notifications come from the queue node. The first waiter is also notified when a holder in the same client
    /// releases. `releases_seen` is the value of `local_waiter.releases()` before the last attempt.
    pub(crate) async fn sleep(
        &self,
        until: Instant,
        local_waiter: &LocalWaiter,
        releases_seen: u64,
    ) -> bool {
        let until = self.recheck.next().map_or(until, |next| next.min(until));
        tokio::select! {
            biased;
            // Outside a queue, any notification is a side effect of the waiter's own requests.
            () = self.listener.notified(), if !self.queued_on.is_empty() => true,
            () = local_waiter.released_since(releases_seen), if self.is_first => true,
            () = sleep_until(until) => false,
        }
    }

    /// Sends a request to leave to every node on which the waiter may have a position.
    fn send_leave(&self) {
        for &node in &self.queued_on {
            let leave = Command::Leave {
                keys: self.keys.queue_at(self.key_index).clone(),
                waiter: self.id(),
            };
            self.nodes
                .send_and_forget(node, &self.for_lock_type(leave).into());
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.send_leave();
    }
}
