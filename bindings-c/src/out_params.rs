//! Writes results through the pointers that C passes as `*_out` parameters.
//!
//! `boundary` clears every out-parameter before the function body runs, so a failed call leaves NULL, 0
//! or false. The pointers may be misaligned, so all writes are unaligned writes or byte copies.

use std::ptr;

use crate::call_error::CallError;
use crate::versioned::{Versioned, read_size};

/// The out-parameters of one exported function.
pub(crate) trait OutParams {
    /// Sets each out-parameter to its empty value. Returns an error if a required pointer is NULL or a
    /// struct has an invalid size.
    fn clear(&mut self) -> Result<(), Box<CallError>>;
}

/// A function without out-parameters.
impl OutParams for () {
    fn clear(&mut self) -> Result<(), Box<CallError>> {
        Ok(())
    }
}

/// Two out-parameters.
impl<A: OutParams, B: OutParams> OutParams for (A, B) {
    fn clear(&mut self) -> Result<(), Box<CallError>> {
        // Clear both, even if the first is invalid.
        let (first, second) = (self.0.clear(), self.1.clear());
        first.and(second)
    }
}

/// A type with a value that means "no result".
pub(crate) trait EmptyValue: Copy {
    /// The value that a failed call leaves in the out-parameter.
    const EMPTY: Self;
}

impl<H> EmptyValue for *mut H {
    const EMPTY: Self = ptr::null_mut();
}

impl<H> EmptyValue for *const H {
    const EMPTY: Self = ptr::null();
}

impl EmptyValue for bool {
    const EMPTY: Self = false;
}

impl EmptyValue for u64 {
    const EMPTY: Self = 0;
}

impl EmptyValue for usize {
    const EMPTY: Self = 0;
}

/// An out-parameter that receives a number, a flag, an enum or a pointer.
pub(crate) struct Out<T> {
    /// The parameter's name in `quorlock.h`, for error messages.
    argument: &'static str,
    target: *mut T,
    required: bool,
}

impl<T: EmptyValue> Out<T> {
    /// Wraps a required out-parameter. The call fails if `target` is NULL.
    ///
    /// # Safety
    /// `target` must be NULL, or valid for writing a `T` until the call returns. It may be misaligned.
    pub(crate) unsafe fn new(argument: &'static str, target: *mut T) -> Self {
        Out {
            argument,
            target,
            required: true,
        }
    }

    /// Wraps an optional out-parameter. The result is discarded if `target` is NULL.
    ///
    /// # Safety
    /// Same as [`Out::new`].
    pub(crate) unsafe fn optional(argument: &'static str, target: *mut T) -> Self {
        Out {
            argument,
            target,
            required: false,
        }
    }

    /// Writes the result.
    pub(crate) fn set(&self, value: T) {
        if !self.target.is_null() {
            // SAFETY: the pointer is not NULL, so the constructor's contract makes it valid for writing.
            unsafe { self.target.write_unaligned(value) };
        }
    }
}

impl<T: EmptyValue> OutParams for Out<T> {
    fn clear(&mut self) -> Result<(), Box<CallError>> {
        if self.required && self.target.is_null() {
            return Err(CallError::invalid_argument(
                self.argument,
                "must not be NULL",
            ));
        }
        self.set(T::EMPTY);
        Ok(())
    }
}

/// An out-parameter that receives a struct whose first field is its size.
pub(crate) struct OutStruct<T> {
    argument: &'static str,
    target: *mut T,
    /// The size of the caller's struct in bytes. It is 0 until `clear` has validated it.
    size: usize,
}

impl<T: Versioned> OutStruct<T> {
    /// Wraps a required out-parameter.
    ///
    /// # Safety
    /// `target` must be NULL, or point to a struct whose first field is the number of writable bytes.
    pub(crate) unsafe fn new(argument: &'static str, target: *mut T) -> Self {
        OutStruct {
            argument,
            target,
            size: 0,
        }
    }

    /// Writes the fields that fit in the caller's struct, and leaves its `size` unchanged. Call this only
    /// after `clear` has succeeded.
    pub(crate) fn set(&self, value: T) {
        // SAFETY: `clear` checked that the pointer is not NULL and that `size` does not exceed the size of `T`.
        // The constructor's contract makes `size` bytes writable.
        unsafe {
            let from = ptr::from_ref(&value).cast::<u8>().add(size_of::<usize>());
            let to = self.target.cast::<u8>().add(size_of::<usize>());
            ptr::copy_nonoverlapping(from, to, self.size - size_of::<usize>());
        }
    }
}

impl<T: Versioned> OutParams for OutStruct<T> {
    fn clear(&mut self) -> Result<(), Box<CallError>> {
        // SAFETY: the constructor's contract makes the size field readable.
        self.size = unsafe { read_size(self.argument, self.target) }?;
        // SAFETY: `read_size` rejected NULL, and the constructor's contract makes `size` bytes writable.
        unsafe {
            let to = self.target.cast::<u8>().add(size_of::<usize>());
            ptr::write_bytes(to, 0, self.size - size_of::<usize>());
        }
        Ok(())
    }
}
