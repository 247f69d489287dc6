//! The C functions of a guard, the handle that represents a held lock.
//!
//! Guard functions that belong to one feature are in that feature's file: `rwlock.rs` (upgrade and
//! downgrade), `once.rs` (complete and abandon), `publish.rs` (publish) and `ticket.rs` (detach).

use std::ffi::{CString, c_char, c_void};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use engine::{ErrorKind, FencingToken, Process, span_from_ms};

use crate::boundary::{boundary, boundary_or};
use crate::c_string::{CStringArray, to_c_string};
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::convert::millis;
use crate::handle::{Live, Table};
use crate::last_error::COutcome;
use crate::loss::{End, Loss, LossCallback, LossWatch};
use crate::out_params::{EmptyValue, Out, OutStruct};
use crate::release::{ReleaseResult, UnconfirmedNodes};
use crate::status::Status;
use crate::wait::wait;

/// A held lock. By default the library renews the lock in the background until it is released, handed
/// over with `quorlock_guard_publish` or `quorlock_guard_detach`, or lost. Reaching `hold_max_ms`,
/// if you set it, counts as a loss.
///
/// A lock can be lost at any time, so call `quorlock_guard_check` before each step that needs it.
///
/// Threads: any number of threads may use it concurrently. Fork: in the child, the guard is not held
/// and its functions return `QUORLOCK_FORKED`. The child cannot extend or release the parent's lock.
pub struct GuardHandle {
    _opaque: [u8; 0],
}

impl EmptyValue for Loss {
    const EMPTY: Self = Loss::None;
}

static GUARDS: Table<GuardEntry> = Table::new(2);

/// The object behind a [`GuardHandle`]. It also owns the strings that the guard's functions return.
pub(crate) struct GuardEntry {
    pub(crate) guard: engine::Guard,
    /// The client that acquired the lock. `None` for a leader's guard, which cannot be handed over.
    pub(crate) client: Option<engine::Client>,
    /// True for the guard of a work callback, whose result decides how the job ends.
    is_lent: bool,
    process: Process,
    resource: OnceLock<CString>,
    resources: OnceLock<CStringArray>,
    /// Created on first use, so that guards without loss callbacks or waiters do not need it.
    watch: OnceLock<Arc<LossWatch>>,
    pub(crate) unconfirmed: UnconfirmedNodes,
    /// Whether the last ID that a fence found to be done stands for the whole job. Only the guards of
    /// `quorlock_client_handle` share this flag.
    pub(crate) is_job_repeated: Option<Arc<AtomicBool>>,
}

impl GuardEntry {
    fn new(guard: engine::Guard, client: Option<engine::Client>) -> Self {
        GuardEntry {
            guard,
            client,
            is_lent: false,
            process: Process::current(),
            resource: OnceLock::new(),
            resources: OnceLock::new(),
            watch: OnceLock::new(),
            unconfirmed: UnconfirmedNodes::default(),
            is_job_repeated: None,
        }
    }

    /// Disables the loss callbacks, and waits for those that are running.
    fn stop_loss_callbacks(&self) {
        // A forked child never runs the parent's callbacks, so it has nothing to disable.
        if let Some(watch) = self.watch.get().filter(|_| self.check_not_forked().is_ok()) {
            watch.gate.close();
        }
    }

    /// Returns an error in a forked child. The child must not use the entry's mutexes and `OnceLock`s,
    /// because a thread of the parent may have held them during the fork.
    fn check_not_forked(&self) -> Result<(), Box<CallError>> {
        if self.process != Process::current() {
            return Err(CallError::forked());
        }
        Ok(())
    }

    fn watch(&self) -> &Arc<LossWatch> {
        self.watch.get_or_init(|| LossWatch::new(&self.guard))
    }
}

/// Stores a guard and returns a new handle for it.
pub(crate) fn guard_handle(
    guard: engine::Guard,
    client: Option<engine::Client>,
) -> Result<*mut GuardHandle, Box<CallError>> {
    GUARDS.insert(GuardEntry::new(guard, client))
}

