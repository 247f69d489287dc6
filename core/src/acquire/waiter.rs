//! A waiter: where it stands, how long it rests, and what wakes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::acquire::recheck::{HeldReply, StaleKeyCheck};
use crate::engine::{Engine, WakeListener};
use crate::error::NodeStatus;
use crate::lease::LocalWaiter;
use crate::protocol::{Command, QueuePosition, Request, WaiterId};
use crate::quorum::{
    ClaimFailure, FailReason, HolderPosition, NodeSet, VoteFailure, announce_waiter,
    pick_queue_node,
};
use crate::types::{Keys, Mode, RwState};

/// A waiter polls its queue at least this often, which keeps its place. One that listens is woken much sooner.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a waiter that cannot listen asks at most, as the next in a queue that moves.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Where the queue stands still it asks less often: after this part of the time for which it has.
const IDLE_BACKOFF_DIVISOR: u32 = 10;
/// A waiter that has not polled for this many intervals counts as dead and loses its place.
const MISSED_POLLS_MAX: u32 = 3;
/// How long a waiter keeps its position without polling.
const POSITION_TTL: Duration = POLL_INTERVAL.saturating_mul(MISSED_POLLS_MAX);
/// A client sets the waiting flag of a lock at most this often.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(150);
/// If the first waiters die, the flag lasts until their positions have expired and the next waiter has polled.
const FLAG_LIFETIME: Duration = ANNOUNCE_INTERVAL
    .saturating_add(POSITION_TTL)
    .saturating_add(POLL_INTERVAL);
/// The longest pause of jittered retry.
const RETRY_MAX: Duration = Duration::from_millis(200);
/// The first pause of jittered retry; the measured round trip where that is longer.
const RETRY_MIN: Duration = Duration::from_millis(4);
/// How long a node that failed as home is passed over.
const QUEUE_NODE_COOLDOWN: Duration = Duration::from_secs(1);

/// How many times it may move on to the queue of another of its names before it pauses.
const IMMEDIATE_MOVES_MAX: u32 = 2;

/// A waiter: its place in the queue and its ear for wake-ups. Dropping it leaves the queue.
pub(crate) struct Waiter {
    engine: Arc<Engine>,
    nodes: Arc<NodeSet>,
    keys: Keys,
    /// How it is to stand in a read/write lock; `None` for every other lock.
    rw_state: Option<RwState>,
    listener: WakeListener,
    score: Option<u64>,
    /// Nodes in whose queues it stands.
    queued_on: BTreeSet<usize>,
    avoided_until: Vec<Option<Instant>>,
    /// How often in a row it had the home and not the others.
    minority_grants: u32,
    /// How often in a row it went to the queue of another of several names.
    moves: u32,
    /// Nobody stood before it when it last asked.
    is_first: bool,
    /// How many stood before it when it last asked, and since when that is so.
    last_progress: (Option<u64>, Instant),
    /// When the queue node last confirmed its position.
    confirmed_at: Instant,
    /// When it last sent a request to the queue node.
    polled_at: Instant,
    /// Of what the home says.
    doubt: StaleKeyCheck,
    /// Of several names the one it waits for; of a semaphore the slot it would like.
    key_index: usize,
}

impl Waiter {
    pub(crate) fn new(
        engine: &Arc<Engine>,
        nodes: &Arc<NodeSet>,
        keys: &Keys,
        stance: Option<RwState>,
    ) -> Self {
        // Whoever has the right to write already goes before every other writer.
        let upgrades = stance.is_some_and(|stance| stance.op > 1);
        let doubt = match engine.bypassed_queue_nodes.contains(&keys.queue_key()) {
            true => StaleKeyCheck::immediate(),
            false => StaleKeyCheck::default(),
        };
        Waiter {
            engine: Arc::clone(engine),
            nodes: Arc::clone(nodes),
            keys: keys.clone(),
            rw_state: stance,
            listener: engine.wakeups.listen(),
            score: upgrades.then_some(0),
            queued_on: BTreeSet::new(),
            avoided_until: vec![None; nodes.size()],
            minority_grants: 0,
            moves: 0,
            is_first: false,
            last_progress: (None, Instant::now()),
            confirmed_at: Instant::now(),
            polled_at: Instant::now(),
            doubt,
            key_index: engine.context.slot_hints.first(keys),
        }
    }

    /// The node that keeps the queue: the resource's own, or the next in ring order that can.
    pub(crate) fn queue_node(&self) -> Option<usize> {
        let now = Instant::now();
        let avoided = |node: usize| self.avoided_until[node].is_some_and(|until| until > now);
        pick_queue_node(&self.nodes, self.keys.queue_at(self.key_index), avoided)
    }

