//! The holder's side of a broken lock, and the simulated loss for users' tests.
//!
//! A holder learns of a break when a renewal finds its keys gone. It then reads the *placeholder* that replaced its
//! token, which says who broke the lock and why. The placeholder stays until the holder releases its last guard,
//! because until then the holder may still rely on the deadline that it saw earlier.

use std::sync::Arc;
use std::time::Duration;

use crate::lease::{Lease, LeaseContext};
use crate::quorum::{
    LeaseStatus, LeaseVotes, Loss, NodeSet, Released, find_break_notice, release_placeholders,
    start_release,
};
use crate::runtime::locked;
use crate::types::{BreakNotice, OwnerToken};

/// How long the report of a loss is delayed at most, to find out whether the lock was broken.
const LOOKUP_TIMEOUT_MAX: Duration = Duration::from_millis(250);

impl Lease {
    /// If `votes` show that the keys are gone, reads whether the lock was broken. Call this before applying the votes.
    pub(super) async fn look_for_break(&self, nodes: &Arc<NodeSet>, votes: LeaseVotes) {
        if !votes.is_lost() || !self.is_held() || self.is_offered() {
            return;
        }
        if let Some(notice) = self.read_break_notice(nodes, LOOKUP_TIMEOUT_MAX).await {
            locked(&self.state).break_notice = Some(Box::new(notice));
        }
    }

    /// Returns who broke the lock and why, if the nodes report a break within `limit`.
    pub(super) async fn read_break_notice(
        &self,
        nodes: &Arc<NodeSet>,
        limit: Duration,
    ) -> Option<BreakNotice> {
        let stall_timeout = nodes.env.settings.stall_timeout(self.ttl());
        let limit = limit.min(stall_timeout).min(LOOKUP_TIMEOUT_MAX);
        Box::pin(find_break_notice(nodes, &self.held, limit)).await
    }

    /// Deletes the lease's placeholders in the background, if the result of its release suggests that there are any.
    pub(super) fn clear_placeholders(&self, nodes: &Arc<NodeSet>, released: &Released) {
        let may_be_broken = match locked(&self.state).lease.status() {
            LeaseStatus::Lost(Loss::Broken) => true,
            // A placeholder expires about as soon as the lease.
            LeaseStatus::Lost(Loss::Expired | Loss::RenewalLimit) => false,
            _ => *released == Released::AlreadyExpired,
        };
        if may_be_broken {
            let (list, held) = (Arc::clone(nodes), self.held.clone());
            nodes
                .env
                .spawn(async move { release_placeholders(&list, &held).await });
        }
    }

    /// Loses the lease and deletes its keys, as if they had expired on the nodes.
    fn simulate_loss(&self) {
        self.lose_now(Loss::Majority);
        let now = self.context.nodes.env.now();
        locked(&self.state).lease.limit_deadline(now);
        self.changed.notify_waiters();
        let _gate = locked(&self.context.renewal_gate);
        let (nodes, mut held) = self.snapshot();
        held.to_mut().leave_job_undone();
        drop(start_release(&nodes, &held));
    }
}

impl LeaseContext {
    /// Marks this client's lease with the token `owner` as broken, if there is one.
    pub(crate) fn report_break(&self, owner: &OwnerToken, notice: &BreakNotice) {
        for lease in self
            .leases
            .all()
            .iter()
            .filter(|lease| lease.held.token == *owner)
        {
            locked(&lease.state).break_notice = Some(Box::new(notice.clone()));
            lease.lose_now(Loss::Broken);
        }
    }

    /// Makes this client lose all locks that are named or include `name`. Returns their number.
    pub(crate) fn simulate_loss(&self, name: &str) -> usize {
        let mut leases = self.leases.all();
        leases.retain(|lease| {
            let keys = &lease.held.keys;
            let includes_name = keys.queue_keys().iter().any(|part| part.name() == name);
            lease.is_held() && (keys.name() == name || includes_name)
        });
        leases.iter().for_each(|lease| lease.simulate_loss());
        leases.len()
    }
}
