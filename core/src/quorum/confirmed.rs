//! Which nodes renewed a lease the last time. It has its keys there, so plain commands may renew it: they would lengthen
//! the life of another's key. And they have its fencing token, so it need not be said again: counters never go down, and
//! a server that lost its data ends its connections.

use std::sync::{Arc, Weak};

use crate::quorum::NodeSet;
use crate::types::FencingToken;

/// The connections over which leases were renewed.
pub struct ConnectionEpochs {
    nodes: Weak<NodeSet>,
    epochs: Vec<Option<u64>>,
}

impl ConnectionEpochs {
    /// The present ones.
    pub fn snapshot(nodes: &Arc<NodeSet>) -> Arc<Self> {
        Arc::new(ConnectionEpochs {
            nodes: Arc::downgrade(nodes),
            epochs: (0..nodes.size()).map(|node| nodes.epoch(node)).collect(),
        })
    }

    /// True where this is the list, and the connection to `node` is still the same.
    fn is_current(&self, nodes: &Arc<NodeSet>, node: usize) -> bool {
        self.nodes.as_ptr() == Arc::as_ptr(nodes)
            && self.epochs[node].is_some()
            && self.epochs[node] == nodes.epoch(node)
    }
}

/// What was found out when one lease was renewed last; by itself that it never was.
#[derive(Default)]
pub struct LastRenewal {
    token: Option<FencingToken>,
    /// One bit for each node.
    confirmed_by: u32,
    connections: Option<Arc<ConnectionEpochs>>,
}

impl LastRenewal {
    /// The nodes of the bits `by` renewed a lease, and have `token`, if it has one.
    pub fn new(token: Option<FencingToken>, by: u32, over: Arc<ConnectionEpochs>) -> Self {
        LastRenewal {
            token,
            confirmed_by: by,
            connections: Some(over),
        }
    }

    /// The other nodes, one bit for each: another may have the keys there, and they may not have `token`.
    pub fn unconfirmed(&self, nodes: &Arc<NodeSet>, token: Option<FencingToken>) -> u32 {
        let is_sure = |node: usize| {
            let over = self.connections.as_ref().filter(|_| self.token == token);
            self.confirmed_by & (1 << node) != 0
                && over.is_some_and(|over| over.is_current(nodes, node))
        };
        let unsure = (0..nodes.size()).filter(|node| !is_sure(*node));
        unsure.fold(0, |all, node| all | 1 << node)
    }
}
