//! The C function that handles one delivery of a job that carries a ticket.
//!
//! The engine acquires the job's lock, the program's callback does the work, and the engine then ends the job.

use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::Ordering::Relaxed;

use engine::{ErrorKind, Ticket};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::guard::{GuardHandle, lend_guard};
use crate::options::AcquireOptionsGiven;
use crate::out_params::Out;
use crate::status::Status;
use crate::status_info::kind_of;
use crate::wait::wait_or_cancel;

/// A `quorlock_status` that the program returns. It is not a [`Status`], because it can be any number.
pub type ReturnedStatus = c_int;

/// The type of a callback for `quorlock_client_handle`. It does a job's work while `guard` holds the
/// job's lock, and returns one of these values:
///
/// - `QUORLOCK_OK`: the work has succeeded.
/// - `QUORLOCK_ALREADY_DONE` from `quorlock_guard_fence`, if its job ID is the name of the job's run-once
///   lock: an earlier transaction did the whole job, so the job is completed too. With any other ID, the
///   job fails, because it may have more work. Skip that transaction and continue instead.
/// - Any other value: the work has failed. Use `QUORLOCK_CANCELLED` for your program's own errors.
///
/// `guard` is valid until the callback returns, and you do not need to free it. The result decides how
/// the job ends, so releasing, completing or abandoning `guard` returns `QUORLOCK_INVALID_ARGUMENT`.
/// Freeing `guard` invalidates the handle and stops its loss callbacks, but keeps the lock.
///
/// The callback runs at most once, on the calling thread. It may block, and may call any Quorlock
/// function. It must not throw or `longjmp`. Losing the lock does not interrupt the callback, so call
/// `quorlock_guard_check` before each step that needs the lock.
pub type WorkCallback = Option<
    unsafe extern "C" fn(guard: *const GuardHandle, user_data: *mut c_void) -> ReturnedStatus,
>;

/// Runs `work` under the lock of a job's encoded `ticket`, and records the job as done if `work`
/// succeeds. Does not call `work` if the job is already done.
///
/// **Acknowledge the message if this call returns `QUORLOCK_OK`. After any other status, have the
/// message redelivered.**
///
/// ```c
/// if (quorlock_client_handle(client, job->ticket, NULL, pay, job, NULL) == QUORLOCK_OK) {
///     acknowledge(job);
/// } else {
///     redeliver_later(job);
/// }
/// ```
///
/// If the ticket has expired, the call acquires its lock again. It does not wait for a held lock, unless
/// `options` sets `wait_ms`. It never waits for the worker that has adopted this ticket, even if that
/// worker has died. If `work` fails, the lock is released so that the next delivery can run the job.
/// `options` may be NULL.
///
/// `work` must commit its changes before it returns. If too few nodes confirm that the job is done, the
/// call still returns `QUORLOCK_OK`, and the client keeps sending the record. Close the client before you
/// free it, or that record can be lost.
///
/// If your queue redelivers a failed run-once job, set `keep_queued_ms` in `options`. Otherwise a periodic
/// publisher adds a copy after each failure.
///
/// `ran_out` may be NULL. It is set to true if `work` was called, even if the call then fails.
///
/// The nodes remember a completed job from `quorlock_mutex_publish` for the client's
/// `ticket_retention_ms` (default: 1 hour). If your queue can redeliver a message later, raise that
/// option in the worker.
///
/// Errors:
/// - The status that `work` returned, or `QUORLOCK_CANCELLED` if that value is not a status. If the last
///   failed Quorlock call in `work` had the same status, the last error keeps that call's details.
/// - `QUORLOCK_CONTENDED`, or `QUORLOCK_TIMEOUT` after `wait_ms`: another worker or job holds the lock.
/// - `QUORLOCK_LEASE_LOST`: the lock was known to be lost before `work` returned. A loss that only the
///   release finds is not an error.
/// - `QUORLOCK_INVALID_ARGUMENT`: `ticket` or an option is invalid, or `relock` is 0. A redelivery can
///   succeed only if the error's `ticket_state` is `newer`.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_INVALID_CONFIG`, `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`:
///   the lock could not be acquired.
///
/// Threads: you can call this function from any thread. It has no `_async` variant.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_handle(
    client: *const ClientHandle,
    ticket: *const c_char,
    options: *const AcquireOptionsGiven,
    work: WorkCallback,
    user_data: *mut c_void,
    ran_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::optional("ran_out", ran_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let ticket = Ticket::decode(unsafe { read_str("ticket", ticket) }?)?;
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        let work = work.ok_or_else(|| CallError::invalid_argument("work", "must not be NULL"))?;
        let started = wait_or_cancel(canceller, || client.start_job(&ticket, options));
        let Some(guard) =
            started.map_err(|error| error.with_subject("handle", ticket.resource()))?
        else {
            return Ok(());
        };
        guard.begin_blocking_work();
        let earlier_error = CallError::take_last();
        // SAFETY: the caller guarantees that `work` accepts `user_data`.
        let (entry, status) = lend_guard(guard, client, |guard| unsafe { work(guard, user_data) })?;
        out.set(true);
        let is_repeated = (entry.is_job_repeated.as_ref()).is_some_and(|flag| flag.load(Relaxed));
        let has_succeeded = status == Status::QUORLOCK_OK as c_int
            || status == Status::QUORLOCK_ALREADY_DONE as c_int && is_repeated;
        let ended = entry.guard.start_end_job(has_succeeded).wait();
        let work_error = CallError::take_last();
        if !has_succeeded {
            let cause = work_error.filter(|error| error.status as c_int == status);
            let error = cause.unwrap_or_else(|| failed_work(status));
            return Err(error.with_subject("handle", ticket.resource()));
        }
        // A successful call does not clear the last error.
        work_error.or(earlier_error).map(CallError::set_last);
        Ok(ended?)
    })
}

/// Returns the error for work that has failed with `status`.
fn failed_work(status: ReturnedStatus) -> Box<CallError> {
    let kind = kind_of(status);
    let name = kind.map_or_else(|| status.to_string(), |kind| kind.code().to_owned());
    let message = format!(
        "work returned {name}, so the job was not recorded as done. Have the message redelivered"
    );
    CallError::new(kind.unwrap_or(ErrorKind::Cancelled), &message)
}
