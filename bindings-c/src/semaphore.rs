//! The semaphore: so many permits, each a slot that one holder has at a time.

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

/// Takes a permit of the semaphore `name`, which has `limit` permits in all (1 to 1000), waiting for it;
/// with `permits` in the options that many, all or none. First in, first out; one that wants more than
/// is free may be passed by smaller ones sixteen times. `quorlock_guard_slots` tells which they are.
///
/// Every caller should say the same limit: clients with different ones together have at most the
/// largest, and each at most its own. The semaphore `a` and the mutex `a` have nothing to do with
/// each other.
///
/// Waits, and returns, as `quorlock_mutex_acquire`. Ownership: free the guard with
/// `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        acquire(client, options, guard_out, |client| {
            semaphore(client, name, limit)
        })
    }
}

/// Takes permits if they can be had at once; `QUORLOCK_CONTENDED` where too few are free or others
/// wait. Waits for the nodes' answers only.
///
/// Other statuses as `quorlock_semaphore_acquire`, without `QUORLOCK_TIMEOUT`. Ownership: free the
/// guard with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_try_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises: NULL or good.
    unsafe {
        try_acquire(client, options, guard_out, |client| {
            semaphore(client, name, limit)
        })
    }
}

/// Shows who holds which slot of the semaphore, and node by node how many wait: read-only. A node that
/// does not answer is part of the result. Waits for one connection timeout at most.
///
/// `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`. Ownership: free the inspection with
/// `quorlock_inspection_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_inspect(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    inspection_out: *mut *mut InspectionHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("inspection_out", inspection_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promise: NULL or a string.
        let semaphore = unsafe { semaphore(&client_of(client)?.client, name, limit) }?;
        out.set(inspection_handle(wait(|| semaphore.start_inspect())?)?);
        Ok(())
    })
}

/// The semaphore that C describes.
///
/// # Safety
/// `name` is NULL or a string.
pub(crate) unsafe fn semaphore(
    client: &engine::Client,
    name: *const c_char,
    limit: u64,
) -> Result<Semaphore, Box<CallError>> {
    // SAFETY: the caller's promise, handed on.
    let name = unsafe { read_str("name", name) }?;
    Ok(client.semaphore(name, count("permits", limit)?))
}
