//! The values of the `restart_guard` option. The restart guard keeps a node that lost its data from voting until the
//! locks that it forgot have expired. The `quorum` module implements it.

use std::str::FromStr;

use crate::error::{Error, words};

/// Whether a node that restarted without its data is excluded from voting until all locks that it may have forgotten
/// have expired.
///
/// This enum is exhaustive and will not get new variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RestartGuard {
    /// Enabled for three or more nodes. With one or two nodes, ignoring a restarted node would leave no majority, so no
    /// lock could be acquired. Also enabled for a Sentinel node with running sentinels that the client cannot watch.
    #[default]
    Auto,
    /// Enabled for any number of nodes.
    On,
    /// Disabled. A node that restarts without its data grants locks again immediately, so a lock can get two holders.
    Off,
}

impl RestartGuard {
    words! {
        /// Returns the value as it is written in options: `auto`, `on` or `off`.
        self;
        RestartGuard::Auto => "auto",
        RestartGuard::On => "on",
        RestartGuard::Off => "off",
    }

    /// Returns whether the restart guard is enabled for a client with this number of nodes.
    pub const fn is_on(self, nodes: usize) -> bool {
        match self {
            RestartGuard::Auto => nodes >= 3,
            RestartGuard::On => true,
            RestartGuard::Off => false,
        }
    }
}

impl FromStr for RestartGuard {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        let all = [RestartGuard::Auto, RestartGuard::On, RestartGuard::Off];
        let found = all.into_iter().find(|guard| guard.name() == word);
        found.ok_or_else(|| Error::invalid("restart_guard", "must be auto, on or off"))
    }
}
