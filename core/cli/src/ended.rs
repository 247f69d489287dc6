//! What a run came to.

use crate::signals::Signal;

/// The result of `quorlock run`.
pub(crate) struct Ended {
    /// The command's exit code, or a code from [`exit`].
    pub(crate) code: u8,
    /// The signal that requested termination before the command exited, if any.
    pub(crate) asked_by: Option<Signal>,
    /// The signal of the key (Ctrl+C or Ctrl+\) that terminated the run. quorlock raises it on itself after cleanup.
    pub(crate) key: Option<Signal>,
}

impl Ended {
    /// Returns an outcome that involves no signal.
    pub(crate) fn with(code: u8) -> Ended {
        Ended {
            code,
            asked_by: None,
            key: None,
        }
    }
}
