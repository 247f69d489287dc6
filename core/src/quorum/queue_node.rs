//! Finds the nodes that keep a lock's waiters in order, and maintains the waiters' state there.
//!
//! Each lock has one *queue node*, which stores its first-in, first-out wait queue. But a majority can grant the lock
//! without that node. Waiters therefore keep a *waiting flag* on the *witnesses*: the nodes that rank highest for the
//! lock, so many that every majority contains one. A *newcomer* (a caller that is not in the queue) that sees no flag
//! needs no response from the queue node, so a slow queue node does not delay an uncontended lock. A newcomer that sees
//! the flag waits for that response.
//!
//! A waiter keeps its position until it has acquired the lock. [`QueueDepartures`] then removes the position, if
//! possible together with the release.
//!
//! The queue and the flag only provide fairness. Mutual exclusion does not depend on them. See "The order of waiters"
//! in `docs/internals/proofs.md`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::FaultClass;
use crate::node::{ConnectionState, Response};
use crate::protocol::{ClientId, Command, QueuePosition, QueueStatus, Reply, Request, WaiterId};
use crate::quorum::node_set::{NodeMask, NodeSet};
use crate::quorum::round::{Round, RoundEvent};
use crate::types::{InjectedBug, Keys, Ttl};

/// Returns the node in whose queue to wait for `keys`. Unlike [`NodeSet::queue_node`], it accepts a node whose first
/// connection is still in progress, because other clients already wait there.
pub fn pick_queue_node(
    nodes: &NodeSet,
    keys: &Keys,
    avoided: impl Fn(usize) -> bool,
) -> Option<usize> {
    nodes.ranking.first(keys.hash(), |node| {
        let is_connecting =
            || *nodes.server(node, keys).connection_state().borrow() == ConnectionState::Connecting;
        !avoided(node) && (nodes.keeps_queue(node, keys) || is_connecting())
    })
}

/// Returns the queue node of each name in `keys`. A node that is still connecting may be down, so the node that would
/// replace it is included.
pub(super) fn queue_nodes(nodes: &NodeSet, keys: &Keys) -> NodeMask {
    let mut set = NodeMask::default();
    for keys in keys.queue_keys() {
        let Some(node) = pick_queue_node(nodes, keys, |_| false) else {
            continue;
        };
        set.insert(node);
        if !nodes.server(node, keys).votes()
            && let Some(replacement) = nodes.queue_node(keys, |_| false)
        {
            set.insert(replacement);
        }
    }
    set
}

/// Returns the witnesses of each name in `keys`. They do not depend on which nodes a client can reach.
pub(super) fn witnesses(nodes: &NodeSet, keys: &Keys) -> NodeMask {
    let mut set = NodeMask::default();
    for keys in keys.queue_keys() {
        let ranked = nodes.ranking.ranked(keys.hash());
        for node in ranked.take(nodes.size() - nodes.quorum() + 1) {
            set.insert(node);
        }
    }
    set
}

/// Sets the waiting flag of `keys` for `duration` on every witness except `queue_node`.
pub fn announce_waiter(nodes: &NodeSet, keys: &Keys, queue_node: usize, duration: Duration) {
    let announce = Arc::<Request>::from(Command::SetWaitingFlag {
        keys: keys.clone(),
        ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
    });
    for node in witnesses(nodes, keys)
        .iter()
        .filter(|node| *node != queue_node)
    {
        nodes.send_and_forget(node, &announce);
    }
}

/// Returns whether any client waits for `keys`, or `None` if a queue node does not respond.
pub async fn has_waiters(nodes: &NodeSet, keys: &Keys) -> Option<bool> {
    let mut round = Round::new(
        nodes,
        nodes.env.settings.stall_timeout(nodes.env.settings.ttl),
    );
    for keys in keys.queue_keys() {
        let queue_node = nodes.queue_node(keys, |_| false)?;
        round.send(
            queue_node,
            &Command::CheckQueue { keys: keys.clone() }.into(),
        );
    }
    for _ in keys.queue_keys() {
        match round.next().await?.result {
            Ok(Reply::HasWaiters(false)) => {}
            Ok(Reply::HasWaiters(true)) => {
                evict_expired(nodes, keys);
                return Some(true);
            }
            _ => return None,
        }
    }
    Some(false)
}

