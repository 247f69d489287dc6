//! Reads and initializes C structs whose first field is their size in bytes.
//!
//! New versions of the library only append fields. A program that was compiled with an older header
//! passes a smaller size, and the library accesses only that many bytes. A larger size is rejected,
//! because the library would otherwise ignore options that it does not know.

use std::mem::MaybeUninit;
use std::ptr;

use engine::Error;

use crate::call_error::CallError;

/// A C struct whose first field is its size in bytes.
///
/// # Safety
/// The type must be `repr(C)`, start with a `usize`, and be valid when all its bytes are zero.
pub(crate) unsafe trait Versioned: Copy {
    /// The offset of the last field in the struct's first version. The caller's struct must include that field.
    /// Do not change this constant when you append a field.
    const LAST_REQUIRED_OFFSET: usize;
}

/// Returns the `size` field of the caller's struct. Returns an error if `target` is NULL or the size is
/// invalid for `T`.
///
/// # Safety
/// `target` must be NULL, or point to a readable `usize`.
pub(crate) unsafe fn read_size<T: Versioned>(
    argument: &'static str,
    target: *const T,
) -> Result<usize, Box<CallError>> {
    if target.is_null() {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    // SAFETY: `target` is not NULL, so this function's contract makes the size field readable.
    let size = unsafe { target.cast::<usize>().read_unaligned() };
    check_size::<T>(argument, size)?;
    Ok(size)
}

/// Returns an error unless `size` can be the size of some version of `T`.
fn check_size<T: Versioned>(argument: &'static str, size: usize) -> Result<(), Box<CallError>> {
    let expected = size_of::<T>();
    let advice = if size > expected {
        "Do not use a header that is newer than the library"
    } else if size <= T::LAST_REQUIRED_OFFSET || !size.is_multiple_of(align_of::<usize>()) {
        "Check that your struct matches quorlock.h"
    } else {
        return Ok(());
    };
    let message = format!(
        "the struct's size is {size} bytes, but this library expects {expected}. Set the size with sizeof, or with \
         the struct's _INIT macro. {advice}"
    );
    Err(Error::invalid(argument, message).into())
}

/// Writes the first `size` bytes of `defaults` to `target`, with `size` in the first field.
///
/// # Safety
/// `target` must be NULL, or valid for writing `size` bytes.
pub(crate) unsafe fn initialize<T: Versioned>(
    target: *mut T,
    size: usize,
    defaults: T,
) -> Result<(), Box<CallError>> {
    if target.is_null() {
        return Err(CallError::invalid_argument("options", "must not be NULL"));
    }
    check_size::<T>("size", size)?;
    // SAFETY: `size` is at most the size of `defaults`, and the caller guarantees the rest.
    unsafe {
        ptr::copy_nonoverlapping(ptr::from_ref(&defaults).cast::<u8>(), target.cast(), size);
        target.cast::<usize>().write_unaligned(size);
    }
    Ok(())
}

/// Copies the caller's options. Fields that the caller's struct lacks keep their values from `unset`.
/// Returns `unset` if `target` is NULL.
///
/// # Safety
/// `target` must be NULL, or point to a struct whose first field is the number of readable bytes.
pub(crate) unsafe fn read_options<T: Versioned>(
    target: *const T,
    unset: T,
) -> Result<T, Box<CallError>> {
    if target.is_null() {
        return Ok(unset);
    }
    let mut options = MaybeUninit::new(unset);
    // SAFETY: this function's contract makes `size` bytes readable, and `read_size` checks that they fit in
    // `T`. They overwrite the start of a fully initialized value.
    unsafe {
        let size = read_size("options", target)?;
        ptr::copy_nonoverlapping(target.cast::<u8>(), options.as_mut_ptr().cast::<u8>(), size);
        Ok(options.assume_init())
    }
}

#[cfg(test)]
mod tests {
    use std::mem::offset_of;

    use super::*;
    use crate::out_params::{OutParams, OutStruct};

    /// A struct in a later library, which has appended a field.
    #[repr(C)]
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Grown {
        size: usize,
        required: u64,
        appended: u64,
    }

    // SAFETY: the struct is `repr(C)`, starts with `size`, and has only integers.
    unsafe impl Versioned for Grown {
        const LAST_REQUIRED_OFFSET: usize = offset_of!(Self, required);
    }

    const FIRST_SIZE: usize = offset_of!(Grown, appended);
    const FULL_SIZE: usize = size_of::<Grown>();

    fn grown(size: usize, required: u64, appended: u64) -> Grown {
        Grown {
            size,
            required,
            appended,
        }
    }

    #[test]
    fn an_option_that_the_callers_struct_lacks_keeps_its_default() {
        for (size, appended) in [(FIRST_SIZE, 0), (FULL_SIZE, 2)] {
            // SAFETY: the struct has at least `size` bytes.
            let read = unsafe { read_options(&grown(size, 1, 2), grown(FULL_SIZE, 0, 0)) };
            assert_eq!(read.ok(), Some(grown(size, 1, appended)));
        }
    }

    #[test]
    fn initializing_stays_within_a_smaller_struct() {
        let mut options = grown(0, 7, 7);
        // SAFETY: the struct has at least `FIRST_SIZE` bytes.
        let result = unsafe { initialize(&raw mut options, FIRST_SIZE, grown(FULL_SIZE, 1, 2)) };
        assert!(result.is_ok());
        assert_eq!(options, grown(FIRST_SIZE, 1, 7));
    }

    #[test]
    fn a_result_stays_within_a_smaller_struct() {
        let mut result = grown(FIRST_SIZE, 7, 7);
        // SAFETY: the struct has at least `FIRST_SIZE` bytes.
        let mut out = unsafe { OutStruct::new("out", &raw mut result) };
        assert!(out.clear().is_ok());
        out.set(grown(FULL_SIZE, 1, 2));
        assert_eq!(result, grown(FIRST_SIZE, 1, 7));
    }

    #[test]
    fn only_the_sizes_of_known_versions_are_accepted() {
        let accepted = (0..100).filter(|size| check_size::<Grown>("size", *size).is_ok());
        assert_eq!(accepted.collect::<Vec<_>>(), [FIRST_SIZE, FULL_SIZE]);
    }
}
