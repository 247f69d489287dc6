//! The blocking [`Guard`]. It wraps the async guard: each method starts the async call and parks the thread until the
//! call completes.

use std::time::Duration;

use crate::config::{AcquireOptions, PublishOptions};
use crate::error::{Error, Result};
use crate::quorum::{Loss, Released};
use crate::runtime::{Pending, start_and_wait};
use crate::sql::{Fence, FenceOptions};
use crate::types::{FencingToken, Mode, Ticket};

/// A held lock. Blocking version of [`crate::Guard`]. Dropping it releases the lock in the background.
///
/// The compiler warns if you discard a guard:
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// fn lock(mutex: quorlock::blocking::Mutex) -> quorlock::Result<()> {
///     mutex.acquire(())?;
///     Ok(())
/// }
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock immediately. Bind it to a variable, such as `_guard`"]
pub struct Guard {
    inner: crate::guard::Guard,
}

impl Guard {
    pub(super) fn new(inner: crate::guard::Guard) -> Self {
        Guard { inner }
    }

    pub(super) fn end_job(&self, has_succeeded: bool) -> Result<()> {
        start_and_wait(|| self.inner.start_end_job(has_succeeded))
    }

    /// Returns the lock's name. For a multi-resource lock, returns all names in one string.
    pub fn resource(&self) -> &str {
        self.inner.resource()
    }

    /// Returns the names of the locked resources. See [`crate::Guard::resources`].
    pub fn resources(&self) -> Vec<&str> {
        self.inner.resources()
    }

    /// Returns the semaphore slots that this guard holds. See [`crate::Guard::slots`].
    pub fn slots(&self) -> &[u32] {
        self.inner.slots()
    }

    /// Returns true if the lock is held now. See [`crate::Guard::is_held`].
    pub fn is_held(&self) -> bool {
        self.inner.is_held()
    }

    /// Returns how long the lock stays valid without another renewal. See [`crate::Guard::remaining`].
    pub fn remaining(&self) -> Duration {
        self.inner.remaining()
    }

