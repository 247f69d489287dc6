//! The modes of a read/write lock, and the state that orders one owner's mode changes.
//!
//! Each mode change has an *operation number*, so that a node can ignore a delayed request for an earlier mode.

use crate::error::words;

/// The mode in which a read/write lock is held, ordered from weakest to strongest.
///
/// This enum is exhaustive: no variant will be added, so you can match it without `_`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mode {
    /// Shared with other readers and with at most one upgradeable holder.
    Read,
    /// Shared with readers, but excludes writers and other upgradeable holders. Only this mode can upgrade to `Write`.
    Upgradeable,
    /// Exclusive.
    Write,
}

impl Mode {
    words! {
        /// Returns the mode's stable lowercase name: `read`, `upgradeable` or `write`.
        self;
        Mode::Read => "read",
        Mode::Upgradeable => "upgradeable",
        Mode::Write => "write",
    }

    /// All modes, from weakest to strongest.
    pub(crate) const ALL: [Mode; 3] = [Mode::Read, Mode::Upgradeable, Mode::Write];

    /// Returns the letter that represents this mode on servers.
    pub(crate) const fn letter(self) -> &'static str {
        match self {
            Mode::Read => "r",
            Mode::Upgradeable => "u",
            Mode::Write => "w",
        }
    }

    /// Parses the result of [`Mode::letter`].
    pub(crate) fn from_letter(letter: &[u8]) -> Option<Self> {
        let mut all = Mode::ALL.into_iter();
        all.find(|mode| mode.letter().as_bytes() == letter)
    }
}

/// An owner's mode in a read/write lock, with the number of the operation that set it.
///
/// A node rejects an operation number lower than the one that it has stored for the owner. A delayed or duplicated
/// command therefore cannot undo a later upgrade or downgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RwState {
    /// The mode in which the lock is held.
    pub mode: Mode,
    /// The operation number. Acquiring or adopting the lock is 1, and each mode change adds 1.
    pub op: u64,
}

impl RwState {
    /// Returns the state of an owner that acquires or adopts the lock in `mode`.
    pub fn initial(mode: Mode) -> Self {
        RwState { mode, op: 1 }
    }
}
