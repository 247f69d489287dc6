//! The C enum for the mode of a read/write lock, which both guards and reports use.

use crate::call_error::CallError;
use crate::out_params::EmptyValue;

/// The mode in which a read/write lock is held.
///
/// cbindgen:rename-all=QualifiedScreamingSnakeCase
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The lock is not a read/write lock.
    None = 0,
    /// Shared with other readers and with at most one upgradeable holder.
    Read = 1,
    /// Shared with readers, but not with another upgradeable holder. It can be upgraded to write mode.
    Upgradeable = 2,
    /// Exclusive.
    Write = 3,
}

impl EmptyValue for Mode {
    const EMPTY: Self = Mode::None;
}

impl Mode {
    /// Converts the engine's mode to the C enum.
    pub(crate) fn of(mode: Option<engine::Mode>) -> Self {
        match mode {
            None => Mode::None,
            Some(engine::Mode::Read) => Mode::Read,
            Some(engine::Mode::Upgradeable) => Mode::Upgradeable,
            Some(engine::Mode::Write) => Mode::Write,
        }
    }

    /// Converts a `mode` argument. It is an integer because C can pass any value, and an invalid Rust enum
    /// would be undefined behaviour.
    pub(crate) fn from_c(mode: i32) -> Result<engine::Mode, Box<CallError>> {
        match mode {
            1 => Ok(engine::Mode::Read),
            2 => Ok(engine::Mode::Upgradeable),
            3 => Ok(engine::Mode::Write),
            _ => {
                let message = "must be QUORLOCK_MODE_READ, QUORLOCK_MODE_UPGRADEABLE or \
                               QUORLOCK_MODE_WRITE";
                Err(CallError::invalid_argument("mode", message))
            }
        }
    }
}
