//! The engine thread: one single-threaded Tokio runtime that all clients of a process share.
//!
//! It renews leases even while the application's threads are blocked. A single thread is deliberate: all commands
//! queued while it is busy go out in one write per connection, which makes concurrent callers cheap.
//!
//! The runtime is *lost* if its thread panics or the program closes its file descriptors. It is then treated like state
//! inherited through a fork: it is leaked, its leases are reported lost, and the next call starts a new runtime.

use std::cell::Cell;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;

use crate::error::{Error, ErrorKind, Result};
use crate::platform::{
    HAS_THREADS, off_standard_streams, runtime_of_host, spawn_without_signals, watch_descriptors,
    were_descriptors_closed,
};
use crate::quorum::{CallerPolled, Spawn, Task};
use crate::runtime::caller_poll::{CallerPolledTasks, caller_poll_in_order};
use crate::runtime::eager_start::start_eagerly;
use crate::runtime::locked;
use crate::runtime::process::{ProcessLocal, advance_epoch};

/// The stack size of the engine thread. Engine code does not recurse deeply.
const STACK_BYTES: usize = 512 * 1024;

thread_local! {
    static IS_ENGINE: Cell<bool> = const { Cell::new(false) };
}

/// The runtime that all clients of this process share.
static SHARED: ProcessLocal<Arc<EngineRuntime>> = ProcessLocal::empty();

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

/// Marks the runtime as lost if the program has closed its file descriptors. Runs before each call, so that the call
/// uses a new runtime.
pub(crate) fn check_descriptors() {
    // Caller-polled calls skip this system call. The send queue checks once per batch instead.
    if let Some(runtime) = SHARED.get()
        && !(runtime.caller_polled.is_watched() && Handle::try_current().is_ok())
        && were_descriptors_closed()
    {
        runtime.monitor.mark_lost();
    }
}

/// Reports that the engine thread has stopped permanently, so that clients start a new one. The C binding calls this
/// from its panic hook.
pub fn lose_engine() {
    if let Some(runtime) = SHARED.get() {
        runtime.monitor.mark_lost();
    }
}

/// Lets a blocked caller detect an engine thread that can no longer be woken, because the program has closed the
/// descriptor that wakes it.
#[derive(Default)]
pub(crate) struct StallDetector {
    wakes: u64,
    idle_checks: u32,
}

impl StallDetector {
    /// The number of consecutive checks without a wake-up after which the runtime counts as lost.
    const IDLE_CHECKS_MAX: u32 = 8;

    /// Checks whether the engine thread has woken since the last check, and tries to wake it again. A busy thread
    /// counts as responsive.
    pub(crate) fn check(&mut self) {
        let Some(runtime) = SHARED.get() else {
            return;
        };
        let (monitor, before) = (&runtime.monitor, self.wakes);
        self.wakes = monitor.wakes.load(Ordering::Acquire);
        if self.wakes != before || !monitor.is_asleep.load(Ordering::Acquire) {
            self.idle_checks = 0;
        }
        self.idle_checks += 1;
        if self.idle_checks > Self::IDLE_CHECKS_MAX {
            monitor.mark_lost();
        } else {
            runtime.spawn(Box::pin(std::future::ready(())));
        }
    }
}

/// A listener for the loss of the shared runtime.
pub(crate) trait OnRuntimeLost: Send + Sync {
    /// Reports the loss to users. Must not wake a task, because that would write to a closed descriptor.
    fn on_runtime_lost(&self);
}

/// Registers `listener` with the shared runtime, if one is running.
pub(crate) fn notify_on_runtime_lost(listener: Weak<dyn OnRuntimeLost>) {
    if let Some(runtime) = SHARED.get() {
        let mut listeners = locked(&runtime.monitor.listeners);
        listeners.retain(|other| other.strong_count() > 0);
        listeners.push(listener);
    }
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
            Executor::Own(runtime) if !is_engine_thread() && can_enter() && !runtime.is_lost() => {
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
    monitor: Arc<RuntimeMonitor>,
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
        watch_descriptors().map_err(|_| failed("runtime"))?;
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
            IS_ENGINE.set(true);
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
        let thread = thread::Builder::new()
            .name("quorlock".into())
            .stack_size(STACK_BYTES);
        drop(spawn_without_signals(thread, body).map_err(|_| failed("thread"))?);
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
        if self.is_lost() {
            // Dropping the task could use the closed descriptors. Its caller notices the new epoch.
            std::mem::forget(task);
        } else if is_engine_thread() {
            drop(self.handle.spawn(task));
        } else {
            // This cannot fail: the thread outlives this handle.
            let _ = self.tasks.send(task);
        }
    }

    /// Returns true if the runtime is lost. The engine thread skips the descriptor check, because its park hook runs
    /// that check.
    fn is_lost(&self) -> bool {
        if !is_engine_thread() && were_descriptors_closed() {
            self.monitor.mark_lost();
        }
        self.monitor.is_lost.load(Ordering::Acquire)
    }
}

/// Tracks whether a runtime is responsive, and handles its loss.
#[derive(Default)]
struct RuntimeMonitor {
    is_lost: AtomicBool,
    /// Whether the engine thread is parked.
    is_asleep: AtomicBool,
    wakes: AtomicU64,
    /// The listeners to notify when the runtime is lost.
    listeners: Mutex<Vec<Weak<dyn OnRuntimeLost>>>,
}

impl RuntimeMonitor {
    /// Returns the hook that runs when the engine thread parks (`is_parking`) or unparks. If the runtime is lost, the
    /// hook stops the thread permanently, because its descriptor numbers may now refer to the program's files.
    fn park_hook(self: &Arc<Self>, is_parking: bool) -> impl Fn() + Send + Sync + 'static {
        let monitor = Arc::clone(self);
        move || {
            monitor.is_asleep.store(is_parking, Ordering::Release);
            if !is_parking {
                monitor.wakes.fetch_add(1, Ordering::Release);
            }
            // Check the flag first: a replacement runtime may have opened a new sentinel descriptor.
            if !monitor.is_lost.load(Ordering::Acquire) {
                if !were_descriptors_closed() {
                    return;
                }
                monitor.mark_lost();
            }
            loop {
                thread::park();
            }
        }
    }

    /// Marks the runtime as lost, starts a new epoch and notifies the listeners. Does nothing the second time.
    fn mark_lost(self: &Arc<Self>) {
        if self.is_lost.swap(true, Ordering::AcqRel) {
            return;
        }
        advance_epoch();
        let monitor = Arc::clone(self);
        let thread = thread::Builder::new()
            .name("quorlock-lost".into())
            .stack_size(STACK_BYTES);
        // Use a new thread, because this one may hold a lease's mutex. If it cannot start, no listener is notified.
        drop(spawn_without_signals(thread, move || {
            monitor.notify_listeners()
        }));
    }

    /// Notifies every listener. Their callbacks must not block, as on the engine thread.
    fn notify_listeners(&self) {
        IS_ENGINE.set(true);
        let listeners = std::mem::take(&mut *locked(&self.listeners));
        for listener in listeners.iter().filter_map(Weak::upgrade) {
            listener.on_runtime_lost();
            // Leak the listener. Dropping the last reference would send releases on the closed descriptors.
            std::mem::forget(listener);
        }
    }
}
