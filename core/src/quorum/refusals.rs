//! Derives the state of a ticket from the nodes that refused to adopt it.

use crate::protocol::{Refusal, RefusalKind};
use crate::quorum::{AdoptFailReason, NodeSet};

/// The latest refusal of each node in one round.
pub(super) struct AdoptRefusals {
    by_node: Vec<Option<Refusal>>,
    quorum: usize,
}

impl AdoptRefusals {
    pub(super) fn new(nodes: &NodeSet) -> Self {
        AdoptRefusals {
            by_node: vec![None; nodes.size()],
            quorum: nodes.quorum(),
        }
    }

    pub(super) fn record(&mut self, node: usize, refusal: Refusal) {
        self.by_node[node] = Some(refusal);
    }

    /// Removes the refusal of `node` if the node had no key, and returns true if it did so.
    pub(super) fn take_missing(&mut self, node: usize) -> bool {
        let is_missing = |refusal: &mut Refusal| refusal.kind == RefusalKind::Missing;
        self.by_node[node].take_if(is_missing).is_some()
    }

    /// Returns the smallest number of nodes that every majority overlaps.
    pub(super) fn blocking_count(&self) -> usize {
        self.by_node.len() - self.quorum + 1
    }

    /// Returns the ticket's state, or `None` if the refusals do not determine it.
    pub(super) fn reason(&self) -> Option<AdoptFailReason> {
        let all = || self.by_node.iter().flatten();
        // A node that missed the adoption does not know the adopter, so one node that does is enough.
        let is_adopter = |one: &Refusal| {
            all().any(|other| other.waiters_ahead.is_some() && other.owner == one.owner)
        };
        let has_majority = |one: &&Refusal| {
            let same = all().filter(|other| other.owner == one.owner);
            one.owner.is_some() && same.count() >= self.quorum
        };
        if let Some(holder) = all().find(has_majority) {
            return Some(match is_adopter(holder) {
                true => AdoptFailReason::Adopted,
                false => AdoptFailReason::Overtaken,
            });
        }
        // Another adopter may still roll back. Any other owner has replaced the ticket's key permanently.
        let is_gone = |one: &&Refusal| match one.kind {
            RefusalKind::Missing | RefusalKind::Newer => true,
            RefusalKind::Held | RefusalKind::Foreign => !is_adopter(one),
            RefusalKind::Queued | RefusalKind::Tombstoned | RefusalKind::Spent => false,
        };
        if all().filter(is_gone).count() < self.blocking_count() {
            return None;
        }
        Some(match all().any(|one| one.kind == RefusalKind::Newer) {
            true => AdoptFailReason::NewerFormat,
            false => AdoptFailReason::Expired,
        })
    }
}
