//! Holds the reference to the JavaScript function that receives results and events.
//!
//! A strong reference would keep the function's whole module graph alive, which in Jest includes a test file's sandbox.
//! The reference is therefore strong only while a call is pending or a guard is waiting for the loss of its lock.

use std::ptr;

use napi::bindgen_prelude::{FromNapiValue, Function, JsValue, Unknown};
use napi::{Env, Error, Result, Status, sys};

use crate::answer::Answers;

/// A Node-API reference to the function, weak by default. Use it only on the environment's thread.
#[derive(Clone, Copy)]
pub(crate) struct Dispatcher {
    env: sys::napi_env,
    function: sys::napi_ref,
}

// SAFETY: it is stored in state that other threads lock, but only the environment's thread uses its pointers.
unsafe impl Send for Dispatcher {}

impl Dispatcher {
    pub(crate) fn new(
        env: &Env,
        function: &Function<'_, Answers, Unknown<'static>>,
    ) -> Result<Self> {
        let mut reference = ptr::null_mut();
        // SAFETY: `function` belongs to `env`, and this runs on that environment's thread.
        let status =
            unsafe { sys::napi_create_reference(env.raw(), function.raw(), 0, &raw mut reference) };
        match status {
            sys::Status::napi_ok => Ok(Dispatcher {
                env: env.raw(),
                function: reference,
            }),
            failure => Err(Error::from_status(Status::from(failure))),
        }
    }

    /// Calls the function with `batch`. Does nothing if the function has been garbage-collected.
    pub(crate) fn call(self, batch: Unknown<'_>) -> Result<()> {
        let mut function = ptr::null_mut();
        // SAFETY: the reference is valid until `forget`, and its owner does not use it after that.
        unsafe { sys::napi_get_reference_value(self.env, self.function, &raw mut function) };
        if function.is_null() {
            return Ok(());
        }
        // SAFETY: the value is the function that was passed to `new`.
        let function: Function<'_, Unknown<'_>, Unknown<'static>> =
            unsafe { Function::from_napi_value(self.env, function)? };
        function.call(batch).map(drop)
    }

    /// Increments or decrements the reference count. The reference is strong while the count is above zero.
    pub(crate) fn keep(self, keep: bool) {
        // SAFETY: the reference is valid until `forget`, and each decrement follows an increment.
        unsafe {
            if keep {
                sys::napi_reference_ref(self.env, self.function, ptr::null_mut());
            } else {
                sys::napi_reference_unref(self.env, self.function, ptr::null_mut());
            }
        }
    }

    /// Deletes the reference. No copy of this value may be used afterwards.
    pub(crate) fn forget(self) {
        // SAFETY: the caller guarantees that this is the last use.
        unsafe { sys::napi_delete_reference(self.env, self.function) };
    }
}
