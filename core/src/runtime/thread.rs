//! The engine thread: one single-threaded Tokio runtime that all clients of a process share.
//!
//! It renews leases even while the application's threads are blocked. A single thread is deliberate: all commands
//! queued while it is busy go out in one write per connection, which makes concurrent callers cheap.
//!
//! If the thread panics or the program closes its file descriptors (see `fd_guard.rs`), [`RuntimeMonitor`] marks the
//! runtime as *lost*. The runtime is then treated like state inherited through a fork: it is leaked, its leases are
//! reported lost, and the next call starts a new runtime.
//!
//! [`check_may_block`] rejects a blocking call that would deadlock or stall an async runtime.

use std::cell::Cell;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};
use std::{io, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;

use crate::error::{Error, ErrorKind, Result};
use crate::platform::{
    HAS_THREADS, off_standard_streams, spawn_without_signals, watch_descriptors,
    were_descriptors_closed,
};
#[cfg(feature = "testing")]
use crate::quorum::Spawn;
use crate::quorum::Task;
use crate::runtime::locked;
use crate::runtime::process::advance_epoch;
use crate::types::InjectedBugs;

/// The stack size of the engine thread. Engine code does not recurse deeply.
const STACK_BYTES: usize = 512 * 1024;

/// Whether new runtimes detect closed file descriptors. See `fd_guard.rs`.
pub(super) static FD_GUARD_ENABLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    pub(super) static IS_ENGINE: Cell<bool> = const { Cell::new(false) };
}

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

/// A handle to an engine thread. The thread exits when the handle is dropped and its queue is empty.
pub(crate) struct EngineRuntime {
    tasks: mpsc::UnboundedSender<Task>,
    handle: Handle,
    pub(super) monitor: Arc<RuntimeMonitor>,
    pub(super) bugs: InjectedBugs,
    /// Runs the tasks instead of a thread, in the simulation.
    #[cfg(feature = "testing")]
    simulated: Option<Box<dyn Spawn>>,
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
            bugs: InjectedBugs::default(),
            #[cfg(feature = "testing")]
            simulated: None,
        })
    }

    /// Creates a runtime that has no thread. It uses the current Tokio timers, and passes tasks to `spawner`.
    #[cfg(feature = "testing")]
    pub(super) fn simulated(spawner: Box<dyn Spawn>, bugs: InjectedBugs) -> Self {
        EngineRuntime {
            tasks: mpsc::unbounded_channel().0,
            handle: Handle::current(),
            monitor: Arc::default(),
            bugs,
            simulated: Some(spawner),
        }
    }

    /// Runs `work` on this thread with access to the runtime's timers.
    pub(super) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.handle.enter();
        work()
    }

    pub(super) fn spawn(&self, task: Task) {
        #[cfg(feature = "testing")]
        if let Some(spawner) = &self.simulated {
            return spawner.spawn(task);
        }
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
fn spawn_engine_thread(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES);
    let body = move || {
        IS_ENGINE.set(true);
        body();
    };
    spawn_without_signals(thread, body).map(drop)
}

/// Opens the sentinel descriptor for a new runtime, if the descriptor guard is enabled. Without a sentinel, every check passes and
/// makes no system call.
fn open_sentinel() -> io::Result<()> {
    match FD_GUARD_ENABLED.load(Ordering::Acquire) {
        true => watch_descriptors(),
        false => Ok(()),
    }
}

/// A listener for the loss of the shared runtime.
pub(crate) trait OnRuntimeLost: Send + Sync {
    /// Reports the loss to users. Must not wake a task, because that would write to a closed descriptor.
    fn on_runtime_lost(&self);
}

/// Tracks whether a runtime is responsive, and handles its loss.
#[derive(Default)]
pub(super) struct RuntimeMonitor {
    is_lost: AtomicBool,
    /// Whether the engine thread is parked.
    pub(super) is_asleep: AtomicBool,
    pub(super) wakes: AtomicU64,
    /// The listeners to notify when the runtime is lost.
    pub(super) listeners: Mutex<Vec<Weak<dyn OnRuntimeLost>>>,
}

impl RuntimeMonitor {
    /// Returns true if the runtime is lost. The engine thread skips the descriptor check, because its park hook runs
    /// that check.
    pub(super) fn is_lost(self: &Arc<Self>) -> bool {
        if !is_engine_thread() && were_descriptors_closed() {
            self.mark_lost();
        }
        self.is_lost.load(Ordering::Acquire)
    }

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
    pub(super) fn mark_lost(self: &Arc<Self>) {
        if self.is_lost.swap(true, Ordering::AcqRel) {
            return;
        }
        advance_epoch();
        let monitor = Arc::clone(self);
        // Use a new thread, because this one may hold a lease's mutex. If it cannot start, no listener is notified.
        drop(spawn_engine_thread("quorlock-lost", move || {
            monitor.notify_listeners();
        }));
    }

    /// Notifies every listener. Their callbacks must not block, as on the engine thread.
    fn notify_listeners(&self) {
        let listeners = std::mem::take(&mut *locked(&self.listeners));
        for listener in listeners.iter().filter_map(Weak::upgrade) {
            listener.on_runtime_lost();
            // Leak the listener. Dropping the last reference would send releases on the closed descriptors.
            std::mem::forget(listener);
        }
    }
}
