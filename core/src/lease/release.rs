//! How a lease ends by its holder's will: released, given up, or handed over.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use tokio::time::timeout;

use crate::error::{Error, ErrorKind, Result};
use crate::lease::Lease;
use crate::lease::extend::confirm;
use crate::lease::local_queue::LocalWaiter;
use crate::quorum::{Cleanup, LeaseStatus, Loss, Released, release_outcome, start_release};
use crate::runtime::{locked, return_to_engine};
use crate::types::{BootTime, FencingToken, InjectedBug};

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

/// How a holder ended its lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Its work is done.
    Released,
    /// Nobody said that its work is done: it may have failed, or never have begun.
    Abandoned,
    /// By the holder of this number; see [`Lease::holder`].
    Detached(u32),
}

/// A release that is on its way to the nodes.
pub(crate) struct PendingRelease {
    cleanup: Cleanup,
    started: BootTime,
}

impl Lease {
    /// Ends the lease as lost where it is held.
    pub(crate) fn lose_now(&self, loss: Loss) {
        let mut state = locked(&self.state);
        if state.lease.status() == LeaseStatus::Held {
            self.lose(&mut state, loss);
        }
    }

    /// Ends the lease by the holder's will, the first time it is asked to. True where it was held
    /// until now; `None` where it was ended before, or others would have to hand it over as well.
    fn end(&self, end: End) -> Option<(bool, Option<LocalWaiter>)> {
        let gate = locked(&self.context.renewal_gate);
        let mut state = locked(&self.state);
        let others = match end {
            End::Detached(by) => state.guards > 1 || state.handover.holder_id != by,
            End::Released | End::Abandoned => false,
        };
        if state.end.is_some() || others {
            return None;
        }
        state.end = Some(end);
        let held = state.lease.end(self.context.nodes.env.now());
        let callbacks = std::mem::take(&mut state.on_lost);
        self.deadline_nanos.store(0, Ordering::Release);
        let mut local_waiter = state.local_waiter.take();
        let others_wait = state.handover.others_wait;
        drop(state);
        if !self
            .context
            .nodes
            .env
            .bugs
            .has(InjectedBug::RenewAfterRelease)
        {
            self.context.leases.remove(self.id);
        }
        drop(gate);
        // What the caller put into them may be a guard, which ends its own lease.
        drop(callbacks);
        if others_wait {
            self.context
                .nodes
                .env
                .contention
                .insert(&self.held.keys.queue_key());
        }
        self.context.slot_hints.record_release(&self.held.keys);
        if let Some(local_waiter) = &mut local_waiter {
            local_waiter.stop_holding();
        }
        self.changed.notify_waiters();
        Some((held, local_waiter))
    }

    /// Ends the lease for a hand-over by the holder of this number; true where it was held until this
    /// moment, and by nobody else.
    pub(crate) fn end_as_detached(&self, by: u32) -> bool {
        self.end(End::Detached(by)).is_some_and(|(held, _)| held)
    }

    /// Gives the lock back; the second time it says what became of it the first time. Where it `asks_first`, and its
    /// work is to count as done, the nodes are asked whether the lock is still here: a mark that was left in vain cannot
    /// be taken back.
    pub(crate) async fn release(self: &Arc<Self>, asks_first: bool) -> Result<Released> {
        if asks_first
            && self.held.ticket.is_some()
            && let Err(lost) = confirm(self).await
            && lost.kind() == ErrorKind::LeaseLost
        {
            self.finish_release(self.abandon()).await;
            return Err(lost);
        }
        let released = self.finish_release(self.begin_release(End::Released)).await;
        // Closing the client may have been first, which says of no work that it is done.
        let was_given_up = locked(&self.state).end == Some(End::Abandoned);
        match released {
            Some(Released::Released) if was_given_up && self.held.ticket.is_some() => {
                Ok(Released::AlreadyExpired)
            }
            Some(released) => Ok(released),
            None => {
                let error = Error::new(ErrorKind::NotHeld, "it was handed over");
                Err(self.annotate("release", error))
            }
        }
    }

    /// Gives the lock back without saying that its work is done. Not for a forked child.
    pub(crate) fn abandon(&self) -> Option<PendingRelease> {
        self.begin_release(End::Abandoned)
    }

    /// As [`Lease::give_up`], and nobody waits for what becomes of it.
    pub(crate) fn abandon_in_background(self: &Arc<Self>) {
        if let Some(pending_release) = self.abandon() {
            let lease = Arc::clone(self);
            let telling = async move { drop(lease.finish_release(Some(pending_release)).await) };
            self.context.nodes.env.spawn(telling);
        }
    }

    /// Ends the lease and starts telling the nodes; `None` where it was ended before.
    fn begin_release(&self, end: End) -> Option<PendingRelease> {
        let (_, local_waiter) = self.end(end)?;
        let (nodes, mut held) = self.snapshot();
        let started = nodes.env.clock.now();
        if end == End::Abandoned && held.ticket.is_some() {
            // The ticket this came by is not spent, so that a redelivery may lock afresh; its publisher's
            // key goes all the same.
            let ticket = held.to_mut().ticket.as_mut();
            ticket.expect("looked").retention_ms = 0;
        }
        let done_ms = locked(&self.state).done_ms;
        if let (End::Released, Some(_), Some(ms)) = (end, self.options.once_retention_ms, done_ms)
            && let Some(mark) = &mut held.to_mut().ticket
        {
            mark.retention_ms = ms;
        }
        let sweep = start_release(&nodes, &held);
        if let Some(local_waiter) = local_waiter {
            if local_waiter.has_other_members() {
                return_to_engine();
            }
            // The release is on its way, so what the next local caller sends comes behind it.
            local_waiter.notify_released();
        }
        Some(PendingRelease {
            cleanup: sweep,
            started,
        })
    }

    /// What became of the release, within one node timeout: of this one, or of the one before. `None`
    /// where the lock was handed over.
    pub(crate) async fn finish_release(
        &self,
        pending_release: Option<PendingRelease>,
    ) -> Option<Released> {
        let (nodes, held) = self.snapshot();
        let limit = nodes.env.settings.node_timeout(self.options.ttl);
        let Some(PendingRelease {
            cleanup: sweep,
            started,
        }) = pending_release
        else {
            return timeout(limit, self.release_result())
                .await
                .unwrap_or_else(|_| Some(Released::Unknown(Vec::new())));
        };
        let released = release_outcome(&nodes, &held, sweep, started, limit).await;
        let took = nodes.env.clock.now().since(started);
        let mut state = locked(&self.state);
        let held_for = started.since(state.held_since);
        state.released = Some(released.clone());
        drop(state);
        self.changed.notify_waiters();
        let events = &self.context.events;
        events.released(&self.held.keys, &released, took, held_for);
        Some(released)
    }

    /// What became of a release that somebody else began.
    async fn release_result(&self) -> Option<Released> {
        loop {
            let changed = self.changed.notified();
            {
                let state = locked(&self.state);
                if matches!(state.end, Some(End::Detached(_))) {
                    return None;
                }
                if let Some(released) = &state.released {
                    return Some(released.clone());
                }
            }
            changed.await;
        }
    }
}
