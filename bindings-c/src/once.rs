//! The C functions for run-once jobs, and for ending a job's guard with success or failure.
//!
//! A run-once job is a mutex plus a completion record on the nodes. `quorlock_guard_complete` and
//! `quorlock_guard_abandon` also apply to locks that were adopted from a ticket (see `ticket.rs`).

use std::ffi::c_char;

use engine::{AcquireOptions, Once, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::guard::{GuardHandle, guard_handle, owned_guard_of};
use crate::options::AcquireOptionsGiven;
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// Starts the job `name`, unless any process has completed it within the last `retention_ms` (1 second
/// to 366 days). If another caller is running the job, blocks for up to `wait_ms`.
///
/// On `QUORLOCK_OK`, `guard_out` receives a guard if you should run the job, or NULL if the job is
/// already done. After the work, call `quorlock_guard_complete`. If the guard is abandoned, freed or
/// lost, or the process crashes, the next caller runs the job.
///
/// ```c
/// quorlock_guard *guard;
/// if (quorlock_once_begin(client, "report:42", 3600000, NULL, &guard) == QUORLOCK_OK && guard) {
///     // Do the work.
///     quorlock_guard_complete(guard);
///     quorlock_guard_free(guard);
/// }
/// ```
///
/// The job runs under the mutex `name`. To pass the job to a worker, use `quorlock_once_publish`.
///
/// A server without persistence loses its completion records when it restarts. After restarting one
/// such server, wait `retention_ms` before you restart the next.
///
/// Errors: the same as `quorlock_mutex_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_begin(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        // SAFETY: the caller guarantees that `name` and `options` are each NULL or valid.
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

/// Gets whether the job `name` is recorded as done. Blocks until the nodes reply.
///
/// Another caller may start the job right after this returns, so use `quorlock_once_begin` to decide
/// whether to run it.
///
/// Errors: `QUORLOCK_QUORUM_UNAVAILABLE` if too few nodes responded, `QUORLOCK_INVALID_ARGUMENT`,
/// `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_is_done(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    done_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("done_out", done_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let once = unsafe { once(client, name, retention_ms) }?;
        out.set(wait(|| once.start_is_done())?);
        Ok(())
    })
}

/// Removes the completion record of the job `name`, so that the job can be published and run again.
/// Holds the job's lock, and blocks until every node has confirmed the removal.
///
/// On `QUORLOCK_OK`, `done_out` receives true if the job was done and its record was removed, or false
/// if there was no record. Pass the job's usual `retention_ms`.
///
/// This function changes neither your database nor a payment provider's idempotency key. See "Run a
/// job again" in docs/concepts/lock-types.md.
///
/// Errors:
/// - `QUORLOCK_CONTENDED`: the job is being sent, queued or running.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: a node did not confirm the removal. The error names that node. Call
///   this function again when the node is available.
/// - `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_forget(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    done_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("done_out", done_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let once = unsafe { once(client, name, retention_ms) }?;
        out.set(wait(|| once.start_forget(AcquireOptions::new()))?);
        Ok(())
    })
}

/// Converts the C arguments to the engine's run-once job.
///
/// # Safety
/// `name` must be NULL or a NUL-terminated string.
pub(crate) unsafe fn once(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
) -> Result<Once, Box<CallError>> {
    let entry = client_of(client)?;
    // SAFETY: this function's contract covers the pointer.
    let name = unsafe { read_str("name", name) }?;
    let retention = span_from_ms("once.retention_ms", retention_ms as f64)?;
    Ok(entry.client.once(name, retention))
}

/// Releases the lock and records its job as done. Returns an error unless a majority of nodes confirms
/// that. Use it for a guard from `quorlock_once_begin`, `quorlock_schedule_begin` or
/// `quorlock_client_adopt`.
///
/// Blocks for up to `node_timeout_ms`. For a run-once job, if too few nodes respond, this call
/// keeps waiting for them until the lock's TTL has passed.
///
/// If the lock has other guards (`quorlock_guard_reenter`), nothing is recorded yet. The job is
/// recorded as done if the last remaining guard is completed, or is released after the first guard was
/// completed.
///
/// Errors:
/// - `QUORLOCK_LEASE_LOST`: the lock was lost first. The job is not marked as done, and may run again.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes confirmed in time, so the job may run again. The
///   library keeps retrying in the background.
/// - `QUORLOCK_NOT_HELD`, `QUORLOCK_FORKED`: as for `quorlock_guard_release`.
///
/// Ownership: you must still free the guard with `quorlock_guard_free`. Threads: you can call this
/// function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_complete(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let entry = owned_guard_of(guard)?;
        wait(|| entry.guard.start_complete())
    })
}

/// Releases the lock without marking its job as done. Call it after failed work, so that a run-once job
/// or a redelivered ticket can run again. For a schedule, call it on shutdown, so that another replica
/// takes over. Does nothing if the lock was already released.
///
/// Blocks for up to `node_timeout_ms`, so the process can exit right afterwards. Inside a callback it
/// returns immediately and releases the lock in the background.
///
/// Returns `QUORLOCK_FORKED` if the guard was inherited from the parent process.
///
/// Ownership: you must still free the guard with `quorlock_guard_free`. Threads: you can call this
/// function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_abandon(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let abandoning = owned_guard_of(guard)?.guard.start_abandon();
        if ensure_may_block().is_ok() {
            abandoning.wait()?;
        }
        Ok(())
    })
}
