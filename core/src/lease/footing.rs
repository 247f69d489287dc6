//! What a lease stands on: the list of nodes of which a majority confirmed it, and where its keys may be.

use std::sync::Arc;

use crate::quorum::{NodeSet, Sent, record_restored};

/// A lease stands on one list of nodes, the one that it was won on. Where its client goes on to another list, the lease
/// follows with a renewal that a majority of that one confirms, and counts on the first until then.
pub(super) struct LeaseNodes {
    nodes: Arc<NodeSet>,
    /// Every node that may have a key of it: of the list that it stands on, and of the one that it is to follow to.
    reached: Arc<NodeSet>,
    /// Where its keys may be, among those; `None` while that is where its claim went.
    sent: Option<Vec<Sent>>,
    /// Where its keys were set again since.
    refilled: Vec<Sent>,
    /// The last try to follow came to nothing, so the next renewal is of the list that it stands on.
    last_migration_failed: bool,
}

impl LeaseNodes {
    /// That of a lease just won.
    pub(super) fn new(nodes: Arc<NodeSet>) -> Self {
        LeaseNodes {
            reached: Arc::clone(&nodes),
            nodes,
            sent: None,
            refilled: Vec::new(),
            last_migration_failed: false,
        }
    }

    /// The list that it stands on.
    pub(super) fn nodes(&self) -> &Arc<NodeSet> {
        &self.nodes
    }

    /// The nodes that are to be told what becomes of its keys.
    pub(super) fn reached(&self) -> &Arc<NodeSet> {
        &self.reached
    }

    pub(super) fn is_on(&self, nodes: &Arc<NodeSet>) -> bool {
        Arc::ptr_eq(&self.nodes, nodes)
    }

    /// The list to renew it on, where its client uses `present`.
    pub(super) fn next<'a>(&'a self, present: &'a Arc<NodeSet>) -> &'a Arc<NodeSet> {
        match self.last_migration_failed {
            true => &self.nodes,
            false => present,
        }
    }

    /// A renewal on `nodes` was confirmed, or was not.
    pub(super) fn record_renewal(&mut self, nodes: &Arc<NodeSet>, is_confirmed: bool) {
        self.last_migration_failed = !is_confirmed && !self.is_on(nodes);
    }

    /// Where its keys may be, if not where its claim went.
    pub(super) fn sent(&self, claimed: &[Sent]) -> Option<Vec<Sent>> {
        if self.refilled.is_empty() {
            return self.sent.clone();
        }
        let mut sent = self.sent.clone().unwrap_or_else(|| claimed.to_vec());
        record_restored(&mut sent, &self.reached, &self.refilled);
        Some(sent)
    }

    /// Its keys were set again on some of `nodes`.
    pub(super) fn record_refill(
        &mut self,
        claimed: &[Sent],
        nodes: &Arc<NodeSet>,
        refilled: &[Sent],
    ) {
        let is_new = |sent: &Sent| sent.reindexed(nodes, &self.reached).is_none();
        if refilled.iter().any(is_new) {
            // The one node more of the list that it is to follow to.
            self.reindex(claimed, nodes);
        }
        let refilled = refilled.iter();
        let refilled: Vec<Sent> = refilled
            .filter_map(|sent| sent.reindexed(nodes, &self.reached))
            .collect();
        let is_old = |old: &Sent| refilled.iter().all(|new| new.node != old.node);
        self.refilled.retain(is_old);
        self.refilled.extend(refilled);
    }

    /// From now on it stands on `nodes`. Gives where its keys may be that are none of these.
    pub(super) fn migrate(
        &mut self,
        claimed: &[Sent],
        nodes: &Arc<NodeSet>,
    ) -> (Arc<NodeSet>, Vec<Sent>) {
        let before = Arc::clone(&self.reached);
        let mut left = self.reindex(claimed, nodes);
        if nodes.aliases.keeps_removed_keys {
            left.clear();
        }
        self.nodes = Arc::clone(nodes);
        (before, left)
    }

    /// Says from now on by the places of `nodes` where its keys may be; gives what is not there.
    fn reindex(&mut self, claimed: &[Sent], nodes: &Arc<NodeSet>) -> Vec<Sent> {
        let sent = self.sent(claimed).unwrap_or_else(|| claimed.to_vec());
        let (mut carried, mut left) = (Vec::with_capacity(sent.len()), Vec::new());
        for sent in sent {
            match sent.reindexed(&self.reached, nodes) {
                Some(sent) => carried.push(sent),
                None => left.push(sent),
            }
        }
        let is_new = |added: &usize| carried.iter().all(|sent| sent.node != *added);
        let inherited = nodes.aliases.added.filter(is_new).map(Sent::inherited);
        carried.extend(inherited);
        self.reached = Arc::clone(nodes);
        self.sent = Some(carried);
        self.refilled.clear();
        left
    }
}
