//! The C functions that take a lock from its holder: breaking a stuck lock, and simulating a loss in a test.

use std::ffi::c_char;
use std::mem::offset_of;
use std::ptr;
use std::sync::Arc;

use engine::{BreakOptions, BreakReport};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client::{ClientHandle, client_of};
use crate::convert::{read_optional_str, read_str};
use crate::handle::{Live, Table};
use crate::option_value::{UNSET, UNSET_FLAG, check_initialized};
use crate::options::{count, optional_flag, optional_span};
use crate::out_params::{Out, OutStruct};
use crate::report_fields::{OwnedReport, entry_at};
use crate::report_structs::{CBreakInfo, CListedHolder};
use crate::status::Status;
use crate::versioned::{Versioned, initialize, read_options};
use crate::wait::wait_or_cancel;

/// The result of `quorlock_client_break_lock`. Read it with `quorlock_break_report_read`.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct BreakReportHandle {
    _opaque: [u8; 0],
}

/// Options of `quorlock_client_break_lock`. Initialize them with `QUORLOCK_BREAK_OPTIONS_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct CBreakOptions {
    /// `sizeof(quorlock_break_options)`.
    pub size: usize,
    /// Set by the `_INIT` macro, so that the library can detect a zero-filled struct. Do not change it.
    pub init_marker: u64,
    /// How long to wait until the lock is free. Default: 30 s.
    pub wait_ms: u64,
    /// Breaks only the holders whose owner starts with these fields, such as `web-3` (host) or
    /// `web-3/4711` (host and process ID). Default: every holder.
    pub holder: *const c_char,
    /// Breaks only this slot of a semaphore. Default: every holder.
    pub slot: u64,
    /// Whether to delete the lock's keys immediately: 1 or 0. With 1, two processes can hold the lock
    /// at the same time. Default: 0.
    pub force: i32,
    /// Cancels the call. A lock that is already broken stays broken. Default: none.
    pub canceller: *const CancellerHandle,
}

// SAFETY: the struct is `repr(C)`, starts with `size`, and has only integers and pointers.
unsafe impl Versioned for CBreakOptions {
    const LAST_REQUIRED_OFFSET: usize = offset_of!(Self, canceller);
}

/// The engine's options for a break, and its canceller.
type Given = (BreakOptions, Option<Arc<Live<Canceller>>>);

impl CBreakOptions {
    fn unset() -> Self {
        CBreakOptions {
            size: size_of::<Self>(),
            init_marker: UNSET,
            wait_ms: UNSET,
            holder: ptr::null(),
            slot: UNSET,
            force: UNSET_FLAG,
            canceller: ptr::null(),
        }
    }

    /// Converts `reason` and the options at `pointer`.
    ///
    /// # Safety
    /// `pointer` is NULL, or its first field is the number of readable bytes. Each string is NULL or NUL-terminated.
    pub(crate) unsafe fn read(
        reason: *const c_char,
        pointer: *const Self,
    ) -> Result<Given, Box<CallError>> {
        // SAFETY: guaranteed by the caller.
        let given = unsafe { read_options(pointer, Self::unset()) }?;
        check_initialized("break_options", given.init_marker)?;
        // SAFETY: guaranteed by the caller.
        let mut options = BreakOptions::new(unsafe { read_str("break.reason", reason) }?);
        // SAFETY: guaranteed by the caller.
        if let Some(holder) = unsafe { read_optional_str("break.holder", given.holder) }? {
            options = options.holder(holder);
        }
        if let Some(wait) = optional_span("break.wait_ms", given.wait_ms)? {
            options = options.wait(wait);
        }
        if given.slot != UNSET {
            options = options.slot(count("break.slot", given.slot)?);
        }
        if let Some(force) = optional_flag("break.force", given.force)? {
            options = options.force(force);
        }
        Ok((options, Canceller::of(given.canceller)?))
    }
}

static REPORTS: Table<StoredBreak> = Table::new(11);

/// The report behind a [`BreakReportHandle`].
struct StoredBreak {
    info: OwnedReport<CBreakInfo>,
    holders: Vec<OwnedReport<CListedHolder>>,
}

