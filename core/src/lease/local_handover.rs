//! Local handover: passing a released mutex directly to the next caller of the same client, with no round trip.
//!
//! The keys on the nodes do not change. They belong to the lease, and the client decides which of its callers holds it.
//! Each holder still gets a larger fencing token, from a block that the client reserves on a majority of nodes while it
//! holds the lock.
//!
//! Handovers are limited in time and number, so that other clients do not starve. The next caller receives the lock
//! through [`race_with_handover`].

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::config::LeaseOptions;
use crate::lease::local_queue::{LocalWaiter, WakeOnDrop};
use crate::lease::release::{LeaveOutcome, Share};
use crate::lease::{Lease, State};
use crate::quorum::{LeaseStatus, has_waiters, reserve_tokens};
use crate::runtime::locked;
use crate::types::{BootTime, FencingToken, InjectedBug};

/// How long handovers may continue after the lock was acquired, or after a check found no other client waiting.
const HANDOVER_WINDOW: Duration = Duration::from_millis(10);
/// How long handovers may continue in total. Clients that do not queue, such as other Redlock libraries, need a chance
/// to find the lock free.
const HANDOVER_WINDOW_MAX: Duration = Duration::from_millis(50);
/// When to check for other waiters, measured from the start of the window. The reply must arrive before it ends.
const CHECK_WAITERS_AFTER: Duration = Duration::from_millis(3);
/// The maximum number of handovers while other clients are known to wait.
const PASSES_MAX: u32 = 16;
/// The size of the first block of reserved fencing tokens. Later blocks grow up to `TOKENS_MAX`.
const TOKENS_INITIAL: u64 = 16;
const TOKENS_MAX: u64 = 1024;

/// The local handover state of a lease.
pub(super) struct LocalHandover {
    /// When the client acquired the lock from the nodes.
    acquired_at: BootTime,
    /// The start of the current [`HANDOVER_WINDOW`].
    window_start: BootTime,
    passes: u32,
    /// An ID for the current holder. It also changes when the lock is parked.
    pub(super) holder_id: u32,
    /// Whether other clients are believed to wait, so that the release must notify one of them.
    pub(super) others_wait: bool,
    is_checking: bool,
    /// Whether the lock has no holder and is reserved for a local caller that has not registered yet.
    is_parked: bool,
    /// Whether handovers have been stopped for this lease.
    is_disabled: bool,
    /// Whether [`Lease::reserve_ahead`] is waiting for the nodes.
    is_reserving_ahead: bool,
    /// The largest reserved fencing token.
    reserved: u64,
    block: u64,
}

/// A lock in transit to the next caller. If it is dropped, it goes to another local caller or is released.
pub(crate) struct HandedLock {
    pub(crate) share: Share,
    /// How long the previous holder held the lock.
    pub(crate) held_for: Duration,
}

impl LocalHandover {
    pub(super) fn new(now: BootTime, others_wait: bool) -> Self {
        LocalHandover {
            acquired_at: now,
            window_start: now,
            passes: 0,
            holder_id: 0,
            others_wait,
            is_checking: false,
            is_parked: false,
            is_disabled: false,
            is_reserving_ahead: false,
            reserved: 0,
            block: TOKENS_INITIAL,
        }
    }

    /// Discards the reserved tokens. They were reserved on a node list that the lease no longer uses.
    pub(super) fn discard_reserved_tokens(&mut self) {
        self.reserved = 0;
    }

    fn may_pass(&self, now: BootTime) -> bool {
        let below_limit = !self.others_wait || self.passes < PASSES_MAX;
        let in_window = now < self.window_start + HANDOVER_WINDOW
            && now < self.acquired_at + HANDOVER_WINDOW_MAX;
        !self.is_disabled && below_limit && in_window
    }
}

