//! The arguments of the commands that read and write the records of a queued job.

use crate::types::OwnerToken;

/// An operation on the crash record of a run-once job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CrashAction {
    /// Writes the record. If the record already exists, the job is paused.
    StartRun {
        /// The pause after the second crash.
        first_ms: u64,
        /// The longest pause.
        longest_ms: u64,
        /// The maximum time for which publishers skip the paused job.
        publishers_ms: u64,
        /// Whether to also delete the expiry record.
        expiry_reset: ExpiryReset,
    },
    /// Reads the rest of the pause.
    ReadPause,
    /// Deletes the record, which ends the pause.
    Clear,
}

/// The condition under which the start of a run deletes the expiry record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryReset {
    /// Keeps the record.
    Never,
    /// Deletes the record if it counts no expired ticket.
    IfZero,
    /// Deletes the record.
    Always,
}

/// An operation on the expiry record or the forwarding record of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiryAction {
    /// Reads the record, and the mark that pauses publishers.
    Read,
    /// Writes the record if the lock still has this owner.
    Store {
        /// The owner that created the queued ticket.
        owner: OwnerToken,
        /// The number of expired tickets. `None` keeps the stored number.
        count: Option<u32>,
        /// The record's TTL in milliseconds.
        ms: u64,
    },
    /// Deletes the record.
    Clear,
    /// Writes the forwarding record if the lock still has this owner.
    StoreForwarded {
        /// The worker that has forwarded the job.
        owner: OwnerToken,
        /// The number of forwarded tickets that expired before this one.
        count: u32,
        /// The record's TTL in milliseconds.
        ms: u64,
    },
    /// Deletes the forwarding record.
    ClearForwarded,
}

/// The ticket note and the expiry record of a new job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobRecords {
    /// The encoded ticket. This is a secret.
    pub note: String,
    /// The number of tickets that have expired in a row.
    pub expiries: u32,
    /// The TTL of the expiry record in milliseconds.
    pub expiries_ms: u64,
}
