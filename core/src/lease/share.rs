//! One guard's share in a lease. A lease that was re-entered has several guards, and is given back
//! with the last of them, or passed on to the next caller of its client.

use std::sync::{Arc, OnceLock};

use crate::error::{Error, ErrorKind, Result};
use crate::lease::Lease;
use crate::quorum::{LeaseStatus, Loss, Released};
use crate::runtime::locked;
use crate::types::FencingToken;

/// What a guard has called when its lease is lost.
pub(crate) type LossCallback = Box<dyn FnOnce(Loss) + Send>;

/// One guard's share. Dropped, it is given up in the background.
pub(crate) struct Share {
    pub(crate) lease: Arc<Lease>,
    /// Which, among the lease's own.
    pub(super) id: u32,
    /// The fencing token of a holder that the lease was passed on to; else the lease has it.
    pub(crate) fence: Option<FencingToken>,
    outcome: OnceLock<LeaveOutcome>,
}

/// What became of a lease when a guard gave its share up.
pub(crate) enum LeaveOutcome {
    /// Other guards of it are left.
    Shared,
    /// Another caller of the client has it now.
    PassedOn,
    /// Another caller of the client is about to come for it. Until then this share is nobody's: it is to be released
    /// once that caller's task has had time to run, and tells what became of the lease.
    Parked(Arc<Share>),
    /// It is to end.
    Last,
}

impl Share {
    /// The share of this number.
    pub(super) fn new(lease: &Arc<Lease>, number: u32, fence: Option<FencingToken>) -> Self {
        Share {
            lease: Arc::clone(lease),
            id: number,
            fence,
            outcome: OnceLock::new(),
        }
    }

    /// One more share of the same lease, for the same owner.
    pub(crate) fn reenter(&self) -> Result<Share> {
        let mut state = locked(&self.lease.state);
        if state.end.is_some() || state.lease.status() != LeaseStatus::Held {
            return Err(Error::new(ErrorKind::NotHeld, "it has ended"));
        }
        state.guards += 1;
        state.shares += 1;
        Ok(Share::new(&self.lease, state.shares, self.fence))
    }

    /// True where it was given up and the lease went on without it.
    pub(crate) fn has_left(&self) -> bool {
        self.outcome
            .get()
            .is_some_and(|left| !matches!(left, LeaveOutcome::Last))
    }

    /// Gives it up: what becomes of the lease, and whether that was decided just now. What its guard wanted to hear
    /// of a loss is forgotten, unless the lease is to end with it.
    pub(crate) fn leave(&self) -> (&LeaveOutcome, bool) {
        let mut state = locked(&self.lease.state);
        if let Some(left) = self.outcome.get() {
            return (left, false);
        }
        state.guards -= 1;
        let left = match state.guards {
            0 => self.lease.hand_to_next_caller(&mut state),
            _ if state.lease.status() == LeaseStatus::Held => LeaveOutcome::Shared,
            _ => LeaveOutcome::Last,
        };
        let left = self.outcome.get_or_init(|| left);
        if !matches!(left, LeaveOutcome::Last) {
            let ours = |(number, _): &mut (u32, _)| *number == self.id;
            let callbacks: Vec<_> = state.on_lost.extract_if(.., ours).collect();
            drop(state);
            // What the caller put into them may run code of its own.
            drop(callbacks);
        }
        (left, true)
    }

    /// Gives it up, and the lock back with the last one; tells what became of it.
    pub(crate) async fn release(&self) -> Result<Released> {
        match self.leave().0 {
            LeaveOutcome::Shared => Ok(Released::StillHeld),
            LeaveOutcome::PassedOn => Ok(Released::Released),
            LeaveOutcome::Parked(kept) => Box::pin(kept.release()).await,
            LeaveOutcome::Last => self.lease.release(false).await,
        }
    }

    /// Gives it up without saying that the work is done; ends once the nodes were told, within one node timeout.
    pub(crate) async fn abandon_and_wait(&self) {
        match self.leave() {
            (LeaveOutcome::Shared | LeaveOutcome::PassedOn, _) => {}
            (LeaveOutcome::Parked(kept), _) => Box::pin(kept.abandon_and_wait()).await,
            (LeaveOutcome::Last, is_new) => {
                let pending_release = is_new.then(|| self.lease.abandon()).flatten();
                self.lease.finish_release(pending_release).await;
            }
        }
    }

    /// As [`Share::give_up`], and nobody waits for it.
    pub(crate) fn abandon(&self) {
        match self.leave() {
            (LeaveOutcome::Last, true) => self.lease.abandon_in_background(),
            (LeaveOutcome::Parked(kept), true) => {
                let kept = Arc::clone(kept);
                self.lease
                    .context
                    .nodes
                    .env
                    .spawn(async move { kept.abandon() });
            }
            _ => {}
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if !self.lease.is_stale() {
            return self.abandon();
        }
        // The parent's: its locks may be held by threads that do not exist here, so nothing of it
        // may be touched, not even to be freed.
        std::mem::forget(Arc::clone(&self.lease));
    }
}
