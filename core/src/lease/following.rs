//! How a lease follows its client to another list of nodes.

use std::sync::Arc;

use crate::lease::{Lease, State};
use crate::quorum::{HeldLock, LeaseStatus, LeaseVotes, NodeSet, Sent, undo_claim};
use crate::runtime::locked;
use crate::types::{Ttl, ttl_covering};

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
