//! Describes why an attempt did not acquire its lock, so that the caller can decide whether and how to wait.

use std::fmt;
use std::time::Duration;

use crate::error::{NodeOutcome, NodeStatus};
use crate::protocol::{Refusal, RefusalKind};
use crate::quorum::ballot::{FailReason, VoteFailure};

/// A failed attempt. Its requests are being undone in the background.
pub struct ClaimFailure {
    /// The reason for the failure.
    pub reason: FailReason,
    /// The details that the refusing nodes reported.
    pub refusals: Refusals,
    /// The outcome on each node.
    pub outcomes: Vec<NodeOutcome>,
    /// The value that a majority of the nodes reported for the lock's key, if there is one. It may be a secret.
    pub holder: Option<Vec<u8>>,
}

impl ClaimFailure {
    /// Returns the failure of an attempt that was not sent.
    pub fn unsent(reason: FailReason) -> Self {
        ClaimFailure {
            reason,
            refusals: Refusals::default(),
            outcomes: Vec::new(),
            holder: None,
        }
    }

    /// Returns true if the attempt failed because of other owners or waiters.
    pub fn is_contended(&self) -> bool {
        matches!(self.reason, FailReason::Vote(VoteFailure::Contended))
    }

    /// Returns true if some nodes refused, but the lock may be free.
    pub fn is_undecided(&self) -> bool {
        self.is_contended()
            && matches!(
                self.refusals.evidence,
                Evidence::SplitVote | Evidence::Minority
            )
    }

    /// If this attempt asked only the queue node, copies the other nodes' outcomes from the `earlier` attempt that
    /// found no majority. An error can then name the fault of every node.
    pub fn inherit_outcomes(&mut self, earlier: &ClaimFailure) {
        let lacked_majority = matches!(
            earlier.reason,
            FailReason::Vote(VoteFailure::Unavailable) | FailReason::QueueNodeFailed
        );
        if !matches!(self.reason, FailReason::QueueNodeFailed) || !lacked_majority {
            return;
        }
        for (outcome, earlier) in self.outcomes.iter_mut().zip(&earlier.outcomes) {
            if outcome.status == NodeStatus::NotAsked && outcome.node == earlier.node {
                outcome.clone_from(earlier);
            }
        }
    }
}

impl fmt::Debug for ClaimFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClaimFailure")
            .field("reason", &self.reason)
            .field("refusals", &self.refusals)
            .field("outcomes", &self.outcomes)
            .finish_non_exhaustive()
    }
}

/// A summary of the refusals in one attempt. The caller uses it to decide how to wait.
#[derive(Debug, Clone, Copy, Default)]
pub struct Refusals {
    /// The longest remaining TTL of the holder's key on any node that reported one.
    pub holder_ttl: Option<Duration>,
    /// True if another library holds the lock. Its release will not notify waiters.
    pub foreign: bool,
    /// The number of waiters ahead of the caller, if the queue node reported it.
    pub waiters_ahead: Option<u64>,
    /// The caller's sort key in the queue, with which it can restore its position.
    pub score: Option<u64>,
    /// For a multi-resource lock, the index of the name that was refused, if a node reported it. For a semaphore, the
    /// last slot that the queue node picked.
    pub blocked_index: Option<usize>,
    /// How well the refusals show that the lock is held.
    pub evidence: Evidence,
    /// A hash of the owners that caused the refusals, if those were [`Evidence::Minority`].
    pub blocked_by: u64,
}

/// What the refusals of a contended attempt show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Evidence {
    /// One node reported waiters that are ahead, or only the queue node was asked.
    #[default]
    Queue,
    /// A majority reported the same holder.
    Holder,
    /// Other owners block every majority, but none of them is known to have one. They may all fail.
    SplitVote,
    /// Only a minority refused. The lock may be free, because the deciding nodes did not vote.
    Minority,
}

impl Refusals {
    /// Adds the refusal of one node.
    pub(super) fn record(&mut self, refusal: &Refusal, is_queue_node: bool) {
        self.foreign |= refusal.kind == RefusalKind::Foreign;
        let left = refusal.ttl_ms.map(Duration::from_millis);
        self.holder_ttl = self.holder_ttl.max(left);
        if is_queue_node || self.blocked_index.is_none() || refusal.kind == RefusalKind::Queued {
            self.blocked_index = refusal.key_index.or(self.blocked_index);
        }
        if is_queue_node {
            self.waiters_ahead = refusal.waiters_ahead;
            self.score = refusal.score.or(self.score);
        }
    }
}
