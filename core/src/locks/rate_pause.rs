//! The length of a rate's pause, from a number or from a `Retry-After` header.

use std::time::{Duration, UNIX_EPOCH};

use crate::error::{Error, Result};

/// The longest pause. A longer duration is probably a timestamp.
const PAUSE_MAX: Duration = Duration::from_hours(24);
/// The pause for a header that is missing, unreadable or above [`PAUSE_MAX`].
const UNKNOWN_PAUSE: Duration = Duration::from_mins(1);

/// Converts milliseconds to the length of a pause, and rounds up. A negative number is zero.
///
/// # Errors
/// Returns `InvalidArgument` for `field` if `ms` is NaN or more than 24 hours.
pub fn pause_from_ms(field: &str, ms: f64) -> Result<Duration> {
    if ms.is_nan() {
        return Err(Error::invalid(field, "must be a number, not NaN"));
    }
    // The cast saturates at both ends.
    check_length(field, Duration::from_millis(ms.ceil() as u64))
}

/// Returns `pause`, or an error for `field` if the pause is too long.
pub(super) fn check_length(field: &str, pause: Duration) -> Result<Duration> {
    match pause <= PAUSE_MAX {
        true => Ok(pause),
        false => Err(Error::invalid(
            field,
            "must be at most 24 hours. Pass a duration, not a timestamp",
        )),
    }
}

/// Returns the pause for a `Retry-After` header, which has seconds or an HTTP date. `unix_time` is the current time.
pub(super) fn from_header(header: &str, unix_time: Duration) -> Duration {
    let header = header.trim();
    // Parsing a float alone would also accept words such as "-inf".
    let is_number = header
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b".-".contains(&byte));
    let pause = match is_number {
        true => (header.parse::<f64>().ok())
            .and_then(|seconds| pause_from_ms("", seconds * 1000.0).ok()),
        false => (httpdate::parse_http_date(header).ok())
            .and_then(|date| date.duration_since(UNIX_EPOCH).ok())
            .map(|date| date.saturating_sub(unix_time)),
    };
    pause
        .filter(|pause| *pause <= PAUSE_MAX)
        .unwrap_or(UNKNOWN_PAUSE)
}