/// Calls `work` with a temporary handle, through which the lock cannot be released. Returns the guard's entry and the
/// result of `work`.
pub(crate) fn lend_guard<T>(
    guard: engine::Guard,
    client: engine::Client,
    work: impl FnOnce(*const GuardHandle) -> T,
) -> Result<(Arc<Live<GuardEntry>>, T), Box<CallError>> {
    let mut entry = GuardEntry::new(guard, Some(client));
    entry.is_lent = true;
    entry.is_job_repeated = Some(Arc::default());
    let handle: *mut GuardHandle = GUARDS.insert(entry)?;
    let entry = guard_of(handle)?;
    let result = work(handle);
    // This fails if `work` has freed the handle.
    let _ = GUARDS.remove("guard", handle);
    entry.stop_loss_callbacks();
    Ok((entry, result))
}

/// Looks up a guard in order to release, complete or abandon it. Also returns an error if the guard is lent.
pub(crate) fn owned_guard_of(
    handle: *const GuardHandle,
) -> Result<Arc<Live<GuardEntry>>, Box<CallError>> {
    let entry = guard_of(handle)?;
    if entry.is_lent {
        let message = "belongs to quorlock_client_handle, which releases the lock. Return a status from the callback \
                       instead";
        return Err(CallError::invalid_argument("guard", message));
    }
    Ok(entry)
}

/// Looks up a guard. Returns an error if the handle is NULL, invalid or inherited through `fork`.
pub(crate) fn guard_of(
    handle: *const GuardHandle,
) -> Result<Arc<Live<GuardEntry>>, Box<CallError>> {
    let entry = GUARDS.get("guard", handle)?;
    entry.check_not_forked()?;
    Ok(entry)
}

/// Returns true if the lock is held now. Call it before each step that needs the lock.
///
/// Reads the local clock, with no I/O. If the lock expired while the process was paused, the result is
/// false immediately. It is also false for an invalid handle and in a forked child. Does not change the
/// last error.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_is_held(guard: *const GuardHandle) -> bool {
    boundary_or(false, || {
        GUARDS
            .get("guard", guard)
            .is_ok_and(|entry| entry.guard.is_held())
    })
}

/// Gets the number of milliseconds for which the lock stays valid without another renewal, or 0 if the
/// lock is not held. Does no I/O.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_remaining(
    guard: *const GuardHandle,
    remaining_ms_out: *mut u64,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("remaining_ms_out", remaining_ms_out) };
    boundary(out, |out| {
        out.set(millis(guard_of(guard)?.guard.remaining()));
        Ok(())
    })
}

/// Gets the fencing token, a number that is larger than the token of every earlier holder of the lock.
/// Pass it with every write, so that your data store can reject writes with an older token. Does no
/// I/O.
///
/// The token is 0 if fencing is off, or if the ACL on a majority of nodes denies the commands that
/// fencing needs.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_fencing_token(
    guard: *const GuardHandle,
    token_out: *mut u64,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("token_out", token_out) };
    boundary(out, |out| {
        let token = guard_of(guard)?.guard.fencing_token();
        out.set(token.map_or(0, FencingToken::get));
        Ok(())
    })
}

/// Gets whether the lock was adopted from a ticket, and so has been held continuously since the
/// ticket's creator acquired it. The result is false if `relock` had to acquire the lock again, or took
/// it from another queued job. Does no I/O.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_is_adopted(
    guard: *const GuardHandle,
    adopted_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("adopted_out", adopted_out) };
    boundary(out, |out| {
        out.set(guard_of(guard)?.guard.is_adopted());
        Ok(())
    })
}

/// Gets the lock's name. For a lock from `quorlock_multi_acquire`, gets all names in one string. Does
/// no I/O.
///
/// Ownership: the string is valid until the guard is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_resource(
    guard: *const GuardHandle,
    resource_out: *mut *const c_char,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("resource_out", resource_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        let resource = entry
            .resource
            .get_or_init(|| to_c_string(entry.guard.resource()));
        out.set(resource.as_ptr());
        Ok(())
    })
}

