//! Runs the engine's real choice of which thread polls a call, without a second thread, for the deterministic
//! simulation.
//!
//! The fast paths in `caller_poll.rs` depend on which thread is running. Here all tasks run on one thread, and each
//! task is marked as the engine's or a caller's while it is polled. Compiled only with the `testing` feature.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::Instant;

use crate::quorum::{CallerPolled, Spawn, Task};
use crate::runtime::caller_poll::{SIMULATED_SUBMISSIONS, SharedRuntime};
use crate::runtime::lending::Lending;
use crate::runtime::simulated_lender::SimulatedLender;
use crate::runtime::system::Executor;
use crate::runtime::thread::{EngineRuntime, IS_ENGINE};
use crate::types::InjectedBugs;

/// The engine thread and the callers' threads of one simulated process.
pub struct SimulatedRuntime {
    executor: Executor,
    callers: SimulatedThread,
    lender: Option<Arc<SimulatedLender>>,
}

impl SimulatedRuntime {
    /// Creates a runtime that passes every task to `scheduler`. Must be called inside a Tokio runtime.
    /// With a `lender`, the runtime can be lent to callers.
    pub fn new(
        scheduler: Arc<dyn Spawn>,
        lender: Option<Arc<SimulatedLender>>,
        bugs: InjectedBugs,
    ) -> Self {
        if let Some(lender) = &lender {
            scheduler.spawn(Box::pin(Arc::clone(lender).run_engine_thread()));
        }
        let callers = SimulatedThread {
            scheduler,
            submissions: Arc::default(),
            is_engine: false,
            lender: None,
        };
        let engine = SimulatedThread {
            is_engine: true,
            lender: lender.clone(),
            ..callers.clone()
        };
        let runtime = EngineRuntime::simulated(Box::new(engine), bugs);
        SimulatedRuntime {
            executor: Executor::Own(SharedRuntime::new(runtime)),
            callers,
            lender,
        }
    }

    /// Starts a task of the application. Only calls from such tasks can run outside the engine thread.
    pub fn spawn_caller(&self, task: Task) {
        self.callers.spawn(task);
    }

    /// Returns true while a task of the engine thread is being polled.
    pub fn is_engine_thread() -> bool {
        IS_ENGINE.get()
    }
}

impl Spawn for SimulatedRuntime {
    fn spawn(&self, task: Task) {
        self.executor.spawn(task);
    }

    fn spawn_eager(&self, task: Task) {
        match SIMULATED_SUBMISSIONS.get() {
            Some(_) => self.executor.spawn_eager(task),
            None => self.spawn(task),
        }
    }

    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        if SIMULATED_SUBMISSIONS.get().is_some() {
            return self.executor.spawn_caller_polled(task);
        }
        self.spawn(task);
        None
    }

    fn begin_call(&self) -> bool {
        if let Some(lender) = &self.lender {
            lender.change(|lending| lending.begin_call(Instant::now()));
        }
        self.lender.is_some()
    }

    fn end_call(&self) {
        if let Some(lender) = &self.lender {
            lender.change(|lending| lending.end_call(Instant::now(), IS_ENGINE.get()));
        }
    }
}

/// Spawns tasks that see the thread-local state of one thread of the simulated process.
#[derive(Clone)]
struct SimulatedThread {
    scheduler: Arc<dyn Spawn>,
    /// The value of [`SIMULATED_SUBMISSIONS`] between two polls.
    submissions: Arc<AtomicUsize>,
    is_engine: bool,
    /// Set for the engine thread of a process that lends its runtime.
    lender: Option<Arc<SimulatedLender>>,
}

impl Spawn for SimulatedThread {
    fn spawn(&self, mut task: Task) {
        if let Some(lender) = &self.lender {
            task = Arc::clone(lender).gate(task);
            if !IS_ENGINE.get() {
                lender.change(Lending::recall);
            }
        }
        let (submissions, is_engine) = (Arc::clone(&self.submissions), self.is_engine);
        self.scheduler.spawn(Box::pin(poll_fn(move |context| {
            IS_ENGINE.set(is_engine);
            SIMULATED_SUBMISSIONS.set(Some(submissions.load(Ordering::Relaxed)));
            let polled = task.as_mut().poll(context);
            submissions.store(SIMULATED_SUBMISSIONS.take().unwrap_or(0), Ordering::Relaxed);
            IS_ENGINE.set(false);
            polled
        })));
    }
}
