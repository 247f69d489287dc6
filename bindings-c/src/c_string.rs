//! Creates the strings that C receives, which are NUL-terminated UTF-8.

use std::ffi::{CString, c_char};
use std::ptr;

/// The replacement for a NUL inside a string. The other bindings allow NUL in lock names.
const NUL_REPLACEMENT: &str = "\u{fffd}";

/// Copies `text` into a C string, and replaces each NUL with U+FFFD.
pub(crate) fn to_c_string(text: &str) -> CString {
    CString::new(text)
        .unwrap_or_else(|_| CString::new(text.replace('\0', NUL_REPLACEMENT)).unwrap_or_default())
}

/// An array of C string pointers, together with the strings that they point to.
pub(crate) struct CStringArray {
    pointers: Vec<*const c_char>,
    _strings: Vec<CString>,
}

// SAFETY: the pointers refer to `_strings`, which this value owns and never changes.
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

/// Returns a pointer to the string, or NULL for `None`.
pub(crate) fn ptr_or_null(text: Option<&CString>) -> *const c_char {
    text.map_or(ptr::null(), |text| text.as_ptr())
}
