//! A writer's intent, made known on every node: while it stands, no new reader comes in.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::protocol::{Command, QueuePosition, Request, WaiterId};
use crate::quorum::NodeSet;
use crate::types::Keys;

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
