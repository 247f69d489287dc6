//! The border itself: no panic crosses it, and out-parameters are written on every path.

use std::panic::{AssertUnwindSafe, catch_unwind};

use engine::ErrorKind;

use crate::call_error::CallError;
use crate::out_params::OutParams;
use crate::status::Status;

/// Blanks the out-parameters, then runs the body of an exported function; what goes wrong in it
/// becomes the thread's last error.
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

/// The body of an exported function that cannot fail; `fallback` where it panics.
pub(crate) fn boundary_or<T>(fallback: T, body: impl FnOnce() -> T) -> T {
    let result = catch_unwind(AssertUnwindSafe(|| {
        injection::panic_if_requested();
        body()
    }));
    result.unwrap_or(fallback)
}

fn panic_status() -> Status {
    let error = || CallError::new(ErrorKind::Internal, "a bug in Quorlock: it panicked").set_last();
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
        assert!(!PANIC_NEXT.replace(false), "a test asked for it");
    }

    /// Test door: the calling thread's next call panics inside.
    #[unsafe(no_mangle)]
    pub extern "C" fn quorlock_test_panic_next() {
        PANIC_NEXT.set(true);
    }
}
