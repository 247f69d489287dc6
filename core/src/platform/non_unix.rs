//! The parts of the platform layer that Windows and WebAssembly share.
//!
//! The clock is the standard library's. File descriptors need no protection, because sockets on these platforms cannot
//! take the number of a standard stream (stdin, stdout or stderr).

use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The clock's first reading. It is not zero, so that callers can subtract a duration from an early reading.
const ORIGIN_OFFSET: Duration = Duration::from_secs(3600);

/// Returns the monotonic time since one hour before the first call, including system suspend.
pub(crate) fn since_boot() -> Duration {
    static FIRST: OnceLock<Instant> = OnceLock::new();
    ORIGIN_OFFSET + FIRST.get_or_init(Instant::now).elapsed()
}

/// Runs `open`. Only Unix needs to protect the standard streams.
pub(crate) fn off_standard_streams<T>(open: impl FnOnce() -> T) -> T {
    open()
}

/// Does nothing. Only Unix programs close descriptors that they do not own.
pub(crate) fn watch_descriptors() -> io::Result<()> {
    Ok(())
}

/// Always returns false.
pub(crate) fn were_descriptors_closed() -> bool {
    false
}
