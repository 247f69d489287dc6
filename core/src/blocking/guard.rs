//! A held lock whose calls block the calling thread.

use std::time::Duration;

use crate::blocking::wait;
use crate::config::AcquireOptions;
use crate::error::Result;
use crate::quorum::{Loss, Released};
use crate::types::{FencingToken, Mode, Ticket};

/// A held lock; see [`crate::Guard`]. Dropping it releases the lock in the background.
#[derive(Debug)]
pub struct Guard {
    inner: crate::guard::Guard,
}

impl Guard {
    pub(super) fn new(inner: crate::guard::Guard) -> Self {
        Guard { inner }
    }

    /// The resource this lock is for.
    pub fn resource(&self) -> &str {
        self.inner.resource()
    }

    /// See [`crate::Guard::resources`].
    pub fn resources(&self) -> Vec<&str> {
        self.inner.resources()
    }

    /// See [`crate::Guard::slots`].
    pub fn slots(&self) -> &[u32] {
        self.inner.slots()
    }

    /// See [`crate::Guard::is_held`].
    pub fn is_held(&self) -> bool {
        self.inner.is_held()
    }

    /// See [`crate::Guard::remaining`].
    pub fn remaining(&self) -> Duration {
        self.inner.remaining()
    }

    /// See [`crate::Guard::fencing_token`].
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner.fencing_token()
    }

    /// See [`crate::Guard::is_adopted`].
    pub fn is_adopted(&self) -> bool {
        self.inner.is_adopted()
    }

    /// See [`crate::Guard::is_once`].
    pub fn is_once(&self) -> bool {
        self.inner.is_once()
    }

    /// See [`crate::Guard::loss`].
    pub fn loss(&self) -> Option<Loss> {
        self.inner.loss()
    }

    /// See [`crate::Guard::on_lost`].
    pub fn on_lost(&self, callback: impl FnOnce(Loss) + Send + 'static) {
        self.inner.on_lost(callback);
    }

    /// See [`crate::Guard::check`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::check`].
    pub fn check(&self) -> Result<()> {
        self.inner.check()
    }

    /// See [`crate::Guard::release`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::release`]; `InvalidArgument` inside an async runtime.
    pub fn release(&self) -> Result<Released> {
        wait(|| self.inner.start_release())
    }

    /// See [`crate::Guard::reenter`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::reenter`].
    pub fn reenter(&self) -> Result<Guard> {
        self.inner.reenter().map(Guard::new)
    }

    /// See [`crate::Guard::complete`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::complete`]; `InvalidArgument` inside an async runtime.
    pub fn complete(&self) -> Result<()> {
        wait(|| self.inner.start_complete())
    }

    /// See [`crate::Guard::complete_for`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::complete_for`]; `InvalidArgument` inside an async runtime.
    pub fn complete_for(&self, retention: Duration) -> Result<()> {
        wait(|| self.inner.start_complete_for(retention))
    }

    /// As [`crate::Guard::abandon`], and waits until the nodes were told, for one node timeout at most: the
    /// process may end right after. Where nobody may block it goes on in the background.
    pub fn abandon(&self) {
        // An error only says that this thread must not wait.
        let _ = self.inner.start_abandon().wait();
    }

    /// See [`crate::Guard::extend`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::extend`]; `InvalidArgument` inside an async runtime.
    pub fn extend(&self) -> Result<()> {
        wait(|| self.inner.start_extend())
    }

    /// See [`crate::Guard::extend_for`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::extend_for`]; `InvalidArgument` inside an async runtime.
    pub fn extend_for(&self, ttl: Duration) -> Result<()> {
        wait(|| self.inner.start_extend_for(ttl))
    }

    /// See [`crate::Guard::mode`].
    pub fn mode(&self) -> Option<Mode> {
        self.inner.mode()
    }

    /// See [`crate::Guard::upgrade`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::upgrade`]; `InvalidArgument` inside an async runtime.
    pub fn upgrade(&self, options: impl Into<AcquireOptions>) -> Result<()> {
        wait(|| self.inner.start_upgrade(options.into()))
    }

    /// See [`crate::Guard::downgrade`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::downgrade`]; `InvalidArgument` inside an async runtime.
    pub fn downgrade(&self) -> Result<()> {
        wait(|| self.inner.start_downgrade())
    }

    /// See [`crate::Guard::detach`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::detach`]; `InvalidArgument` inside an async runtime.
    pub fn detach(&self) -> Result<Ticket> {
        wait(|| self.inner.start_detach(None))
    }

    /// See [`crate::Guard::detach_for`].
    ///
    /// # Errors
    /// Those of [`crate::Guard::detach_for`]; `InvalidArgument` inside an async runtime.
    pub fn detach_for(&self, ttl: Duration) -> Result<Ticket> {
        wait(|| self.inner.start_detach(Some(ttl)))
    }
}
