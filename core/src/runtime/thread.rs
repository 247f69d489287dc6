//! The engine's own runtime: one thread, fed by a queue.
//!
//! One thread and not several: everything queued while it is busy goes out in one write per
//! connection, which is what makes many concurrent callers cheap.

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

/// Stack of the engine's thread; nothing there recurses.
const STACK_BYTES: usize = 512 * 1024;

thread_local! {
    static IS_ENGINE: Cell<bool> = const { Cell::new(false) };
}

/// This process's runtime.
static SHARED: ProcessLocal<Arc<EngineRuntime>> = ProcessLocal::empty();

/// True on the engine's own thread, where blocking would wait for itself.
pub(crate) fn is_engine_thread() -> bool {
    IS_ENGINE.get()
}

/// An error for a blocking call made where it would block itself or an async runtime.
pub(crate) fn check_may_block() -> Result<()> {
    if !HAS_THREADS {
        let message = "a blocking call would wait for itself here: there are no threads";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if is_engine_thread() {
        let message = "a blocking call on the engine's own thread would wait for itself; do not block in a callback";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if Handle::try_current().is_ok() && is_inside_task() {
        let message = "a blocking call inside an async runtime would block it; use quorlock::Client there, \
                       or spawn_blocking";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    Ok(())
}

/// True inside a future that a runtime polls, false where blocking is meant to be: `spawn_blocking` and
/// `block_in_place`. Only futures have a budget of steps, and nobody else can exhaust one.
fn is_inside_task() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut spend = || pin!(tokio::task::coop::consume_budget()).poll(&mut context);
    (0..=u8::MAX).any(|_| spend().is_pending())
}

/// Notices before a call that the process has closed the engine's descriptors: clients go on with new ones.
pub(crate) fn check_descriptors() {
    // Calls that are lent share one look for each batch.
    if let Some(runtime) = SHARED.get()
        && !(runtime.caller_polled.is_watched() && Handle::try_current().is_ok())
        && were_descriptors_closed()
    {
        runtime.monitor.mark_lost();
    }
}

/// The engine's thread has stopped for good: clients go on with a new one. For bindings, which can have a panic stop it.
pub fn lose_engine() {
    if let Some(runtime) = SHARED.get() {
        runtime.monitor.mark_lost();
    }
}

/// How long somebody has waited without a sign of life from the engine.
#[derive(Default)]
pub(crate) struct StallDetector {
    wakes: u64,
    idle_checks: u32,
}

impl StallDetector {
    /// So many looks in a row at a thread that sleeps through being woken: the program has closed what it sleeps on.
    const IDLE_CHECKS_MAX: u32 = 8;

    /// Wakes the engine's thread, and sees whether it woke since the last time. One that is busy is not asleep.
    pub(crate) fn check(&mut self) {
        let Some(runtime) = SHARED.get() else {
            return;
        };
        let (watch, before) = (&runtime.monitor, self.wakes);
        self.wakes = watch.wakes.load(Ordering::Acquire);
        if self.wakes != before || !watch.is_asleep.load(Ordering::Acquire) {
            self.idle_checks = 0;
        }
        self.idle_checks += 1;
        if self.idle_checks > Self::IDLE_CHECKS_MAX {
            watch.mark_lost();
        } else {
            runtime.spawn(Box::pin(std::future::ready(())));
        }
    }
}

/// What is lost with the process's runtime.
pub(crate) trait OnRuntimeLost: Send + Sync {
    /// Tells whoever relies on it, on a thread where no task can be woken.
    fn on_runtime_lost(&self);
}

/// Has `stranded` told where the process loses its runtime.
pub(crate) fn notify_on_runtime_lost(stranded: Weak<dyn OnRuntimeLost>) {
    if let Some(runtime) = SHARED.get() {
        let mut all = locked(&runtime.monitor.listeners);
        all.retain(|one| one.strong_count() > 0);
        all.push(stranded);
    }
}

/// Where a client's tasks run.
pub(crate) enum Executor {
    /// The engine's own thread, shared by all clients of the process.
    Own(Arc<EngineRuntime>),
    /// A runtime that the caller brought, or the host.
    External(Handle),
}

impl Executor {
    /// The process's own runtime, started if need be.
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

/// False where this thread ends: its destructors can call the engine, and not be part of a runtime.
fn can_enter() -> bool {
    !Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed())
}

/// A thread that runs tasks. It ends when this handle is dropped and its queue is empty.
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
                format!("cannot start the engine's {what}"),
            )
        };
        watch_descriptors().map_err(|_| failed("runtime"))?;
        let watch = Arc::<RuntimeMonitor>::default();
        let mut builder = Builder::new_current_thread();
        builder
            .enable_all()
            // What another thread has woken, such as a call that it cancelled, goes before what that thread starts next.
            .global_queue_interval(1)
            .on_thread_park(watch.park_hook(true))
            .on_thread_unpark(watch.park_hook(false));
        let runtime = off_standard_streams(|| builder.build()).map_err(|_| failed("runtime"))?;
        let handle = runtime.handle().clone();
        let (tasks, mut inbox) = mpsc::unbounded_channel::<Task>();
        let watched = Arc::clone(&watch);
        let body = move || {
            IS_ENGINE.set(true);
            // Dropped, it would close its descriptors, which may be the reason why it failed.
            let runtime = ManuallyDrop::new(runtime);
            let served = catch_unwind(AssertUnwindSafe(|| {
                runtime.block_on(async move {
                    let mut batch = Vec::new();
                    while inbox.recv_many(&mut batch, 256).await > 0 {
                        for task in batch.drain(..) {
                            drop(tokio::spawn(task));
                        }
                    }
                });
            }));
            match served {
                Ok(()) => drop(ManuallyDrop::into_inner(runtime)),
                Err(_) => watched.mark_lost(),
            }
        };
        let thread = thread::Builder::new()
            .name("quorlock".into())
            .stack_size(STACK_BYTES);
        drop(spawn_without_signals(thread, body).map_err(|_| failed("thread"))?);
        Ok(EngineRuntime {
            tasks,
            handle,
            monitor: watch,
            caller_polled: CallerPolledTasks::default(),
        })
    }

    /// Runs `work` here with the runtime's timers.
    pub(super) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.handle.enter();
        work()
    }

    pub(super) fn spawn(&self, task: Task) {
        if self.is_lost() {
            // What it has begun is not ended either: that would use the descriptors. Whoever waits for it notices.
            std::mem::forget(task);
        } else if is_engine_thread() {
            drop(self.handle.spawn(task));
        } else {
            // The thread ends only after this handle, so somebody takes the task.
            let _ = self.tasks.send(task);
        }
    }

    /// True where the engine is lost. Its own thread looks whenever it sleeps or wakes.
    fn is_lost(&self) -> bool {
        if !is_engine_thread() && were_descriptors_closed() {
            self.monitor.mark_lost();
        }
        self.monitor.is_lost.load(Ordering::Acquire)
    }
}

