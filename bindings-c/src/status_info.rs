//! The C functions that return a status code's name and whether the call can be retried.

use std::ffi::{CStr, c_char};

use engine::ErrorKind;

use crate::boundary::boundary_or;

/// Returns the error kind that has this status number, if any.
pub(crate) fn kind_of(status: i32) -> Option<ErrorKind> {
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
    use crate::status::Status;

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
