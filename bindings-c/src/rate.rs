//! The blocking C functions of the rate, which limits the number of starts in a period.

use std::ffi::c_char;

use engine::{Rate, pause_from_ms, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::options::{count, optional_span};
use crate::out_params::Out;
use crate::status::Status;
use crate::wait::wait_or_cancel;

/// Blocks until the rate `name` allows another start, and counts that start. The rate allows at most
/// `limit` starts (1 to 1,000,000) in any period of `per_ms` (10 ms to 31 days). There is nothing to
/// release. Start your work only after `QUORLOCK_OK`.
///
/// All processes that use the same nodes, `name` and `per_ms` share the rate. It is independent of a
/// lock with the same name.
///
/// `wait_ms` is the maximum wait. `QUORLOCK_UNSET` selects the client's `wait_ms`. `canceller`
/// may be NULL.
///
/// Errors:
/// - `QUORLOCK_TIMEOUT`: the caller's turn is later than `wait_ms`. The call returns as soon as that
///   is known.
/// - `QUORLOCK_CONTENDED`: `wait_ms` is 0, and the rate allows no start now.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes responded within `wait_ms`.
/// - `QUORLOCK_INVALID_ARGUMENT`: a number is out of range, or `name` is invalid or contains a
///   placeholder such as `{tenant}`.
/// - `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rate_acquire(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    per_ms: u64,
    wait_ms: u64,
    canceller: *const CancellerHandle,
) -> Status {
    boundary((), |()| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        let rate = rate(client, name, limit, per_ms)?;
        let wait = optional_span("wait_ms", wait_ms)?;
        wait_or_cancel(Canceller::of(canceller)?, || rate.start_acquire(wait))
            .map_err(|error| error.with_subject("acquire", name))
    })
}

/// Allows no start of the rate for `duration_ms` (up to 24 hours), in any process. Call it when a
/// provider asks you to wait. `name`, `limit` and `per_ms` are as in `quorlock_rate_acquire`. A shorter
/// pause does not shorten a longer one, and `quorlock_client_break_lock` ends a pause.
///
/// Blocks until a majority of nodes confirms the pause, and then sets `confirmed_out` to true. An outage
/// is not an error: the call retries for the client's `wait_ms` or until the pause is over, and sets
/// `confirmed_out` to false. `canceller` may be NULL.
///
/// Errors: `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rate_pause(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    per_ms: u64,
    duration_ms: u64,
    canceller: *const CancellerHandle,
    confirmed_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("confirmed_out", confirmed_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        let rate = rate(client, name, limit, per_ms)?;
        let duration = pause_from_ms("duration_ms", duration_ms as f64)?;
        let paused = wait_or_cancel(Canceller::of(canceller)?, || rate.start_pause(duration));
        out.set(paused.map_err(|error| error.with_subject("pause", name))?);
        Ok(())
    })
}

/// Converts the C arguments to the engine's rate.
pub(crate) fn rate(
    client: *const ClientHandle,
    name: &str,
    limit: u64,
    per_ms: u64,
) -> Result<Rate, Box<CallError>> {
    let entry = client_of(client)?;
    let per = span_from_ms("per_ms", per_ms as f64)?;
    Ok(entry.client.rate(name, count("limit", limit)?, per))
}