    /// Goes on among `nodes`, and keeps its place by when it came; true where these are others than before.
    pub(crate) fn switch_nodes(&mut self, nodes: &Arc<NodeSet>) -> bool {
        if Arc::ptr_eq(&self.nodes, nodes) {
            return false;
        }
        self.leave_queues();
        self.nodes = Arc::clone(nodes);
        self.avoided_until = vec![None; nodes.size()];
        self.doubt = StaleKeyCheck::default();
        true
    }

    /// True where it is time to ask more nodes than the home.
    pub(crate) fn is_recheck_due(&self) -> bool {
        // A semaphore's waiter then asks another node instead of the queue node, so it must know that it is first.
        let may_ask = self.is_first || !self.keys.is_semaphore();
        may_ask && self.doubt.next().is_some_and(|next| next <= Instant::now())
    }

    /// Makes the next request go to the queue node. Asking another node does not refresh the position.
    pub(crate) fn require_poll(&mut self) {
        self.is_first = false;
    }

    /// Returns true if a notified waiter can acquire without polling. Otherwise its position may have expired, or would
    /// expire during a series of notifications.
    pub(crate) fn may_skip_poll(&self) -> bool {
        self.rw_state.is_some() || self.confirmed_at.elapsed() < POSITION_TTL / 2
    }

    /// Makes the witnesses show newcomers that this lock has a waiter on `home`. A waiter that knows of two others ahead
    /// of it leaves that to them.
    pub(crate) fn announce(&self, home: usize, called: bool) {
        if !called && self.last_progress.0 > Some(1) {
            return;
        }
        let keys = self.keys.queue_at(self.key_index);
        let (announced, subject) = (&self.engine.announced, keys.queue_key());
        if !announced.contains(&subject) {
            announced.insert_for(&subject, ANNOUNCE_INTERVAL);
            announce_waiter(&self.nodes, keys, home, FLAG_LIFETIME);
        }
    }

    /// The node to ask instead of `home`, which says that all slots are taken: each time another one.
    pub(crate) fn alternative_to(&self, home: usize) -> usize {
        let nodes = &self.nodes;
        let others = nodes.size().saturating_sub(1).max(1);
        let mut passed = vec![home];
        for _ in 0..=self.doubt.vain() as usize % others {
            match nodes.queue_node(self.keys.queue_at(self.key_index), |node| {
                passed.contains(&node)
            }) {
                Some(node) => passed.push(node),
                None => break,
            }
        }
        passed.last().copied().unwrap_or(home)
    }

    /// The node asked said that somebody has the lock, or something else; where the others were asked as well, or
    /// instead, that was in vain.
    pub(crate) fn doubt(
        &mut self,
        home: Option<usize>,
        not_won: &ClaimFailure,
        (called, was_in_vain): (bool, bool),
    ) {
        if was_in_vain {
            self.doubt.record_failed_check();
        }
        let said = home.and_then(|home| not_won.outcomes.get(home));
        let taken = match said.map(|said| &said.status) {
            Some(NodeStatus::HeldByAnother { ttl, .. } | NodeStatus::HeldByNewer { ttl }) => {
                Some(*ttl)
            }
            _ => None,
        };
        let nodes = &self.nodes;
        if taken.is_none() && !was_in_vain {
            self.doubt.cancel();
        } else if taken.is_some() && called && self.rw_state.is_none() {
            self.doubt.record_held_after_wakeup(nodes);
        } else {
            let word = HeldReply {
                queue_node: home.filter(|_| !was_in_vain),
                waiters_ahead: not_won.refusals.waiters_ahead.unwrap_or(0),
                key_ttl: taken.flatten(),
                writes: self
                    .rw_state
                    .is_some_and(|stance| stance.mode != Mode::Read),
                is_suspect: self
                    .engine
                    .bypassed_queue_nodes
                    .contains(&self.keys.queue_key()),
            };
            self.doubt.record_held(nodes, &word);
        }
    }

    /// How long to rest behind `before` others in the queue of `home`, unless called.
    fn poll_interval(&self, home: usize, before: u64) -> Duration {
        let abilities = self.nodes.all[home].capabilities();
        // A stale key on the queue node can suppress notifications.
        let is_stale = self
            .engine
            .bypassed_queue_nodes
            .contains(&self.keys.queue_key());
        if abilities.is_some_and(|can| can.wake) && !is_stale {
            return POLL_INTERVAL;
        }
        // Whoever stands far behind has time.
        let least = FAST_POLL_INTERVAL * u32::try_from(before.max(1)).unwrap_or(u32::MAX).min(10);
        (self.last_progress.1.elapsed() / IDLE_BACKOFF_DIVISOR).clamp(least, POLL_INTERVAL)
    }

