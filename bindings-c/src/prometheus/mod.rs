//! The C functions that export the engine's metrics in the Prometheus text format.
//!
//! The engine records its metrics through the `metrics` crate. This library contains a private copy of that crate, so
//! installing a recorder does not affect other Rust code in the process.

mod families;
mod registry;
mod series;

use std::cell::RefCell;
use std::ffi::{CString, c_char};
use std::sync::OnceLock;

use engine::ErrorKind;

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::out_params::Out;
use crate::status::Status;
use registry::{ProcessRecorder, Registry};

/// Whether metrics are enabled. `quorlock_metrics_enable` or the first client decides this, whichever comes first. A
/// recorder that was installed later would miss the locks that are already held, and its gauges would be too low.
static IS_ENABLED: OnceLock<bool> = OnceLock::new();

thread_local! {
    /// The text that `quorlock_metrics_text` last returned on this thread.
    static TEXT: RefCell<CString> = RefCell::default();
}

/// Makes later calls of `quorlock_metrics_enable` fail, unless metrics are already enabled.
pub(crate) fn before_creating_client() {
    IS_ENABLED.get_or_init(|| false);
}

/// Starts recording metrics for all clients of this process. Call it before the first
/// `quorlock_client_connect`, and read the metrics with `quorlock_metrics_text`. Calling it again has no
/// further effect.
///
/// The metrics use a fixed amount of memory, even if you never read them. They contain no lock names.
///
/// Returns `QUORLOCK_INVALID_CONFIG` if a client was created before the first call.
///
/// Threads: you can call this function from any thread. Fork: metrics stay enabled in the child, and
/// start at zero.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_metrics_enable() -> Status {
    boundary((), |()| {
        if *IS_ENABLED.get_or_init(|| metrics::set_global_recorder(ProcessRecorder).is_ok()) {
            return Ok(());
        }
        let message = "cannot enable metrics, because a client was already created. Call quorlock_metrics_enable \
                       before the first quorlock_client_connect";
        Err(CallError::new(ErrorKind::Config, message))
    })
}

/// Returns the current metrics of this process in the Prometheus text format. Serve the text with the
/// content type `text/plain; version=0.0.4`. Does no I/O.
///
/// Returns `QUORLOCK_INVALID_CONFIG` unless `quorlock_metrics_enable` has succeeded.
///
/// Ownership: the string is valid until this thread calls this function again, or exits. Threads: you
/// can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_metrics_text(text_out: *mut *const c_char) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("text_out", text_out) };
    boundary(out, |out| {
        if IS_ENABLED.get() != Some(&true) {
            let message = "metrics are not enabled. Call quorlock_metrics_enable before the first \
                           quorlock_client_connect";
            return Err(CallError::new(ErrorKind::Config, message));
        }
        let text = to_c_string(&Registry::current().to_string());
        let pointer = text.as_ptr();
        TEXT.try_with(|stored| stored.replace(text)).map_err(|_| {
            let message = "cannot return the metrics while this thread is exiting. Read them on another thread";
            CallError::new(ErrorKind::Internal, message)
        })?;
        out.set(pointer);
        Ok(())
    })
}
