//! The nodes that confirmed a lease's current deadline.
//!
//! A node that the restart guard keeps from voting may have lost a grant to another client, and may still have a stale
//! key of this lease. Its key alone therefore proves nothing. But a node that confirmed the current deadline grants the
//! lock to no other client before that deadline: either the node has the key, or the guard blocks it. Such a node may
//! extend its own confirmation. See "Renewal on a guarded node" in `docs/proofs.md`.

use crate::types::BootTime;

/// A set of nodes that grant the lock to no other client before a deadline. The default is the empty set.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backing {
    /// One bit for each node of the list that the lease uses.
    nodes: u32,
    until: BootTime,
}

impl Backing {
    /// Creates the backing of a lease whose deadline `until` was confirmed by `nodes`, given as one bit for each node.
    pub fn new(nodes: u32, until: BootTime) -> Self {
        Backing { nodes, until }
    }

    /// Returns true if the last confirmation of `node` is still valid at `now`.
    pub fn includes(&self, node: usize, now: BootTime) -> bool {
        self.nodes & (1 << node) != 0 && now < self.until
    }
}
