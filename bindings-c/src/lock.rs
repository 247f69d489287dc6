//! The shared implementation of the blocking `_acquire` and `_try_acquire` functions of all lock types.

use engine::{Guard, Lock};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::guard::{GuardHandle, guard_handle};
use crate::options::{AcquireOptionsGiven, Given};
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::wait_or_cancel;

/// Implements `quorlock_*_acquire` for the lock that `make_lock` returns.
///
/// # Safety
/// `options` must be NULL or a struct that is as large as its `size` member. `guard_out` must be NULL
/// or valid for writing.
pub(crate) unsafe fn acquire<K>(
    client: *const ClientHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
    make_lock: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<CallError>>,
) -> Status {
    let call = |lock: &Lock<K>, (options, canceller): Given| {
        wait_or_cancel(canceller, || lock.start_acquire(options))
    };
    // SAFETY: the called function has the same contract as this one.
    unsafe { acquire_with(client, options, guard_out, make_lock, ("acquire", call)) }
}

/// Implements `quorlock_*_try_acquire` for the lock that `make_lock` returns. The engine returns `None`
/// if the lock is held, which becomes `QUORLOCK_CONTENDED`.
///
/// # Safety
/// Same as [`acquire`].
pub(crate) unsafe fn try_acquire<K>(
    client: *const ClientHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
    make_lock: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<CallError>>,
) -> Status {
    let call = |lock: &Lock<K>, (options, canceller): Given| {
        let guard = wait_or_cancel(canceller, || lock.start_try_acquire(options))?;
        guard.ok_or_else(CallError::contended)
    };
    // SAFETY: the called function has the same contract as this one.
    unsafe { acquire_with(client, options, guard_out, make_lock, ("try_acquire", call)) }
}

/// Reads the arguments, acquires the lock with `call`, and writes a new guard handle to `guard_out`.
/// Errors name `operation` and the lock.
///
/// # Safety
/// Same as [`acquire`].
unsafe fn acquire_with<K>(
    client: *const ClientHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
    make_lock: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<CallError>>,
    (operation, call): (
        &str,
        impl FnOnce(&Lock<K>, Given) -> Result<Guard, Box<CallError>>,
    ),
) -> Status {
    // SAFETY: this function's contract covers the pointer.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let lock = make_lock(&client)?;
        // SAFETY: this function's contract covers `options`.
        let options = unsafe { AcquireOptionsGiven::read(options) }?;
        let guard =
            call(&lock, options).map_err(|error| error.with_subject(operation, lock.name()))?;
        out.set(guard_handle(guard, Some(client))?);
        Ok(())
    })
}
