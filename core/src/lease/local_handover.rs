//! Passing a held lock on to the next caller of the same client, without a word to the servers.
//!
//! The keys on the nodes stay as they are: they belong to the client's lease, and the client alone says
//! which of its callers has it. Each gets a fencing token of its own, from a block that a majority was
//! raised to while the lock was held.

use std::sync::Arc;
use std::time::Duration;

use crate::lease::release::{LeaveOutcome, Share};
use crate::lease::{Lease, State};
use crate::quorum::{LeaseStatus, has_waiters, reserve_tokens};
use crate::runtime::locked;
use crate::types::{BootTime, FencingToken, InjectedBug};

/// How long a client passes a lock on before it looks whether other clients wait.
const HANDOVER_WINDOW: Duration = Duration::from_millis(10);
/// How long a client passes a lock on at most. Clients that stand in no queue, such as other libraries, need a chance
/// now and then to find it free.
const HANDOVER_WINDOW_MAX: Duration = Duration::from_millis(50);
/// When it looks, so that the answer is there in time.
const CHECK_WAITERS_AFTER: Duration = Duration::from_millis(3);
/// How often it passes a lock on at most while others are known to wait.
const PASSES_MAX: u32 = 16;
/// How many fencing tokens are reserved at a time, at first and at most.
const TOKENS_INITIAL: u64 = 16;
const TOKENS_MAX: u64 = 1024;

/// What a lease knows of being passed on.
pub(super) struct LocalHandover {
    /// Since when the client has the lock.
    acquired_at: BootTime,
    /// Since when nobody else is known to wait; else since when the client has the lock.
    window_start: BootTime,
    passes: u32,
    /// Who has it now, as a number: a different one for each holder, also for nobody.
    pub(super) holder_id: u32,
    /// Other clients are known to wait, so that they are to be called.
    pub(super) others_wait: bool,
    is_checking: bool,
    /// Nobody has it, for the moment that the next caller needs to come.
    is_parked: bool,
    /// It is not passed on any more.
    is_disabled: bool,
    /// The last token that may be given away.
    reserved: u64,
    block: u64,
}

/// A lock on its way to the next caller. Dropped before that caller has it, it goes to the one after, or back to the
/// servers.
pub(crate) struct HandedLock {
    pub(crate) share: Share,
    /// How long the last holder had it.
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
            reserved: 0,
            block: TOKENS_INITIAL,
        }
    }

    /// What the nodes were raised to says nothing any more.
    pub(super) fn discard_reserved_tokens(&mut self) {
        self.reserved = 0;
    }

    fn may_pass(&self, now: BootTime) -> bool {
        let few = !self.others_wait || self.passes < PASSES_MAX;
        let soon = now < self.window_start + HANDOVER_WINDOW
            && now < self.acquired_at + HANDOVER_WINDOW_MAX;
        !self.is_disabled && few && soon
    }
}

impl Lease {
    /// Passes the lock on, where it may stay in this client and somebody waits for it here; else it is to end. The
    /// last guard has just been given up.
    pub(super) fn hand_to_next_caller(self: &Arc<Self>, state: &mut State) -> LeaveOutcome {
        // Only callers that want a mutex wait for another one to pass it on.
        let is_mutex = self.held.rw_state.is_none() && !self.held.keys.is_semaphore();
        let may_stay = self.options.local_handover && is_mutex && !self.held.keys.is_multi();
        if !may_stay || self.held.ticket.is_some() || state.end.is_some() {
            return LeaveOutcome::Last;
        }
        // Extended to another time, it is not what the next caller asks for.
        if state.ttl != self.options.ttl {
            return LeaveOutcome::Last;
        }
        let Some(local_waiter) = state
            .local_waiter
            .as_ref()
            .filter(|own| own.has_other_members())
        else {
            return LeaveOutcome::Last;
        };
        let now = self.context.nodes.env.now();
        let ttl = self.options.ttl.as_duration();
        // Who renews needs time for that; who does not counts on a whole ttl.
        let least = if self.options.renew {
            ttl / 2
        } else {
            ttl - ttl / 10
        };
        let held = state.lease.status() == LeaseStatus::Held;
        if !held || state.lease.deadline().since(now) < least || !state.handover.may_pass(now) {
            return LeaveOutcome::Last;
        }
        let next_caller = local_waiter.next_caller(&self.options);
        if next_caller.is_none()
            && (state.handover.is_parked || !local_waiter.has_handover_candidates())
        {
            return LeaveOutcome::Last;
        }
        state.handover.holder_id += 1;
        state.guards = 1;
        state.shares += 1;
        let held = now.since(state.held_since);
        let share = Share::new(self, state.shares, None);
        let handed = HandedLock {
            share,
            held_for: held,
        };
        // Whoever receives it has to wait for the lease's state, which is locked here.
        let kept = match next_caller {
            // It may just have gone.
            Some(next_caller) => next_caller.send(handed).err(),
            None => Some(handed),
        };
        state.handover.is_parked = kept.is_some();
        if let Some(HandedLock { share, .. }) = kept {
            return LeaveOutcome::Parked(Arc::new(share));
        }
        state.handover.passes += 1;
        state.held_since = now;
        state.renewals = 0;
        LeaveOutcome::PassedOn
    }

    /// A fencing token for the holder that the lock was passed on to; `Err` where there is none to be had.
    pub(crate) async fn next_token(&self) -> Result<Option<FencingToken>, ()> {
        let nodes = &self.context.nodes;
        loop {
            let to = {
                let mut state = locked(&self.state);
                let Some(last) = state.fence else {
                    return Ok(None);
                };
                if nodes.env.bugs.has(InjectedBug::TokenSharedInHandover) {
                    return Ok(Some(last));
                }
                if last.get() < state.handover.reserved {
                    state.fence = FencingToken::new(last.get() + 1);
                    return Ok(state.fence);
                }
                FencingToken::new(last.get() + state.handover.block).ok_or(())?
            };
            let is_planted = nodes.env.bugs.has(InjectedBug::TokensNotReserved);
            let asked = self.nodes();
            if !is_planted && !reserve_tokens(&asked, &self.held, to).await {
                return Err(());
            }
            let mut state = locked(&self.state);
            if !state.nodes.is_on(&asked) {
                // On the list that it has followed its client to, nothing is reserved yet.
                continue;
            }
            let cohort = &mut state.handover;
            cohort.reserved = to.get();
            cohort.block = (cohort.block * 4).min(TOKENS_MAX);
        }
    }

    /// Has the lock go back to the servers with its last guard.
    pub(crate) fn disable_handover(&self) {
        locked(&self.state).handover.is_disabled = true;
    }

    /// Looks in the background whether other clients wait, where it is time to know.
    pub(crate) fn check_remote_waiters(self: &Arc<Self>) {
        let now = self.context.nodes.env.now();
        let position = self.held.position.as_ref().filter(|own| own.is_pending());
        {
            let mut state = locked(&self.state);
            let cohort = &mut state.handover;
            // With a pending position the lock is changing hands quickly, so other clients very likely still wait.
            let may_be_alone = cohort.others_wait && cohort.passes == 1 && position.is_none();
            let is_time = may_be_alone || now >= cohort.window_start + CHECK_WAITERS_AFTER;
            if cohort.is_checking || !is_time {
                return;
            }
            cohort.is_checking = true;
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
