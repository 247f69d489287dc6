//! Out-parameters: written on every path, through pointers that may be misaligned.

use std::ptr;

use crate::call_error::CallError;
use crate::versioned::{Versioned, read_size};

/// The out-parameters of one function.
pub(crate) trait OutParams {
    /// Writes "nothing" to each; an error where one cannot be written.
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
        // Both are written, also where one of them cannot be.
        let (first, second) = (self.0.clear(), self.1.clear());
        first.and(second)
    }
}

/// What stands for "nothing" in a simple out-parameter.
pub(crate) trait EmptyValue: Copy {
    /// The value.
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

/// A simple out-parameter.
pub(crate) struct Out<T> {
    argument: &'static str,
    target: *mut T,
    required: bool,
}

impl<T: EmptyValue> Out<T> {
    /// One that must not be NULL.
    ///
    /// # Safety
    /// `place` is NULL or valid for writing a `T`, aligned or not, until the call ends.
    pub(crate) unsafe fn new(argument: &'static str, target: *mut T) -> Self {
        Out {
            argument,
            target,
            required: true,
        }
    }

    /// One that may be NULL where the caller does not want to know.
    ///
    /// # Safety
    /// As [`Out::new`].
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
            // SAFETY: not NULL, and the constructor's caller promised the rest.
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

/// An out-parameter that is a struct with a size.
pub(crate) struct OutStruct<T> {
    argument: &'static str,
    target: *mut T,
    size: usize,
}

impl<T: Versioned> OutStruct<T> {
    /// # Safety
    /// `place` is NULL, or its first field holds the number of bytes that may be written there.
    pub(crate) unsafe fn new(argument: &'static str, target: *mut T) -> Self {
        OutStruct {
            argument,
            target,
            size: 0,
        }
    }

    /// Writes the result, as much of it as the caller knows.
    pub(crate) fn set(&self, value: T) {
        // SAFETY: `blank` found the place not NULL and its size within bounds; the constructor's
        // caller promised that so many bytes can be written. The size field is left as it is.
        unsafe {
            let from = ptr::from_ref(&value).cast::<u8>().add(size_of::<usize>());
            let to = self.target.cast::<u8>().add(size_of::<usize>());
            ptr::copy_nonoverlapping(from, to, self.size - size_of::<usize>());
        }
    }
}

impl<T: Versioned> OutParams for OutStruct<T> {
    fn clear(&mut self) -> Result<(), Box<CallError>> {
        // SAFETY: the constructor's caller promised it.
        self.size = unsafe { read_size(self.argument, self.target) }?;
        // SAFETY: as in `set`.
        unsafe {
            let to = self.target.cast::<u8>().add(size_of::<usize>());
            ptr::write_bytes(to, 0, self.size - size_of::<usize>());
        }
        Ok(())
    }
}
