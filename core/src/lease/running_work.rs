//! Keeps a lock for work that may still run after its guard has reported a loss.
//!
//! A lease can be lost before its deadline, for example by a break or by `hold_max`. The work may rely on that
//! deadline, so a wrapper must not free the lock in reaction to the loss. A wrapper that can observe the end of the work
//! keeps a share until then ([`Share::retain`]). Other wrappers use [`Share::keep_until_deadline`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use crate::lease::{Lease, LeaseContext, Share, State};
use crate::quorum::{LeaseStatus, Loss};
use crate::runtime::{locked, run_user_callback};

impl Share {
    /// Keeps the lease's keys until its current deadline, even if all guards are released. Closing the client still
    /// deletes the keys.
    pub(crate) fn keep_until_deadline(&self) {
        let Some(share) = self.retain() else {
            return;
        };
        let deadline = locked(&self.lease.state).lease.deadline();
        let keeping = async move {
            let lease = &share.lease;
            loop {
                let changed = lease.changed.notified();
                let left = deadline.since(lease.context.nodes.env.now());
                if left.is_zero() || lease.time_to_deadline().is_zero() {
                    return;
                }
                drop(timeout(left, changed).await);
            }
        };
        let env = &self.lease.context.nodes.env;
        env.spawner.spawn(Box::pin(keeping));
    }
}

impl Lease {
    /// Returns the time until the deadline, even after a loss. Returns zero once the holder has ended the lease.
    pub(crate) fn time_to_deadline(&self) -> Duration {
        self.time_to_deadline_of(&locked(&self.state))
    }

    /// Returns the time until the deadline of the last renewal, even if the lease has ended.
    pub(crate) fn time_to_last_deadline(&self) -> Duration {
        let deadline = locked(&self.state).lease.deadline();
        deadline.since(self.context.nodes.env.now())
    }

    pub(super) fn time_to_deadline_of(&self, state: &State) -> Duration {
        match state.end {
            Some(_) => Duration::ZERO,
            None if self.is_offered() => Duration::ZERO,
            None => state.lease.deadline().since(self.context.nodes.env.now()),
        }
    }

    /// Returns true if the guards report a loss although renewal continues. See [`LeaseContext::interrupt`].
    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Acquire)
    }

    /// Returns the status that the lease's guards report.
    pub(super) fn reported_status(&self, state: &State) -> LeaseStatus {
        match self.is_interrupted() {
            _ if self.is_offered() => LeaseStatus::Ended,
            true => LeaseStatus::Lost(Loss::Closed),
            false => state.lease.status(),
        }
    }

    /// Exempts this lease from [`LeaseContext::interrupt`].
    pub(crate) fn spare(&self) {
        self.is_spared.store(true, Ordering::Release);
    }

    /// Leaves the lease's keys to expire if the client is closed or the last guard is dropped.
    pub(crate) fn outlive_client(&self) {
        self.outlives_client.store(true, Ordering::Release);
    }

    /// Ends a lease that its holder has neither released nor abandoned. Deletes the keys in the background, unless
    /// [`Lease::outlive_client`] was called.
    pub(crate) fn end_unreleased(self: &Arc<Self>) {
        if self.outlives_client.load(Ordering::Acquire) {
            self.end_as_detached(self.holder_id());
        } else {
            self.abandon_in_background();
        }
    }

    /// Makes the lease's guards report [`Loss::Closed`]. The lease is still renewed until its last guard is released.
    pub(crate) fn interrupt(&self) {
        let mut state = locked(&self.state);
        if state.lease.status() != LeaseStatus::Held {
            return;
        }
        self.is_interrupted.store(true, Ordering::Release);
        let callbacks = std::mem::take(&mut state.on_lost);
        drop(state);
        self.context.nodes.env.spawn(async move {
            for (_, callback) in callbacks {
                run_user_callback(|| callback(Loss::Closed));
            }
        });
        self.changed.notify_waiters();
    }
}

impl LeaseContext {
    /// Rejects new and waiting calls, and interrupts every lease that is not spared.
    pub(crate) fn interrupt(&self) {
        self.calls.close();
        for lease in self.leases.all() {
            if !lease.is_spared.load(Ordering::Acquire) {
                lease.interrupt();
            }
        }
    }
}