/// Removes dead waiters from the queues of `keys`, which may have no live waiter that does so.
fn evict_expired(nodes: &NodeSet, keys: &Keys) {
    // The attempts on a read/write lock already do this.
    for keys in keys.queue_keys().iter().filter(|keys| !keys.is_rwlock()) {
        if let Some(queue_node) = nodes.queue_node(keys, |_| false) {
            let waiter = WaiterId {
                client: ClientId("".into()),
                number: 0,
            };
            let heartbeat = Command::Heartbeat {
                keys: keys.clone(),
                waiter,
                heartbeat_ms: 0,
            };
            nodes.send_and_forget(queue_node, &heartbeat.into());
        }
    }
}

/// Sends a waiter's heartbeat. Returns `None` if `queue_node` fails, or is much slower than the other nodes.
pub async fn send_heartbeat(
    nodes: &NodeSet,
    keys: &Keys,
    queue_node: usize,
    heartbeat: Command,
) -> Option<QueueStatus> {
    let ttl = nodes.env.settings.ttl;
    let mut round = Round::new(nodes, nodes.env.settings.node_timeout(ttl));
    round.send(queue_node, &heartbeat.into());
    match queue_node_reply(&mut round, nodes, queue_node, keys, ttl).await {
        RoundEvent::Reply(Response {
            result: Ok(Reply::Queued(status)),
            ..
        }) => Some(status),
        _ => None,
    }
}

/// Waits for a round that has asked only `queue_node`. Ends the round early if a majority is much faster than that node.
/// If all nodes are slow, moving to another queue would only add load.
pub(super) async fn queue_node_reply(
    round: &mut Round<'_>,
    nodes: &NodeSet,
    queue_node: usize,
    keys: &Keys,
    ttl: Ttl,
) -> RoundEvent {
    let settings = &nodes.env.settings;
    let is_outpaced = async {
        let half = settings.stall_timeout(ttl) / 2;
        sleep(half).await;
        let asked = Instant::now();
        if !nodes.env.bugs.has(InjectedBug::SlowQueueNodeAlwaysLeft) {
            majority_without(nodes, queue_node, keys, settings.node_timeout(ttl)).await?;
        }
        sleep(half.max(asked.elapsed())).await;
        Some(())
    };
    tokio::select! {
        biased;
        event = round.next_or(None) => return event,
        Some(()) = is_outpaced, if settings.node_timeout.is_none() && !nodes.is_needed(queue_node, keys) => {}
    }
    round.shorten(Duration::ZERO);
    RoundEvent::Finished
}

/// Waits until a majority without `excluded` has replied to a small request. Returns `None` if there is none.
async fn majority_without(
    nodes: &NodeSet,
    excluded: usize,
    keys: &Keys,
    timeout: Duration,
) -> Option<()> {
    let mut round = Round::new(nodes, timeout);
    let probe = Command::CheckQueue {
        keys: keys.queue_at(0).clone(),
    }
    .into();
    for node in (0..nodes.size()).filter(|node| *node != excluded) {
        round.send(node, &probe);
    }
    for _ in 0..nodes.quorum() {
        while round
            .next()
            .await?
            .result
            .is_err_and(|fault| fault.class != FaultClass::Unsupported)
        {}
    }
    Some(())
}

/// How long a holder may remain in the queue.
const WINDOW: Duration = Duration::from_millis(10);

