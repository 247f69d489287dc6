//! The engine's thread and the callers' threads of one client, and counters that prove that the fast paths run.
//!
//! All tasks run on the simulation's single thread. [`SimulatedRuntime`] marks each task as the engine's or a caller's,
//! so the engine makes its real decisions about eager start (the caller polls a new call once) and caller polling (the
//! awaiting task polls the call until the engine reclaims it). Tasks interleave only at their await points.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Context;

use quorlock::testing::SimulatedRuntime;
use quorlock::testing::quorum::{CallerPolled, Spawn, Task};

use crate::counts::Count;
use crate::world::World;

/// Starts the tasks of a client's engine.
pub(super) struct EngineSpawner {
    pub(super) runtime: Arc<SimulatedRuntime>,
    pub(super) world: Arc<World>,
}

impl Spawn for EngineSpawner {
    fn spawn(&self, task: Task) {
        self.runtime.spawn(task);
    }

    fn spawn_eager(&self, task: Task) {
        let task = self.counted(task, Count::EagerStart, None);
        self.runtime.spawn_eager(task);
    }

    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        let task = self.counted(task, Count::CallerPolled, Some(Count::Reclaimed));
        let call = self.runtime.spawn_caller_polled(task)?;
        let world = Arc::clone(&self.world);
        Some(Arc::new(BatchCounter { call, world }))
    }
}

impl EngineSpawner {
    /// Wraps `task`. Counts `started` if a caller polls the task first, and `moved` if the engine then continues it.
    fn counted(&self, mut task: Task, started: Count, mut moved: Option<Count>) -> Task {
        let (world, mut started) = (Arc::clone(&self.world), Some(started));
        Box::pin(poll_fn(move |context| {
            let count = match (SimulatedRuntime::is_engine_thread(), started.take()) {
                (false, started) => started,
                (true, Some(_)) => moved.take().and(None),
                (true, None) => moved.take(),
            };
            if let Some(count) = count {
                world.net().counts.add(count);
            }
            task.as_mut().poll(context)
        }))
    }
}

/// Counts the polls of a caller-polled call that write to a socket. Such a call writes only by flushing a batch.
struct BatchCounter {
    call: Arc<dyn CallerPolled>,
    world: Arc<World>,
}

impl CallerPolled for BatchCounter {
    fn poll(&self, context: &mut Context<'_>) {
        let writes = || self.world.net().counts.of(Count::CallerWrite);
        let before = writes();
        self.call.poll(context);
        if writes() > before {
            self.world.net().counts.add(Count::BatchFlushed);
        }
    }

    fn return_to_engine(&self) {
        self.call.return_to_engine();
    }
}

/// Starts the tasks of a client's users.
pub(super) struct CallerSpawner(pub(super) Arc<SimulatedRuntime>);

impl Spawn for CallerSpawner {
    fn spawn(&self, task: Task) {
        self.0.spawn_caller(task);
    }
}
