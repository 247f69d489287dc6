//! Taking a lock of any kind: the same two calls for all of them.

use engine::{Guard, Lock};

use crate::acquire_options::{AcquireOptionsGiven, Given};
use crate::boundary::boundary;
use crate::client::{ClientHandle, client_of};
use crate::guard::{GuardHandle, hold};
use crate::outs::Out;
use crate::report::Report;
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
    describe: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<Report>>,
) -> Status {
    let call = |lock: &Lock<K>, (options, canceller): Given| {
        wait_or_cancel(canceller, || lock.start_acquire(options))
    };
    // SAFETY: the caller's promises, handed on.
    unsafe { take(client, options, guard_out, describe, ("acquire", call)) }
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
    describe: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<Report>>,
) -> Status {
    let call = |lock: &Lock<K>, (options, canceller): Given| {
        let guard = wait_or_cancel(canceller, || lock.start_try_acquire(options))?;
        guard.ok_or_else(Report::contended)
    };
    // SAFETY: the caller's promises, handed on.
    unsafe { take(client, options, guard_out, describe, ("try_acquire", call)) }
}

/// Gives C the guard that `call` gets of the lock.
///
/// # Safety
/// As [`acquire`].
unsafe fn take<K>(
    client: *const ClientHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
    describe: impl FnOnce(&engine::Client) -> Result<Lock<K>, Box<Report>>,
    (operation, call): (
        &str,
        impl FnOnce(&Lock<K>, Given) -> Result<Guard, Box<Report>>,
    ),
) -> Status {
    // SAFETY: the caller's promise, handed on.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let lock = describe(&client)?;
        // SAFETY: as above.
        let options = unsafe { AcquireOptionsGiven::read(options) }?;
        let guard = call(&lock, options).map_err(|report| report.about(operation, lock.name()))?;
        out.set(hold(guard, Some(client))?);
        Ok(())
    })
}
