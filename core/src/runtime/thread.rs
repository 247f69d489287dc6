//! The engine thread: one single-threaded Tokio runtime that all clients of a process share.
//!
//! It renews leases even while the application's threads are blocked. A single thread is deliberate: all commands
//! queued while it is busy go out in one write per connection, which makes concurrent callers cheap.
//!
//! `fd_guard.rs` replaces the runtime if its thread panics or its file descriptors are closed.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;

use crate::error::{Error, ErrorKind, Result};
use crate::platform::{HAS_THREADS, off_standard_streams, runtime_of_host, spawn_without_signals};
use crate::quorum::{CallerPolled, Spawn, Task};
use crate::runtime::caller_poll::{CallerPolledTasks, caller_poll_in_order};
use crate::runtime::eager_start::start_eagerly;
use crate::runtime::fd_guard::{RuntimeMonitor, open_sentinel};
use crate::runtime::process::ProcessLocal;

/// The stack size of the engine thread. Engine code does not recurse deeply.
const STACK_BYTES: usize = 512 * 1024;

thread_local! {
    static IS_ENGINE: Cell<bool> = const { Cell::new(false) };
}

/// The runtime that all clients of this process share.
pub(super) static SHARED: ProcessLocal<Arc<EngineRuntime>> = ProcessLocal::empty();

/// Returns true on the engine thread.
pub(crate) fn is_engine_thread() -> bool {
    IS_ENGINE.get()
}

/// Returns `InvalidArgument` if a blocking call on this thread would deadlock or stall an async runtime.
pub(crate) fn check_may_block() -> Result<()> {
    if !HAS_THREADS {
        let message = "blocking calls are not supported on this platform. Use the async API";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if is_engine_thread() {
        let message = "a blocking call inside a Quorlock callback would deadlock. Make the call from another thread";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if Handle::try_current().is_ok() && is_inside_task() {
        let message = "cannot make a blocking call inside an async runtime. Use the async quorlock::Client, \
                       or move the call into spawn_blocking";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    Ok(())
}

/// Returns true inside a future that Tokio is polling, and false inside `spawn_blocking` or `block_in_place`.
///
/// Tokio has no API for this. But only polled tasks have a cooperative budget, so only they can exhaust one.
fn is_inside_task() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut spend = || pin!(tokio::task::coop::consume_budget()).poll(&mut context);
    (0..=u8::MAX).any(|_| spend().is_pending())
}

/// The runtime on which a client's tasks run.
pub(crate) enum Executor {
    /// The engine thread, shared by all clients of the process.
    Own(Arc<EngineRuntime>),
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
            .get_or_try_init(|| EngineRuntime::start().map(Arc::new))
            .map(Executor::Own)
    }
}

impl Spawn for Executor {
    fn spawn(&self, task: Task) {
        match self {
            Executor::Own(runtime) => runtime.spawn(task),
            Executor::External(handle) => drop(handle.spawn(task)),
        }
    }

    fn spawn_eager(&self, task: Task) {
        match self {
            Executor::Own(runtime)
                if !is_engine_thread() && can_enter() && !runtime.monitor.is_lost() =>
            {
                start_eagerly(runtime, task);
            }
            _ => self.spawn(task),
        }
    }

    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        match self {
            Executor::Own(runtime) if !is_engine_thread() && Handle::try_current().is_ok() => {
                caller_poll_in_order(runtime, task)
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

/// A handle to an engine thread. The thread exits when the handle is dropped and its queue is empty.
pub(crate) struct EngineRuntime {
    tasks: mpsc::UnboundedSender<Task>,
    handle: Handle,
    pub(super) monitor: Arc<RuntimeMonitor>,
    pub(super) caller_polled: CallerPolledTasks,
}

impl EngineRuntime {
    pub(super) fn start() -> Result<Self> {
        let failed = |what: &str| {
            Error::new(
                ErrorKind::Internal,
                format!(
                    "cannot start Quorlock's background {what}. Check the limits on threads and open files"
                ),
            )
        };
        open_sentinel().map_err(|_| failed("runtime"))?;
        let monitor = Arc::<RuntimeMonitor>::default();
        let mut builder = Builder::new_current_thread();
        builder
            .enable_all()
            // Run tasks woken by another thread, such as a cancelled call, before the next task that this other thread
            // submits.
            .global_queue_interval(1)
            .on_thread_park(monitor.park_hook(true))
            .on_thread_unpark(monitor.park_hook(false));
        let runtime = off_standard_streams(|| builder.build()).map_err(|_| failed("runtime"))?;
        let handle = runtime.handle().clone();
        let (tasks, mut inbox) = mpsc::unbounded_channel::<Task>();
        let thread_monitor = Arc::clone(&monitor);
        let body = move || {
            // Leak the runtime after a panic. Its descriptors may have been closed and reused by the program.
            let runtime = ManuallyDrop::new(runtime);
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                runtime.block_on(async move {
                    let mut batch = Vec::new();
                    while inbox.recv_many(&mut batch, 256).await > 0 {
                        for task in batch.drain(..) {
                            drop(tokio::spawn(task));
                        }
                    }
                });
            }));
            match outcome {
                Ok(()) => drop(ManuallyDrop::into_inner(runtime)),
                Err(_) => thread_monitor.mark_lost(),
            }
        };
        spawn_engine_thread("quorlock", body).map_err(|_| failed("thread"))?;
        Ok(EngineRuntime {
            tasks,
            handle,
            monitor,
            caller_polled: CallerPolledTasks::default(),
        })
    }

    /// Runs `work` on this thread with access to the runtime's timers.
    pub(super) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.handle.enter();
        work()
    }

    pub(super) fn spawn(&self, task: Task) {
        if self.monitor.is_lost() {
            // Dropping the task could use the closed descriptors. Its caller notices the new epoch.
            std::mem::forget(task);
        } else if is_engine_thread() {
            drop(self.handle.spawn(task));
        } else {
            // This cannot fail: the thread outlives this handle.
            let _ = self.tasks.send(task);
        }
    }
}

/// Starts a thread with the engine's stack size and with all signals blocked. Blocking calls are rejected on it.
pub(super) fn spawn_engine_thread(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let thread = thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES);
    let body = move || {
        IS_ENGINE.set(true);
        body();
    };
    spawn_without_signals(thread, body).map(drop)
}
