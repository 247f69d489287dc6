//! The mutex: one holder at a time, over all processes that use the same nodes and name.

use std::ffi::c_char;

use crate::client::ClientHandle;
use crate::convert::{read_str, read_str_array};
use crate::guard::GuardHandle;
use crate::lock::{acquire, try_acquire};
use crate::options::AcquireOptionsGiven;
use crate::status::Status;

/// Takes the lock `name`, waiting for it: first in, first out over all processes. Waits for
/// `wait_ms` at most.
///
/// `QUORLOCK_TIMEOUT` where somebody else has it for all the wait (`QUORLOCK_CONTENDED` where the
/// wait is 0), `QUORLOCK_QUORUM_UNAVAILABLE` where too few nodes answered, `QUORLOCK_CANCELLED`,
/// `QUORLOCK_CLOSED`, `QUORLOCK_INVALID_ARGUMENT`. After any of them no lock is left behind.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_mutex_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        acquire(client, options, guard_out, |client| {
            Ok(client.mutex(read_str("name", name)?))
        })
    }
}

/// Takes the lock `name` if it can be had at once; `QUORLOCK_CONTENDED` where somebody else has it.
/// Waits for the nodes' answers only.
///
/// Other statuses as `quorlock_mutex_acquire`, without `QUORLOCK_TIMEOUT`. Ownership: free the
/// guard with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_mutex_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            Ok(client.mutex(read_str("name", name)?))
        })
    }
}

/// Takes the locks of all `name_count` names as one, or none of them, waiting for them; 1 to 64 names,
/// none twice, in any order. Each is the lock that `quorlock_mutex_acquire` of its name takes.
/// Whoever waits holds nothing meanwhile, so callers that name the same resources in different orders
/// never block each other. One guard, one renewal and one fencing token stand for all.
///
/// Waits, and returns, as `quorlock_mutex_acquire`. Ownership: free the guard with
/// `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_multi_acquire(
    client: *const ClientHandle,
    names: *const *const c_char,
    name_count: usize,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good, and `name_count` names.
    unsafe {
        acquire(client, options, guard_out, |client| {
            Ok(client.multi(read_str_array("names", names, name_count)?))
        })
    }
}

/// Takes all of them if they can be had at once; `QUORLOCK_CONTENDED` where somebody else has one.
/// Waits for the nodes' answers only.
///
/// Other statuses as `quorlock_multi_acquire`, without `QUORLOCK_TIMEOUT`. Ownership: free the guard
/// with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_multi_try_acquire(
    client: *const ClientHandle,
    names: *const *const c_char,
    name_count: usize,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good, and `name_count` names.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            Ok(client.multi(read_str_array("names", names, name_count)?))
        })
    }
}
