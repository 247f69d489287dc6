//! Text across the border: NUL-terminated UTF-8.

use std::ffi::{CStr, CString, c_char};
use std::ptr;
use std::time::Duration;

use crate::call_error::CallError;

/// What stands in C for a NUL inside a text, which other languages allow in a name.
const NUL_REPLACEMENT: &str = "\u{fffd}";

/// The most texts read from an array: one more than the engine takes of anything, so that it sees that
/// there are too many.
const ARRAY_READ_MAX: usize = 65;

/// The text as C reads it.
pub(crate) fn to_c_string(text: &str) -> CString {
    CString::new(text)
        .unwrap_or_else(|_| CString::new(text.replace('\0', NUL_REPLACEMENT)).unwrap_or_default())
}

/// Several texts as an array that C reads.
pub(crate) struct CStringArray {
    pointers: Vec<*const c_char>,
    _strings: Vec<CString>,
}

// SAFETY: the pointers lead to the texts beside them, and neither changes.
unsafe impl Send for CStringArray {}
// SAFETY: as above.
unsafe impl Sync for CStringArray {}

impl CStringArray {
    pub(crate) fn of(strings: &[&str]) -> Self {
        let strings: Vec<CString> = strings.iter().map(|text| to_c_string(text)).collect();
        CStringArray {
            pointers: strings.iter().map(|text| text.as_ptr()).collect(),
            _strings: strings,
        }
    }

    pub(crate) fn as_slice(&self) -> &[*const c_char] {
        &self.pointers
    }
}

/// The pointer to an optional text: NULL where there is none.
pub(crate) fn ptr_or_null(text: Option<&CString>) -> *const c_char {
    text.map_or(ptr::null(), |text| text.as_ptr())
}

/// The text that C gave, or an error naming `argument`.
///
/// # Safety
/// `text` is NULL or points to a NUL-terminated string that lives for `'a`.
pub(crate) unsafe fn read_str<'a>(
    argument: impl Into<String>,
    text: *const c_char,
) -> Result<&'a str, Box<CallError>> {
    if text.is_null() {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    // SAFETY: not NULL, and the rest is the caller's promise.
    let text = unsafe { CStr::from_ptr(text) };
    text.to_str()
        .map_err(|_| CallError::invalid_argument(argument, "is not UTF-8"))
}

/// Like [`given`], with `None` for NULL.
///
/// # Safety
/// As [`given`].
pub(crate) unsafe fn read_optional_str<'a>(
    argument: &'static str,
    text: *const c_char,
) -> Result<Option<&'a str>, Box<CallError>> {
    if text.is_null() {
        return Ok(None);
    }
    // SAFETY: the caller's promise, handed on.
    unsafe { read_str(argument, text) }.map(Some)
}

/// The texts of an array; one that is wrong is named by its index.
///
/// # Safety
/// `texts` is NULL or points to `count` pointers, aligned or not, each as [`given`] wants it.
pub(crate) unsafe fn read_str_array<'a>(
    argument: &'static str,
    strings: *const *const c_char,
    count: usize,
) -> Result<Vec<&'a str>, Box<CallError>> {
    if strings.is_null() && count > 0 {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    let text = |index: usize| {
        // SAFETY: the caller's promise, and the index is below `count`.
        unsafe {
            let text = strings.byte_add(index * size_of::<*const c_char>());
            read_str(format!("{argument}[{index}]"), text.read_unaligned())
        }
    };
    (0..count.min(ARRAY_READ_MAX)).map(text).collect()
}

/// Whole microseconds, as C reads a measured time.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Whole milliseconds, rounded down.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
