//! The read/write lock: many readers, or one writer.

use std::ffi::c_char;

use engine::ModeLock;

use crate::boundary::{boundary, boundary_or};
use crate::call_error::CallError;
use crate::client::ClientHandle;
use crate::convert::read_str;
use crate::guard::{GuardHandle, guard_of};
use crate::lock::{acquire, try_acquire};
use crate::options::AcquireOptionsGiven;
use crate::out_params::{EmptyValue, Out};
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// How a read/write lock is held.
///
/// cbindgen:rename-all=QualifiedScreamingSnakeCase
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It is no read/write lock.
    None = 0,
    /// With other readers, and with one upgradeable holder.
    Read = 1,
    /// With readers, without another upgradeable holder or writer; it can wait to become a writer.
    Upgradeable = 2,
    /// With nobody else.
    Write = 3,
}

impl EmptyValue for Mode {
    const EMPTY: Self = Mode::None;
}

impl Mode {
    /// The engine's mode as C reads it.
    pub(crate) fn of(mode: Option<engine::Mode>) -> Self {
        match mode {
            None => Mode::None,
            Some(engine::Mode::Read) => Mode::Read,
            Some(engine::Mode::Upgradeable) => Mode::Upgradeable,
            Some(engine::Mode::Write) => Mode::Write,
        }
    }

    /// The engine's mode of a number that C gave.
    fn from_c(mode: i32) -> Result<engine::Mode, Box<CallError>> {
        match mode {
            1 => Ok(engine::Mode::Read),
            2 => Ok(engine::Mode::Upgradeable),
            3 => Ok(engine::Mode::Write),
            _ => {
                let message = "must be QUORLOCK_MODE_READ, _UPGRADEABLE or _WRITE";
                Err(CallError::invalid_argument("mode", message))
            }
        }
    }
}

/// A mode in one stable word: `read`, `upgradeable` or `write`; `none` for a number that is no mode.
/// Never NULL; static.
///
/// Threads: any, at any time.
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

/// Takes the read/write lock `name` in a mode, waiting for it: `QUORLOCK_MODE_READ` beside other
/// readers, `QUORLOCK_MODE_WRITE` alone, `QUORLOCK_MODE_UPGRADEABLE` beside readers with the right to
/// become the writer by `quorlock_guard_upgrade`, one holder at a time.
///
/// While a writer waits no new reader comes in, and the readers it kept out go before the next writer.
/// The read/write lock `a` and the mutex `a` have nothing to do with each other.
///
/// Waits, and returns, as `quorlock_mutex_acquire`. Ownership: free the guard with
/// `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rwlock_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    mode: i32,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        acquire(client, options, guard_out, |client| {
            rwlock(client, name, mode)
        })
    }
}

/// Takes the lock in a mode if it can be had at once; `QUORLOCK_CONTENDED` where others have it, or
/// wait for it and go first. Waits for the nodes' answers only.
///
/// Other statuses as `quorlock_rwlock_acquire`, without `QUORLOCK_TIMEOUT`. Ownership: free the guard
/// with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rwlock_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    mode: i32,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            rwlock(client, name, mode)
        })
    }
}

/// The lock that C describes.
///
/// # Safety
/// `name` is NULL or a string.
pub(crate) unsafe fn rwlock(
    client: &engine::Client,
    name: *const c_char,
    mode: i32,
) -> Result<ModeLock, Box<CallError>> {
    // SAFETY: the caller's promise, handed on.
    let name = unsafe { read_str("name", name) }?;
    Ok(client.rwlock(name).in_mode(Mode::from_c(mode)?))
}

/// How a read/write lock is held; `QUORLOCK_MODE_NONE` for every other lock. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_mode(
    guard: *const GuardHandle,
    mode_out: *mut Mode,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("mode_out", mode_out) };
    boundary(out, |out| {
        out.set(Mode::of(guard_of(guard)?.guard.mode()));
        Ok(())
    })
}

/// Makes a guard of a read/write lock the writer's, with a new, larger fencing token. Waits.
///
/// An upgradeable guard waits until the readers have left, for the options' `wait_ms` at most, and no
/// new reader comes in meanwhile; it can be given up through the options' canceller. A reader's is
/// tried once, whatever the wait: two that waited would wait for each other. The writer's stays one.
/// Of the options only these two count.
///
/// `QUORLOCK_TIMEOUT`, or `QUORLOCK_CONTENDED` where it was not to wait: others are reading.
/// `QUORLOCK_CANCELLED`, `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_LEASE_LOST`, `QUORLOCK_NOT_HELD`,
/// `QUORLOCK_CLOSED`, `QUORLOCK_FORKED`; `QUORLOCK_INVALID_ARGUMENT` where it is no read/write lock or
/// was re-entered. After an error the guard holds the lock as before, unless it was lost. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_upgrade(
    guard: *const GuardHandle,
    options: *const AcquireOptionsGiven,
) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        // SAFETY: the caller's promise: NULL or a struct of the size it says.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        // Moved in: a guard that is freed meanwhile must not live on because of this.
        wait_or_cancel(canceller, move || entry.guard.start_upgrade(options))
    })
}

/// Makes a guard of a read/write lock a reader's, at once: it keeps its validity and its fencing token,
/// and other readers come in. Waits for a renewal under way at most.
///
/// `QUORLOCK_LEASE_LOST`, `QUORLOCK_NOT_HELD`, `QUORLOCK_FORKED`; `QUORLOCK_INVALID_ARGUMENT` where it
/// is no read/write lock or was re-entered. Threads: any.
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
            // SAFETY: static and never NULL.
            let c_name = unsafe { std::ffi::CStr::from_ptr(quorlock_mode_name(number)) };
            assert_eq!(c_name.to_str(), Ok(*name));
        }
        for number in [i32::MIN, -1, 0, 4] {
            assert!(Mode::from_c(number).is_err());
        }
    }
}
