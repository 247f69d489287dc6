//! The Windows counterpart of the Unix terminal handover. It does nothing, because all processes share the console.

use crate::os::signals::Signal;

/// The console of this process.
pub(crate) struct Terminal;

impl Terminal {
    /// Returns the console.
    pub(crate) fn open() -> Terminal {
        Terminal
    }

    /// Returns `None`. Only Unix shells need quorlock to raise the signal of a key again.
    pub(crate) fn key_signal(&self, _: Signal) -> Option<Signal> {
        None
    }
}
