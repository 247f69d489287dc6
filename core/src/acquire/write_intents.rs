//! Registers a waiting writer on the nodes that do not store the queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::protocol::{Command, Request, WaiterId};
use crate::quorum::NodeSet;
use crate::types::Keys;

/// A waiting writer's markers, which block new readers on every node so that the writer does not starve. Each poll
/// renews them, and they expire with the queue position. Dropping this value removes them.
pub(crate) struct WriteIntents {
    nodes: Arc<NodeSet>,
    keys: Keys,
    upgrades: bool,
    waiter: Option<WaiterId>,
    announced_on: BTreeSet<usize>,
}

impl WriteIntents {
    /// Creates an empty set. `upgrades` is true if the writer already holds the lock in a weaker mode.
    pub(crate) fn new(nodes: &Arc<NodeSet>, keys: &Keys, upgrades: bool) -> Self {
        WriteIntents {
            nodes: Arc::clone(nodes),
            keys: keys.clone(),
            upgrades,
            waiter: None,
            announced_on: BTreeSet::new(),
        }
    }

    /// Renews the intent on every node except `queue_node`, where the poll itself does that.
    pub(crate) fn renew(&mut self, queue_node: usize, waiter: WaiterId, heartbeat_ms: u64) {
        self.waiter = Some(waiter);
        let others = (0..self.nodes.size()).filter(|node| *node != queue_node);
        let others: Vec<usize> = others.collect();
        self.announced_on.extend(&others);
        self.send(&others, heartbeat_ms);
    }

    /// Sets the intent on `nodes` for `heartbeat_ms` milliseconds. 0 removes the intent.
    fn send(&self, nodes: &[usize], heartbeat_ms: u64) {
        let Some(waiter) = &self.waiter else {
            return;
        };
        let command = Arc::<Request>::from(Command::WriteIntent {
            keys: self.keys.clone(),
            waiter: waiter.clone(),
            upgrades: self.upgrades,
            heartbeat_ms,
        });
        for &node in nodes {
            self.nodes.send_and_forget(node, &command);
        }
    }
}

impl Drop for WriteIntents {
    fn drop(&mut self) {
        self.send(&Vec::from_iter(self.announced_on.iter().copied()), 0);
    }
}