impl Lease {
    /// Hands the lock to the next local caller after its last guard was released. Returns `LeaveOutcome::Last` if no
    /// suitable caller is waiting or a limit is reached; the lock must then be released on the nodes.
    ///
    /// The next caller continues when the value that this stores in `wake` is dropped.
    pub(super) fn hand_to_next_caller(
        self: &Arc<Self>,
        state: &mut State,
        wake: &mut Option<WakeOnDrop>,
    ) -> LeaveOutcome {
        // Only waiters for a single mutex accept a handover.
        let is_mutex = self.held.rw_state.is_none() && !self.held.keys.is_semaphore();
        let is_eligible = self.options.local_handover && is_mutex && !self.held.keys.is_multi();
        let has_ticket = self.held.ticket.is_some() || self.is_offered();
        if !is_eligible || has_ticket || state.end.is_some() {
            return LeaveOutcome::Last;
        }
        // After `extend_for`, the TTL is no longer the one that the next caller requested.
        if state.ttl != self.options.ttl {
            return LeaveOutcome::Last;
        }
        let Some(local_waiter) = state
            .local_waiter
            .as_ref()
            .filter(|entry| entry.has_other_members())
        else {
            return LeaveOutcome::Last;
        };
        let now = self.context.nodes.env.now();
        let ttl = self.options.ttl.as_duration();
        // A holder that renews needs enough time for a renewal. A holder that does not renew expects a full TTL.
        let min_remaining = if self.options.renew {
            ttl / 2
        } else {
            ttl - ttl / 10
        };
        let held = self.reported_status(state) == LeaseStatus::Held;
        if !held
            || state.lease.deadline().since(now) < min_remaining
            || !state.handover.may_pass(now)
        {
            return LeaveOutcome::Last;
        }
        let next_caller = local_waiter.next_caller(&self.options);
        if next_caller.is_none()
            && (state.handover.is_parked || !local_waiter.has_handover_candidates())
        {
            return LeaveOutcome::Last;
        }
        self.end_keyed_job();
        state.handover.holder_id += 1;
        state.guards = 1;
        state.shares += 1;
        let held = now.since(state.held_since);
        let share = Share::new(self, state.shares, None);
        let handed = HandedLock {
            share,
            held_for: held,
        };
        // The receiver cannot use the lease yet, because its state is locked here.
        let parked = match next_caller {
            Some(next_caller) => {
                *wake = Some(next_caller.wake);
                // The send fails if that caller was just cancelled.
                next_caller.lock.send(handed).err()
            }
            None => Some(handed),
        };
        state.handover.is_parked = parked.is_some();
        if let Some(HandedLock { share, .. }) = parked {
            return LeaveOutcome::Parked(Arc::new(share));
        }
        state.handover.passes += 1;
        state.held_since = now;
        state.renewals = 0;
        LeaveOutcome::PassedOn
    }

    /// Returns the fencing token for the new holder, or `None` if the lease has no token. Reserves another block if
    /// necessary, and returns `Err` if that fails.
    pub(crate) async fn next_token(&self) -> Result<Option<FencingToken>, ()> {
        let bugs = &self.context.nodes.env.bugs;
        loop {
            let changed = self.changed.notified();
            let is_reserving = {
                let mut state = locked(&self.state);
                let Some(last) = state.fence else {
                    return Ok(None);
                };
                if bugs.has(InjectedBug::TokenSharedInHandover) {
                    return Ok(Some(last));
                }
                if last.get() < state.handover.reserved {
                    state.fence = FencingToken::new(last.get() + 1);
                    return Ok(state.fence);
                }
                if state.handover.is_disabled {
                    return Err(());
                }
                state.handover.is_reserving_ahead
            };
            match is_reserving {
                true => changed.await,
                false => self.reserve_block().await?,
            }
        }
    }

    /// Reserves the next block of fencing tokens on a majority of nodes. Reserves nothing if the lease migrates to
    /// another node list meanwhile.
    async fn reserve_block(&self) -> Result<(), ()> {
        let block_end = {
            let state = locked(&self.state);
            FencingToken::new(state.fence.ok_or(())?.get() + state.handover.block).ok_or(())?
        };
        let bugs = &self.context.nodes.env.bugs;
        let asked_nodes = self.nodes();
        if !bugs.has(InjectedBug::TokensNotReserved)
            && !reserve_tokens(&asked_nodes, &self.held, block_end).await
        {
            return Err(());
        }
        let mut state = locked(&self.state);
        if state.nodes.is_on(&asked_nodes) {
            let handover = &mut state.handover;
            handover.reserved = block_end.get();
            handover.block = (handover.block * 4).min(TOKENS_MAX);
        }
        Ok(())
    }

