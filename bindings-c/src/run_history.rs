//! The C functions that read a schedule's run history: its last run and its unfinished firings.

use std::ffi::{CString, c_char};
use std::ptr;
use std::time::{SystemTime, UNIX_EPOCH};

use engine::{Firing, ScheduleRun, span_from_ms};

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::convert::millis;
use crate::handle::Table;
use crate::option_value::UNSET;
use crate::options::AcquireOptionsGiven;
use crate::out_params::{Out, OutStruct};
use crate::schedule::{ScheduleHandle, schedule_of};
use crate::status::Status;
use crate::versioned::Versioned;
use crate::wait::{wait, wait_or_cancel};

/// A snapshot of one run of a schedule. Read it with `quorlock_run_read`.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct RunHandle {
    _opaque: [u8; 0],
}

/// One run of a schedule. Initialize it with `QUORLOCK_RUN_INFO_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct RunInfo {
    /// `sizeof(quorlock_run_info)`.
    pub size: usize,
    /// The firing's due time, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// When the run started, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The process that ran the job, as `host/pid/language/label`.
    pub runner: *const c_char,
    /// How long the run took. `QUORLOCK_UNSET` if the run is in progress, or if its process died.
    pub duration_ms: u64,
    /// `running`, `succeeded`, `failed` or `interrupted`.
    pub outcome: *const c_char,
}

// SAFETY: the struct is `repr(C)`, starts with `size`, and has only integers and pointers.
unsafe impl Versioned for RunInfo {
    const LAST_REQUIRED_OFFSET: usize = std::mem::offset_of!(Self, outcome);
}

static RUNS: Table<StoredRun> = Table::new(12);

/// The run behind a [`RunHandle`], with the strings that [`RunInfo`] points to.
struct StoredRun {
    run: ScheduleRun,
    runner: CString,
    outcome: CString,
}

/// Stores a run and returns a new handle for it. Returns NULL for `None`.
pub(crate) fn run_handle(run: Option<ScheduleRun>) -> Result<*mut RunHandle, Box<CallError>> {
    let Some(run) = run else {
        return Ok(ptr::null_mut());
    };
    RUNS.insert(StoredRun {
        runner: to_c_string(&run.runner),
        outcome: to_c_string(run.outcome.name()),
        run,
    })
}

/// Returns a function that finds the first due time after `after_ms` in a list of firings, or 0 if there is none.
pub(crate) fn first_after(
    after_ms: u64,
) -> Result<impl FnOnce(Vec<Firing>) -> u64, Box<CallError>> {
    span_from_ms("after_ms", after_ms as f64)?;
    Ok(move |firings: Vec<Firing>| {
        let mut times = firings.iter().map(|firing| unix_ms(firing.due()));
        times.find(|due_ms| *due_ms > after_ms).unwrap_or(0)
    })
}

fn unix_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Gets the due time of the oldest unfinished firing that is later than `after_ms`, or 0 if there is
/// none. Pass 0 as `after_ms` to get the oldest firing. Both times are in milliseconds since the Unix
/// epoch. Blocks until the nodes reply.
///
/// A firing is unfinished if it was started or was waiting to start, has not been completed, and is
/// within its retention. Another replica may be running it now. With `takeover` off, no firing is
/// unfinished.
///
/// To resume firings after a restart, start your timer, and then pass each due time to
/// `quorlock_schedule_begin`.
///
/// `options` may be NULL. Only `canceller` and `wait_ms` apply. `wait_ms` is how long to retry while
/// too few nodes respond. Default: the schedule's retention.
///
/// Errors: `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_INVALID_CONFIG` if the nodes' ACL denies the run
/// history, `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_schedule_next_unfinished(
    schedule: *const ScheduleHandle,
    after_ms: u64,
    options: *const AcquireOptionsGiven,
    due_ms_out: *mut u64,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("due_ms_out", due_ms_out) };
    boundary(out, |out| {
        let (entry, find) = (schedule_of(schedule)?, first_after(after_ms)?);
        // SAFETY: the caller guarantees that `options` is NULL or valid.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        let firings = wait_or_cancel(canceller, || entry.schedule.start_unfinished(options))?;
        out.set(find(firings));
        Ok(())
    })
}

/// Gets the schedule's last run on any replica, or NULL if the nodes have no record of a run. Blocks
/// until the nodes reply.
///
/// Errors: `QUORLOCK_QUORUM_UNAVAILABLE` if too few nodes responded, `QUORLOCK_INVALID_CONFIG` if the
/// nodes' ACL denies the run history, `QUORLOCK_CLOSED`.
///
/// Ownership: free the run with `quorlock_run_free`. Threads: you can call this function from any
/// thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_schedule_last_run(
    schedule: *const ScheduleHandle,
    run_out: *mut *mut RunHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("run_out", run_out) };
    boundary(out, |out| {
        let entry = schedule_of(schedule)?;
        out.set(run_handle(wait(|| entry.schedule.start_last_run())?)?);
        Ok(())
    })
}

/// Reads a run's due time, runner, duration and outcome. The strings are valid until the run is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_run_read(
    run: *const RunHandle,
    info_out: *mut RunInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        let stored = RUNS.get("run", run)?;
        out.set(RunInfo {
            size: size_of::<RunInfo>(),
            due_ms: unix_ms(stored.run.due),
            started_ms: unix_ms(stored.run.started),
            runner: stored.runner.as_ptr(),
            duration_ms: stored.run.duration.map_or(UNSET, millis),
            outcome: stored.outcome.as_ptr(),
        });
        Ok(())
    })
}

/// Frees a run and its strings. Does nothing if `run` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_run_free(run: *mut RunHandle) -> Status {
    boundary((), |()| RUNS.remove("run", run).map(drop))
}