/// Stores a report and returns a new handle for it.
pub(crate) fn break_report_handle(
    report: &BreakReport,
) -> Result<*mut BreakReportHandle, Box<CallError>> {
    REPORTS.insert(StoredBreak {
        info: OwnedReport::new(report),
        holders: OwnedReport::list(&report.holders),
    })
}

/// Sets every field of `options` to its default, like `QUORLOCK_BREAK_OPTIONS_INIT`. Use it from
/// languages that cannot expand C macros. Pass the size of your struct as `size`:
/// `sizeof(quorlock_break_options)` in C.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT`, and writes nothing, if the size is invalid. Threads: you
/// can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_break_options_init(
    options: *mut CBreakOptions,
    size: usize,
) -> Status {
    // SAFETY: the caller guarantees that `options` is NULL or has `size` bytes.
    boundary((), |()| unsafe {
        initialize(options, size, CBreakOptions::unset())
    })
}

/// Takes the mutex, read/write lock and semaphore called `name` from their holders, without creating a
/// second holder. `reason` has 1 to 200 bytes, and is reported to each holder. Pass NULL as `options`
/// for the defaults.
///
/// A holder loses the lock at its next renewal, with `QUORLOCK_LOSS_BROKEN`. The lock becomes free when
/// that holder releases or frees its guard, or when the holder's TTL expires. A lock that waits in a job
/// queue as a ticket becomes free immediately. The call blocks until the lock is free, for up to
/// `wait_ms`.
///
/// Unless `options` select a holder or a slot, the call also ends the pause of each rate called `name`.
///
/// `QUORLOCK_OK` does not mean that the lock is free: check the report's `outcome`. With `force`, also
/// log the report's `warning`.
///
/// Errors:
/// - `QUORLOCK_INVALID_ARGUMENT`: an argument is invalid, the key belongs to another program, or a
///   holder has more time left than `wait_ms`. Nothing was changed.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Ownership: free the report with `quorlock_break_report_free`. Threads: you can call this function
/// from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_break_lock(
    client: *const ClientHandle,
    name: *const c_char,
    reason: *const c_char,
    options: *const CBreakOptions,
    report_out: *mut *mut BreakReportHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("report_out", report_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let (options, canceller) = unsafe { CBreakOptions::read(reason, options) }?;
        let report = wait_or_cancel(canceller, || client.start_break_lock(name, options))?;
        out.set(break_report_handle(&report)?);
        Ok(())
    })
}

/// Reads the outcome of a break. The strings are valid until the report is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_break_report_read(
    report: *const BreakReportHandle,
    info_out: *mut CBreakInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        out.set(REPORTS.get("report", report)?.info.get());
        Ok(())
    })
}

/// Reads one holder, as it was before the break. The strings are valid until the report is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `holder_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_break_report_holder(
    report: *const BreakReportHandle,
    index: usize,
    holder_out: *mut CListedHolder,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("holder_out", holder_out) };
    boundary(out, |out| {
        let report = REPORTS.get("report", report)?;
        out.set(entry_at(&report.holders, "index", index, "holder_count")?.get());
        Ok(())
    })
}

/// Frees a break report and its strings. Does nothing if `report` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_break_report_free(report: *mut BreakReportHandle) -> Status {
    boundary((), |()| REPORTS.remove("report", report).map(drop))
}

/// Makes this client lose the lock called `name`, so that you can test how your program handles a lost
/// lock. Use it only in tests, because another client can acquire the lock immediately.
///
/// Every guard of this client on `name` is lost with `QUORLOCK_LOSS_MAJORITY`, and
/// `quorlock_guard_is_held` is false when this function returns. The loss callbacks may run later.
/// The function does not block. `lost_out` receives the number of lost locks, and may be NULL.
///
/// Returns `QUORLOCK_NOT_HELD` if this client does not hold the lock.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_simulate_loss(
    client: *const ClientHandle,
    name: *const c_char,
    lost_out: *mut usize,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::optional("lost_out", lost_out) };
    boundary(out, |out| {
        let entry = client_of(client)?;
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        out.set(entry.client.simulate_loss(name)?);
        Ok(())
    })
}
