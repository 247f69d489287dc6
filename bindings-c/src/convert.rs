//! Reads string arguments, and converts durations for C. C strings are NUL-terminated UTF-8.

use std::ffi::{CStr, c_char};
use std::time::Duration;

use crate::call_error::CallError;

/// The maximum number of strings that are read from an array. It is one more than the engine accepts in
/// any list, so the engine still rejects a list that is too long.
const ARRAY_READ_MAX: usize = 65;

/// Borrows a C string. Returns an error that names `argument` if `text` is NULL or not UTF-8.
///
/// # Safety
/// `text` must be NULL, or point to a NUL-terminated string that is valid for `'a`.
pub(crate) unsafe fn read_str<'a>(
    argument: impl Into<String>,
    text: *const c_char,
) -> Result<&'a str, Box<CallError>> {
    if text.is_null() {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    // SAFETY: `text` is not NULL, so this function's contract makes it a valid C string.
    let text = unsafe { CStr::from_ptr(text) };
    text.to_str()
        .map_err(|_| CallError::invalid_argument(argument, "must be valid UTF-8"))
}

/// Borrows a C string like [`read_str`], but returns `None` for NULL.
///
/// # Safety
/// Same as [`read_str`].
pub(crate) unsafe fn read_optional_str<'a>(
    argument: &'static str,
    text: *const c_char,
) -> Result<Option<&'a str>, Box<CallError>> {
    if text.is_null() {
        return Ok(None);
    }
    // SAFETY: this function's contract covers the pointer.
    unsafe { read_str(argument, text) }.map(Some)
}

/// Borrows an array of C strings. An error names the invalid element, for example `nodes[2]`.
///
/// # Safety
/// `strings` must be NULL, or point to `count` pointers that each satisfy the contract of [`read_str`].
/// The array may be misaligned.
pub(crate) unsafe fn read_str_array<'a>(
    argument: &'static str,
    strings: *const *const c_char,
    count: usize,
) -> Result<Vec<&'a str>, Box<CallError>> {
    if strings.is_null() && count > 0 {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    let text = |index: usize| {
        // SAFETY: `index` is less than `count`, so this function's contract covers the element.
        unsafe {
            let text = strings.byte_add(index * size_of::<*const c_char>());
            read_str(format!("{argument}[{index}]"), text.read_unaligned())
        }
    };
    (0..count.min(ARRAY_READ_MAX)).map(text).collect()
}

/// Returns milliseconds with their fraction.
pub(crate) fn fractional_millis(duration: Duration) -> f64 {
    duration.as_nanos() as f64 / 1e6
}

/// Returns whole milliseconds, rounded down. Saturates at `u64::MAX`.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
