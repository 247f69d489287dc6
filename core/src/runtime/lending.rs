//! Decides which thread runs the engine's tasks: the engine thread, or the thread of a caller that waits for a reply.
//!
//! Normally a reply wakes the engine thread, which then wakes the caller. For a caller that makes one short call after
//! another, these two wake-ups take longer than the server does. The engine thread therefore *lends* its runtime to
//! such a caller. The caller then reads the reply and runs all tasks that are ready, which is called a *turn*.
//!
//! The tasks and their order are the same on either thread, and only one thread runs them at a time. Lending can only
//! delay them, and these rules limit the delay:
//!
//! * The engine thread checks every [`CHECK_INTERVAL`] whether a turn has run the tasks. If not, it takes the runtime back.
//!   Renewal therefore continues at most two intervals after the caller has stalled.
//! * It takes the runtime back immediately for a second concurrent call, or for a task that another thread starts.
//!
//! This file has only the decisions, without threads or I/O, so that the simulation can run them. `lender.rs` applies
//! them to real threads.

use std::time::Duration;

use tokio::time::Instant;

/// How often the engine thread checks on a lent runtime. A call is *quick* if it takes less than this, and begins less
/// than this after the previous call. Other calls gain little from lending.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// How long the runtime is not lent after it had to be taken back during a call.
const PAUSE_AFTER_STALL: Duration = Duration::from_millis(20);

/// The thread that runs the engine's tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Runner {
    /// The engine thread.
    #[default]
    Engine,
    /// The engine thread, which is about to stop because it has decided to lend the runtime.
    EngineLeaving,
    /// No thread. A caller may begin a turn.
    Nobody,
    /// A caller's thread.
    Caller,
}

/// The lending state of one runtime.
#[derive(Debug, Default)]
pub(super) struct Lending {
    runner: Runner,
    /// Whether the engine thread wants the runtime back.
    is_recalled: bool,
    /// Whether a turn has run the tasks since the last check.
    has_turned: bool,
    /// The number of acquires and releases in progress.
    calls: usize,
    /// When a call last began or ended.
    last_change: Option<Instant>,
    /// Whether the call in progress began soon after the previous one, and has been the only call since.
    is_sequential: bool,
    /// For how many more calls the last offer to take turns is valid. A reply can arrive before its caller has offered.
    offers: u8,
    paused_until: Option<Instant>,
}

impl Lending {
    pub(super) fn runner(&self) -> Runner {
        self.runner
    }

    /// Returns true if the engine thread wants the runtime back. A turn in progress must then end.
    pub(super) fn is_recalled(&self) -> bool {
        self.is_recalled
    }

    /// Records that a call has begun. Returns true if this has recalled the runtime.
    pub(super) fn begin_call(&mut self, now: Instant) -> bool {
        self.calls += 1;
        self.offers = self.offers.saturating_sub(1);
        self.is_sequential = self.record_change(now) && self.calls == 1;
        self.calls > 1 && self.recall()
    }

    /// Records that a call has ended. Returns true if the engine thread must now stop, and then call
    /// [`Lending::leave`]. `by_task` is true if the call ended in a task of the runtime.
    pub(super) fn end_call(&mut self, now: Instant, by_task: bool) -> bool {
        self.calls -= 1;
        let is_quick = self.record_change(now) && self.is_sequential;
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        let lends =
            self.runner == Runner::Engine && by_task && is_quick && self.offers > 0 && !is_paused;
        if lends {
            self.runner = Runner::EngineLeaving;
        }
        lends
    }

    /// Returns true if the previous change was less than one interval ago.
    fn record_change(&mut self, now: Instant) -> bool {
        let previous = self.last_change.replace(now);
        previous.is_some_and(|previous| now < previous + CHECK_INTERVAL)
    }

    /// Records that the caller of the current call can take turns. Returns true if it must, because the runtime is lent.
    pub(super) fn offer(&mut self) -> bool {
        self.offers = 2;
        self.runner != Runner::Engine && !self.is_recalled
    }

    /// Records that the engine thread has stopped running tasks.
    pub(super) fn leave(&mut self) {
        (self.runner, self.has_turned) = (Runner::Nobody, false);
    }

    /// Begins a turn. Returns false if the caller must not run tasks.
    pub(super) fn begin_turn(&mut self) -> bool {
        let may_run = self.runner == Runner::Nobody && !self.is_recalled;
        if may_run {
            self.runner = Runner::Caller;
        }
        may_run
    }

    /// Ends a turn. `has_run_tasks` is false if the caller's result was already there. Such turns must not count as
    /// progress, because a loop of calls that need no reply would then stop all renewals.
    pub(super) fn end_turn(&mut self, has_run_tasks: bool) {
        self.has_turned |= has_run_tasks;
        self.runner = Runner::Nobody;
    }

