//! The guard: a held lock.

use std::ffi::{CString, c_char, c_void};
use std::sync::{Arc, OnceLock};

use engine::{ErrorKind, FencingToken, Process, span_from_ms};

use crate::boundary::{boundary, boundary_or};
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::convert::{CStringArray, millis, to_c_string};
use crate::handle::{Live, Table};
use crate::last_error::COutcome;
use crate::loss::{End, Loss, LossCallback, LossWatch};
use crate::out_params::{EmptyValue, Out, OutStruct};
use crate::release::{ReleaseResult, UnconfirmedNodes};
use crate::status::Status;
use crate::wait::wait;

/// A held lock. The engine renews it in the background until it is released, handed over or lost,
/// or the cap on its total hold time is reached.
///
/// Threads: may be used by any number of threads at once. Fork: in a child it is not held, and its
/// functions return `QUORLOCK_FORKED`; nothing there extends or releases what the parent holds.
pub struct GuardHandle {
    _opaque: [u8; 0],
}

impl EmptyValue for Loss {
    const EMPTY: Self = Loss::None;
}

static GUARDS: Table<GuardEntry> = Table::new(2);

/// What a guard handle stands for.
pub(crate) struct GuardEntry {
    pub(crate) guard: engine::Guard,
    /// The client that acquired the lock. `None` for a leader's guard, which cannot be handed over.
    pub(crate) client: Option<engine::Client>,
    process: Process,
    resource: OnceLock<CString>,
    resources: OnceLock<CStringArray>,
    watch: OnceLock<Arc<LossWatch>>,
    pub(crate) unconfirmed: UnconfirmedNodes,
}

impl GuardEntry {
    /// An error in a forked child: the locks below may be held by threads that do not exist there.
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

/// A handle for a lock just won.
pub(crate) fn guard_handle(
    guard: engine::Guard,
    client: Option<engine::Client>,
) -> Result<*mut GuardHandle, Box<CallError>> {
    GUARDS.insert(GuardEntry {
        guard,
        client,
        process: Process::current(),
        resource: OnceLock::new(),
        resources: OnceLock::new(),
        watch: OnceLock::new(),
        unconfirmed: UnconfirmedNodes::default(),
    })
}

/// The guard of this handle.
pub(crate) fn guard_of(
    handle: *const GuardHandle,
) -> Result<Arc<Live<GuardEntry>>, Box<CallError>> {
    let entry = GUARDS.get("guard", handle)?;
    entry.check_not_forked()?;
    Ok(entry)
}

/// True where the lock may be used at this moment: ask before each step that needs it. Local, no
/// I/O, and true also right after the process was paused. False for a handle that is not live, and
/// in a forked child. Leaves the last error alone.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_is_held(guard: *const GuardHandle) -> bool {
    boundary_or(false, || {
        GUARDS
            .get("guard", guard)
            .is_ok_and(|entry| entry.guard.is_held())
    })
}

/// How long the lock may still be used unless it is renewed; 0 once it may not. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_remaining(
    guard: *const GuardHandle,
    remaining_ms_out: *mut u64,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("remaining_ms_out", remaining_ms_out) };
    boundary(out, |out| {
        out.set(millis(guard_of(guard)?.guard.remaining()));
        Ok(())
    })
}

/// The fencing token: a number that grows with every holder of the resource. Hand it to every store
/// you write to. 0 where fencing is off or a majority of the nodes cannot count. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_fencing_token(
    guard: *const GuardHandle,
    token_out: *mut u64,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("token_out", token_out) };
    boundary(out, |out| {
        let token = guard_of(guard)?.guard.fencing_token();
        out.set(token.map_or(0, FencingToken::get));
        Ok(())
    })
}

/// Whether this lock came by a ticket, without a gap since the publisher acquired it. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_is_adopted(
    guard: *const GuardHandle,
    adopted_out: *mut bool,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("adopted_out", adopted_out) };
    boundary(out, |out| {
        out.set(guard_of(guard)?.guard.is_adopted());
        Ok(())
    })
}

/// The resource this lock is for; of several, all of them in one text. The text lives until the guard
/// is freed. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_resource(
    guard: *const GuardHandle,
    resource_out: *mut *const c_char,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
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

/// The resources this lock is for: one, or those of a multi-resource lock in the order of their names.
/// The array and its texts live until the guard is freed. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_resources(
    guard: *const GuardHandle,
    resources_out: *mut *const *const c_char,
    count_out: *mut usize,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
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

/// The slots of a semaphore that this guard holds, one for each permit: numbers below the limit that
/// nobody else has meanwhile. None (NULL and 0) for every other lock. The array lives until the guard
/// is freed. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_slots(
    guard: *const GuardHandle,
    slots_out: *mut *const u32,
    count_out: *mut usize,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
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

