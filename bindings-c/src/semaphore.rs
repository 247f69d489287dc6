//! The blocking C functions of the semaphore, a lock with a limited number of permits.
//!
//! Each permit is a numbered slot that has one holder at a time.

use std::ffi::c_char;

use engine::Semaphore;

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::guard::GuardHandle;
use crate::inspection::{InspectionHandle, inspection_handle};
use crate::lock::{acquire, try_acquire};
use crate::options::AcquireOptionsGiven;
use crate::options::count;
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::wait;

/// Acquires a permit of the semaphore `name`, which has `limit` permits in total (1 to 1,000). Blocks
/// like `quorlock_mutex_acquire`.
///
/// To acquire several permits, all or none, set `permits` in `options`. `quorlock_guard_slots`
/// returns their slot numbers. Waiters are served in order, with one exception. If the first waiter
/// needs more permits than are free, later callers that need fewer permits may go first, up to 16
/// times.
///
/// Use the same `limit` in all callers. If the limits differ, each caller uses only the slots below its
/// own limit, so the total never exceeds the largest limit. A semaphore is independent of a mutex with
/// the same name.
///
/// Errors: the same as `quorlock_mutex_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        acquire(client, options, guard_out, |client| {
            semaphore(client, name, limit)
        })
    }
}

/// Acquires permits like `quorlock_semaphore_acquire`, but does not wait for other holders. Blocks only
/// until the nodes reply.
///
/// Returns `QUORLOCK_CONTENDED` if too few permits are free, or if other callers are already waiting.
/// The other errors are the same as for `quorlock_mutex_try_acquire`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller guarantees that each pointer is NULL or valid.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            semaphore(client, name, limit)
        })
    }
}

/// Gets the holder of each slot of the semaphore `name`, and the number of waiters on each node.
/// Writes nothing to the nodes. Blocks for up to `connect_timeout_ms`.
///
/// An unreachable node is reported in the result, and does not make the call fail.
///
/// Errors: `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`.
///
/// Ownership: free the result with `quorlock_inspection_free`. Threads: you can call this function
/// from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_inspect(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    inspection_out: *mut *mut InspectionHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("inspection_out", inspection_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let semaphore = unsafe { semaphore(&client_of(client)?.client, name, limit) }?;
        out.set(inspection_handle(wait(|| semaphore.start_inspect())?)?);
        Ok(())
    })
}

/// Converts the C arguments to the engine's semaphore.
///
/// # Safety
/// `name` must be NULL or a NUL-terminated string.
pub(crate) unsafe fn semaphore(
    client: &engine::Client,
    name: *const c_char,
    limit: u64,
) -> Result<Semaphore, Box<CallError>> {
    // SAFETY: this function's contract covers the pointer.
    let name = unsafe { read_str("name", name) }?;
    Ok(client.semaphore(name, count("limit", limit)?))
}
