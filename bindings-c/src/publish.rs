//! The C functions that publish a job together with its lock.
//!
//! The engine offers a ticket, the program's callback sends it, and the engine then confirms or abandons the job.

use std::ffi::{c_char, c_void};

use engine::{ErrorKind, Guard, Pending, PublishOptions, Ticket};

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::guard::{GuardHandle, guard_of};
use crate::once::once;
use crate::options::{AcquireOptionsGiven, optional_span};
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::wait_or_cancel;

/// The type of a callback for `quorlock_mutex_publish`, `quorlock_once_publish` and
/// `quorlock_guard_publish`. It puts a job that contains `ticket` into your queue. Return true only
/// after the queue has the job. Return false if the send failed, or if its outcome is unknown.
///
/// `ticket` is an encoded ticket, which the worker passes to `quorlock_client_handle`. The string is
/// valid until the callback returns. Do not log it: any client that has it can take over the lock.
///
/// The callback runs at most once, on the calling thread. It may block, and may call any Quorlock
/// function. It must not throw or `longjmp`.
pub type SendCallback =
    Option<unsafe extern "C" fn(ticket: *const c_char, user_data: *mut c_void) -> bool>;

/// Acquires the mutex `name`, and passes it to a job that `send` puts into your queue. The worker
/// takes the lock over with `quorlock_client_handle`, possibly before `send` has returned.
///
/// On `QUORLOCK_OK`, `published_out` is true if the job was sent. It is false if the job is a
/// duplicate, because a queued job, a running job or another holder has the lock. `send` is then not
/// called. To also reject work that is already done, use `quorlock_once_publish`.
///
/// ```c
/// bool published;
/// if (quorlock_mutex_publish(client, "charge:42", 600000, NULL, send_job, &job, &published) !=
///     QUORLOCK_OK) {
///     // The job may not be queued. Publish it again later.
/// } else if (!published) {
///     // The job is a duplicate.
/// }
/// ```
///
/// `ticket_ttl_ms` is how long the job keeps its lock while it waits for a worker (10 ms to 24 hours).
/// Include any delay of the job. A value below the lock's TTL selects the lock's TTL. `QUORLOCK_UNSET`
/// selects 10 minutes, and twice as long each time a ticket expires in the queue (see the client's
/// `ticket_ttl_max_ms`). The lock gets this TTL only after `send` has succeeded. If the process dies
/// earlier, the lock expires after its ordinary TTL.
///
/// If another publisher is still sending, this call blocks for up to `wait_ms`, and at least for
/// `node_timeout_ms`. It publishes the job if that send fails or its process dies. `options` may be
/// NULL.
///
/// An error never means that the job is a duplicate. Errors:
/// - `QUORLOCK_TIMEOUT`: another publisher had not sent its job after `wait_ms`.
/// - `QUORLOCK_CONTENDED`: another publisher has not sent its job yet, and `wait_ms` is 0.
/// - `QUORLOCK_CANCELLED`: `send` returned false, and the lock was released. The call also returns
///   this status if the canceller in `options` was cancelled before `send` was called.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_CLOSED`, `QUORLOCK_INVALID_ARGUMENT`.
///
/// The call does not fail after `send` has succeeded. If too few nodes then extend the lock, the client
/// emits a `failed` event, and the worker may have to acquire the lock again with `relock`.
///
/// Threads: you can call this function from any thread. It has no `_async` variant.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_mutex_publish(
    client: *const ClientHandle,
    name: *const c_char,
    ticket_ttl_ms: u64,
    options: *const AcquireOptionsGiven,
    send: SendCallback,
    user_data: *mut c_void,
    published_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("published_out", published_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let mutex = client.mutex(unsafe { read_str("name", name) }?);
        // SAFETY: the caller guarantees that `send` accepts `user_data`.
        let job = unsafe { Job::new(ticket_ttl_ms, send, user_data) }?;
        let start = |options| mutex.start_publish(options);
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
        out.set(unsafe { job.acquire_and_send(mutex.name(), options, start) }?);
        Ok(())
    })
}

/// Publishes the run-once job `name` like `quorlock_mutex_publish`. `published_out` is also false if
/// the job was completed within the last `retention_ms` (1 second to 366 days).
///
/// The worker passes the ticket to `quorlock_client_handle`. After the work has succeeded, the job is
/// neither published nor run again for `retention_ms`, even if a ticket expired and a second job was
/// published. If the work fails, the job can be published again.
///
/// A worker that adopts an expired ticket with `relock` takes the lock from a queued job of the same
/// name. The lock is not renewed during `send`, so a send that hangs blocks other publishers for only one
/// TTL. If a mutex has the job's name, the call waits for it.
///
/// Errors: the same as `quorlock_mutex_publish`.
///
/// Threads: you can call this function from any thread. It has no `_async` variant.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_publish(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    ticket_ttl_ms: u64,
    options: *const AcquireOptionsGiven,
    send: SendCallback,
    user_data: *mut c_void,
    published_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("published_out", published_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let once = unsafe { once(client, name, retention_ms) }?;
        // SAFETY: the caller guarantees that `send` accepts `user_data`.
        let job = unsafe { Job::new(ticket_ttl_ms, send, user_data) }?;
        let start = |options| once.start_publish(options);
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
        out.set(unsafe { job.acquire_and_send(once.name(), options, start) }?);
        Ok(())
    })
}

