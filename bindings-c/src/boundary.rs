//! Wraps the body of each exported function.
//!
//! A panic must not unwind into C, and out-parameters must have a defined value even if the call fails.
//! The wrappers here guarantee both.

use std::panic::{AssertUnwindSafe, catch_unwind};

use engine::ErrorKind;

use crate::call_error::CallError;
use crate::out_params::OutParams;
use crate::status::Status;

/// Clears the out-parameters, runs `body` and returns its status. An error or a panic becomes the
/// calling thread's last error.
pub(crate) fn boundary<O: OutParams>(
    mut outs: O,
    body: impl FnOnce(O) -> Result<(), Box<CallError>>,
) -> Status {
    let cleared = outs.clear();
    let result = catch_unwind(AssertUnwindSafe(|| {
        injection::panic_if_requested();
        cleared?;
        body(outs)
    }));
    match result {
        Ok(Ok(())) => Status::QUORLOCK_OK,
        Ok(Err(error)) => error.set_last(),
        Err(_) => panic_status(),
    }
}

/// Runs the body of an exported function that returns no status. Returns `fallback` if `body` panics.
pub(crate) fn boundary_or<T>(fallback: T, body: impl FnOnce() -> T) -> T {
    let result = catch_unwind(AssertUnwindSafe(|| {
        injection::panic_if_requested();
        body()
    }));
    result.unwrap_or(fallback)
}

/// Stores a caught panic as the last error, and returns `QUORLOCK_INTERNAL`.
fn panic_status() -> Status {
    let error = || {
        CallError::new(
            ErrorKind::Internal,
            "Quorlock panicked; please report this bug",
        )
        .set_last()
    };
    catch_unwind(error).unwrap_or(Status::QUORLOCK_INTERNAL)
}

#[cfg(not(feature = "panic-injection"))]
mod injection {
    pub(super) fn panic_if_requested() {}
}

#[cfg(feature = "panic-injection")]
mod injection {
    use std::cell::Cell;

    thread_local! {
        static PANIC_NEXT: Cell<bool> = const { Cell::new(false) };
    }

    pub(super) fn panic_if_requested() {
        assert!(!PANIC_NEXT.replace(false), "panic injected by a test");
    }

    /// Makes the calling thread's next Quorlock call panic. Exists only in test builds.
    #[unsafe(no_mangle)]
    pub extern "C" fn quorlock_test_panic_next() {
        PANIC_NEXT.set(true);
    }
}
