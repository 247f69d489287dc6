//! The input buffer, through which JavaScript passes strings and bytes to the module's exports.
//!
//! JavaScript calls [`reserve`], writes into the buffer, and passes the length to the export.

use std::cell::RefCell;

thread_local! {
    static INPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Grows the input buffer to at least `length` bytes, and returns its address.
#[unsafe(no_mangle)]
pub extern "C" fn reserve(length: usize) -> *mut u8 {
    INPUT.with_borrow_mut(|input| {
        if input.len() < length {
            input.resize(length, 0);
        }
        input.as_mut_ptr()
    })
}

/// Calls `read` with the first `length` bytes of the input buffer.
pub(super) fn with_input<T>(length: usize, read: impl FnOnce(&[u8]) -> T) -> T {
    INPUT.with_borrow(|input| read(&input[..length.min(input.len())]))
}

/// Returns the first `length` bytes of the input buffer as a string.
pub(super) fn text(length: usize) -> String {
    with_input(length, |bytes| String::from_utf8_lossy(bytes).into_owned())
}