/// What is left to do where the process closes the runtime's descriptors, or its thread fails.
#[derive(Default)]
struct RuntimeMonitor {
    is_lost: AtomicBool,
    /// The thread sleeps until somebody wakes it, and how often somebody did.
    is_asleep: AtomicBool,
    wakes: AtomicU64,
    /// What is lost with it.
    listeners: Mutex<Vec<Weak<dyn OnRuntimeLost>>>,
}

impl RuntimeMonitor {
    /// What the engine's thread does between its tasks: it stops for good where the engine is lost, because whatever
    /// came next would use numbers that are others' by now.
    fn park_hook(self: &Arc<Self>, falls_asleep: bool) -> impl Fn() + Send + Sync + 'static {
        let watch = Arc::clone(self);
        move || {
            watch.is_asleep.store(falls_asleep, Ordering::Release);
            if !falls_asleep {
                watch.wakes.fetch_add(1, Ordering::Release);
            }
            // A new engine may have cast the anchor anew.
            if !watch.is_lost.load(Ordering::Acquire) {
                if !were_descriptors_closed() {
                    return;
                }
                watch.mark_lost();
            }
            loop {
                thread::park();
            }
        }
    }

    /// The engine is lost. As after a fork nothing of it is touched any more, clients go on with a new one, and its
    /// guards hold nothing. Whoever holds them is told of it.
    fn mark_lost(self: &Arc<Self>) {
        if self.is_lost.swap(true, Ordering::AcqRel) {
            return;
        }
        advance_epoch();
        let watch = Arc::clone(self);
        let thread = thread::Builder::new()
            .name("quorlock-lost".into())
            .stack_size(STACK_BYTES);
        // A thread of its own, since this one may be inside a lease. Without one nobody can be told.
        drop(spawn_without_signals(thread, move || {
            watch.notify_listeners()
        }));
    }

    /// Tells the holders of all locks.
    fn notify_listeners(&self) {
        IS_ENGINE.set(true);
        let all = std::mem::take(&mut *locked(&self.listeners));
        for one in all.iter().filter_map(Weak::upgrade) {
            one.on_runtime_lost();
            // The last reference must not be dropped: it would give back what it had.
            std::mem::forget(one);
        }
    }
}
