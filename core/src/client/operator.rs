//! The calls with which an operator lists, breaks and frees locks, and with which a test simulates a lost lock.

use std::sync::Arc;

use crate::acquire::{break_lock, locks_named};
use crate::client::Client;
use crate::config::{BreakOptions, ListOptions, check_name_prefix};
use crate::error::{Error, ErrorKind, Result};
use crate::quorum::{end_pause, expire_ticket};
use crate::report::{
    BreakReport, Listing, Matches, QueuedTicket, find_done, find_queued, list_locks,
};
use crate::runtime::Pending;

impl Client {
    /// Lists the locks whose names start with `prefix`, with their holders and waiters. Pass `""` for all locks. The
    /// most contended locks come first.
    ///
    /// The call scans all keys of every server over dedicated connections, so its duration depends on the number of
    /// keys. It needs the ACL rules `+scan +getrange`.
    ///
    /// ```
    /// # let client = quorlock::blocking::Client::connect(["memory://locks-doc"])?;
    /// let guard = client.mutex("invoice:42").acquire(())?;
    /// let listing = client.locks("invoice:", ())?;
    /// assert_eq!(listing.locks[0].resource, "invoice:42");
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// * `QuorumUnavailable` if fewer than a majority of the nodes can be read.
    /// * `InvalidArgument` if `prefix` is longer than any lock name.
    /// * `Closed` if the client is closed.
    pub async fn locks(&self, prefix: &str, options: impl Into<ListOptions>) -> Result<Listing> {
        self.start_locks(prefix, options).await
    }

    /// Starts [`Client::locks`] and returns its [`Pending`] result.
    pub fn start_locks(&self, prefix: &str, options: impl Into<ListOptions>) -> Pending<Listing> {
        let ready = check_name_prefix(prefix).map(|()| (prefix.to_owned(), options.into()));
        self.start_call(("locks", None), ready, |engine, (prefix, options)| {
            let calls = Arc::clone(&engine.calls);
            calls.run(async move {
                let listing = async {
                    let nodes = engine.membership.current();
                    nodes.wait_out_pause(None).await;
                    let readers = engine.dedicated_connections(&nodes)?;
                    list_locks(&nodes, &readers, &prefix, &options).await
                };
                let result = engine.calls.unless_closed(listing).await;
                result.map_err(|error| error.with_operation("locks"))
            })
        })
    }

    /// Finds at most `limit` run-once jobs whose names start with `prefix`, and that any node has recorded as done.
    /// Fails unless all nodes can be scanned. Only the `quorlock` command needs this method.
    #[doc(hidden)]
    pub fn start_find_done(
        &self,
        prefix: &str,
        limit: usize,
        options: ListOptions,
    ) -> Pending<Matches<String>> {
        let ready = check_name_prefix(prefix).map(|()| prefix.to_owned());
        self.start_call(("locks", None), ready, |engine, prefix| {
            Arc::clone(&engine.calls).run(async move {
                let readers = engine.dedicated_connections(&engine.membership.current())?;
                let finding = find_done(&readers, (&prefix, limit), &options);
                engine.calls.unless_closed(finding).await
            })
        })
    }

    /// Finds the queued tickets among at most `limit` locks whose names start with `prefix`. Fails unless a majority
    /// of the nodes can be scanned. Only the `quorlock` command needs this method.
    #[doc(hidden)]
    pub fn start_find_queued(
        &self,
        prefix: &str,
        limit: usize,
        options: ListOptions,
    ) -> Pending<Matches<QueuedTicket>> {
        let ready = check_name_prefix(prefix).map(|()| prefix.to_owned());
        self.start_call(("locks", None), ready, |engine, prefix| {
            Arc::clone(&engine.calls).run(async move {
                let readers = engine.dedicated_connections(&engine.membership.current())?;
                let finding = find_queued(&readers, (&prefix, limit), &options);
                engine.calls.unless_closed(finding).await
            })
        })
    }

