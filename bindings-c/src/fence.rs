//! The C function that checks a guard's fencing token in the program's SQL database.

use std::ffi::{CStr, c_char, c_void};

use engine::{Dialect, ErrorKind};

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
/// `quorlock_guard_fence` returns. The callback runs on the calling thread, and may block. It must not
/// throw or `longjmp`.
pub type SqlCallback =
    Option<unsafe extern "C" fn(sql: *const c_char, user_data: *mut c_void) -> *const c_char>;

/// Makes your SQL database reject this transaction if a newer holder of the lock has used the database.
/// Call it first in the transaction, and roll back after any error. Create the tables with the output of
/// `quorlock schema`.
///
/// `dialect` is `postgresql`, `mysql` (also for MariaDB) or `sqlite`. NULL selects `postgresql`. `done`
/// is NULL, or a job ID to record in the same transaction. The function passes up to four statements to
/// `execute`, and does no other I/O.
///
/// Errors: `QUORLOCK_LEASE_LOST`, `QUORLOCK_ALREADY_DONE` if an earlier transaction has committed
/// `done`, `QUORLOCK_CANCELLED` if `execute` reported another error such as a deadlock,
/// `QUORLOCK_INVALID_CONFIG` for a missing table or fencing token, `QUORLOCK_INVALID_ARGUMENT` for
/// autocommit, a wrong dialect or a reader's guard, `QUORLOCK_NOT_HELD`, `QUORLOCK_FORKED`.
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
    boundary((), |()| {
        let entry = guard_of(guard)?;
        let execute =
            execute.ok_or_else(|| CallError::invalid_argument("execute", "must not be NULL"))?;
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let dialect = unsafe { read_optional_str("dialect", dialect) }?;
        let dialect = dialect.map_or(Ok(Dialect::default()), str::parse)?;
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let done = unsafe { read_optional_str("done", done) }?;
        for statement in entry.guard.fence_statements(dialect, done)? {
            let sql = to_c_string(&statement);
            // SAFETY: the caller guarantees that `execute` accepts `user_data`.
            let message = unsafe { execute(sql.as_ptr(), user_data) };
            if message.is_null() {
                continue;
            }
            // SAFETY: the callback returns a NUL-terminated string that outlives this call.
            let message = unsafe { CStr::from_ptr(message) }.to_string_lossy();
            return Err(match entry.guard.fence_error(&statement, &message) {
                Some(error) => error.into(),
                None => CallError::new(ErrorKind::Cancelled, "execute reported a database error")
                    .with_subject("fence", entry.guard.resource()),
            });
        }
        Ok(())
    })
}
