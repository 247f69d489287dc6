//! Passing a held lock on to the next caller of the same client, without a word to the servers.
//!
//! The keys on the nodes stay as they are: they belong to the client's lease, and the client alone says
//! which of its callers has it. Each gets a fencing token of its own, from a block that a majority was
//! raised to while the lock was held.

use std::sync::Arc;
use std::time::Duration;

use crate::client::lease::share::{Left, Share};
use crate::client::lease::{Lease, State};
use crate::client::runtime::locked;
use crate::config::{FencingToken, Moment, PlantedBug};
use crate::quorum::{Standing, others_wait, reserve};

/// How long a client passes a lock on before it looks whether other clients wait.
const TENURE: Duration = Duration::from_millis(10);
/// How long a client passes a lock on at most. Clients that stand in no queue, such as other libraries, need a chance
/// now and then to find it free.
const TENURE_MAX: Duration = Duration::from_millis(50);
/// When it looks, so that the answer is there in time.
const LOOK_AFTER: Duration = Duration::from_millis(3);
/// How often it passes a lock on at most while others are known to wait.
const PASSES_MAX: u32 = 16;
/// How many fencing tokens are reserved at a time, at first and at most.
const TOKENS: u64 = 16;
const TOKENS_MAX: u64 = 1024;

/// What a lease knows of being passed on.
pub(super) struct Cohort {
    /// Since when the client has the lock.
    won: Moment,
    /// Since when nobody else is known to wait; else since when the client has the lock.
    since: Moment,
    passes: u32,
    /// Who has it now, as a number: a different one for each holder, also for nobody.
    pub(super) holders: u32,
    /// Other clients are known to wait, so that they are to be called.
    pub(super) others_wait: bool,
    is_looking: bool,
    /// Nobody has it, for the moment that the next caller needs to come.
    is_kept: bool,
    /// It is not passed on any more.
    is_over: bool,
    /// The last token that may be given away.
    reserved: u64,
    block: u64,
}

/// A lock on its way to the next caller. Dropped before that caller has it, it goes to the one after, or back to the
/// servers.
pub(crate) struct HandedLock {
    pub(crate) share: Share,
    /// How long the last holder had it.
    pub(crate) held: Duration,
}

impl Cohort {
    pub(super) fn new(now: Moment, others_wait: bool) -> Self {
        Cohort {
            won: now,
            since: now,
            passes: 0,
            holders: 0,
            others_wait,
            is_looking: false,
            is_kept: false,
            is_over: false,
            reserved: 0,
            block: TOKENS,
        }
    }

    /// What the nodes were raised to says nothing any more.
    pub(super) fn reserves_anew(&mut self) {
        self.reserved = 0;
    }

    fn may_pass(&self, now: Moment) -> bool {
        let few = !self.others_wait || self.passes < PASSES_MAX;
        let soon = now < self.since + TENURE && now < self.won + TENURE_MAX;
        !self.is_over && few && soon
    }
}

impl Lease {
    /// Passes the lock on, where it may stay in this client and somebody waits for it here; else it is to end. The
    /// last guard has just been given up.
    pub(super) fn hand_to_next_caller(self: &Arc<Self>, state: &mut State) -> Left {
        // Only callers that want a mutex wait for another one to pass it on.
        let is_mutex = self.held.stance.is_none() && !self.held.keys.is_semaphore();
        let may_stay = self.terms.cohort && is_mutex && !self.held.keys.is_multi();
        if !may_stay || self.held.ticket.is_some() || state.end.is_some() {
            return Left::Last;
        }
        // Extended to another time, it is not what the next caller asks for.
        if state.ttl != self.terms.ttl {
            return Left::Last;
        }
        let Some(local_waiter) = state.local_waiter.as_ref().filter(|own| own.has_company()) else {
            return Left::Last;
        };
        let now = self.context.nodes.now();
        let ttl = self.terms.ttl.as_duration();
        // Who renews needs time for that; who does not counts on a whole ttl.
        let least = if self.terms.renew {
            ttl / 2
        } else {
            ttl - ttl / 10
        };
        let held = state.lease.standing() == Standing::Held;
        if !held || state.lease.deadline().since(now) < least || !state.cohort.may_pass(now) {
            return Left::Last;
        }
        let next_caller = local_waiter.next_caller(&self.terms);
        if next_caller.is_none() && (state.cohort.is_kept || !local_waiter.is_wanted_here()) {
            return Left::Last;
        }
        state.cohort.holders += 1;
        state.guards = 1;
        state.shares += 1;
        let held = now.since(state.held_since);
        let share = Share::new(self, state.shares, None);
        let handed = HandedLock { share, held };
        // Whoever receives it has to wait for the lease's state, which is locked here.
        let kept = match next_caller {
            // It may just have gone.
            Some(next_caller) => next_caller.send(handed).err(),
            None => Some(handed),
        };
        state.cohort.is_kept = kept.is_some();
        if let Some(HandedLock { share, .. }) = kept {
            return Left::Kept(Arc::new(share));
        }
        state.cohort.passes += 1;
        state.held_since = now;
        state.renewals = 0;
        Left::PassedOn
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
                if nodes.planted.has(PlantedBug::TokenSharedInCohort) {
                    return Ok(Some(last));
                }
                if last.get() < state.cohort.reserved {
                    state.fence = FencingToken::new(last.get() + 1);
                    return Ok(state.fence);
                }
                FencingToken::new(last.get() + state.cohort.block).ok_or(())?
            };
            let is_planted = nodes.planted.has(PlantedBug::TokensNotReserved);
            let asked = self.nodes();
            if !is_planted && !reserve(&asked, &self.held, to).await {
                return Err(());
            }
            let mut state = locked(&self.state);
            if !state.footing.is_on(&asked) {
                // On the list that it has followed its client to, nothing is reserved yet.
                continue;
            }
            let cohort = &mut state.cohort;
            cohort.reserved = to.get();
            cohort.block = (cohort.block * 4).min(TOKENS_MAX);
        }
    }

    /// Has the lock go back to the servers with its last guard.
    pub(crate) fn pass_on_no_more(&self) {
        locked(&self.state).cohort.is_over = true;
    }

    /// Looks in the background whether other clients wait, where it is time to know.
    pub(crate) fn look_around(self: &Arc<Self>) {
        let now = self.context.nodes.now();
        let position = self.held.position.as_ref().filter(|own| own.is_pending());
        {
            let mut state = locked(&self.state);
            let cohort = &mut state.cohort;
            // With a pending position the lock is changing hands quickly, so other clients very likely still wait.
            let may_be_alone = cohort.others_wait && cohort.passes == 1 && position.is_none();
            let is_time = may_be_alone || now >= cohort.since + LOOK_AFTER;
            if cohort.is_looking || !is_time {
                return;
            }
            cohort.is_looking = true;
        }
        if let Some(position) = position {
            // The holder's own position would count as a waiter.
            position.leave();
        }
        let lease = Arc::clone(self);
        self.context.nodes.spawn(async move {
            let found = others_wait(&lease.nodes(), &lease.held.keys).await;
            let mut state = locked(&lease.state);
            state.cohort.is_looking = false;
            state.cohort.others_wait = found != Some(false);
            if found == Some(false) {
                state.cohort.since = now;
                lease.context.nodes.crowd.forget(&lease.held.keys);
            }
        });
    }
}
