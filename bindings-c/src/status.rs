//! The status codes that C functions return. Their numbers and names match the engine's `ErrorKind`.

use engine::ErrorKind;

/// The result of a call: 0 for success, or a negative error code. The numbers never change between
/// versions. After an error, `quorlock_last_error` has the details.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(non_camel_case_types)] // The variants appear in the header under exactly these names.
pub enum Status {
    /// The call succeeded.
    QUORLOCK_OK = 0,
    /// The lock is already held, and the call does not wait. Retryable.
    QUORLOCK_CONTENDED = -1,
    /// The time limit passed, for example while waiting for a lock. Retryable.
    QUORLOCK_TIMEOUT = -2,
    /// Too few nodes responded to form a majority, so the lock's state is unknown. Retryable.
    QUORLOCK_QUORUM_UNAVAILABLE = -3,
    /// The lock was lost while in use. Another client may hold it now.
    QUORLOCK_LEASE_LOST = -4,
    /// The guard was already released or handed over, or the ticket cannot be adopted.
    QUORLOCK_NOT_HELD = -5,
    /// The call was cancelled through its canceller, by a database error, or by a failed send.
    /// Retryable.
    QUORLOCK_CANCELLED = -6,
    /// An earlier transaction has recorded the job as done, through `quorlock_guard_fence`.
    QUORLOCK_ALREADY_DONE = -7,
    /// An argument, option or handle is invalid. Nothing was sent to the nodes.
    QUORLOCK_INVALID_ARGUMENT = -10,
    /// The node list is invalid, or the servers do not meet the requirements of the options.
    QUORLOCK_INVALID_CONFIG = -11,
    /// The client was closed.
    QUORLOCK_CLOSED = -12,
    /// The handle was inherited from the parent process through `fork`. Guard functions also return
    /// this status without a fork, if your program has closed the library's file descriptors.
    QUORLOCK_FORKED = -13,
    /// A server sent an invalid reply. Retryable.
    QUORLOCK_PROTOCOL = -20,
    /// An internal error, usually a bug in Quorlock. The library remains usable.
    QUORLOCK_INTERNAL = -99,
}

impl Status {
    /// Returns the status for an engine error kind.
    pub(crate) fn of(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Contended => Status::QUORLOCK_CONTENDED,
            ErrorKind::Timeout => Status::QUORLOCK_TIMEOUT,
            ErrorKind::QuorumUnavailable => Status::QUORLOCK_QUORUM_UNAVAILABLE,
            ErrorKind::LeaseLost => Status::QUORLOCK_LEASE_LOST,
            ErrorKind::NotHeld => Status::QUORLOCK_NOT_HELD,
            ErrorKind::Cancelled => Status::QUORLOCK_CANCELLED,
            ErrorKind::AlreadyDone => Status::QUORLOCK_ALREADY_DONE,
            ErrorKind::InvalidArgument => Status::QUORLOCK_INVALID_ARGUMENT,
            ErrorKind::Config => Status::QUORLOCK_INVALID_CONFIG,
            ErrorKind::Closed => Status::QUORLOCK_CLOSED,
            ErrorKind::Forked => Status::QUORLOCK_FORKED,
            ErrorKind::Protocol => Status::QUORLOCK_PROTOCOL,
            // `ErrorKind` is non-exhaustive. A test in `status_info.rs` fails if a new kind is missing here.
            _ => Status::QUORLOCK_INTERNAL,
        }
    }
}