/// Gets the names of the locked resources as a sorted array. Only a lock from `quorlock_multi_acquire`
/// can have more than one name. Does no I/O.
///
/// Ownership: the array and its strings are valid until the guard is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_resources(
    guard: *const GuardHandle,
    resources_out: *mut *const *const c_char,
    count_out: *mut usize,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let outs = unsafe {
        (
            Out::new("resources_out", resources_out),
            Out::new("count_out", count_out),
        )
    };
    boundary(outs, |(resources_out, count_out)| {
        let entry = guard_of(guard)?;
        let names = || CStringArray::of(&entry.guard.resources());
        let resources = entry.resources.get_or_init(names).as_slice();
        resources_out.set(resources.as_ptr());
        count_out.set(resources.len());
        Ok(())
    })
}

/// Gets the semaphore slots that this guard holds, one for each permit. A slot is a number below the
/// semaphore's limit, and has one holder at a time. For other lock types, the results are NULL and 0.
/// Does no I/O.
///
/// Ownership: the array is valid until the guard is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_slots(
    guard: *const GuardHandle,
    slots_out: *mut *const u32,
    count_out: *mut usize,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let outs = unsafe {
        (
            Out::new("slots_out", slots_out),
            Out::new("count_out", count_out),
        )
    };
    boundary(outs, |(slots_out, count_out)| {
        let entry = guard_of(guard)?;
        if let slots @ [_, ..] = entry.guard.slots() {
            slots_out.set(slots.as_ptr());
            count_out.set(slots.len());
        }
        Ok(())
    })
}

/// Creates another guard for the same lock, for nested code that needs its own guard. Locks are not
/// reentrant, so acquiring a lock that you already hold would block. Use this function instead.
/// Does no I/O.
///
/// The lock stays held until its last guard is released. Releasing any other guard has the result
/// `QUORLOCK_RELEASE_RESULT_STILL_HELD`. If the lock is lost, all its guards report the loss.
///
/// Errors: the same as `quorlock_guard_check`.
///
/// Ownership: free the new guard with `quorlock_guard_free`. Threads: you can call this function
/// from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_reenter(
    guard: *const GuardHandle,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        let mut inner = GuardEntry::new(entry.guard.reenter()?, entry.client.clone());
        inner.is_job_repeated = entry.is_job_repeated.clone();
        out.set(GUARDS.insert(inner)?);
        Ok(())
    })
}

/// Returns `QUORLOCK_OK` if the lock is held now. Call it before each step that needs the lock. Does no
/// I/O.
///
/// Errors:
/// - `QUORLOCK_LEASE_LOST`: the lock was lost. `quorlock_guard_loss` returns the reason.
/// - `QUORLOCK_NOT_HELD`: the guard was released or handed over.
/// - `QUORLOCK_FORKED`: the guard was inherited from the parent process.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_check(guard: *const GuardHandle) -> Status {
    boundary((), |()| Ok(guard_of(guard)?.guard.check()?))
}

/// Renews the lock now for its TTL, independently of background renewal. Blocks for up to
/// `node_timeout_ms`.
///
/// Errors:
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes confirmed in time. The lock stays valid until its
///   previous deadline.
/// - The errors of `quorlock_guard_check`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_extend(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        wait(|| entry.guard.start_extend())
    })
}

/// Releases the lock on all nodes. Blocks for up to `node_timeout_ms`. Calling it again returns the
/// same result.
///
/// Releasing never marks a job as done, because it cannot know whether the work has succeeded. Call
/// `quorlock_guard_complete` for that.
///
/// `result_out` may be NULL. If the lock had expired or too few nodes replied, the call still
/// returns `QUORLOCK_OK`, and `result_out` reports the problem.
///
/// Errors:
/// - `QUORLOCK_INVALID_ARGUMENT`: the guard belongs to a run-once job or a schedule, and was neither
///   completed nor abandoned. The lock is free, and the job can run again. Only the first call fails.
/// - `QUORLOCK_NOT_HELD`: the lock was handed over with `quorlock_guard_publish` or
///   `quorlock_guard_detach`.
/// - `QUORLOCK_FORKED`: the guard was inherited from the parent process.
///
/// Ownership: you must still free the guard with `quorlock_guard_free`. Threads: you can call this
/// function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_release(
    guard: *const GuardHandle,
    result_out: *mut ReleaseResult,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::optional("result_out", result_out) };
    boundary(out, |out| {
        let entry = owned_guard_of(guard)?;
        let released = wait(|| entry.guard.start_release())?;
        out.set(entry.unconfirmed.record(&released));
        Ok(())
    })
}