    /// The place to ask for in the queue of `home`.
    pub(crate) fn position_on(&mut self, home: usize) -> QueuePosition {
        self.queued_on.insert(home);
        self.polled_at = Instant::now();
        QueuePosition {
            waiter: self.id(),
            heartbeat_ms: u64::try_from(POSITION_TTL.as_millis()).unwrap_or(u64::MAX),
            score: self.score,
            index: self.key_index,
        }
    }

    /// Leaves the queue of `home` after acquiring the lock. Returns the position if the release has to remove it.
    pub(crate) fn depart(&mut self, home: usize) -> Option<Arc<HolderPosition>> {
        if self.rw_state.is_some() || self.keys.has_multiple_queues() {
            // Dropping the waiter leaves the queue.
            return None;
        }
        self.queued_on.remove(&home);
        let position = HolderPosition::new(&self.nodes, home, &self.keys, self.id());
        self.engine.departures.depart(&self.nodes, position)
    }

    fn id(&self) -> WaiterId {
        WaiterId {
            client: self.engine.id().clone(),
            number: self.listener.number(),
        }
    }

    pub(crate) fn record_failure(&mut self, home: Option<usize>, not_won: &ClaimFailure) {
        self.score = not_won.refusals.score.or(self.score);
        // Of a read/write lock the home alone knows whose turn a release begins.
        self.is_first = match not_won.refusals.waiters_ahead {
            Some(0) => self.rw_state.is_none(),
            // The only position ahead belongs to this client's holder of the mutex.
            Some(1) => !self.keys.is_semaphore() && self.engine.departures.is_pending(&self.keys),
            _ => false,
        };
        if not_won.refusals.waiters_ahead.is_some() {
            self.confirmed_at = Instant::now();
        }
        if self.last_progress.0 != not_won.refusals.waiters_ahead {
            self.last_progress = (not_won.refusals.waiters_ahead, Instant::now());
        }
        let said = home.and_then(|home| not_won.outcomes.get(home));
        // An upgrade cannot begin on a node that does not know what it upgrades.
        let unknown = said.is_some_and(|outcome| outcome.status == NodeStatus::Missing);
        if let Some(home) =
            home.filter(|_| unknown || matches!(not_won.reason, FailReason::QueueNodeFailed))
        {
            self.avoided_until[home] = Some(Instant::now() + QUEUE_NODE_COOLDOWN);
        }
        let contended = matches!(not_won.reason, FailReason::Vote(VoteFailure::Contended));
        let is_home = home.is_some_and(|home| self.queued_on.contains(&home));
        let alone = is_home && contended && not_won.refusals.waiters_ahead.is_none();
        self.minority_grants = if alone { self.minority_grants + 1 } else { 0 };
        if self.keys.is_semaphore() {
            // The slot its home picked is another's elsewhere: the next one may not be.
            if alone {
                self.key_index = not_won.refusals.blocked_index.unwrap_or(self.key_index) + 1;
            }
        } else if let Some(at) = not_won
            .refusals
            .blocked_index
            .filter(|&at| contended && at != self.key_index)
        {
            self.move_to(at);
        } else {
            self.moves = 0;
        }
    }

    /// No node can keep the queue at the moment. Asking all of them, it would find itself before it there.
    pub(crate) fn leave_queues(&mut self) {
        self.send_leave();
        self.queued_on.clear();
        self.is_first = false;
    }

    /// Another of several names keeps it from having all: it waits for that one, holding nothing
    /// meanwhile. Its place is by when it came, also there.
    fn move_to(&mut self, at: usize) {
        self.leave_queues();
        self.avoided_until.fill(None);
        (self.key_index, self.minority_grants) = (at, 0);
        self.moves += 1;
    }

    /// Returns `wanted`, or an earlier time if the position would expire by then. An attempt that waited for a slow node
    /// has already used part of the heartbeat.
    pub(crate) fn poll_by(&self, wanted: Instant) -> Instant {
        match self.queued_on.is_empty() {
            true => wanted,
            false => wanted.min(self.polled_at + POSITION_TTL - POLL_INTERVAL),
        }
    }