    /// Frees the lock of a ticket from [`Client::start_find_queued`], and ends its job's pause. Returns false if the
    /// ticket no longer had its lock. Never affects another holder, or a worker that has adopted the ticket.
    #[doc(hidden)]
    pub fn start_free_queued(&self, queued: QueuedTicket) -> Pending<bool> {
        self.start_call(("break_lock", None), Ok(queued), |engine, queued| {
            Arc::clone(&engine.calls).run(async move {
                let nodes = engine.membership.current();
                let freeing = async {
                    nodes.wait_out_pause(Some(&queued.lock)).await;
                    let is_freed = match &queued.ticket {
                        Some(ticket) => expire_ticket(&nodes, &queued.lock, ticket).await?,
                        None => true,
                    };
                    if is_freed && queued.is_paused {
                        end_pause(&nodes, &queued.lock).await?;
                    }
                    Ok(is_freed)
                };
                engine.calls.unless_closed(freeing).await
            })
        })
    }

    /// Takes the lock `name` from its holders without creating a second holder, and waits until it is free.
    ///
    /// A holder loses the lock at its next renewal, with [`Loss::Broken`](crate::Loss::Broken). The lock becomes free
    /// when that holder releases its guard, or else when its lease would have expired. A lock that waits in a job queue
    /// as a ticket is freed immediately. The call covers the mutex, the read/write lock and the semaphore of that name.
    /// Unless `options` select a holder or a slot, it also ends the [pause](crate::Rate::pause) of each rate with that name.
    ///
    /// Breaking a lock does not stop its holder. A holder that hangs can still write later, so protect the data with
    /// [fencing tokens](crate::Guard::fencing_token).
    ///
    /// ```
    /// # let client = quorlock::blocking::Client::connect(["memory://break-doc"])?;
    /// let ticket = client.mutex("invoice:42").acquire(())?.detach()?;
    /// let report = client.break_lock("invoice:42", "its job was deleted")?;
    /// assert_eq!(report.outcome, quorlock::BreakOutcome::Freed);
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// * `InvalidArgument` if an argument is invalid, if a holder has more time left than [`BreakOptions::wait`], or if
    ///   another program wrote the key. Nothing is changed.
    /// * `QuorumUnavailable` if too few nodes responded, or if any node did not confirm the end of a rate's pause. It is
    ///   safe to try again.
    /// * `Timeout` if the lock still has 1,000 or more readers after the wait. Some readers may have been broken.
    /// * `Closed` if the client is closed.
    pub async fn break_lock(
        &self,
        name: &str,
        options: impl Into<BreakOptions>,
    ) -> Result<BreakReport> {
        self.start_break_lock(name, options).await
    }

    /// Starts [`Client::break_lock`] and returns its [`Pending`] result. Dropping it stops the wait, but does not undo
    /// the break.
    pub fn start_break_lock(
        &self,
        name: &str,
        options: impl Into<BreakOptions>,
    ) -> Pending<BreakReport> {
        let options = options.into();
        let locks = locks_named(&self.settings().key_prefix, name);
        let ready = locks.and_then(|locks| options.validate().map(|()| locks));
        self.start_call(("break_lock", Some(name)), ready, |engine, locks| {
            let (calls, name) = (Arc::clone(&engine.calls), name.to_owned());
            calls.run(async move {
                let breaking = break_lock(Arc::clone(&engine), locks, options);
                let result = engine.calls.unless_closed(breaking).await;
                result.map_err(|error| error.with_operation("break_lock").with_resource(&name))
            })
        })
    }

    /// Makes this client lose the lock `name` immediately, to test how your code handles a lost lock. Returns the
    /// number of leases that were lost, which can exceed 1 for a semaphore or a read/write lock.
    ///
    /// The guards report [`Loss::Majority`](crate::Loss::Majority), and the lock's keys are deleted, so another caller
    /// can acquire the lock while the code under test still runs. In production, use [`Client::break_lock`] instead.
    ///
    /// ```
    /// # let client = quorlock::blocking::Client::connect(["memory://simulate-doc"])?;
    /// let guard = client.mutex("invoice:42").acquire(())?;
    /// client.simulate_loss("invoice:42")?;
    /// assert!(guard.check().is_err());
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// `NotHeld` if this client does not hold the lock, or `Closed`.
    pub fn simulate_loss(&self, name: &str) -> Result<usize> {
        let count = self
            .engine()
            .map(|engine| engine.context.simulate_loss(name));
        let result = count.and_then(|count| match count {
            0 => Err(Error::new(
                ErrorKind::NotHeld,
                "this client does not hold the lock, so it cannot lose it. Check the name, omit the key prefix, and \
                 use the client that acquired the lock",
            )),
            count => Ok(count),
        });
        result.map_err(|error| error.with_operation("simulate_loss").with_resource(name))
    }
}
