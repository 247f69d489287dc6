//! A held lock inside the engine: what its guard reads and its renewal changes.

mod context;
mod extend;
mod local_handover;
pub(crate) mod local_holders;
mod local_queue;
mod migration;
mod release;
mod renewal;
mod slot_hints;

pub(crate) use context::LeaseContext;
pub(crate) use extend::{detach, extend};
pub(crate) use local_handover::HandedLock;
pub(crate) use local_queue::{LocalQueues, LocalWaiter};
pub(crate) use release::{LeaveOutcome, Share};
pub(crate) use renewal::Due;

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, NodeOutcome, NodeStatus, Result};
use crate::lease::local_handover::LocalHandover;
use crate::lease::migration::LeaseNodes;
use crate::lease::release::{End, LossCallback};
use crate::quorum::{
    Acquired, HeldLock, LastRenewal, LeaseState, LeaseStatus, Loss, NodeSet, Released, Sent,
};
use crate::runtime::{locked, run_user_callback};
use crate::types::{BootTime, FencingToken, Mode, RwState, Ttl};

/// What a guard and the renewal share.
pub(crate) struct Lease {
    pub(super) id: u64,
    pub(crate) context: Arc<LeaseContext>,
    /// As it was won; [`Lease::holding`] has it as it is.
    pub(crate) held: HeldLock,
    pub(crate) options: LeaseOptions,
    /// The deadline in nanoseconds for reading without a lock; 0 once it is not held.
    pub(super) deadline_nanos: AtomicU64,
    state: Mutex<State>,
    pub(super) changed: Notify,
    renewal_over: Notify,
}

struct State {
    lease: LeaseState,
    /// How it stands, where it is a read/write lock's.
    mode: Option<HeldMode>,
    /// The fencing token of its present holder.
    fence: Option<FencingToken>,
    /// Where it is known to be, and the lease's keys.
    confirmed: LastRenewal,
    /// The nodes of its list that confirmed the current deadline, one bit for each: see [`crate::quorum::Backing`].
    backed_by: u32,
    /// How many renewals have begun.
    renewal_sequence: u64,
    handover: LocalHandover,
    /// Since when its present holder has it.
    held_since: BootTime,
    renewals: u32,
    /// What the nodes said when too few of them renewed it, since it was renewed last.
    renewal_failures: Vec<NodeOutcome>,
    /// How long it lives without renewal from now on: as asked for at first, until its holder extends it to
    /// another time.
    ttl: Ttl,
    /// The longest time that its keys were ever given.
    ttl_longest: Ttl,
    /// True once a renewal may have shortened its keys: see [`crate::protocol::Renewal::is_exact`].
    renews_exactly: bool,
    /// What the renewal under way asks for.
    renewing: Option<Ttl>,
    next_renewal: BootTime,
    nodes: LeaseNodes,
    /// How long its keys may live where a hand-over came to nothing: it renewed them for the ticket, and set
    /// those again that were missing.
    offered_ttl: Option<Ttl>,
    local_waiter: Option<LocalWaiter>,
    end: Option<End>,
    released: Option<Released>,
    /// How long the nodes are to remember that its job is done, where that is not what was said at first.
    done_ms: Option<u64>,
    /// Guards that have it.
    guards: u32,
    /// Shares given to guards so far, but for the first.
    shares: u32,
    /// Who wants to hear of a loss: the guard's share, and what to call.
    on_lost: Vec<(u32, LossCallback)>,
}