    /// How long to rest before asking again.
    pub(crate) fn pause(&self, not_won: &ClaimFailure, tries: u32) -> Duration {
        let nodes = &self.nodes;
        let slowest = not_won
            .outcomes
            .iter()
            .map(|outcome| outcome.elapsed)
            .max()
            .unwrap_or_default();
        let least = RETRY_MIN.max(slowest.min(RETRY_MAX / 4));
        let jittered = |most: Duration| least / 2 + nodes.env.jitter(most.min(RETRY_MAX));
        let backed_off = least * 2u32.saturating_pow(tries.min(6));
        match &not_won.reason {
            // Another node takes over as home at once.
            FailReason::QueueNodeFailed => Duration::ZERO,
            FailReason::Vote(VoteFailure::Contended) if not_won.refusals.foreign => jittered(
                not_won
                    .refusals
                    .holder_ttl
                    .unwrap_or(RETRY_MAX)
                    .min(backed_off * 4),
            ),
            FailReason::Vote(VoteFailure::Contended) => match self.queue_node() {
                // Each home takes its own name for free, and sends it to the other.
                Some(_) if self.moves > IMMEDIATE_MOVES_MAX => {
                    jittered(least * 2u32.saturating_pow(self.moves.min(6)))
                }
                // In no queue yet.
                Some(_) if self.queued_on.is_empty() => Duration::ZERO,
                // Home is ours but others are not yet: stand again as the first, soon. If it goes on,
                // the holder won without the home, which calls us all the same when it releases.
                Some(_) if not_won.refusals.waiters_ahead.is_none() => {
                    jittered(least * 2u32.saturating_pow(self.minority_grants.clamp(1, 6)))
                }
                Some(home) => {
                    let beat =
                        self.poll_interval(home, not_won.refusals.waiters_ahead.unwrap_or(0));
                    // The first in the queue is there when the holder's key runs out.
                    let expiry = not_won
                        .refusals
                        .holder_ttl
                        .map(|left| left + Duration::from_millis(1));
                    if not_won.refusals.waiters_ahead == Some(0) {
                        expiry.unwrap_or(beat).min(beat)
                    } else {
                        beat
                    }
                }
                None => jittered(backed_off),
            },
            _ => jittered(backed_off),
        }
    }

    /// Rests until `until`, until it doubts its home, or until called; true where called: by the server that keeps
    /// the queue, or as the first there, by a holder of this very client that has released since `seen`.
    pub(crate) async fn sleep(
        &self,
        until: Instant,
        local_waiter: &LocalWaiter,
        seen: u64,
    ) -> bool {
        let until = self.doubt.next().map_or(until, |next| next.min(until));
        tokio::select! {
            biased;
            // In no queue, it is called by what it asks itself.
            () = self.listener.notified(), if !self.queued_on.is_empty() => true,
            () = local_waiter.released_since(seen), if self.is_first => true,
            () = sleep_until(until) => false,
        }
    }
}

impl Waiter {
    /// Leaves every queue it stands in.
    fn send_leave(&self) {
        for &node in &self.queued_on {
            let leave = Command::Leave {
                keys: self.keys.queue_at(self.key_index).clone(),
                waiter: self.id(),
            };
            let command = Arc::<Request>::from(match self.rw_state {
                None => leave,
                Some(stance) => Command::RwLock(stance, Box::new(leave)),
            });
            self.nodes.send_and_forget(node, &command);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.send_leave();
    }
}

/// The intents of one waiting writer. Each counts for three polls, is renewed by every
/// poll, and is taken back when this is dropped.
pub(crate) struct WriteIntents {
    nodes: Arc<NodeSet>,
    keys: Keys,
    upgrades: bool,
    waiter: Option<WaiterId>,
    announced_on: BTreeSet<usize>,
}

impl WriteIntents {
    /// None yet, of a writer that has the lock as upgradeable or not at all.
    pub(crate) fn new(nodes: &Arc<NodeSet>, keys: &Keys, upgrades: bool) -> Self {
        WriteIntents {
            nodes: Arc::clone(nodes),
            keys: keys.clone(),
            upgrades,
            waiter: None,
            announced_on: BTreeSet::new(),
        }
    }

    /// Renews them on every node but the `home`, which is polled.
    pub(crate) fn renew(&mut self, home: usize, place: &QueuePosition) {
        self.waiter = Some(place.waiter.clone());
        let others = (0..self.nodes.size()).filter(|node| *node != home);
        let others: Vec<usize> = others.collect();
        self.announced_on.extend(&others);
        self.send(&others, place.heartbeat_ms);
    }

    fn send(&self, nodes: &[usize], beat_ms: u64) {
        let Some(waiter) = &self.waiter else {
            return;
        };
        let command = Arc::<Request>::from(Command::WriteIntent {
            keys: self.keys.clone(),
            waiter: waiter.clone(),
            upgrades: self.upgrades,
            beat_ms,
        });
        for &node in nodes {
            self.nodes.send_and_forget(node, &command);
        }
    }
}

impl Drop for WriteIntents {
    fn drop(&mut self) {
        let stood: Vec<usize> = self.announced_on.iter().copied().collect();
        self.send(&stood, 0);
    }
}
