//! Admission to a semaphore, in which each permit is a numbered slot.
//!
//! Without contention, callers guess free slots concurrently. With contention, only the client's first caller waits on
//! the queue node. If slots are left after all queued waiters are served, its poll reserves them for the callers behind
//! it, who then acquire concurrently. The rate of acquisitions therefore does not depend on the round trip.

use crate::acquire::acquisition::{Acquisition, boxed};
use crate::acquire::heartbeat::SERVED_MAX;
use crate::error::Result;
use crate::lease::{Admission, LocalWaiter, Pass, Share, Turn};
use crate::quorum::ClaimFailure;

/// The number of permits from which a new waiter learns its position before it sends the names of all slots.
const LARGE_SEMAPHORE: u32 = 256;

impl Acquisition {
    /// Waits until this caller has its permits.
    pub(super) async fn acquire_permits(&mut self, local_waiter: LocalWaiter) -> Result<Share> {
        self.connect().await?;
        let mut last = None;
        if !self.was_contended() {
            match self.first_attempt(&local_waiter).await {
                Ok(acquired) => return self.begin_lease(acquired, local_waiter),
                Err(failure) => last = Some(self.check_retryable(failure)?),
            }
        }
        match self.until_deadline(local_waiter.follow()).await? {
            Some(Admission::Turn(turn)) => {
                boxed(|| self.queue_for_permits(local_waiter, Some(turn), last)).await
            }
            Some(Admission::Pass(pass)) => match boxed(|| self.attempt_with(pass)).await {
                Ok(acquired) => self.begin_lease(acquired, local_waiter),
                // This caller is ahead of all callers in the local queue, so it does not wait for the turn again.
                Err(failure) => {
                    self.check_retryable(failure)?;
                    boxed(|| self.queue_for_permits(local_waiter, None, None)).await
                }
            },
            None => boxed(|| self.time_out_locally(local_waiter)).await,
        }
    }

    async fn queue_for_permits(
        &mut self,
        local_waiter: LocalWaiter,
        turn: Option<Turn>,
        last: Option<ClaimFailure>,
    ) -> Result<Share> {
        let mut waiter = self.waiter();
        if last.is_some() && self.request.keys.total_permits() >= LARGE_SEMAPHORE {
            waiter.needs_slots_below = Some(SERVED_MAX);
        }
        // A wrong guess does not show that the semaphore is full, so poll even if the wait has ended.
        let last = last.filter(|failure| !failure.is_contended());
        let (attempts, followers) = (self.attempts, local_waiter.followers());
        let mut acquired = self.wait(&mut waiter, &local_waiter, last).await?;
        drop(waiter);
        let reservations = std::mem::take(&mut acquired.reservations);
        if self.attempts > attempts + 1 || reservations.len() < followers {
            // Slots are scarce, so new callers must not guess ahead of the followers.
            self.engine
                .env
                .contention
                .insert(&self.request.keys.queue_key());
        }
        local_waiter.admit(u64::MAX, reservations.into_iter().map(Pass::Slots));
        drop(turn);
        self.begin_lease(acquired, local_waiter)
    }
}
