//! Derives the state of a ticket from the nodes that refused to adopt it.

use crate::protocol::{Refusal, RefusalKind};
use crate::quorum::{Nodes, Rejection};

/// The latest refusal of each node in one round.
pub(super) struct Refusals {
    by_node: Vec<Option<Refusal>>,
    quorum: usize,
}

impl Refusals {
    pub(super) fn new(nodes: &Nodes) -> Self {
        Refusals {
            by_node: vec![None; nodes.size()],
            quorum: nodes.quorum(),
        }
    }

    pub(super) fn record(&mut self, node: usize, refusal: Refusal) {
        self.by_node[node] = Some(refusal);
    }

    /// Removes the refusal of `node` if the node had no key, and returns true if it did so.
    pub(super) fn take_missing(&mut self, node: usize) -> bool {
        let is_missing = |refusal: &mut Refusal| refusal.why == RefusalKind::Missing;
        self.by_node[node].take_if(is_missing).is_some()
    }

    /// Returns the smallest number of nodes that every majority overlaps.
    pub(super) fn blocking(&self) -> usize {
        self.by_node.len() - self.quorum + 1
    }

    /// Returns the ticket's state, or `None` if the refusals do not determine it.
    pub(super) fn rejection(&self) -> Option<Rejection> {
        let all = || self.by_node.iter().flatten();
        // A node that missed the adoption does not know the adopter, so one node that does is enough.
        let is_adopter =
            |one: &Refusal| all().any(|other| other.place.is_some() && other.owner == one.owner);
        let has_majority = |one: &&Refusal| {
            let same = all().filter(|other| other.owner == one.owner);
            one.owner.is_some() && same.count() >= self.quorum
        };
        if let Some(holder) = all().find(has_majority) {
            return Some(match is_adopter(holder) {
                true => Rejection::Adopted,
                false => Rejection::Overtaken,
            });
        }
        // Another adopter may still roll back. Any other owner has replaced the ticket's key permanently.
        let is_gone = |one: &&Refusal| match one.why {
            RefusalKind::Missing | RefusalKind::Newer => true,
            RefusalKind::Held | RefusalKind::Foreign => !is_adopter(one),
            RefusalKind::Queued | RefusalKind::Buried | RefusalKind::Spent => false,
        };
        if all().filter(is_gone).count() < self.blocking() {
            return None;
        }
        Some(match all().any(|one| one.why == RefusalKind::Newer) {
            true => Rejection::Newer,
            false => Rejection::Expired,
        })
    }
}
