//! Structs that carry their size, so that they can grow.

use std::mem::MaybeUninit;
use std::ptr;

use engine::Error;

use crate::call_error::CallError;

/// A struct that C passes with its size in the first field.
///
/// # Safety
/// The type is `repr(C)`, begins with a `usize`, and all-zero bytes are a value of it.
pub(crate) unsafe trait Versioned: Copy {
    /// The size of its first version.
    const SIZE_MIN: usize;
}

/// The size that a struct of the caller says it has, if it is one this version knows.
///
/// # Safety
/// `place` is NULL or begins with a readable `usize`.
pub(crate) unsafe fn read_size<T: Versioned>(
    argument: &'static str,
    target: *const T,
) -> Result<usize, Box<CallError>> {
    if target.is_null() {
        return Err(CallError::invalid_argument(argument, "must not be NULL"));
    }
    // SAFETY: not NULL, and the rest is the caller's promise.
    let size = unsafe { target.cast::<usize>().read_unaligned() };
    check_size::<T>(argument, size)?;
    Ok(size)
}

/// Returns an error unless `size` can be the size of some version of `T`.
fn check_size<T: Versioned>(argument: &'static str, size: usize) -> Result<(), Box<CallError>> {
    let expected = size_of::<T>();
    let advice = if size > expected {
        "Do not use a header that is newer than the library"
    } else if size < T::SIZE_MIN || !size.is_multiple_of(align_of::<usize>()) {
        "Check that your struct matches quorlock.h"
    } else {
        return Ok(());
    };
    let message = format!(
        "the struct's size is {size} bytes, but this library expects {expected}. Use the sizeof of \
         the struct, which its _INIT macro also sets. {advice}"
    );
    Err(Error::invalid(argument, message).into())
}

/// Writes the first `size` bytes of `defaults` to `place`, with `size` in the first field.
///
/// # Safety
/// `place` is NULL or valid for writing `size` bytes.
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

/// The options that the caller set over `unset`, which is also what NULL means.
///
/// # Safety
/// `place` is NULL, or its first field holds the number of bytes that can be read there.
pub(crate) unsafe fn read_options<T: Versioned>(
    target: *const T,
    unset: T,
) -> Result<T, Box<CallError>> {
    if target.is_null() {
        return Ok(unset);
    }
    let mut options = MaybeUninit::new(unset);
    // SAFETY: the caller's promise; `size` is at most the size of the struct, and what lies beyond it
    // stays unset. Made of a whole value, over which bytes of another were copied.
    unsafe {
        let size = read_size("options", target)?;
        ptr::copy_nonoverlapping(target.cast::<u8>(), options.as_mut_ptr().cast::<u8>(), size);
        Ok(options.assume_init())
    }
}
