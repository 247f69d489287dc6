//! Applies the rules of `lending.rs` to the tasks of a simulated process, as `lender.rs` does to real threads.
//!
//! All simulated tasks share one Tokio runtime, which never stops. An engine task that is woken while no thread runs
//! the engine therefore waits in a queue here. Compiled only with the `testing` feature.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::quorum::Task;
use crate::runtime::lending::{CHECK_INTERVAL, Lending, Runner};
use crate::runtime::locked;
use crate::types::{InjectedBug, InjectedBugs};

/// An event that the simulation counts, to prove that lending occurs.
#[derive(Debug, Clone, Copy)]
pub enum LendingEvent {
    /// The engine thread has lent the runtime.
    Lent,
    /// A caller has run the engine's tasks.
    Turn,
    /// A caller's result was ready before its turn ran any task.
    EmptyTurn,
    /// The periodic check has recalled the runtime.
    RecalledByCheck,
}

/// The simulated process of a [`SimulatedLender`].
pub trait LendingProcess: Send + Sync {
    /// Returns how long the process has run, excluding its pauses.
    fn run_time(&self) -> Duration;

    /// Counts `event`.
    fn count(&self, event: LendingEvent);
}

/// Lends the runtime of one simulated process to its callers.
pub struct SimulatedLender {
    state: Mutex<State>,
    changed: Notify,
    process: Box<dyn LendingProcess>,
    bugs: InjectedBugs,
}

#[derive(Default)]
struct State {
    lending: Lending,
    /// The wakers of the engine tasks that are ready, oldest first, with the run time at which each became ready.
    ready: VecDeque<(Arc<Waker>, Duration)>,
    longest_delay: Duration,
}

impl State {
    /// Returns true if a thread is running the engine's tasks.
    fn is_running(&self) -> bool {
        match self.lending.runner() {
            Runner::Engine | Runner::EngineLeaving => true,
            Runner::Caller => !self.lending.is_recalled(),
            Runner::Nobody => false,
        }
    }

    fn wake_next(&self) {
        if let Some((waker, _)) = self.ready.front().filter(|_| self.is_running()) {
            waker.wake_by_ref();
        }
    }
}

impl SimulatedLender {
    /// Creates a lender. Pass it to [`SimulatedRuntime::new`](super::SimulatedRuntime::new).
    pub fn new(process: Box<dyn LendingProcess>, bugs: InjectedBugs) -> Arc<Self> {
        Arc::new(SimulatedLender {
            state: Mutex::default(),
            changed: Notify::new(),
            process,
            bugs,
        })
    }

    /// Returns the longest time that a ready engine task has waited for a thread, including tasks that still wait.
    pub fn longest_delay(&self) -> Duration {
        let (now, state) = (self.process.run_time(), locked(&self.state));
        let oldest = state.ready.front().map_or(now, |(_, since)| *since);
        state.longest_delay.max(now.saturating_sub(oldest))
    }

    /// Starts `call` and waits for it like a blocking caller, which takes one turn that lasts until the result is ready.
    pub async fn wait_blocking<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(maybe_done(call));
        call.as_mut().now_or_never();
        if self.change(Lending::offer) {
            self.take_turn(call.as_mut()).await;
        }
        call.as_mut().await;
        call.take_output().expect("the call has completed")
    }

    /// Starts `call` and waits for it like an event loop, which takes a short turn whenever a task is ready.
    pub async fn wait_in_event_loop<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(maybe_done(call));
        call.as_mut().now_or_never();
        let mut is_watching = self.change(Lending::offer);
        loop {
            tokio::select! {
                biased;
                () = call.as_mut() => return call.take_output().expect("the call has completed"),
                () = self.until(|state| is_watching && !state.ready.is_empty()) => {}
            }
            is_watching = self.take_turn(tokio::task::yield_now()).await;
        }
    }

    /// Lets the engine's tasks run until `until` completes. Returns false if the runtime is not lent, or is recalled.
    async fn take_turn(&self, until: impl Future<Output = ()>) -> bool {
        self.until(|state| state.lending.runner() != Runner::EngineLeaving)
            .await;
        if !self.change(Lending::begin_turn) {
            return false;
        }
        let mut until = pin!(until);
        let runs_tasks = poll_fn(|context| Poll::Ready(until.as_mut().poll(context).is_pending()));
        let runs_tasks = runs_tasks.await;
        let work = async {
            until.await;
            // Tokio runs the ready tasks before it polls the caller again.
            self.until(|state| state.ready.is_empty()).await;
        };
        let is_complete = !runs_tasks
            || tokio::select! {
                biased;
                () = work => true,
                () = self.until(|state| state.lending.is_recalled()) => false,
            };
        let is_progress = runs_tasks || self.bugs.has(InjectedBug::EmptyTurnCountsAsProgress);
        self.change(|lending| lending.end_turn(is_progress));
        self.process.count(match runs_tasks {
            true => LendingEvent::Turn,
            false => LendingEvent::EmptyTurn,
        });
        is_complete
    }

    /// Does what the engine thread does between its tasks: lends the runtime, checks on it and takes it back.
    pub(super) async fn run_engine_thread(self: Arc<Self>) {
        loop {
            self.until(|state| state.lending.runner() == Runner::EngineLeaving)
                .await;
            self.change(Lending::leave);
            self.process.count(LendingEvent::Lent);
            if self.bugs.has(InjectedBug::LentRuntimeNotTakenBack) {
                return;
            }
            let is_returned = |state: &State| {
                state.lending.is_recalled() && state.lending.runner() == Runner::Nobody
            };
            while !self.change(Lending::take_back) {
                let waited = timeout(CHECK_INTERVAL, self.until(is_returned)).await;
                let check = |lending: &mut Lending| {
                    lending.check(Instant::now());
                    lending.is_recalled()
                };
                if waited.is_err() && self.change(check) {
                    self.process.count(LendingEvent::RecalledByCheck);
                }
            }
        }
    }

    /// Wraps an engine task, so that it is polled only while a thread runs the engine, in the order of its wake-ups.
    pub(super) fn gate(self: Arc<Self>, mut task: Task) -> Task {
        let mut queued = None;
        Box::pin(poll_fn(move |context| {
            match self.may_poll(&mut queued, context.waker()) {
                true => task.as_mut().poll(context),
                false => Poll::Pending,
            }
        }))
    }

    /// Returns true if a task may be polled now. Otherwise queues the task. `queued` is the task's entry in the queue.
    fn may_poll(&self, queued: &mut Option<Arc<Waker>>, waker: &Waker) -> bool {
        let (now, mut state) = (self.process.run_time(), locked(&self.state));
        if state.is_running() && state.ready.is_empty() {
            return true;
        }
        let entry = queued.get_or_insert_with(|| {
            let entry = Arc::new(waker.clone());
            state.ready.push_back((Arc::clone(&entry), now));
            entry
        });
        let (first, since) = &state.ready[0];
        let (may_poll, delay) = (
            state.is_running() && Arc::ptr_eq(first, entry),
            now.saturating_sub(*since),
        );
        if may_poll {
            *queued = None;
            state.ready.pop_front();
            state.longest_delay = state.longest_delay.max(delay);
            state.wake_next();
        }
        self.changed.notify_waiters();
        may_poll
    }

    /// Applies `change` to the lending state, and wakes everything that waits for a change.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Lending) -> T) -> T {
        let mut state = locked(&self.state);
        let result = change(&mut state.lending);
        state.wake_next();
        self.changed.notify_waiters();
        result
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&locked(&self.state)) {
                return;
            }
            changed.await;
        }
    }
}