/// Passes a held lock to a job that `send` puts into your queue. The guard no longer holds the lock
/// once `send` is called. See `quorlock_mutex_publish` for `ticket_ttl_ms`, which defaults to 10
/// minutes for a run-once job.
///
/// A worker uses this function to retry its job, or to pass the lock to a following job. The previous
/// ticket stays usable until `send` has succeeded, so a redelivery can still run its job. A run-once
/// lock has only one completion, so the first job that completes makes all others skip.
///
/// For a new job, prefer `quorlock_mutex_publish` or `quorlock_once_publish`. Other publishers cannot
/// detect that this guard is publishing, so they report a duplicate even if `send` fails later.
///
/// Errors:
/// - `QUORLOCK_CANCELLED`: `send` returned false. The lock was released without marking its job as
///   done.
/// - `QUORLOCK_INVALID_ARGUMENT`: `ticket_ttl_ms` is out of range, or the lock was re-entered or belongs
///   to a schedule or an election. The guard still holds the lock.
/// - The errors of `quorlock_guard_check`.
///
/// Ownership: you must still free the guard with `quorlock_guard_free`. Threads: you can call this
/// function from any thread. It has no `_async` variant.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_publish(
    guard: *const GuardHandle,
    ticket_ttl_ms: u64,
    send: SendCallback,
    user_data: *mut c_void,
) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        // SAFETY: the caller guarantees that `send` accepts `user_data`.
        let job = unsafe { Job::new(ticket_ttl_ms, send, user_data) }?;
        ensure_may_block()?;
        let ticket = entry.guard.offer_ticket(&job.options)?;
        job.send(&entry.guard, &ticket)
    })
}

/// The arguments that all publishing functions share.
struct Job {
    options: PublishOptions,
    send: unsafe extern "C" fn(*const c_char, *mut c_void) -> bool,
    user_data: *mut c_void,
}

impl Job {
    /// # Safety
    /// `send` must be NULL, or safe to call with `user_data` while the result exists.
    unsafe fn new(
        ticket_ttl_ms: u64,
        send: SendCallback,
        user_data: *mut c_void,
    ) -> Result<Self, Box<CallError>> {
        let send = send.ok_or_else(|| CallError::invalid_argument("send", "must not be NULL"))?;
        let options = match optional_span("detach.ttl_ms", ticket_ttl_ms)? {
            Some(ttl) => PublishOptions::new().ticket_ttl(ttl),
            None => PublishOptions::new(),
        };
        Ok(Job {
            options,
            send,
            user_data,
        })
    }

    /// Acquires the lock `name` with `start`, and sends the job. Returns false for a duplicate.
    ///
    /// # Safety
    /// `options` must be NULL or a struct that is as large as its `size` member.
    unsafe fn acquire_and_send(
        &self,
        name: &str,
        options: *const AcquireOptionsGiven,
        start: impl FnOnce(PublishOptions) -> Pending<Option<Guard>>,
    ) -> Result<bool, Box<CallError>> {
        // SAFETY: this function's contract covers `options`.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        let acquired = wait_or_cancel(canceller, || start(self.options.clone().acquire(options)));
        let Some(guard) = acquired.map_err(|error| error.with_subject("publish", name))? else {
            return Ok(false);
        };
        // The guard has offered a ticket, unless it is stale as in a forked child.
        let ticket = guard.offered_ticket().ok_or_else(CallError::forked)?;
        self.send(&guard, &ticket).map(|()| true)
    }

    /// Passes the ticket that `guard` has offered to the callback, and then confirms or abandons the job.
    fn send(&self, guard: &Guard, ticket: &Ticket) -> Result<(), Box<CallError>> {
        let text = to_c_string(&ticket.encode());
        // SAFETY: the contract of `Job::new` covers the callback and its data.
        if unsafe { (self.send)(text.as_ptr(), self.user_data) } {
            // The engine emits an event if this fails. An error would make the caller send the job again.
            let _ = guard.start_confirm_sent().wait();
            return Ok(());
        }
        let _ = guard.start_abandon().wait();
        let message = "send returned false, so the lock was released. Publish the job again";
        Err(CallError::new(ErrorKind::Cancelled, message).with_subject("publish", guard.resource()))
    }
}