    /// Returns the fencing token to pass with every write. See [`crate::Guard::fencing_token`].
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner.fencing_token()
    }

    /// Returns true if the lock was adopted from a ticket. See [`crate::Guard::is_adopted`].
    pub fn is_adopted(&self) -> bool {
        self.inner.is_adopted()
    }

    /// Returns true if this guard belongs to a run-once job. See [`crate::Guard::is_once`].
    pub fn is_once(&self) -> bool {
        self.inner.is_once()
    }

    /// Returns why the lock was lost, if it was. See [`crate::Guard::loss`].
    pub fn loss(&self) -> Option<Loss> {
        self.inner.loss()
    }

    /// Registers `callback` to run once if the lock is lost. It must not block. See [`crate::Guard::on_lost`].
    pub fn on_lost(&self, callback: impl FnOnce(Loss) + Send + 'static) {
        self.inner.on_lost(callback);
    }

    /// Returns an error if the lock is not held. Does no I/O.
    ///
    /// # Errors
    /// Same as [`crate::Guard::check`].
    pub fn check(&self) -> Result<()> {
        self.inner.check()
    }

    /// Starts a fence, which makes a SQL database reject a stale holder and a repeated job. Does no I/O.
    ///
    /// # Errors
    /// Same as [`crate::Guard::start_fence`].
    pub fn start_fence(&self, options: FenceOptions) -> Result<Fence> {
        self.inner.start_fence(options)
    }

    /// Returns this guard for a function that keeps the lock even if the client is closed.
    pub(super) fn for_work(&self) -> &Self {
        self.inner.begin_blocking_work();
        self
    }

    /// Releases the lock. Does not mark its job as done.
    ///
    /// # Errors
    /// Same as [`crate::Guard::release`]. Also returns `InvalidArgument` if you call this blocking method from an async
    /// task.
    pub fn release(&self) -> Result<Released> {
        start_and_wait(|| self.inner.start_release())
    }

    /// Returns another guard for the same lock. The lock stays held until its last guard is released.
    ///
    /// # Errors
    /// Same as [`crate::Guard::reenter`].
    pub fn reenter(&self) -> Result<Guard> {
        self.inner.reenter().map(Guard::new)
    }

    /// Releases the lock and records its job as done. Returns an error unless a majority confirms that.
    ///
    /// # Errors
    /// Same as [`crate::Guard::complete`]. Also returns `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn complete(&self) -> Result<()> {
        start_and_wait(|| self.inner.start_complete())
    }

    /// Completes a run-once job, and keeps its record for `retention` from now.
    ///
    /// # Errors
    /// Same as [`crate::Guard::complete_for`]. Also returns `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn complete_for(&self, retention: Duration) -> Result<()> {
        start_and_wait(|| self.inner.start_complete_for(retention))
    }

    /// Notes that the job of a firing has failed. See [`crate::Guard::mark_failed`].
    pub fn mark_failed(&self) {
        self.inner.mark_failed();
    }

    /// Releases the lock without marking its job as done. See [`crate::Guard::abandon`].
    ///
    /// Waits up to one node timeout for the nodes, so the process can exit right afterwards. On a thread that must not
    /// block, returns immediately and releases in the background.
    pub fn abandon(&self) {
        // An error only means that this thread must not block.
        let _ = self.inner.start_abandon().wait();
    }

    /// Renews the lock now for its current TTL.
    ///
    /// # Errors
    /// Same as [`crate::Guard::extend`]. Also returns `InvalidArgument` if you call this blocking method from an async
    /// task.
    pub fn extend(&self) -> Result<()> {
        start_and_wait(|| self.inner.start_extend())
    }

    /// Renews the lock now and changes its TTL to `ttl`.
    ///
    /// # Errors
    /// Same as [`crate::Guard::extend_for`]. Also returns `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn extend_for(&self, ttl: Duration) -> Result<()> {
        start_and_wait(|| self.inner.start_extend_for(ttl))
    }

    /// Returns the current mode of a read/write lock, or `None` for other lock types.
    pub fn mode(&self) -> Option<Mode> {
        self.inner.mode()
    }

    /// Upgrades a read/write lock to write mode.
    ///
    /// # Errors
    /// Same as [`crate::Guard::upgrade`]. Also returns `InvalidArgument` if you call this blocking method from an async
    /// task.
    pub fn upgrade(&self, options: impl Into<AcquireOptions>) -> Result<()> {
        start_and_wait(|| self.inner.start_upgrade(options.into()))
    }

    /// Downgrades a read/write lock to read mode.
    ///
    /// # Errors
    /// Same as [`crate::Guard::downgrade`]. Also returns `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn downgrade(&self) -> Result<()> {
        start_and_wait(|| self.inner.start_downgrade())
    }

    /// Passes the lock to a job that `send` delivers to a broker, and returns the result of `send`.
    ///
    /// # Errors
    /// Same as [`crate::Guard::publish`]. Also returns `InvalidArgument` if you call this blocking method from an async
    /// task.
    pub fn publish<T, E: From<Error>>(
        &self,
        options: impl Into<PublishOptions>,
        send: impl FnOnce(Ticket) -> Result<T, E>,
    ) -> Result<T, E> {
        // This rejects a thread that must not block, before anything is sent.
        start_and_wait(|| Pending::ready(Ok(())))?;
        self.inner.offer_ticket(&options.into())?;
        self.send_offered(send)
    }

    /// Sends the ticket that this guard has offered, and confirms or abandons it.
    pub(super) fn send_offered<T, E: From<Error>>(
        &self,
        send: impl FnOnce(Ticket) -> Result<T, E>,
    ) -> Result<T, E> {
        let sent = send(self.inner.require_offered_ticket()?);
        // The engine reports a failed confirmation. The job is sent, so the caller must not treat it as an error.
        let _ = self.inner.start_end_offer(sent.is_ok()).wait();
        sent
    }

    /// Turns the lock into a ticket that another process can adopt.
    ///
    /// # Errors
    /// Same as [`crate::Guard::detach`]. Also returns `InvalidArgument` if you call this blocking method from an async
    /// task.
    pub fn detach(&self) -> Result<Ticket> {
        start_and_wait(|| self.inner.start_detach(None))
    }

    /// Turns the lock into a ticket that is valid for `ttl`, or for the lock's own TTL if that is longer.
    ///
    /// # Errors
    /// Same as [`crate::Guard::detach_for`]. Also returns `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn detach_for(&self, ttl: Duration) -> Result<Ticket> {
        start_and_wait(|| self.inner.start_detach(Some(ttl)))
    }
}
