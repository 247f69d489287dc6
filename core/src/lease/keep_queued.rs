//! Passes the lock of a failed delivery to a *kept ticket*, for the option `keep_queued`.
//!
//! The broker still has the job's message, so publishers must not send a copy. A kept ticket looks like the ticket of
//! such a copy, but no message carries it. The redelivery takes it over, as described in `acquire/takeover.rs`.
//!
//! The step replaces the release of an abandoned lease, so it also follows a cancelled or dropped call. See "Keeping a
//! failed job queued" in `docs/internals/proofs.md`.

use tracing::warn;

use crate::error::{Error, ErrorKind};
use crate::lease::Lease;
use crate::quorum::{
    Cleanup, LeaseStatus, Loss, clear_displaced, no_quorum_message, prepare_transfer,
    retry_on_slow_nodes, start_release, start_transfer,
};
use crate::types::{Ticket, TicketId, Ttl};

impl Lease {
    /// Makes `keep_queued` take effect. Call this once the job is known to be neither done nor running elsewhere.
    pub(crate) fn begin_delivery(&self) {
        if self.options.keep_queued.is_some() {
            let env = &self.context.nodes.env;
            self.job.kept_owner.get_or_init(|| env.fresh_token());
        }
    }

    /// Returns the ticket that gets the lock of this abandoned lease, or `None` if the lock must be released.
    pub(super) fn kept_ticket(&self, was_held: bool) -> Option<Ticket> {
        let (owner, ttl) = self.job.kept_owner.get().zip(self.options.keep_queued)?;
        // After other losses, the ticket could remain on a minority of the nodes, or would undo a break.
        let has_keys = was_held || self.status() == LeaseStatus::Lost(Loss::HoldLimit);
        let id = TicketId::kept_by(owner);
        let ticket = Ticket::new(id, &self.held.keys, owner, ttl, self.held.fence);
        has_keys.then(|| ticket.with_once_retention(self.options.once_retention_ms))
    }

    /// Starts passing the lock to `kept`. Releases the lock instead if too few nodes store the ticket's note, because
    /// no redelivery could take over that ticket.
    pub(super) async fn keep_queued(&self, kept: &Ticket) -> Cleanup {
        let (voters, keys) = (self.nodes(), &self.held.keys);
        let ttl = self.options.ttl;
        let round = || prepare_transfer(&voters, &self.held, kept, ttl);
        let stored = retry_on_slow_nodes(&voters, ttl, round, |outcomes| Some(outcomes)).await;
        let (nodes, mut held) = self.snapshot();
        held.to_mut().leave_job_undone();
        if let Err(outcomes) = stored {
            let cause = no_quorum_message("keep the job queued", voters.size(), &outcomes);
            let message = format!(
                "the lock of a failed job is released, so a copy can be published: {cause}"
            );
            let error = Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(outcomes);
            let error = self.annotate("handle", error);
            warn!(target: "quorlock", %error, "failed job not kept queued");
            self.context.events.unconfirmed(keys, &error);
            return start_release(&nodes, &held);
        }
        if let Some(own) = &held.ticket {
            let previous = TicketId::kept_by(&own.from);
            if self.job.taken_over.get() == Some(&previous) {
                // Delete the previous kept ticket's keys, or each redelivery would use more memory for an hour.
                clear_displaced(&nodes, keys, &previous);
                self.spend(previous, ttl.max(Ttl::MINUTE).as_millis());
            } else {
                self.write_marks(own.clone());
            }
        }
        start_transfer(&nodes, &held, kept)
    }
}
