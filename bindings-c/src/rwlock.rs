//! The blocking C functions of the read/write lock, which has either many readers or one writer.

use std::ffi::c_char;

use engine::ModeLock;

use crate::boundary::{boundary, boundary_or};
use crate::call_error::CallError;
use crate::client::ClientHandle;
use crate::convert::read_str;
use crate::guard::{GuardHandle, guard_of};
use crate::lock::{acquire, try_acquire};
use crate::mode::Mode;
use crate::options::AcquireOptionsGiven;
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// Returns the stable name of a `quorlock_mode`: `read`, `upgradeable` or `write`. Returns `none` for
/// any other value. The string is static and never NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_mode_name(mode: i32) -> *const c_char {
    let name = boundary_or(c"none", || match mode {
        1 => c"read",
        2 => c"upgradeable",
        3 => c"write",
        _ => c"none",
    });
    name.as_ptr()
}

/// Acquires the read/write lock `name`. Blocks like `quorlock_mutex_acquire`.
///
/// `mode` is one of:
/// - `QUORLOCK_MODE_READ`: shared with other readers.
/// - `QUORLOCK_MODE_WRITE`: exclusive.
/// - `QUORLOCK_MODE_UPGRADEABLE`: shared with readers, but limited to one such holder at a time.
///   `quorlock_guard_upgrade` turns it into a write lock.
///
/// A waiting writer blocks new readers, and those readers are served before the next writer. A
/// read/write lock is independent of a mutex with the same name.
///
/// Errors: the same as `quorlock_mutex_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rwlock_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    mode: i32,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        acquire(client, options, guard_out, |client| {
            rwlock(client, name, mode)
        })
    }
}

/// Acquires a read/write lock like `quorlock_rwlock_acquire`, but does not wait for other holders.
/// Blocks only until the nodes reply.
///
/// Returns `QUORLOCK_CONTENDED` if the lock is held in a conflicting mode, or if earlier waiters have
/// priority. The other errors are the same as for `quorlock_mutex_try_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rwlock_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    mode: i32,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            rwlock(client, name, mode)
        })
    }
}

/// Converts the C arguments to the engine's read/write lock.
///
/// # Safety
/// `name` must be NULL or a NUL-terminated string.
pub(crate) unsafe fn rwlock(
    client: &engine::Client,
    name: *const c_char,
    mode: i32,
) -> Result<ModeLock, Box<CallError>> {
    // SAFETY: this function's contract covers the pointer.
    let name = unsafe { read_str("name", name) }?;
    Ok(client.rwlock(name).in_mode(Mode::from_c(mode)?))
}

/// Gets the mode in which a read/write lock is held, or `QUORLOCK_MODE_NONE` for other lock types. Does
/// no I/O.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_mode(
    guard: *const GuardHandle,
    mode_out: *mut Mode,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("mode_out", mode_out) };
    boundary(out, |out| {
        out.set(Mode::of(guard_of(guard)?.guard.mode()));
        Ok(())
    })
}

/// Upgrades a read/write lock to write mode. The guard gets a new, larger fencing token.
///
/// - An upgradeable guard blocks for up to `wait_ms` until all readers have released the lock. New
///   readers must wait meanwhile.
/// - A guard in read mode makes only one attempt, because two readers that both wait to upgrade
///   would block each other forever.
/// - If the guard is already in write mode, the call does nothing.
///
/// Only `wait_ms` and `canceller` are used from `options`, which may be NULL.
///
/// After an error the guard keeps its previous mode, unless the lock was lost. Errors:
/// - `QUORLOCK_TIMEOUT`: other readers still held the lock after `wait_ms`.
/// - `QUORLOCK_CONTENDED`: other readers hold the lock, and the call does not wait.
/// - `QUORLOCK_INVALID_ARGUMENT`: the lock is not a read/write lock, or guards from
///   `quorlock_guard_reenter` also hold it.
/// - `QUORLOCK_CANCELLED`, `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_CLOSED`.
/// - The errors of `quorlock_guard_check`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_upgrade(
    guard: *const GuardHandle,
    options: *const AcquireOptionsGiven,
) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        // The closure drops the entry once the call has started, so that freeing the guard during the wait
        // still releases the lock.
        wait_or_cancel(canceller, move || entry.guard.start_upgrade(options))
    })
}

/// Downgrades a read/write lock to read mode, which admits other readers. The lock's expiry time
/// and fencing token do not change. Blocks only until a renewal that is in progress has finished.
///
/// Errors:
/// - `QUORLOCK_INVALID_ARGUMENT`: the lock is not a read/write lock, or guards from
///   `quorlock_guard_reenter` also hold it.
/// - The errors of `quorlock_guard_check`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_downgrade(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        wait(|| entry.guard.start_downgrade())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mode_round_trips_and_has_its_name() {
        for name in engine::Mode::NAMES {
            let mode = (1..=3)
                .map(|number| (number, Mode::from_c(number).expect("a mode")))
                .find(|(_, mode)| mode.name() == *name);
            let (number, mode) = mode.expect("every mode is one of C's");
            assert_eq!(Mode::of(Some(mode)) as i32, number);
            // SAFETY: the function returns a static string, never NULL.
            let c_name = unsafe { std::ffi::CStr::from_ptr(quorlock_mode_name(number)) };
            assert_eq!(c_name.to_str(), Ok(*name));
        }
        for number in [i32::MIN, -1, 0, 4] {
            assert!(Mode::from_c(number).is_err());
        }
    }
}
