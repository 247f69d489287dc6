//! The calling thread's last error, for C to read.

use std::ffi::c_char;
use std::mem::offset_of;

use crate::boundary::boundary_or;
use crate::call_error::{CallError, OwnedOutcome};
use crate::convert::{micros, ptr_or_null};
use crate::out_params::{OutParams, OutStruct};
use crate::status::{Status, quorlock_status_is_retryable, quorlock_status_name};
use crate::versioned::Versioned;

/// Why a call failed. Set `size` with `QUORLOCK_ERROR_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct CError {
    /// `sizeof(quorlock_error)`.
    pub size: usize,
    /// What the call returned.
    pub status: Status,
    /// How many rounds were tried.
    pub attempts: u32,
    /// The status's code, such as `QUORLOCK_TIMEOUT`.
    pub code: *const c_char,
    /// What went wrong, in words, without the outcomes.
    pub message: *const c_char,
    /// The argument or option that is wrong, such as `acquire.ttl_ms` or `nodes[2]`; NULL if none.
    pub field: *const c_char,
    /// The resource the call was about; NULL if none.
    pub resource: *const c_char,
    /// The operation, such as `acquire`; NULL if none.
    pub operation: *const c_char,
    /// How long the operation ran.
    pub elapsed_us: u64,
    /// How many outcomes `quorlock_last_error_outcome` can read: one per node that was asked.
    pub outcome_count: usize,
    /// True where the same call, made again later, can succeed with nothing else changed.
    pub is_retryable: bool,
    /// What became of the ticket that `quorlock_client_adopt` refused with `QUORLOCK_NOT_HELD`: `spent`
    /// (its work is done: a duplicate can stop), `adopted` (it is in use: another has the lock by it) or
    /// `expired` (it ran out or was released: the lock can be acquired afresh). `newer` where a text was refused
    /// with `QUORLOCK_INVALID_ARGUMENT` that only a newer version can read: put its job off. NULL for all else.
    pub ticket_state: *const c_char,
}

// SAFETY: `repr(C)`, `size` first; zero is `QUORLOCK_OK`, NULL and false.
unsafe impl Versioned for CError {
    const SIZE_MIN: usize = offset_of!(Self, ticket_state);
}

/// What one node said. Set `size` with `QUORLOCK_OUTCOME_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct COutcome {
    /// `sizeof(quorlock_outcome)`.
    pub size: usize,
    /// The node's address, without user, password or query.
    pub node: *const c_char,
    /// `granted`, `held_by_another`, `queued`, `missing`, `spent`, `faulted`, `unheard` or
    /// `not_asked`.
    pub status: *const c_char,
    /// The class of its fault, such as `timeout` or `unreachable`; NULL where it has none.
    pub fault: *const c_char,
    /// A few words on the fault; NULL where it has none.
    pub detail: *const c_char,
    /// From sending to the answer, or to the end of waiting for one.
    pub elapsed_us: u64,
}

// SAFETY: `repr(C)`, `size` first, integers and pointers.
unsafe impl Versioned for COutcome {
    const SIZE_MIN: usize = size_of::<Self>();
}

impl COutcome {
    /// The outcome, with texts that live as long as it does.
    pub(crate) fn of(outcome: &OwnedOutcome) -> Self {
        COutcome {
            size: size_of::<Self>(),
            node: outcome.node.as_ptr(),
            status: outcome.status.as_ptr(),
            fault: ptr_or_null(outcome.fault.as_ref()),
            detail: ptr_or_null(outcome.detail.as_ref()),
            elapsed_us: micros(outcome.elapsed),
        }
    }
}

/// A reader of the last error: it changes nothing, whatever comes of it.
fn read_last_error<O: OutParams>(
    outs: O,
    read: impl FnOnce(O, &CallError) -> Option<()>,
) -> Status {
    let mut outs = outs;
    let is_cleared = outs.clear().is_ok();
    boundary_or(Status::QUORLOCK_INTERNAL, || {
        let result = CallError::with_last(|last| read(outs, last.filter(|_| is_cleared)?));
        match result {
            Some(()) => Status::QUORLOCK_OK,
            None => Status::QUORLOCK_INVALID_ARGUMENT,
        }
    })
}

/// The calling thread's last error: that of its last call which did not return `QUORLOCK_OK`. The
/// texts live until this thread's next call that does not return `QUORLOCK_OK`, or its end.
///
/// `QUORLOCK_INVALID_ARGUMENT` where no call of this thread has failed yet, and for a NULL or a
/// wrong size. Reading changes nothing, also where it fails. Threads: each has its own.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_last_error(error_out: *mut CError) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("error_out", error_out) };
    read_last_error(out, |out, error| {
        out.set(CError {
            size: size_of::<CError>(),
            status: error.status,
            attempts: error.attempts,
            code: quorlock_status_name(error.status as i32),
            message: error.message.as_ptr(),
            field: ptr_or_null(error.field.as_ref()),
            resource: ptr_or_null(error.resource.as_ref()),
            operation: ptr_or_null(error.operation.as_ref()),
            elapsed_us: micros(error.elapsed),
            outcome_count: error.outcomes.len(),
            is_retryable: quorlock_status_is_retryable(error.status as i32),
            ticket_state: ptr_or_null(error.ticket_state.as_ref()),
        });
        Some(())
    })
}

/// The last error in one line for a log: operation, resource, field, message, rounds, time and what
/// each node said. Empty where no call of this thread has failed yet; never NULL. It lives as long
/// as the texts of `quorlock_last_error`.
///
/// Threads: each has its own.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_last_error_message() -> *const c_char {
    boundary_or(c"".as_ptr(), || {
        CallError::with_last(|last| last.map_or(c"".as_ptr(), |error| error.text.as_ptr()))
    })
}

/// Copies the message of `quorlock_last_error_message` into `buffer`, like `snprintf`. Writes at most
/// `capacity` bytes including the terminating NUL, and never splits a UTF-8 character.
///
/// Returns the length of the whole message without the NUL. If that is `capacity` or more, the copy
/// was truncated. Pass NULL as `buffer` to get only the length. Does not change the last error.
///
/// Threads: call it on the thread whose call failed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_last_error_copy(buffer: *mut c_char, capacity: usize) -> usize {
    let copy = |last: Option<&CallError>| {
        let message = last.and_then(|error| error.text.to_str().ok());
        let message = message.unwrap_or_default();
        if !buffer.is_null() && capacity > 0 {
            let mut length = message.len().min(capacity - 1);
            while !message.is_char_boundary(length) {
                length -= 1;
            }
            // SAFETY: the caller guarantees `capacity` writable bytes, and `length` is less.
            unsafe {
                std::ptr::copy_nonoverlapping(message.as_ptr().cast(), buffer, length);
                buffer.add(length).write(0);
            }
        }
        message.len()
    };
    boundary_or(0, || CallError::with_last(copy))
}

/// What one node said in the call that failed, from index 0. `QUORLOCK_INVALID_ARGUMENT` beyond the
/// last. The texts live as long as those of `quorlock_last_error`.
///
/// Threads: each has its own.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_last_error_outcome(
    index: usize,
    outcome_out: *mut COutcome,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("outcome_out", outcome_out) };
    read_last_error(out, |out, error| {
        out.set(COutcome::of(error.outcomes.get(index)?));
        Some(())
    })
}
