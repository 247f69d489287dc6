//! The status codes that C functions return. Their numbers and names match the engine's `ErrorKind`.

use std::ffi::{CStr, c_char};

use engine::ErrorKind;

use crate::boundary::boundary_or;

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
    /// The call was cancelled through its canceller, or by a database error. Retryable.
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
            // `ErrorKind` is non-exhaustive. A test below fails if a new kind is missing here.
            _ => Status::QUORLOCK_INTERNAL,
        }
    }
}

/// Returns the error kind that has this status number, if any.
fn kind_of(status: i32) -> Option<ErrorKind> {
    let mut kinds = ErrorKind::ALL.iter().copied();
    kinds.find(|kind| kind.number() == status)
}

/// Returns the stable name of a status, such as `QUORLOCK_TIMEOUT`. The Node.js binding uses the same
/// name as `error.code`. Returns `QUORLOCK_UNKNOWN` for an invalid value. The string is static and
/// never NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_status_name(status: i32) -> *const c_char {
    let name = boundary_or(c"QUORLOCK_UNKNOWN", || code(status));
    name.as_ptr()
}

/// Returns true if a call that failed with `status` may succeed when you retry it later.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_status_is_retryable(status: i32) -> bool {
    boundary_or(false, || {
        kind_of(status).is_some_and(ErrorKind::is_retryable)
    })
}

fn code(status: i32) -> &'static CStr {
    match status {
        0 => c"QUORLOCK_OK",
        -1 => c"QUORLOCK_CONTENDED",
        -2 => c"QUORLOCK_TIMEOUT",
        -3 => c"QUORLOCK_QUORUM_UNAVAILABLE",
        -4 => c"QUORLOCK_LEASE_LOST",
        -5 => c"QUORLOCK_NOT_HELD",
        -6 => c"QUORLOCK_CANCELLED",
        -7 => c"QUORLOCK_ALREADY_DONE",
        -10 => c"QUORLOCK_INVALID_ARGUMENT",
        -11 => c"QUORLOCK_INVALID_CONFIG",
        -12 => c"QUORLOCK_CLOSED",
        -13 => c"QUORLOCK_FORKED",
        -20 => c"QUORLOCK_PROTOCOL",
        -99 => c"QUORLOCK_INTERNAL",
        _ => c"QUORLOCK_UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_kind_has_a_status() {
        for &kind in ErrorKind::ALL {
            assert_eq!(Status::of(kind) as i32, kind.number(), "{}", kind.name());
            let name = code(kind.number()).to_str().expect("ascii");
            assert_eq!(name, kind.code());
        }
    }

    #[test]
    fn unknown_status_has_no_code() {
        for number in [1, -8, -98, i32::MIN, i32::MAX] {
            assert_eq!(code(number), c"QUORLOCK_UNKNOWN");
            assert!(!quorlock_status_is_retryable(number));
        }
    }
}