/// Reads one of the nodes that had not confirmed a release with the result
/// `QUORLOCK_RELEASE_RESULT_UNKNOWN`. Does no I/O.
///
/// Start with `index` 0. Returns `QUORLOCK_INVALID_ARGUMENT` if there are no more nodes.
///
/// Ownership: the strings are valid until the guard is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_release_outcome(
    guard: *const GuardHandle,
    index: usize,
    outcome_out: *mut COutcome,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("outcome_out", outcome_out) };
    boundary(out, |out| {
        out.set(guard_of(guard)?.unconfirmed.get(index)?);
        Ok(())
    })
}

/// Gets the reason why the lock was lost, or `QUORLOCK_LOSS_NONE` if it was not lost. Does no I/O.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_loss(
    guard: *const GuardHandle,
    loss_out: *mut Loss,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("loss_out", loss_out) };
    boundary(out, |out| {
        out.set(Loss::of(guard_of(guard)?.guard.loss()));
        Ok(())
    })
}

/// Blocks for up to `within_ms` until the lock is lost, and gets the reason. If the time passes without
/// a loss, returns `QUORLOCK_OK` and sets `loss_out` to `QUORLOCK_LOSS_NONE`.
///
/// Returns `QUORLOCK_NOT_HELD` as soon as the lock is released or handed over.
///
/// Threads: you can call this function from any thread. Other threads may use the guard during the
/// wait.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_wait_lost(
    guard: *const GuardHandle,
    within_ms: u64,
    loss_out: *mut Loss,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("loss_out", loss_out) };
    boundary(out, |out| {
        ensure_may_block()?;
        let within = span_from_ms("within_ms", within_ms as f64)?;
        // Keep only the watch, so that freeing the guard during the wait still releases the lock.
        let watch = Arc::clone(guard_of(guard)?.watch());
        match watch.wait(within) {
            None => Ok(()),
            Some(End::Lost(loss)) => {
                out.set(Loss::of(Some(loss)));
                Ok(())
            }
            Some(End::ByHolder) => {
                let message = "the lock was already released, or detached as a ticket";
                Err(CallError::new(ErrorKind::NotHeld, message))
            }
        }
    })
}

/// Registers `callback` to be called once with `user_data` if the lock is lost. It is not called if the
/// lock is released or handed over. You can register any number of callbacks.
///
/// If the lock is already lost, the callback runs on this thread before the function returns. See
/// `quorlock_loss_callback` for what a callback may do.
///
/// Ownership: `user_data` must stay valid until `quorlock_guard_free` returns. Threads: you can
/// call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_on_lost(
    guard: *const GuardHandle,
    callback: LossCallback,
    user_data: *mut c_void,
) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        let missing = || CallError::invalid_argument("callback", "must not be NULL");
        let watch = Arc::clone(entry.watch());
        drop(entry);
        watch.add(callback.ok_or_else(missing)?, user_data);
        Ok(())
    })
}

/// Frees a guard. Does nothing if `guard` is NULL.
///
/// If the lock is still held, it is released in the background, without marking its job as done. In a
/// forked child, the parent's lock is not affected.
///
/// Waits for the guard's running loss callbacks, and ensures that they are not called again. You
/// can free their user data afterwards. Exception: inside a callback this function does not wait,
/// so a loss callback may still be running when it returns.
///
/// Threads: you can call this function from any thread. Concurrent calls on this guard finish
/// normally or return `QUORLOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_free(guard: *mut GuardHandle) -> Status {
    boundary((), |()| {
        if let Some(entry) = GUARDS.remove("guard", guard)? {
            entry.stop_loss_callbacks();
        }
        Ok(())
    })
}
