//! Lends the engine's runtime to callers' threads, by the rules in `lending.rs`.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::runtime::lending::{CHECK_INTERVAL, Lending, Runner};
use crate::runtime::locked;

/// The lending state of one runtime, with the means to wake the threads that wait for a change.
#[derive(Default)]
pub(super) struct Lender {
    state: Mutex<State>,
    /// Wakes the engine thread while it has lent the runtime, and a caller that waits until it has stopped.
    changed: Condvar,
    /// False while the engine thread runs the tasks. Lets [`Lender::recall`] skip the mutex.
    is_lent: AtomicBool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) lending: Lending,
    /// Wakes the thread that runs the tasks when it must stop.
    runner: Option<Waker>,
}

impl State {
    fn register(&mut self, context: &Context<'_>) {
        if !self
            .runner
            .as_ref()
            .is_some_and(|known| known.will_wake(context.waker()))
        {
            self.runner = Some(context.waker().clone());
        }
    }

    fn wake_runner(&self) {
        if let Some(runner) = &self.runner {
            runner.wake_by_ref();
        }
    }
}

impl Lender {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    pub(super) fn begin_call(&self) {
        let mut state = self.state();
        if state.lending.begin_call(Instant::now()) {
            self.changed.notify_all();
        }
    }

    /// Records that a call has ended. `by_task` is true if it ended in a task of the runtime.
    pub(super) fn end_call(&self, by_task: bool) {
        let mut state = self.state();
        if state.lending.end_call(Instant::now(), by_task) {
            self.is_lent.store(true, Ordering::SeqCst);
            state.wake_runner();
        }
    }

    /// Records that the current call's caller can take turns. Returns true if it must.
    pub(super) fn offer(&self) -> bool {
        self.state().lending.offer()
    }

    /// Makes the engine thread take the runtime back, if it is lent.
    pub(super) fn recall(&self) {
        if self.is_lent.load(Ordering::SeqCst) && self.state().lending.recall() {
            self.changed.notify_all();
        }
    }

    /// Completes when the engine thread must stop running tasks and call [`Lender::wait_for_return`].
    pub(super) async fn until_lent(&self) {
        poll_fn(|context| {
            let mut state = self.state();
            state.register(context);
            match state.lending.runner() {
                Runner::EngineLeaving => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }

    /// Lets callers take turns, and blocks the engine thread until it has taken the runtime back.
    pub(super) fn wait_for_return(&self) {
        let mut state = self.state();
        state.lending.leave();
        self.changed.notify_all();
        while !state.lending.take_back() {
            if state.lending.is_recalled() {
                // A turn is in progress, and may be waiting for a slow server.
                state.wake_runner();
            }
            let waited = self.changed.wait_timeout(state, CHECK_INTERVAL);
            let timeout;
            (state, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            if timeout.timed_out() {
                state.lending.check(Instant::now());
            }
        }
        self.is_lent.store(false, Ordering::SeqCst);
    }

    /// Takes a turn: runs the tasks of `runtime` on this thread until `until` completes. Returns `None` if the runtime
    /// is not lent, or if it was recalled first.
    pub(super) fn take_turn<T>(
        &self,
        runtime: &Runtime,
        until: impl Future<Output = T>,
    ) -> Option<T> {
        let is_leaving = |state: &mut State| state.lending.runner() == Runner::EngineLeaving;
        let waited = self.changed.wait_while(self.state(), is_leaving);
        if !waited
            .unwrap_or_else(PoisonError::into_inner)
            .lending
            .begin_turn()
        {
            return None;
        }
        let mut turn = Turn {
            lender: self,
            polls: 0,
        };
        let mut until = pin!(until);
        runtime.block_on(poll_fn(|context| {
            turn.polls += 1;
            if let Poll::Ready(result) = until.as_mut().poll(context) {
                return Poll::Ready(Some(result));
            }
            let mut state = self.state();
            state.register(context);
            match state.lending.is_recalled() {
                true => Poll::Ready(None),
                false => Poll::Pending,
            }
        }))
    }
}

/// Ends a turn when it is dropped, even during a panic.
struct Turn<'a> {
    lender: &'a Lender,
    /// How many times the runtime has polled the caller. It runs its tasks and timers between two polls.
    polls: u32,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.lender.state();
        state.lending.end_turn(self.polls > 1);
        if state.lending.is_recalled() {
            self.lender.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::Arc;
    use std::thread;

    use tokio::runtime::Builder;

    use super::*;

    /// Returns a runtime and its lender, in the state in which the engine thread has just stopped.
    fn lent() -> (Runtime, Arc<Lender>) {
        let lender = Arc::<Lender>::default();
        lender.state().lending.leave();
        lender.is_lent.store(true, Ordering::SeqCst);
        (
            Builder::new_current_thread().build().expect("a runtime"),
            lender,
        )
    }

    #[test]
    fn turn_runs_tasks_on_the_callers_thread_and_counts_as_progress() {
        let (runtime, lender) = lent();
        let task = runtime.spawn(async { thread::current().id() });
        let ran_on = lender.take_turn(&runtime, task).expect("lent");
        assert_eq!(ran_on.expect("no panic"), thread::current().id());
        lender.state().lending.check(Instant::now());
        assert!(!lender.state().lending.is_recalled());
    }

    #[test]
    fn turn_with_a_ready_result_does_not_count_as_progress() {
        let (runtime, lender) = lent();
        assert_eq!(lender.take_turn(&runtime, ready(1)), Some(1));
        lender.state().lending.check(Instant::now());
        assert!(lender.state().lending.is_recalled());
    }

    /// The caller waits for a reply that never arrives, or takes no turn at all. Only the periodic check ends either wait.
    #[test]
    fn engine_thread_takes_the_runtime_back_from_a_stalled_caller() {
        for round in 0..20 {
            let (runtime, lender) = lent();
            // Two quick calls make the engine thread leave. A turn waits until it has stopped.
            let (now, mut lending) = (Instant::now(), Lending::default());
            for _ in 0..2 {
                lending.begin_call(now);
                lending.offer();
                lending.end_call(now, true);
            }
            assert_eq!(lending.runner(), Runner::EngineLeaving);
            lender.state().lending = lending;
            let engine = {
                let lender = Arc::clone(&lender);
                thread::spawn(move || lender.wait_for_return())
            };
            if round % 2 == 0 {
                assert_eq!(lender.take_turn(&runtime, pending::<()>()), None);
            }
            engine.join().expect("no panic");
            assert_eq!(lender.state().lending.runner(), Runner::Engine);
            assert_eq!(lender.take_turn(&runtime, ready(1)), None);
        }
    }
}
