//! Writes the keys of a valid lease back to nodes that lack them. See "Restoring lost keys" and "Renewal on a guarded
//! node" in `docs/internals/proofs.md`.

use std::sync::Arc;

use crate::config::RestartGuard;
use crate::lease::{HeldMode, Lease};
use crate::protocol::RenewStatus;
use crate::quorum::{HeldLock, LastRenewal, LeaseStatus, NodeSet, restore_keys};
use crate::runtime::locked;
use crate::types::InjectedBug;

impl Lease {
    /// Restores the lease's keys on the nodes in `missing`, which lost them or were unreachable during the acquisition.
    ///
    /// A node with another owner's key is skipped, unless the lease was adopted. That key may then be the publisher's,
    /// which the adoption can replace.
    pub(crate) fn refill(
        &self,
        nodes: &Arc<NodeSet>,
        missing: impl Iterator<Item = (usize, RenewStatus)>,
    ) {
        let may_restore = |status| status == RenewStatus::Missing || self.held.adopted().is_some();
        let missing = missing.filter(|(_, status)| may_restore(*status));
        let missing: Vec<usize> = missing.map(|(node, _)| node).collect();
        self.write_back(nodes, &missing, false);
    }

    /// Restores the lease's keys on the guarded nodes that back it, so that the next renewal finds them. With one or
    /// two nodes, the lease would otherwise expire before such a node votes again.
    ///
    /// The guard that `auto` applies to a Sentinel node does not count, because other clients may not apply it.
    pub(super) fn refill_guarded(&self) {
        if self.context.nodes.env.settings.restart_guard != RestartGuard::On {
            return;
        }
        let nodes = self.nodes();
        if nodes.size() > 2 || nodes.env.bugs.has(InjectedBug::GuardedKeyNotRestored) {
            return;
        }
        let unguarded = nodes.not_guarded(&self.held.keys);
        let mut state = locked(&self.state);
        let guarded = state.backed_by & !unguarded;
        if guarded == 0 || !state.nodes.is_on(&nodes) {
            return;
        }
        // A flush keeps the connection open, but deletes the fencing counter too.
        state.confirmed = LastRenewal::default();
        drop(state);
        let guarded = (0..nodes.size()).filter(|node| guarded & (1 << node) != 0);
        self.write_back(&nodes, &guarded.collect::<Vec<_>>(), true);
    }

    fn write_back(&self, nodes: &Arc<NodeSet>, targets: &[usize], is_backed: bool) {
        let bugs = &nodes.env.bugs;
        // The gate keeps these requests from being sent after a release.
        let _gate = locked(&self.context.renewal_gate);
        let rw_state = locked(&self.state).mode.as_ref().map(HeldMode::rw_state);
        let is_skipped =
            bugs.has(InjectedBug::ChangedModeNotRestored) && rw_state != self.held.rw_state;
        // The key of an offered lease may be missing because a worker has already finished the job.
        let is_held = self.status() == LeaseStatus::Held && !self.is_offered()
            || is_backed && bugs.has(InjectedBug::RestoreWithoutLease);
        if targets.is_empty() || is_skipped || !is_held {
            return;
        }
        // The `held.ttl` of an adopted lock covers the ticket's TTL, which may be longer than the lease's.
        let held = HeldLock {
            ttl: self.ttl(),
            rw_state,
            ..self.held.clone()
        };
        let sent = restore_keys(nodes, &held, targets, is_backed);
        let lease_nodes = &mut locked(&self.state).nodes;
        lease_nodes.record_refill(&self.held.sent, nodes, &sent);
    }
}
