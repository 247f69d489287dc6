//! Taking a lock of any kind: the same two calls for all of them.

use engine::{Guard, Lock};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::guard::{GuardHandle, guard_handle};
use crate::options::{AcquireOptionsGiven, Given};
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::wait_or_cancel;

/// The body of every `quorlock_…_acquire`; `describe` makes the lock.
///
/// # Safety
/// `options` is NULL or a struct of the size it says, `guard_out` NULL or valid for writing.
pub(crate) unsafe fn acquire<K>(
    client: *const ClientHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
    make_lock: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<CallError>>,
) -> Status {
    let call = |lock: &Lock<K>, (options, canceller): Given| {
        wait_or_cancel(canceller, || lock.start_acquire(options))
    };
    // SAFETY: the caller's promises, handed on.
    unsafe { acquire_with(client, options, guard_out, make_lock, ("acquire", call)) }
}

/// The body of every `quorlock_…_try_acquire`. What the engine gives as a result, that somebody else
/// has the lock, C gives as a status.
///
/// # Safety
/// As [`acquire`].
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
    // SAFETY: the caller's promises, handed on.
    unsafe { acquire_with(client, options, guard_out, make_lock, ("try_acquire", call)) }
}

/// Gives C the guard that `call` gets of the lock.
///
/// # Safety
/// As [`acquire`].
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
    // SAFETY: the caller's promise, handed on.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let lock = make_lock(&client)?;
        // SAFETY: as above.
        let options = unsafe { AcquireOptionsGiven::read(options) }?;
        let guard =
            call(&lock, options).map_err(|error| error.with_subject(operation, lock.name()))?;
        out.set(guard_handle(guard, Some(client))?);
        Ok(())
    })
}
