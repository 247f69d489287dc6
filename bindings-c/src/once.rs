//! Jobs that are done once, and saying that work is done or is not.

use std::ffi::c_char;

use engine::{Once, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::guard::{GuardHandle, guard_handle, guard_of};
use crate::options::AcquireOptionsGiven;
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// Begins the job `name`, which is to be done once: within `retention_ms` after it was done (1 s to
/// 366 days) nobody begins it again. Somebody else who is at it is waited for, for `wait_ms` at most.
///
/// `QUORLOCK_OK` with a guard where it is to be done here, and with NULL in its place where it is done
/// already. End the guard by what became of the work: `quorlock_guard_complete` says that it is done;
/// `quorlock_guard_abandon`, freeing it, losing it and dying give the job to whoever comes next. The
/// job is done under the mutex of its name. Its guard cannot be handed over. Servers that keep nothing
/// on disk forget what was done when they restart: with those, let `retention_ms` pass between two
/// restarts.
///
/// Errors as `quorlock_mutex_acquire`. Ownership: free the guard with `quorlock_guard_free`.
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_begin(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promises: NULL or a string, NULL or a struct of the size it says.
        let (once, options) = unsafe {
            let once = once(client, name, retention_ms)?;
            (once, AcquireOptionsGiven::read(options)?)
        };
        let (options, canceller) = options;
        let client = client_of(client)?.client.clone();
        if let Some(guard) = wait_or_cancel(canceller, || once.start_begin(options))? {
            out.set(guard_handle(guard, Some(client))?);
        }
        Ok(())
    })
}

/// Whether the job `name` is done. Somebody may begin it between the answer and what you do with it:
/// only `quorlock_once_begin` excludes that. Waits for the nodes' answers only.
///
/// `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_is_done(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    done_out: *mut bool,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("done_out", done_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promise: NULL or a string.
        let once = unsafe { once(client, name, retention_ms) }?;
        out.set(wait(|| once.start_is_done())?);
        Ok(())
    })
}

/// The job that C describes.
///
/// # Safety
/// `name` is NULL or a string.
pub(crate) unsafe fn once(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
) -> Result<Once, Box<CallError>> {
    let entry = client_of(client)?;
    // SAFETY: the caller's promise, handed on.
    let name = unsafe { read_str("name", name) }?;
    let retention = span_from_ms("once.retention_ms", retention_ms as f64)?;
    Ok(entry.client.once(name, retention))
}

/// Gives the lock back and makes sure that it counts: for a job that is to be done once, or that came
/// by a ticket. Like `quorlock_guard_release`, but an error where a majority of the nodes was not told
/// that the work is done, so that it may be done again. Waits for one node timeout at most; where too few
/// nodes answer, a job that is to be done once waits for them for as long as the lock would have been held
/// without renewal, which is its ttl at most.
/// Where other guards of the lock are left, nobody is told yet, and the last one's word counts.
///
/// `QUORLOCK_LEASE_LOST` where the lease was gone before: the work does not count as done;
/// `QUORLOCK_QUORUM_UNAVAILABLE` where too few nodes confirmed in time (they are being told further),
/// `QUORLOCK_NOT_HELD`, `QUORLOCK_FORKED`.
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_complete(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        wait(|| entry.guard.start_complete())
    })
}

/// Gives the lock back without saying that the work is done, as freeing the guard does: a job that is to
/// be done once is not, and the ticket that a job came with is not used up, so that a redelivery may go
/// on. For work that failed. Waits for one node timeout at most, so that the process may end right after;
/// in a callback it goes on in the background. Does nothing where the lock was released before.
///
/// `QUORLOCK_FORKED`. Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_abandon(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let abandoning = guard_of(guard)?.guard.start_abandon();
        if ensure_may_block().is_ok() {
            abandoning.wait()?;
        }
        Ok(())
    })
}
