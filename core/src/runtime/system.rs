//! The production implementations of the three services that the simulation replaces: clock, randomness and tasks.
//!
//! The engine computes lease validity and tokens only through the `Clock` and `Entropy` traits, and starts tasks only
//! through `Spawn`. Timeouts and sleeps use Tokio's clock. [`Executor`] selects the runtime of a client's tasks, and
//! starts the shared engine thread on first use.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::runtime::Handle;

use crate::error::Result;
use crate::platform::{runtime_of_host, since_boot};
use crate::quorum::{CallerPolled, Spawn, Task};
use crate::runtime::caller_poll::{SharedRuntime, caller_poll_in_order, start_eagerly};
use crate::runtime::process::ProcessLocal;
use crate::runtime::thread::{EngineRuntime, is_engine_thread};
use crate::types::{BootTime, Clock, Entropy};

/// The time since boot. It includes time spent suspended, if the platform has such a clock.
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> BootTime {
        BootTime::default() + since_boot()
    }

    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// Random bytes requested from the operating system on every use. An in-process generator would give parent and child
/// the same owner tokens after a fork.
pub(crate) struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        // There is no safe fallback: owner tokens must be unique and unpredictable.
        getrandom::fill(bytes).expect("the operating system gives random bytes");
    }
}

/// The runtime that all clients of this process share.
pub(super) static SHARED: ProcessLocal<Arc<SharedRuntime>> = ProcessLocal::empty();

/// The runtime on which a client's tasks run.
pub(crate) enum Executor {
    /// The engine thread, shared by all clients of the process.
    Own(Arc<SharedRuntime>),
    /// A runtime supplied by the application or by the WebAssembly host.
    External(Handle),
}

impl Executor {
    /// Returns the shared runtime, and starts it if necessary. In WebAssembly, returns the host's runtime.
    pub(crate) fn own() -> Result<Self> {
        if let Some(handle) = runtime_of_host() {
            return Ok(Executor::External(handle));
        }
        SHARED
            .get_or_try_init(|| EngineRuntime::start().map(SharedRuntime::new))
            .map(Executor::Own)
    }
}

impl Spawn for Executor {
    fn spawn(&self, task: Task) {
        match self {
            Executor::Own(shared) => shared.runtime.spawn(task),
            Executor::External(handle) => drop(handle.spawn(task)),
        }
    }

    fn spawn_eager(&self, task: Task) {
        match self {
            Executor::Own(shared)
                if !is_engine_thread() && can_enter() && !shared.runtime.monitor.is_lost() =>
            {
                start_eagerly(&shared.runtime, task);
            }
            _ => self.spawn(task),
        }
    }

    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        match self {
            Executor::Own(shared) if !is_engine_thread() && Handle::try_current().is_ok() => {
                caller_poll_in_order(shared, task)
            }
            _ => {
                self.spawn(task);
                None
            }
        }
    }
}

/// Returns false while this thread is exiting. Thread-local destructors may call the engine, but cannot enter a Tokio
/// runtime.
fn can_enter() -> bool {
    !Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed())
}
