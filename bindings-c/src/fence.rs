//! The C functions that check a guard's fencing token in the program's SQL database.

use std::ffi::{CStr, c_char, c_void};
use std::ptr;
use std::sync::atomic::Ordering;

use engine::{Dialect, Error, ErrorKind, FenceOptions};

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::convert::read_optional_str;
use crate::guard::{GuardHandle, guard_of};
use crate::status::Status;

/// The type of a callback for `quorlock_guard_fence`. It runs the statement `sql` in your open
/// transaction. The statement has no parameters and no results.
///
/// Return NULL on success. Otherwise, return the database's error message, which must stay valid until
/// the next call or until `quorlock_guard_fence` returns. If the server translates its messages, start the
/// message with the SQLSTATE or the MySQL error number. The callback runs on the calling thread, and may
/// block. It must not throw or `longjmp`.
pub type SqlCallback =
    Option<unsafe extern "C" fn(sql: *const c_char, user_data: *mut c_void) -> *const c_char>;

/// Makes your SQL database reject this transaction if a newer holder of the lock has used the database.
/// Call it first in the transaction, and roll back after any error except `QUORLOCK_ALREADY_DONE`. Create
/// the tables with the output of `quorlock schema`.
///
/// `dialect` is `postgresql`, `mysql` (also for MariaDB) or `sqlite`. NULL selects `postgresql`. `done`
/// is NULL, or a job ID to record in the same transaction. The function passes several statements to
/// `execute`, and does no other I/O.
///
/// Errors: `QUORLOCK_LEASE_LOST`, `QUORLOCK_ALREADY_DONE` if an earlier transaction has committed
/// `done`, `QUORLOCK_CANCELLED` if `execute` reported another error such as a deadlock,
/// `QUORLOCK_INVALID_CONFIG` for a missing table or fencing token, `QUORLOCK_INVALID_ARGUMENT` for
/// autocommit (except in SQLite), a wrong dialect or a reader's guard, `QUORLOCK_NOT_HELD`,
/// `QUORLOCK_FORKED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_fence(
    guard: *const GuardHandle,
    dialect: *const c_char,
    done: *const c_char,
    execute: SqlCallback,
    user_data: *mut c_void,
) -> Status {
    // SAFETY: the caller's guarantees are the same.
    unsafe {
        quorlock_guard_fence_with(
            guard,
            dialect,
            done,
            ptr::null(),
            ptr::null(),
            execute,
            user_data,
        )
    }
}

/// Works like `quorlock_guard_fence`, with two more options. Each can be NULL.
///
/// `unless_done` is a job ID to test without recording it. It cannot be combined with `done`.
///
/// `snapshot` applies if a MySQL transaction reads a snapshot from before the previous holder's commit.
/// `strict`, the default, returns `QUORLOCK_CONTENDED` so that you retry the transaction. `off` does not
/// check: use it if you read with `FOR UPDATE`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_fence_with(
    guard: *const GuardHandle,
    dialect: *const c_char,
    done: *const c_char,
    unless_done: *const c_char,
    snapshot: *const c_char,
    execute: SqlCallback,
    user_data: *mut c_void,
) -> Status {
    boundary((), |()| {
        let entry = guard_of(guard)?;
        let execute =
            execute.ok_or_else(|| CallError::invalid_argument("execute", "must not be NULL"))?;
        // SAFETY: the caller passes NULL or a NUL-terminated string for each of the four options.
        let read = |name, text| unsafe { read_optional_str(name, text) };
        let dialect = read("dialect", dialect)?.map_or(Ok(Dialect::default()), str::parse)?;
        let mut options = FenceOptions::new(dialect);
        if let Some(check) = read("snapshot", snapshot)? {
            options = options.snapshot(check.parse()?);
        }
        let (done, unless_done) = (read("done", done)?, read("unless_done", unless_done)?);
        if let Some(id) = done {
            options = options.done(id);
        }
        if let Some(id) = unless_done {
            options = options.unless_done(id);
        }
        let mut fence = entry.guard.start_fence(options)?;
        let record_repeat = |error: &Error| {
            if let (ErrorKind::AlreadyDone, Some(flag)) = (error.kind(), &entry.is_job_repeated) {
                let is_name = done.or(unless_done) == Some(entry.guard.resource());
                flag.store(entry.guard.is_once() && is_name, Ordering::Relaxed);
            }
        };
        while let Some(statement) = fence.next_statement().inspect_err(record_repeat)? {
            let sql = to_c_string(&statement);
            // SAFETY: the caller guarantees that `execute` accepts `user_data`.
            let message = unsafe { execute(sql.as_ptr(), user_data) };
            if !message.is_null() {
                // SAFETY: the callback returns a NUL-terminated string that is valid until its next call.
                fence.report_failure(&unsafe { CStr::from_ptr(message) }.to_string_lossy());
            }
        }
        Ok(())
    })
}
