//! How a lease follows its client to another list of nodes.

use std::sync::Arc;

use crate::lease::{Lease, State};
use crate::quorum::{
    HeldLock, LeaseStatus, LeaseVotes, NodeSet, Sent, record_restored, undo_claim,
};
use crate::runtime::locked;
use crate::types::{Ttl, ttl_covering};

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

impl Lease {
    /// True where it stands on another list than its client uses now.
    pub(super) fn needs_migration(&self, state: &State) -> bool {
        !self.context.nodes.is_current(state.nodes.nodes())
    }

    /// The nodes to renew it on next, where its client uses `present`.
    pub(super) fn next_nodes(&self, present: &Arc<NodeSet>) -> Arc<NodeSet> {
        Arc::clone(locked(&self.state).nodes.next(present))
    }

    /// True where the background renewal is to go on for as long as it is held.
    pub(super) fn auto_renews(&self, state: &State) -> bool {
        self.options.renew && state.renewals < self.options.renewals_max
    }

    /// What the background renewal asks for. A lease that is not to be renewed follows its client for what is left of
    /// its time.
    pub(super) fn renewal_ttl(&self) -> Ttl {
        let state = locked(&self.state);
        if self.auto_renews(&state) {
            return state.ttl;
        }
        let left = state.lease.deadline().since(self.context.nodes.env.now());
        ttl_covering(left).min(state.ttl)
    }

    /// A majority of `nodes` has confirmed it: from now on it stands there. Gives where its keys may be that are none
    /// of these.
    pub(super) fn migrate(
        &self,
        state: &mut State,
        nodes: &Arc<NodeSet>,
    ) -> (Arc<NodeSet>, Vec<Sent>) {
        state.handover.discard_reserved_tokens();
        state.nodes.migrate(&self.held.sent, nodes)
    }

    /// Gives its keys back on the nodes that it has `left`, and tells who waits for that.
    pub(super) fn finish_migration(&self, before: &Arc<NodeSet>, mut left: Vec<Sent>) {
        // A server is taken off the list because it is gone, mostly. What is there ends with its ttl.
        left.retain(|sent| before.epoch(sent.node).is_some());
        if !left.is_empty() {
            let held = HeldLock {
                sent: left,
                ..self.snapshot().1.into_owned()
            };
            undo_claim(before, &held, None, None);
        }
        self.changed.notify_waiters();
    }

    /// Its client has gone on to another list: it follows now, and not with its next renewal only.
    pub(crate) fn schedule_migration(&self) {
        let mut state = locked(&self.state);
        if self.needs_migration(&state) {
            state.next_renewal = self.context.nodes.env.now();
            drop(state);
            self.context.reschedule(self);
        }
    }

    /// Ends once it stands on the list that its client uses, or is over.
    pub(crate) async fn migrated(&self) {
        loop {
            let changed = self.changed.notified();
            {
                let state = locked(&self.state);
                if state.lease.status() != LeaseStatus::Held || !self.needs_migration(&state) {
                    return;
                }
            }
            changed.await;
        }
    }
}

/// The votes of a renewal by which a lease follows its client. That nodes do not know it yet is no loss. Where it was
/// passed on meanwhile, its new holder's fencing token is not known there, and the renewal does not count.
pub(super) fn migration_votes(votes: LeaseVotes, is_same_holder: bool) -> LeaseVotes {
    LeaseVotes {
        gone: 0,
        renewed: match is_same_holder {
            true => votes.renewed,
            false => 0,
        },
        ..votes
    }
}