    /// Reserves the first block of fencing tokens while the first holder works, so that its handover need not wait for
    /// a round trip. A failure stops handovers for this lease.
    pub(crate) fn reserve_ahead(self: &Arc<Self>) {
        let mut state = locked(&self.state);
        if state.fence.is_none() {
            return;
        }
        state.handover.is_reserving_ahead = true;
        drop(state);
        let lease = Arc::clone(self);
        self.context.nodes.env.spawn(async move {
            let has_failed = lease.reserve_block().await.is_err();
            let mut state = locked(&lease.state);
            state.handover.is_reserving_ahead = false;
            state.handover.is_disabled |= has_failed;
            drop(state);
            lease.changed.notify_waiters();
        });
    }

    /// Stops handovers, so that the last guard releases the lock on the nodes.
    pub(crate) fn disable_handover(&self) {
        locked(&self.state).handover.is_disabled = true;
    }

    /// Starts a background check for waiters from other clients, if one is due. Finding none restarts the window.
    pub(crate) fn check_remote_waiters(self: &Arc<Self>) {
        let now = self.context.nodes.env.now();
        let position = self
            .held
            .position
            .as_ref()
            .filter(|entry| entry.is_pending());
        {
            let mut state = locked(&self.state);
            let handover = &mut state.handover;
            // With a pending position the lock is changing hands quickly, so other clients very likely still wait.
            let may_be_alone = handover.others_wait && handover.passes == 1 && position.is_none();
            let is_due = may_be_alone || now >= handover.window_start + CHECK_WAITERS_AFTER;
            if handover.is_checking || !is_due {
                return;
            }
            handover.is_checking = true;
        }
        if let Some(position) = position {
            // The holder's own position would count as a waiter.
            position.leave();
        }
        let lease = Arc::clone(self);
        self.context.nodes.env.spawn(async move {
            let found = has_waiters(&lease.nodes(), &lease.held.keys).await;
            let mut state = locked(&lease.state);
            state.handover.is_checking = false;
            state.handover.others_wait = found != Some(false);
            if found == Some(false) {
                state.handover.window_start = now;
                lease.context.nodes.env.contention.remove(&lease.held.keys);
            }
        });
    }
}

/// Waits for a local handover while `other` runs. Returns `Ok` with the lock if the handover comes first, or else `Err`
/// with the result of `other`.
pub(crate) async fn race_with_handover<T, E>(
    local_waiter: &LocalWaiter,
    options: LeaseOptions,
    other: impl Future<Output = Result<T, E>>,
) -> Result<HandedLock, Result<T, E>> {
    let mut other = pin!(other);
    let mut failed = None;
    loop {
        let (mut receiver, woken) = local_waiter.register_as_next(options);
        let received = tokio::select! {
            biased;
            _ = woken => match receiver.try_recv() {
                Ok(handed) => Some(handed),
                // Another caller has replaced this one as the next receiver.
                Err(_) => return Err(other.await),
            },
            result = &mut other => {
                let Err(error) = result else {
                    return Err(result);
                };
                failed = Some(error);
                // Accept a handover that arrived at the last moment, instead of dropping it. Its sender has already
                // reported the lock as released.
                receiver.close();
                receiver.try_recv().ok()
            }
        };
        if let Some(handed) = received
            && let Some(handed) = accept_handover(handed).await
        {
            return Ok(handed);
        }
        if let Some(error) = failed {
            return Err(Err(error));
        }
    }
}

/// Gives a handed-over lock a new fencing token. If that fails or the lease is lost, drops the lock and returns `None`,
/// so that the caller acquires it from the nodes.
async fn accept_handover(handed: HandedLock) -> Option<HandedLock> {
    let HandedLock {
        mut share,
        held_for,
    } = handed;
    if let (Ok(fence), true) = (share.lease.next_token().await, share.lease.is_held()) {
        share.fence = fence;
        return Some(HandedLock { share, held_for });
    }
    // Otherwise dropping the share would hand the lock straight back to this caller, in a loop.
    share.lease.disable_handover();
    None
}
