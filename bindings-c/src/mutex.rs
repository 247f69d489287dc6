//! The blocking C functions that acquire an exclusive lock on one resource or on several together.

use std::ffi::c_char;

use crate::client::ClientHandle;
use crate::convert::{read_str, read_str_array};
use crate::guard::GuardHandle;
use crate::lock::{acquire, try_acquire};
use crate::options::AcquireOptionsGiven;
use crate::status::Status;

/// Acquires the exclusive lock `name`. If the lock is held, blocks for up to `wait_ms` (default: 30
/// seconds). Waiters from all processes are served in order of arrival.
///
/// Pass NULL as `options` to use the client's settings.
///
/// ```c
/// quorlock_acquire_options options = QUORLOCK_ACQUIRE_OPTIONS_INIT;
/// options.wait_ms = 5000;
/// quorlock_guard *guard;
/// if (quorlock_mutex_acquire(client, "invoice:42", &options, &guard) == QUORLOCK_OK) {
///     // Do the work. Call quorlock_guard_check(guard) before each step.
///     quorlock_guard_release(guard, NULL);
///     quorlock_guard_free(guard);
/// }
/// ```
///
/// A failed call leaves no lock behind. Errors:
/// - `QUORLOCK_TIMEOUT`: the lock was still held after `wait_ms`.
/// - `QUORLOCK_CONTENDED`: the lock is held and `wait_ms` is 0.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes responded.
/// - `QUORLOCK_CANCELLED`: the canceller in `options` was cancelled.
/// - `QUORLOCK_CLOSED`: the client is closed.
/// - `QUORLOCK_INVALID_ARGUMENT`: the name or an option is invalid.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_mutex_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        acquire(client, options, guard_out, |client| {
            Ok(client.mutex(read_str("name", name)?))
        })
    }
}

/// Acquires the exclusive lock `name` if it is free, without waiting for another holder. Blocks only
/// until the nodes reply.
///
/// Returns `QUORLOCK_CONTENDED` if the lock is held. The other errors are the same as for
/// `quorlock_mutex_acquire`, except that `QUORLOCK_TIMEOUT` does not occur.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_mutex_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            Ok(client.mutex(read_str("name", name)?))
        })
    }
}

/// Acquires the mutexes of several resources together: either all of them or none. Blocks like
/// `quorlock_mutex_acquire`.
///
/// `names` is an array of `name_count` names: 1 to 64, not counting repeats. Each name is the same lock
/// as in `quorlock_mutex_acquire`. A waiting call holds none of the locks, so the order of the names
/// cannot cause a deadlock. One guard and one fencing token cover all the resources.
///
/// Errors: the same as `quorlock_mutex_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_multi_acquire(
    client: *const ClientHandle,
    names: *const *const c_char,
    name_count: usize,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller passes NULL or valid pointers, and `names` has `name_count` elements.
    unsafe {
        acquire(client, options, guard_out, |client| {
            Ok(client.multi(read_str_array("names", names, name_count)?))
        })
    }
}

/// Acquires several mutexes like `quorlock_multi_acquire`, but does not wait for other holders. Blocks
/// only until the nodes reply.
///
/// Returns `QUORLOCK_CONTENDED` if any of the locks is held. The other errors are the same as for
/// `quorlock_mutex_try_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_multi_try_acquire(
    client: *const ClientHandle,
    names: *const *const c_char,
    name_count: usize,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller passes NULL or valid pointers, and `names` has `name_count` elements.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            Ok(client.multi(read_str_array("names", names, name_count)?))
        })
    }
}