/// The queue position of a waiter that has acquired the lock but has not left the queue yet.
#[derive(Debug)]
pub struct HolderPosition {
    nodes: Weak<NodeSet>,
    node: usize,
    keys: Keys,
    waiter: WaiterId,
    has_left: AtomicBool,
}

impl HolderPosition {
    /// Describes the position of `waiter` in the queue of `keys` on `node`.
    pub fn new(nodes: &Arc<NodeSet>, node: usize, keys: &Keys, waiter: WaiterId) -> Self {
        HolderPosition {
            nodes: Arc::downgrade(nodes),
            node,
            keys: keys.clone(),
            waiter,
            has_left: AtomicBool::new(false),
        }
    }

    /// Returns the position that a release to `queue_node` must remove. If the position is on another node or another
    /// node list, removes it immediately and returns `None`.
    pub(super) fn leave_with_release(
        &self,
        nodes: &Arc<NodeSet>,
        queue_node: Option<usize>,
    ) -> Option<QueuePosition> {
        if queue_node != Some(self.node) || self.nodes.as_ptr() != Arc::as_ptr(nodes) {
            self.leave();
            return None;
        }
        let had_left = self.has_left.swap(true, Ordering::AcqRel);
        (!had_left).then(|| QueuePosition::leaving(self.waiter.clone()))
    }

    /// Returns true until the request that removes the position has been sent.
    pub fn is_pending(&self) -> bool {
        !self.has_left.load(Ordering::Acquire)
    }

    /// Removes the position now, unless it was already removed.
    pub fn leave(&self) {
        if !self.has_left.swap(true, Ordering::AcqRel)
            && let Some(nodes) = self.nodes.upgrade()
        {
            let leave = Command::Leave {
                keys: self.keys.clone(),
                waiter: self.waiter.clone(),
            };
            nodes.send_and_forget(self.node, &leave.into());
        }
    }
}

/// The queue positions that one client removes at the end of the current window, or `None` if no window is open.
///
/// A waiter keeps its position until a majority has granted the lock, so that no other caller can overtake it. Leaving
/// therefore takes a separate request. A busy client saves that request: the release removes the position, or a timer
/// does after [`WINDOW`] if the lock is held for longer.
#[derive(Default)]
pub struct QueueDepartures(Mutex<Option<Vec<Arc<HolderPosition>>>>);

impl QueueDepartures {
    /// Removes `position` immediately, unless the client acquired another contended lock a moment ago, or expects a
    /// quick series of local handovers. In those cases it returns the position, which the caller must keep for the
    /// release.
    pub fn depart(
        self: &Arc<Self>,
        nodes: &NodeSet,
        position: HolderPosition,
        is_handover_likely: bool,
    ) -> Option<Arc<HolderPosition>> {
        let position = Arc::new(position);
        let mut pending = self.pending();
        let is_window_open = pending.is_some();
        let deferred = (is_window_open || is_handover_likely).then(|| Arc::clone(&position));
        pending.get_or_insert_default().extend(deferred.clone());
        drop(pending);
        if deferred.is_none() {
            position.leave();
        }
        if !is_window_open {
            nodes.env.spawner.spawn(Box::pin(Arc::clone(self).drain()));
        }
        deferred
    }

    /// Returns true if a holder of this client is still in the queue of `keys`.
    pub fn is_pending(&self, keys: &Keys) -> bool {
        let pending = self.pending();
        let mut positions = pending.iter().flatten();
        positions.any(|position| position.is_pending() && position.keys == *keys)
    }

    /// Removes the pending positions after each window, until a window has none.
    async fn drain(self: Arc<Self>) {
        loop {
            sleep(WINDOW).await;
            let due = {
                let mut pending = self.pending();
                let due = pending.take().unwrap_or_default();
                if due.is_empty() {
                    return;
                }
                *pending = Some(Vec::new());
                due
            };
            due.iter().for_each(|position| position.leave());
        }
    }

    fn pending(&self) -> MutexGuard<'_, Option<Vec<Arc<HolderPosition>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