impl State {
    /// What the nodes said where that is why it was lost.
    fn loss_causes(&self, loss: Loss) -> Vec<NodeOutcome> {
        match loss {
            Loss::Expired | Loss::Majority => {
                let refusals = self.renewal_failures.iter();
                let refusals = refusals.filter(|one| one.status != NodeStatus::Granted);
                refusals.cloned().collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Lease {
    /// The lease won by a claim or an adoption; given back, with an error, where the client was
    /// closed meanwhile: closing has released every lease there was by then.
    pub(crate) fn begin(
        context: &Arc<LeaseContext>,
        won: Acquired,
        terms: LeaseOptions,
        local_waiter: Option<LocalWaiter>,
    ) -> Result<Share> {
        let lease = Lease::new(context, won, terms, local_waiter);
        if let Err(closed) = context.calls.check_open() {
            lease.abandon_in_background();
            return Err(closed);
        }
        Ok(Share::new(&lease, 0, None))
    }

    fn new(
        context: &Arc<LeaseContext>,
        won: Acquired,
        terms: LeaseOptions,
        mut local_waiter: Option<LocalWaiter>,
    ) -> Arc<Self> {
        if let Some(local_waiter) = &mut local_waiter {
            local_waiter.start_holding();
        }
        let now = context.nodes.env.now();
        let next_renewal = match context.nodes.is_current(&won.nodes) {
            true => now + terms.ttl.as_duration() / 3,
            // The list was changed meanwhile.
            false => now,
        };
        let due = next_renewal.min(won.deadline).min(now + terms.hold_max);
        let number = context.leases.next_id();
        // After a relock, another majority than the one that granted the lock may have registered the worker lock.
        let registers_later = won.held.adopted().is_none() && won.held.worker_lock().is_some();
        let backed_by = match registers_later && won.nodes.quorum() < won.nodes.size() {
            true => 0,
            false => won.granted_by,
        };
        let lease = Arc::new(Lease {
            id: number,
            context: Arc::clone(context),
            options: terms,
            deadline_nanos: AtomicU64::new(won.deadline.as_nanos()),
            state: Mutex::new(State {
                lease: LeaseState::held_until(won.deadline),
                mode: won.held.rw_state.map(HeldMode::new),
                fence: won.held.fence,
                confirmed: LastRenewal::default(),
                backed_by,
                renewal_sequence: 0,
                handover: LocalHandover::new(now, won.queued),
                held_since: now,
                renewals: 0,
                renewal_failures: Vec::new(),
                ttl: terms.ttl,
                ttl_longest: terms.ttl,
                renews_exactly: false,
                renewing: None,
                next_renewal,
                nodes: LeaseNodes::new(won.nodes),
                offered_ttl: None,
                local_waiter,
                end: None,
                released: None,
                done_ms: None,
                guards: 1,
                shares: 0,
                on_lost: Vec::new(),
            }),
            changed: Notify::new(),
            renewal_over: Notify::new(),
            held: won.held,
        });
        context.register(&lease, due);
        // A change of the list finds it now.
        drop(won.voting);
        lease
    }

    /// The list of nodes that it stands on.
    pub(crate) fn nodes(&self) -> Arc<NodeSet> {
        Arc::clone(locked(&self.state).nodes.nodes())
    }

    /// True where the lock may be used now. Reads the clock, nothing else; false in a forked child.
    pub(crate) fn is_held(&self) -> bool {
        self.remaining() > Duration::ZERO
    }

    /// How long the lock may still be used unless renewed.
    pub(crate) fn remaining(&self) -> Duration {
        if self.is_stale() {
            return Duration::ZERO;
        }
        let until = BootTime::from_nanos(self.deadline_nanos.load(Ordering::Acquire));
        until.since(self.context.nodes.env.now())
    }

    /// True in a forked child: its locks may be held by threads that do not exist there.
    pub(crate) fn is_stale(&self) -> bool {
        self.context.calls.is_stale()
    }

    /// Why it was lost, if it was.
    pub(crate) fn loss(&self) -> Option<Loss> {
        let mut state = locked(&self.state);
        self.expire(&mut state);
        match state.lease.status() {
            LeaseStatus::Lost(loss) => Some(loss),
            LeaseStatus::Held | LeaseStatus::Ended => None,
        }
    }

    /// The error of whoever relied on it when it was lost, with what the nodes said that did not renew it.
    pub(crate) fn lost_error(&self, loss: Loss) -> Error {
        let outcomes = locked(&self.state).loss_causes(loss);
        Error::new(ErrorKind::LeaseLost, loss.to_string()).with_outcomes(outcomes)
    }

    /// Why it cannot be used any more.
    pub(crate) fn ended_error(&self) -> Error {
        match self.status() {
            LeaseStatus::Lost(loss) => self.lost_error(loss),
            _ => Error::new(ErrorKind::NotHeld, "it was released or handed over"),
        }
    }

    /// An error, to be signed, where it is not held.
    pub(crate) fn check(&self) -> Result<()> {
        match self.status() {
            LeaseStatus::Held => Ok(()),
            _ => Err(self.ended_error()),
        }
    }

    /// An error where other guards have it as well, who count on what is to `change`.
    pub(crate) fn check_not_reentered(&self, change: &str) -> Result<()> {
        if locked(&self.state).guards <= 1 {
            return Ok(());
        }
        let message = format!("the lock was re-entered: release the other guards before {change}");
        Err(Error::invalid("guard", message))
    }

    /// `error`, with what was tried and the lock's name.
    pub(crate) fn annotate(&self, operation: &'static str, error: Error) -> Error {
        error
            .with_operation(operation)
            .with_resource(self.held.keys.name())
    }

    /// Who has it now, as a number that no later holder in this client has.
    pub(crate) fn holder_id(&self) -> u32 {
        locked(&self.state).handover.holder_id
    }

    /// From now on the nodes are to remember for `ms` that its job is done.
    pub(crate) fn set_done_retention(&self, ms: u64) {
        locked(&self.state).done_ms = Some(ms);
    }

    /// What is held now, and the nodes that may have a part of it.
    pub(crate) fn snapshot(&self) -> (Arc<NodeSet>, Cow<'_, HeldLock>) {
        let mut held = Cow::Borrowed(&self.held);
        if held.adopted().is_some() {
            // What its publisher left on a node out of reach lives for as long as the job might have waited. Each job
            // leaves a clean-up of its own there, so that is not waited for.
            let held = held.to_mut();
            held.ttl = held.ttl.min(Ttl::FIVE_MINUTES).max(self.options.ttl);
        }
        let state = locked(&self.state);
        if state.ttl_longest > held.ttl {
            held.to_mut().ttl = state.ttl_longest;
        }
        if let Some(sent) = state.nodes.sent(&self.held.sent) {
            held.to_mut().sent = sent;
        }
        if let Some(ttl) = state.offered_ttl {
            let held = held.to_mut();
            held.ttl = held.ttl.max(ttl);
            held.sent.iter_mut().for_each(Sent::record_failed_detach);
        }
        if let Some(mode) = &state.mode {
            held.to_mut().rw_state = Some(mode.stance());
        }
        if state.fence != self.held.fence {
            // No node is known to have the token of an upgrade, or of a holder that it was passed on to.
            let held = held.to_mut();
            held.fence = state.fence;
            held.sent.iter_mut().for_each(|sent| sent.raised = false);
        }
        (Arc::clone(state.nodes.reached()), held)
    }

    /// How it is held; `None` where it is no read/write lock. In a forked child: as it was won, because a thread that
    /// is not there may have the lock of its state for ever.
    pub(crate) fn mode(&self) -> Option<Mode> {
        let first = self.held.rw_state?;
        if self.is_stale() {
            return Some(first.mode);
        }
        let mode = &locked(&self.state).mode;
        mode.as_ref().map(|mode| mode.stance().mode)
    }

    /// The fencing token of its first holder: that of its upgrade where it has one.
    pub(crate) fn fence(&self) -> Option<FencingToken> {
        if self.held.rw_state.is_none() || self.is_stale() {
            return self.held.fence;
        }
        locked(&self.state).fence
    }

    /// Its holder keeps this place in the local queue.
    pub(crate) fn set_local_waiter(&self, mut local_waiter: LocalWaiter) {
        local_waiter.start_holding();
        let last = locked(&self.state).local_waiter.replace(local_waiter);
        drop(last);
    }

    /// Ends when the lease is no longer held: with the reason where it was lost.
    pub(crate) async fn ended(&self) -> Option<Loss> {
        loop {
            let changed = self.changed.notified();
            match locked(&self.state).lease.status() {
                LeaseStatus::Held => {}
                LeaseStatus::Lost(loss) => return Some(loss),
                LeaseStatus::Ended => return None,
            }
            changed.await;
        }
    }

    /// Calls `callback` on the engine's thread once the lease is lost; never if it is released, or the
    /// guard of `share` is.
    pub(crate) fn on_lost(&self, share: &Share, callback: LossCallback) {
        let mut state = locked(&self.state);
        match state.lease.status() {
            LeaseStatus::Held if share.has_left() => {}
            LeaseStatus::Held => state.on_lost.push((share.id, callback)),
            LeaseStatus::Ended => {}
            LeaseStatus::Lost(loss) => {
                drop(state);
                callback(loss);
            }
        }
    }

    /// Where the lease stands now.
    pub(crate) fn status(&self) -> LeaseStatus {
        let mut state = locked(&self.state);
        self.expire(&mut state);
        state.lease.status()
    }

    fn expire(&self, state: &mut State) -> bool {
        let now = self.context.nodes.env.now();
        let worn_out = self.options.renew && state.renewals >= self.options.renewals_max;
        if worn_out && state.lease.status() == LeaseStatus::Held && now >= state.lease.deadline() {
            self.lose(state, Loss::RenewalLimit);
            return true;
        }
        let loss = state.lease.expire(now);
        if let Some(loss) = loss {
            self.lose(state, loss);
        }
        loss.is_some()
    }

    /// Signals the loss, once.
    fn lose(&self, state: &mut State, loss: Loss) {
        state.lease.lose(loss);
        self.deadline_nanos.store(0, Ordering::Release);
        if let Some(local_waiter) = &mut state.local_waiter {
            local_waiter.stop_holding();
            // Whoever waits here to have it next must ask the servers.
            local_waiter.notify_released();
        }
        // In a task of its own: a callback may ask this lease, whose lock is held here.
        let (events, keys) = (Arc::clone(&self.context.events), self.held.keys.clone());
        let callbacks = std::mem::take(&mut state.on_lost);
        let causes = state.loss_causes(loss);
        self.context.nodes.env.spawn(async move {
            events.lost(&keys, loss, &causes);
            for (_, callback) in callbacks {
                run_user_callback(|| callback(loss));
            }
        });
        // Behind the callbacks: whoever has waited for the loss may count on them.
        self.changed.notify_waiters();
    }

    /// It is lost with the engine's thread: whoever asked is told, and no task is woken, because that would write to
    /// a descriptor.
    pub(crate) fn on_runtime_lost(&self) {
        let mut state = locked(&self.state);
        if state.lease.status() != LeaseStatus::Held {
            return;
        }
        state.lease.lose(Loss::Closed);
        self.deadline_nanos.store(0, Ordering::Release);
        let callbacks = std::mem::take(&mut state.on_lost);
        drop(state);
        self.context.events.lost(&self.held.keys, Loss::Closed, &[]);
        for (_, callback) in callbacks {
            run_user_callback(|| callback(Loss::Closed));
        }
    }

    fn publish_deadline(&self, state: &State) {
        self.deadline_nanos
            .store(state.lease.deadline().as_nanos(), Ordering::Release);
    }
}

/// How a lease stands in a read/write lock.
pub(super) struct HeldMode {
    stance: RwState,
    /// The last operation that any node may have heard of.
    last_op: u64,
    /// A try to upgrade is under way.
    is_upgrading: bool,
}

impl HeldMode {
    /// That of a lease just won.
    pub(super) fn new(stance: RwState) -> Self {
        HeldMode {
            stance,
            last_op: stance.op,
            is_upgrading: false,
        }
    }

    /// The mode now, with the number of the operation that set it.
    pub(super) fn stance(&self) -> RwState {
        self.stance
    }

    fn next(&mut self, mode: Mode) -> RwState {
        self.last_op += 1;
        let op = self.last_op;
        RwState { mode, op }
    }

    /// Begins a try to become a writer: what to claim, and what to go back to, which is what it is until it has won.
    pub(super) fn begin_upgrade(&mut self) -> (RwState, RwState) {
        let to = self.next(Mode::Write);
        self.stance = self.next(self.stance.mode);
        self.is_upgrading = true;
        (to, self.stance)
    }

    /// The try has won.
    pub(super) fn commit_upgrade(&mut self, to: RwState) {
        self.stance = to;
    }

    /// The try is over, whatever came of it.
    pub(super) fn end_upgrade(&mut self) {
        self.is_upgrading = false;
    }

    /// Becomes a reader; what to tell the nodes. `None` while a try to upgrade is under way.
    pub(super) fn downgrade(&mut self) -> Option<RwState> {
        if self.is_upgrading {
            return None;
        }
        self.stance = self.next(Mode::Read);
        Some(self.stance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_is_newer_than_what_any_node_heard() {
        let mut held_mode = HeldMode::new(RwState::initial(Mode::Upgradeable));
        let (to, back) = held_mode.begin_upgrade();
        assert_eq!((to.mode, to.op), (Mode::Write, 2));
        assert_eq!((back.mode, back.op), (Mode::Upgradeable, 3));
        assert_eq!(
            held_mode.stance(),
            back,
            "it counts as failed until it has won"
        );
        assert!(held_mode.downgrade().is_none());
        held_mode.end_upgrade();
        assert_eq!(held_mode.begin_upgrade().0.op, 4);
        held_mode.end_upgrade();
        let downgraded = held_mode.downgrade().expect("no try is under way");
        assert_eq!((downgraded.mode, downgraded.op), (Mode::Read, 6));
    }
}
