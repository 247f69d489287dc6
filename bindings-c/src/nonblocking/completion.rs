//! The result of an `_async` call, before and after the program collects it.

use std::ffi::{c_char, c_void};
use std::ptr;

use engine::{Client, ErrorKind, Guard};

use crate::breaking::BreakReportHandle;
use crate::call_error::CallError;
use crate::guard::{GuardHandle, guard_handle};
use crate::health::HealthHandle;
use crate::inspection::InspectionHandle;
use crate::listing::ListingHandle;
use crate::loss::Loss;
use crate::release::ReleaseResult;
use crate::run_history::RunHandle;
use crate::status::Status;
use crate::ticket::TicketHandle;
use crate::versioned::Versioned;

/// The result of one `_async` call. Set `size` with `QUORLOCK_COMPLETION_INIT`.
///
/// Each out-parameter of the blocking function has a field here: `guard_out` is `guard`, and so on.
/// Fields that the call does not set are NULL, 0 or false. If the call failed, all result fields
/// are NULL, 0 or false.
///
/// Ownership: free each handle with the `_free` function of its type.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Completion {
    /// `sizeof(quorlock_completion)`.
    pub size: usize,
    /// The `user_data` that was passed to the call.
    pub user_data: *mut c_void,
    /// The acquired lock. NULL from a `_begin_async` function if the job is already done.
    pub guard: *mut GuardHandle,
    /// The ticket from `quorlock_guard_detach_async`.
    pub ticket: *mut TicketHandle,
    /// The result of an `_inspect_async` function.
    pub inspection: *mut InspectionHandle,
    /// The report from `quorlock_client_health_async`.
    pub health: *mut HealthHandle,
    /// The description of the leader from `quorlock_election_leader_async`. Valid until the
    /// election is freed.
    pub leader: *const c_char,
    /// The status that the blocking function would have returned.
    pub status: Status,
    /// The result of `quorlock_guard_release_async` or `quorlock_election_resign_async`.
    pub result: ReleaseResult,
    /// The reason for the loss, from `quorlock_guard_wait_lost_async`.
    pub loss: Loss,
    /// Whether the job is done, from an `_is_done_async` function. From
    /// `quorlock_once_forget_async`, whether the job was done before the call. From
    /// `quorlock_rate_pause_async`, whether the pause was confirmed.
    pub done: bool,
    /// Whether all calls and releases finished in time, from `quorlock_client_close_async`.
    pub finished: bool,
    /// The listing from `quorlock_client_locks_async`.
    pub listing: *mut ListingHandle,
    /// The report from `quorlock_client_break_lock_async`.
    pub report: *mut BreakReportHandle,
    /// The run from `quorlock_schedule_last_run_async`.
    pub run: *mut RunHandle,
    /// The due time from `quorlock_schedule_next_unfinished_async`.
    pub due_ms: u64,
}

// SAFETY: `repr(C)`, `size` is first, and zero is a valid value of every field.
unsafe impl Versioned for Completion {
    const LAST_REQUIRED_OFFSET: usize = std::mem::offset_of!(Self, due_ms);
}

impl Completion {
    /// Returns a successful completion without a result.
    pub(super) fn new(user_data: *mut c_void) -> Self {
        Completion {
            size: size_of::<Self>(),
            user_data,
            guard: ptr::null_mut(),
            ticket: ptr::null_mut(),
            inspection: ptr::null_mut(),
            health: ptr::null_mut(),
            leader: ptr::null(),
            status: Status::QUORLOCK_OK,
            result: ReleaseResult::None,
            loss: Loss::None,
            done: false,
            finished: false,
            listing: ptr::null_mut(),
            report: ptr::null_mut(),
            run: ptr::null_mut(),
            due_ms: 0,
        }
    }
}

type Writer = Box<dyn FnOnce(&mut Completion) -> Result<(), Box<CallError>> + Send>;

/// An uncollected result. It has no handles yet, so dropping it frees everything and releases its lock.
pub(super) enum Output {
    Nothing,
    Lock(Guard, Option<Client>),
    Other(Writer),
}

impl Output {
    /// Returns a result that `write` stores in the completion when the program collects it.
    pub(super) fn with(
        write: impl FnOnce(&mut Completion) -> Result<(), Box<CallError>> + Send + 'static,
    ) -> Self {
        Output::Other(Box::new(write))
    }

    /// Stores the result in `completion`, and creates its handles. Fails if an acquired lock was lost.
    pub(super) fn write(self, completion: &mut Completion) -> Result<(), Box<CallError>> {
        match self {
            Output::Nothing => {}
            Output::Lock(guard, client) => {
                // The lock may have been lost while the result was in the queue.
                if let Err(error) = guard.check() {
                    return Err(match guard.loss() {
                        Some(engine::Loss::Closed) => {
                            CallError::new(ErrorKind::Closed, "the client was closed")
                        }
                        _ => error.into(),
                    });
                }
                completion.guard = guard_handle(guard, client)?;
            }
            Output::Other(write) => write(completion)?,
        }
        Ok(())
    }
}
