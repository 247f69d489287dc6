//! Chooses the error with which an acquisition ends.

use crate::acquire::acquisition::Acquisition;
use crate::error::{Error, ErrorKind, NodeOutcome, Result};
use crate::lease::{LocalWaiter, Share, describe_local_holder};
use crate::quorum::{
    ClaimFailure, Evidence, FailReason, GRANTED_TOO_LATE, VoteFailure, no_quorum_message,
};
use crate::report::REJECTION_GRACE;

impl Acquisition {
    /// Ends a call whose deadline has passed in the local queue. The call makes an attempt if the caller ahead has had
    /// too little time to find out whether the lock is held, or if it is a reader that may no longer be blocked.
    pub(super) async fn time_out_locally(&mut self, local_waiter: LocalWaiter) -> Result<Share> {
        let nodes = self.engine.membership.current();
        let stall_timeout = nodes.env.settings.stall_timeout(self.options.ttl);
        let is_unknown = !local_waiter.is_contended() && self.options.wait < stall_timeout;
        if is_unknown
            || self.request.is_read() && (self.attempts == 0 || !local_waiter.is_contended())
        {
            return self.last_attempt(local_waiter).await;
        }
        if local_waiter.is_contended() && nodes.can_vote_on(&self.request.keys) {
            let reason = "earlier calls on the same client are still waiting for the lock";
            return Err(self.contention_error(Vec::new(), reason));
        }
        // The caller ahead is blocked by unreachable nodes, so report that instead of contention.
        Err(self.report_failure(
            Self::no_quorum_error(&nodes.connection_outcomes(Some(&self.request.keys))),
            Vec::new(),
        ))
    }

    /// Converts a permanent failure into the call's error, and returns any other failure unchanged.
    pub(super) fn check_retryable(&self, failure: ClaimFailure) -> Result<ClaimFailure> {
        match failure.reason {
            FailReason::Misconfigured(error) => Err(self.report_failure(error, failure.outcomes)),
            FailReason::Vote(VoteFailure::Permanent) => {
                Err(self.report_failure(Self::no_quorum_error(&failure.outcomes), failure.outcomes))
            }
            _ => {
                // No caller sees the errors of a routine wait, and a long wait reports its error too late.
                let waited = self.engine.env.clock.now().since(self.started);
                if waited >= REJECTION_GRACE || self.request.is_routine(&self.options) {
                    let (events, keys) = (&self.engine.events, &self.request.keys);
                    events.check_rejected_writes(&self.nodes, keys, &failure.outcomes);
                }
                Ok(failure)
            }
        }
    }

    /// Returns the error for a call whose last attempt ended with `failure`.
    pub(super) fn final_error(&self, failure: &ClaimFailure) -> Error {
        let outcomes = failure.outcomes.clone();
        // A minority's refusal of one slot shows neither that this slot is held, nor that the others are.
        if self.request.keys.is_semaphore()
            && failure.is_contended()
            && failure.refusals.evidence == Evidence::Minority
        {
            return self.report_failure(Self::no_quorum_error(&outcomes), outcomes);
        }
        match &failure.reason {
            FailReason::Vote(VoteFailure::Contended) => self.contention_error(
                outcomes,
                "another client holds the lock or is ahead in the queue",
            ),
            // The queue node has a key of another type under this name, so another program holds the lock.
            FailReason::QueueNodeFailed if failure.refusals.foreign => self.contention_error(
                outcomes,
                "another client holds the lock or is ahead in the queue",
            ),
            FailReason::ValidityExpired => {
                let error = Error::new(ErrorKind::QuorumUnavailable, GRANTED_TOO_LATE);
                self.report_failure(error, outcomes)
            }
            _ => self.report_failure(Self::no_quorum_error(&outcomes), outcomes),
        }
    }

    fn no_quorum_error(outcomes: &[NodeOutcome]) -> Error {
        let message = no_quorum_message("acquire the lock", outcomes.len(), outcomes);
        Error::new(ErrorKind::QuorumUnavailable, message)
    }

    /// Returns `Timeout`, or `Contended` if the wait is zero. Prefers naming a holder in this process over `reason`.
    /// Returns `QuorumUnavailable` instead if a majority is down, because that is why the queue does not move.
    fn contention_error(&self, outcomes: Vec<NodeOutcome>, reason: &'static str) -> Error {
        let own = self.upgraded_lease.as_ref().map(|lease| lease.id);
        let local_holder = describe_local_holder(&self.engine.context, &self.request.keys, own);
        if local_holder.is_none() && self.nodes.is_majority_down(&self.request.keys) {
            let outcomes = self.nodes.connection_outcomes(Some(&self.request.keys));
            return self.report_failure(Self::no_quorum_error(&outcomes), outcomes);
        }
        let reason = local_holder.unwrap_or(reason);
        if self.options.wait.is_zero() {
            return self.report_failure(Error::new(ErrorKind::Contended, reason), outcomes);
        }
        let message = format!(
            "timed out after {} ms: {reason}",
            self.options.wait.as_millis()
        );
        self.report_failure(Error::new(ErrorKind::Timeout, message), outcomes)
    }

    /// Adds the call's context to `error`, and emits the failure event.
    pub(super) fn report_failure(&self, error: Error, outcomes: Vec<NodeOutcome>) -> Error {
        let elapsed = self.engine.env.clock.now().since(self.started);
        let error = error
            .with_operation(self.operation)
            .with_resource(self.request.keys.name())
            .with_attempts(self.attempts, elapsed)
            .with_outcomes(outcomes);
        // The caller never sees these timeouts: a candidate retries, and `acquire_in_turn` requeues its job.
        let is_internal_wait =
            self.request.is_campaign || self.options.reports_job_time || self.options.is_background;
        if !is_internal_wait || error.kind() != ErrorKind::Timeout {
            self.engine.events.failed(&self.request.keys, &error);
        }
        error
    }
}
