//! Which nodes know that a lock has waiters.
//!
//! Only the queue node (the *home*) knows the order of the waiters, but a majority can grant a lock without that node.
//! Waiters therefore keep a *waiting flag* on the *witnesses*: the nodes that rank highest for the lock, so many that
//! every majority contains one. A newcomer that sees no flag needs no response from the queue node, so a slow queue node
//! does not delay an uncontended lock. A newcomer that sees the flag waits for that response.
//!
//! The flag is a hint. It never denies a lock, and mutual exclusion does not depend on it.

use std::sync::Arc;
use std::time::Duration;

use crate::node::ConnectionState;
use crate::protocol::{Command, Reply, Request};
use crate::quorum::{NodeSet, Round};
use crate::types::Keys;

/// A set of nodes, by their index in the list.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeMask(u32);

impl NodeMask {
    pub(super) fn insert(&mut self, node: usize) {
        self.0 |= 1 << node;
    }

    pub(super) fn contains(self, node: usize) -> bool {
        self.0 & (1 << node) != 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        let end = u32::BITS - self.0.leading_zeros();
        (0..end as usize).filter(move |node| self.contains(*node))
    }
}

/// Returns the node in whose queue to wait for `keys`. Unlike [`Nodes::home`] it accepts a node to which the first
/// connection is still being made, because other clients already wait there.
pub fn pick_queue_node(
    nodes: &NodeSet,
    keys: &Keys,
    avoided: impl Fn(usize) -> bool,
) -> Option<usize> {
    nodes.ranking.first(keys.hash(), |node| {
        let is_connecting =
            || *nodes.all[node].connection_state().borrow() == ConnectionState::Connecting;
        !avoided(node) && (nodes.keeps_queues(node) || is_connecting())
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
        if !nodes.all[node].votes()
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

/// Sets the waiting flag of `keys` for `duration` on every witness except the queue node `home`.
pub fn announce_waiter(nodes: &NodeSet, keys: &Keys, home: usize, duration: Duration) {
    let announce = Arc::<Request>::from(Command::SetWaitingFlag {
        keys: keys.clone(),
        ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
    });
    for node in witnesses(nodes, keys).iter().filter(|node| *node != home) {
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
        let home = nodes.queue_node(keys, |_| false)?;
        round.send(home, &Command::CheckQueue { keys: keys.clone() }.into());
    }
    for _ in keys.queue_keys() {
        match round.next().await?.result {
            Ok(Reply::HasWaiters(false)) => {}
            Ok(Reply::HasWaiters(true)) => return Some(true),
            _ => return None,
        }
    }
    Some(false)
}
