//! A leader's place, for code that blocks.

use std::time::Duration;

use crate::blocking::{Guard, wait};
use crate::error::{Error, Result};
use crate::quorum::Released;
use crate::types::FencingToken;

/// A candidate for a leadership; see [`crate::Election`]. Dropping it hands over in the background.
#[derive(Debug)]
pub struct Election {
    pub(super) inner: crate::locks::Election,
}

impl Election {
    /// The name that is led.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// See [`crate::Election::is_leader`].
    pub fn is_leader(&self) -> bool {
        self.inner.is_leader()
    }

    /// See [`crate::Election::fencing_token`].
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner.fencing_token()
    }

    /// See [`crate::Election::wait_until_leader`].
    ///
    /// # Errors
    /// Those of [`crate::Election::wait_until_leader`]; `InvalidArgument` inside an async runtime.
    pub fn wait_until_leader(&self) -> Result<Guard> {
        wait(|| self.inner.start_wait_until_leader(None)).map(Guard::new)
    }

    /// See [`crate::Election::wait_until_leader_within`].
    ///
    /// # Errors
    /// Those of [`crate::Election::wait_until_leader_within`]; `InvalidArgument` inside an async runtime.
    pub fn wait_until_leader_within(&self, limit: Duration) -> Result<Guard> {
        wait(|| self.inner.start_wait_until_leader(Some(limit))).map(Guard::new)
    }

    /// The older name of [`Election::wait_until_leader`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader`].
    pub fn won(&self) -> Result<Guard> {
        self.wait_until_leader()
    }

    /// The older name of [`Election::wait_until_leader_within`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader_within`].
    pub fn won_within(&self, limit: Duration) -> Result<Guard> {
        self.wait_until_leader_within(limit)
    }

    /// See [`crate::Election::leader`].
    ///
    /// # Errors
    /// Those of [`crate::Election::leader`]; `InvalidArgument` inside an async runtime.
    pub fn leader(&self) -> Result<Option<String>> {
        wait(|| self.inner.start_leader())
    }

    /// See [`crate::Election::trouble`].
    pub fn trouble(&self) -> Option<Error> {
        self.inner.trouble()
    }

    /// See [`crate::Election::resign`].
    ///
    /// # Errors
    /// Those of [`crate::Election::resign`]; `InvalidArgument` inside an async runtime.
    pub fn resign(&self) -> Result<Released> {
        wait(|| self.inner.start_resign())
    }
}
