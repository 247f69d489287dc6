//! Admission of readers to a read/write lock.
//!
//! Readers acquire concurrently until a writer blocks them. One reader per client then waits on the queue node. When it
//! has acquired the lock, the readers that waited behind it acquire concurrently, ahead of the next writer.

use std::iter::repeat_with;
use std::sync::Arc;

use crate::acquire::acquisition::{Acquisition, boxed};
use crate::error::Result;
use crate::lease::{Admission, LocalWaiter, Pass, Share};
use crate::quorum::ClaimFailure;
use crate::types::InjectedBug;

impl Acquisition {
    /// Waits until this caller holds the lock in read mode.
    pub(super) async fn acquire_read(&mut self, local_waiter: LocalWaiter) -> Result<Share> {
        self.connect().await?;
        let mut last = None;
        if !local_waiter.is_turn_taken() || !local_waiter.is_contended() {
            match self.first_attempt(&local_waiter).await {
                Ok(acquired) => return self.begin_lease(acquired, local_waiter),
                Err(failure) => last = Some(self.check_retryable(failure)?),
            }
        }
        boxed(|| self.queue_to_read(local_waiter, last)).await
    }

    async fn queue_to_read(
        &mut self,
        local_waiter: LocalWaiter,
        mut last: Option<ClaimFailure>,
    ) -> Result<Share> {
        let _turn = loop {
            match self.until_deadline(local_waiter.follow()).await? {
                Some(Admission::Turn(turn)) => break turn,
                Some(Admission::Pass(pass)) => match self.attempt_with(pass).await {
                    Ok(acquired) => return self.begin_lease(acquired, local_waiter),
                    Err(failure) => last = Some(self.check_retryable(failure)?),
                },
                None => return self.time_out_locally(local_waiter).await,
            }
        };
        let mut waiter = self.waiter();
        let acquired = self.wait(&mut waiter, &local_waiter, last).await?;
        // The position keeps the next writer out until the last pass has been used.
        let position = Arc::new(waiter);
        if !self.nodes.env.bugs.has(InjectedBug::ReadersAdmittedSingly) {
            // A reader that arrived after the attempt may be later than a waiting writer.
            let passes = repeat_with(|| Pass::Read(Arc::clone(&position) as _));
            local_waiter.admit(self.arrivals_at_attempt, passes);
        }
        self.begin_lease(acquired, local_waiter)
    }
}
