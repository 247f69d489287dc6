//! Admission of one holder: a mutex, a multi-resource lock, a writer or an upgradeable reader.
//!
//! Only the first caller in the client's local queue contacts the nodes. While a mutex's caller waits, another caller
//! of the same client may hand it the lock directly (a *local handover*).

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::acquire::acquisition::{Acquisition, boxed};
use crate::error::Result;
use crate::lease::{HandedLock, LocalWaiter, Share, race_with_handover};
use crate::quorum::{Acquired, ClaimFailure, Released};

impl Acquisition {
    /// Waits until this caller is the lock's only holder.
    pub(super) async fn acquire_exclusive(
        &mut self,
        mut local_waiter: LocalWaiter,
    ) -> Result<Share> {
        if self.accepts_handover() {
            local_waiter.expect_hand_over();
        }
        let turn = match local_waiter.try_turn() {
            Some(turn) => turn,
            None => match boxed(|| self.until_deadline(local_waiter.turn())).await? {
                Some(turn) => turn,
                None => return boxed(|| self.time_out_locally(local_waiter)).await,
            },
        };
        self.connect().await?;
        if local_waiter.is_held_locally() && self.accepts_handover() {
            let handover =
                boxed(|| self.unless_closed(self.wait_briefly_for_handover(&local_waiter)));
            if let Some(handed) = handover.await? {
                // Free the turn now, so that the next local caller can register before this one releases.
                drop(turn);
                return Ok(self.take_over(handed, local_waiter));
            }
        }
        let mut last = None;
        if !self.was_contended() && !local_waiter.is_held_locally() {
            match self.first_attempt(&local_waiter).await {
                Ok(acquired) => return self.begin_lease(acquired, local_waiter),
                Err(failure) => last = Some(self.check_retryable(failure)?),
            }
        }
        boxed(|| self.acquire_contended(local_waiter, turn, last)).await
    }

    /// Continues after a failed first attempt. It is separate to keep the uncontended call's stack frame small.
    async fn acquire_contended(
        &mut self,
        local_waiter: LocalWaiter,
        turn: impl Sized,
        last: Option<ClaimFailure>,
    ) -> Result<Share> {
        let source = self.wait_with_handover(&local_waiter, last).await;
        // The next local caller can join the queue on the nodes while this one holds the lock.
        drop(turn);
        match source? {
            LockSource::Nodes(acquired) => self.begin_lease(acquired, local_waiter),
            LockSource::LocalHolder(handed) => Ok(self.take_over(handed, local_waiter)),
        }
    }
}

/// How long a caller waits only for a local handover. After that it also joins the queue on the nodes, behind the
/// waiters of other clients.
const LOCAL_WAIT_MAX: Duration = Duration::from_millis(5);

/// The source of an acquired lock.
enum LockSource {
    /// A majority of nodes granted it.
    Nodes(Acquired),
    /// Another caller of the same client handed it over.
    LocalHolder(HandedLock),
}

impl Acquisition {
    /// Waits up to [`LOCAL_WAIT_MAX`] for a handover, if another caller of this client holds the lock.
    async fn wait_briefly_for_handover(&self, local_waiter: &LocalWaiter) -> Option<HandedLock> {
        let seen = local_waiter.releases();
        let until = self.deadline.at.min(Instant::now() + LOCAL_WAIT_MAX);
        if !local_waiter.is_held_locally() || until == self.deadline.at {
            return None;
        }
        let local_wait = async {
            tokio::select! {
                biased;
                () = local_waiter.released_since(seen) => {}
                () = sleep_until(until) => {}
            }
            Err::<Infallible, _>(())
        };
        race_with_handover(local_waiter, self.options, local_wait)
            .await
            .ok()
    }

    /// Waits like [`Acquisition::wait`], and also accepts a local handover.
    async fn wait_with_handover(
        &mut self,
        local_waiter: &LocalWaiter,
        last: Option<ClaimFailure>,
    ) -> Result<LockSource> {
        let mut waiter = self.waiter();
        if !self.accepts_handover() {
            return self
                .wait(&mut waiter, local_waiter, last)
                .await
                .map(LockSource::Nodes);
        }
        let options = self.options;
        let from_nodes = async move { self.wait(&mut waiter, local_waiter, last).await };
        match race_with_handover(local_waiter, options, from_nodes).await {
            Ok(handed) => Ok(LockSource::LocalHolder(handed)),
            Err(acquired) => acquired.map(LockSource::Nodes),
        }
    }

    /// Takes the share of a handed-over lock, and reports the release and the acquisition as events.
    fn take_over(&self, handed: HandedLock, local_waiter: LocalWaiter) -> Share {
        let HandedLock { share, held_for } = handed;
        local_waiter.record_source(true);
        share.lease.set_local_waiter(local_waiter);
        share.lease.check_remote_waiters();
        let (events, keys) = (&self.engine.events, &self.request.keys);
        events.released(keys, &Released::Released, Duration::ZERO, held_for);
        let waited = self.engine.env.clock.now().since(self.started);
        events.acquired(keys, waited, self.attempts);
        share
    }
}
