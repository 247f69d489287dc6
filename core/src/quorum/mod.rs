//! Majorities: one round over all nodes, what its votes mean, and the cleaning up after it. Knows
//! neither Redis nor key formats; starts no task but through [`Spawn`].

mod adopt;
mod aliases;
mod backlog;
mod ballot;
mod claim;
mod cleanup;
mod contention;
mod environment;
mod failure;
mod fencing;
mod lease;
mod membership;
mod node_set;
mod once;
mod queue_node;
mod release;
mod renewal;
mod restart_guard;
mod round;

pub use adopt::{AdoptFailReason, AdoptFailure, adopt, register_worker, release_worker_lock};
pub use aliases::{Alias, Aliases, Identity, UnverifiedPair, compare_servers};
pub use ballot::{Acquired, FailReason, Tally, Verdict, Vote, VoteFailure, reserve_tokens};
pub use claim::{ClaimFailure, ClaimTarget, Refusals, Strategy, claim};
pub use cleanup::Cleanup;
pub use contention::ContentionCache;
pub use environment::{CallerPolled, Environment, Spawn, Task, TaskToken, TaskTracker};
pub use failure::{GRANTED_TOO_LATE, SlowNodeRetry, no_quorum_message, retry_on_slow_nodes};
pub use fencing::TokenProposer;
pub use lease::{HeldLock, LeaseState, LeaseStatus, LeaseVotes, Loss, RenewOutcome};
pub use membership::Membership;
pub use node_set::{NodeRanking, NodeSet};
pub use once::{DoneCheckFailure, is_job_done};
pub use queue_node::{
    HolderPosition, QueueDepartures, announce_waiter, has_waiters, pick_queue_node,
};
pub use release::{Released, downgrade, release_outcome, start_release, undo_claim};
pub use renewal::{
    Backing, ConnectionEpochs, LastRenewal, RenewalRound, record_restored, restore_keys,
};
pub use restart_guard::{VotingChange, monitor_restarts};
pub use round::{Round, RoundEvent, Sent};