    /// Asks for the runtime back. Returns false if it is not lent, or was already recalled.
    pub(super) fn recall(&mut self) -> bool {
        self.runner != Runner::Engine && !std::mem::replace(&mut self.is_recalled, true)
    }

    /// Runs the engine thread's periodic check, which recalls the runtime unless a turn has run the tasks since the last check.
    pub(super) fn check(&mut self, now: Instant) {
        if !std::mem::take(&mut self.has_turned) && self.recall() && self.calls > 0 {
            self.paused_until = Some(now + PAUSE_AFTER_STALL);
        }
    }

    /// Gives a recalled runtime to the engine thread. Returns false if it is not recalled, or a turn is in progress.
    pub(super) fn take_back(&mut self) -> bool {
        let may_run = self.is_recalled && self.runner == Runner::Nobody;
        if may_run {
            (self.runner, self.is_recalled) = (Runner::Engine, false);
        }
        may_run
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a state in which a call has just ended at `now`, and the caller of a second call has offered to take turns.
    fn in_second_call(now: Instant) -> Lending {
        let mut lending = Lending::default();
        lending.begin_call(now);
        assert!(!lending.end_call(now, true));
        lending.begin_call(now);
        assert!(!lending.offer());
        lending
    }

    fn lent(now: Instant) -> Lending {
        let mut lending = in_second_call(now);
        assert!(lending.end_call(now, true));
        assert!(!lending.begin_turn(), "the engine thread has not stopped");
        lending.leave();
        lending
    }

    /// Makes two quick calls at `now`. Returns true if the runtime is lent afterwards.
    fn lends_at(lending: &mut Lending, now: Instant) -> bool {
        for _ in 0..2 {
            lending.begin_call(now);
            lending.offer();
            lending.end_call(now, true);
        }
        lending.runner() == Runner::EngineLeaving
    }

    #[test]
    fn slow_or_concurrent_call_does_not_lend() {
        let now = Instant::now();
        assert!(!in_second_call(now).end_call(now + CHECK_INTERVAL, true));
        let mut lending = in_second_call(now);
        lending.begin_call(now);
        assert!(!lending.end_call(now, true));
        assert!(!lending.end_call(now, true));
    }

    #[test]
    fn call_that_ends_outside_a_task_does_not_lend() {
        let now = Instant::now();
        assert!(!in_second_call(now).end_call(now, false));
    }

    #[test]
    fn offer_is_valid_for_one_more_call() {
        let now = Instant::now();
        for (later_calls, lends) in [(1, true), (2, false)] {
            let mut lending = in_second_call(now);
            for _ in 0..later_calls {
                lending.end_call(now, false);
                lending.begin_call(now);
            }
            assert_eq!(lending.end_call(now, true), lends);
        }
    }

    #[test]
    fn second_check_after_the_last_turn_recalls() {
        let now = Instant::now();
        let mut lending = lent(now);
        assert!(lending.begin_turn());
        lending.end_turn(true);
        lending.check(now);
        assert!(!lending.take_back());
        lending.check(now);
        assert!(lending.take_back());
        assert!(!lending.begin_turn());
    }

    #[test]
    fn turn_that_ran_no_task_is_not_progress() {
        let now = Instant::now();
        let mut lending = lent(now);
        assert!(lending.begin_turn());
        lending.end_turn(false);
        lending.check(now);
        assert!(lending.take_back());
    }

    #[test]
    fn only_one_thread_runs_the_tasks() {
        let mut lending = lent(Instant::now());
        assert!(lending.begin_turn());
        assert!(!lending.begin_turn());
        assert!(lending.recall());
        assert!(!lending.take_back(), "the turn has not ended");
        lending.end_turn(true);
        assert!(!lending.begin_turn(), "the runtime is recalled");
        assert!(lending.take_back());
    }

    #[test]
    fn concurrent_call_recalls() {
        let now = Instant::now();
        let mut lending = lent(now);
        assert!(!lending.begin_call(now));
        assert!(lending.offer());
        assert!(lending.begin_call(now));
        assert!(!lending.offer());
        assert!(lending.take_back());
    }

    #[test]
    fn stall_during_a_call_pauses_lending() {
        let now = Instant::now();
        let mut lending = lent(now);
        lending.begin_call(now);
        lending.check(now);
        assert!(lending.take_back());
        lending.end_call(now, true);
        assert!(!lends_at(&mut lending, now + PAUSE_AFTER_STALL / 2));
        assert!(lends_at(&mut lending, now + PAUSE_AFTER_STALL));
    }
}