/// One more guard of the same lock, for a part of the work that locks for itself: whoever has the lock
/// gives it one. Each guard is released and freed by itself; the lock is given back with the last, and
/// the others' release is `QUORLOCK_RELEASE_RESULT_STILL_HELD`. A loss reaches all. Local.
///
/// Errors as `quorlock_guard_check`. Ownership: free the new guard with `quorlock_guard_free`.
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_reenter(
    guard: *const GuardHandle,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        out.set(guard_handle(entry.guard.reenter()?, entry.client.clone())?);
        Ok(())
    })
}

/// `QUORLOCK_OK` where the lock may be used now, else the reason: `QUORLOCK_LEASE_LOST`,
/// `QUORLOCK_NOT_HELD` (released or handed over), `QUORLOCK_FORKED`. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_check(guard: *const GuardHandle) -> Status {
    boundary((), |()| Ok(guard_of(guard)?.guard.check()?))
}

/// Renews the lock now, beside the background renewal. Waits for one node timeout at most.
///
/// `QUORLOCK_LEASE_LOST`, `QUORLOCK_QUORUM_UNAVAILABLE` where too few nodes confirmed in time (the
/// old validity stands), `QUORLOCK_NOT_HELD`, `QUORLOCK_FORKED`. Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_extend(guard: *const GuardHandle) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        wait(|| entry.guard.start_extend())
    })
}

/// Gives the lock back: on every node, in one round. Waits for one node timeout at most. It may be
/// called again and tells the same each time. `result_out` may be NULL.
///
/// It says that the work is done, also where the lock was lost before: the ticket that the lock came by
/// is used up, and a job that is done once is done. Where work failed, call `quorlock_guard_abandon`.
///
/// That the lease had expired, or that too few nodes answered, is a result and not an error.
/// `QUORLOCK_NOT_HELD` where the lock was handed over, `QUORLOCK_FORKED`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_release(
    guard: *const GuardHandle,
    result_out: *mut ReleaseResult,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::optional("result_out", result_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        let released = wait(|| entry.guard.start_release())?;
        out.set(entry.unconfirmed.record(&released));
        Ok(())
    })
}

/// The nodes that an unknown release still has to hear of, one by one from index 0.
/// `QUORLOCK_INVALID_ARGUMENT` beyond the last. The texts live until the guard is freed. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_release_outcome(
    guard: *const GuardHandle,
    index: usize,
    outcome_out: *mut COutcome,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("outcome_out", outcome_out) };
    boundary(out, |out| {
        out.set(guard_of(guard)?.unconfirmed.get(index)?);
        Ok(())
    })
}

/// Why the lock was lost; `QUORLOCK_LOSS_NONE` where it was not. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_loss(
    guard: *const GuardHandle,
    loss_out: *mut Loss,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("loss_out", loss_out) };
    boundary(out, |out| {
        out.set(Loss::of(guard_of(guard)?.guard.loss()));
        Ok(())
    })
}

/// Waits until the lock is lost and tells why; `QUORLOCK_LOSS_NONE` where that has not happened
/// within `within_ms`. `QUORLOCK_NOT_HELD` as soon as the lock is released or handed over instead.
///
/// Threads: any, also while other threads use the guard.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_wait_lost(
    guard: *const GuardHandle,
    within_ms: u64,
    loss_out: *mut Loss,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("loss_out", loss_out) };
    boundary(out, |out| {
        ensure_may_block()?;
        let within = span_from_ms("within_ms", within_ms as f64)?;
        // Only the watch: a guard that is freed meanwhile must not live on because of this.
        let watch = Arc::clone(guard_of(guard)?.watch());
        match watch.wait(within) {
            None => Ok(()),
            Some(End::Lost(loss)) => {
                out.set(Loss::of(Some(loss)));
                Ok(())
            }
            Some(End::ByHolder) => {
                let message = "it was released or handed over";
                Err(CallError::new(ErrorKind::NotHeld, message))
            }
        }
    })
}

/// Calls `callback` with `user_data` once if the lock is lost; never if it is released or handed
/// over. Any number of callbacks may be registered. Where the lock is lost already, the callback
/// runs here and now.
///
/// Lifetime: `user_data` must stay good until `quorlock_guard_free` returns: from then on the
/// callback neither runs nor ever will. Threads: any; see `quorlock_loss_callback` for the one it
/// runs on.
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

/// Frees a guard; a lock that is still held is released in the background. When this returns, no
/// loss callback of the guard is running or ever will, unless this is called inside a callback:
/// then one may run until that callback returns. NULL is fine. In a forked child it frees nothing
/// of the parent's.
///
/// Threads: any; calls of other threads on this guard end with their result or with
/// `QUORLOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_free(guard: *mut GuardHandle) -> Status {
    boundary((), |()| {
        let Some(entry) = GUARDS.remove("guard", guard)? else {
            return Ok(());
        };
        // A watch of the parent's has callbacks that a child never runs.
        if let Some(watch) = entry
            .watch
            .get()
            .filter(|_| entry.check_not_forked().is_ok())
        {
            watch.gate.close();
        }
        Ok(())
    })
}
