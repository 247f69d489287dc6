//! Runs the engine's real choice of which thread polls a call, without a second thread, for the deterministic
//! simulation.
//!
//! The fast paths in `caller_poll.rs` depend on which thread is running. Here all tasks run on one thread, and each
//! task is marked as the engine's or a caller's while it is polled. Compiled only with the `testing` feature.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::quorum::{CallerPolled, Spawn, Task};
use crate::runtime::caller_poll::{SIMULATED_SUBMISSIONS, SharedRuntime};
use crate::runtime::system::Executor;
use crate::runtime::thread::{EngineRuntime, IS_ENGINE};
use crate::types::InjectedBugs;

/// The engine thread and the callers' threads of one simulated process.
pub struct SimulatedRuntime {
    executor: Executor,
    callers: SimulatedThread,
}

impl SimulatedRuntime {
    /// Creates a runtime that passes every task to `scheduler`. Must be called inside a Tokio runtime.
    pub fn new(scheduler: Arc<dyn Spawn>, bugs: InjectedBugs) -> Self {
        let callers = SimulatedThread {
            scheduler,
            submissions: Arc::default(),
            is_engine: false,
        };
        let engine = SimulatedThread {
            is_engine: true,
            ..callers.clone()
        };
        let runtime = EngineRuntime::simulated(Box::new(engine), bugs);
        SimulatedRuntime {
            executor: Executor::Own(SharedRuntime::new(runtime)),
            callers,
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
}

/// Spawns tasks that see the thread-local state of one thread of the simulated process.
#[derive(Clone)]
struct SimulatedThread {
    scheduler: Arc<dyn Spawn>,
    /// The value of [`SIMULATED_SUBMISSIONS`] between two polls.
    submissions: Arc<AtomicUsize>,
    is_engine: bool,
}

impl Spawn for SimulatedThread {
    fn spawn(&self, mut task: Task) {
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
