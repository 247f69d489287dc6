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

use crate::client::runtime::launch::launch;
use crate::client::runtime::lending::{Loans, lend_in_order};
use crate::client::runtime::locked;
use crate::client::runtime::process::{ProcessLocal, begin_anew};
use crate::error::{Error, ErrorKind, Result};
use crate::platform::{
    HAS_THREADS, off_standard_streams, runtime_of_host, spawn_without_signals, watch_descriptors,
    were_descriptors_closed,
};
use crate::quorum::{Loan, Spawn, Task};

/// Stack of the engine's thread; nothing there recurses.
const STACK_BYTES: usize = 512 * 1024;

thread_local! {
    static IS_ENGINE: Cell<bool> = const { Cell::new(false) };
}

/// This process's runtime.
static SHARED: ProcessLocal<Arc<OwnRuntime>> = ProcessLocal::empty();

/// True on the engine's own thread, where blocking would wait for itself.
pub(crate) fn is_engine_thread() -> bool {
    IS_ENGINE.get()
}

/// An error for a blocking call made where it would block itself or an async runtime.
pub(crate) fn may_block() -> Result<()> {
    if !HAS_THREADS {
        let message = "a blocking call would wait for itself here: there are no threads";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if is_engine_thread() {
        let message = "a blocking call on the engine's own thread would wait for itself; do not block in a callback";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    if Handle::try_current().is_ok() && is_polled() {
        let message = "a blocking call inside an async runtime would block it; use quorlock::Client there, \
                       or spawn_blocking";
        return Err(Error::new(ErrorKind::InvalidArgument, message));
    }
    Ok(())
}

/// True inside a future that a runtime polls, false where blocking is meant to be: `spawn_blocking` and
/// `block_in_place`. Only futures have a budget of steps, and nobody else can exhaust one.
fn is_polled() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let mut spend = || pin!(tokio::task::coop::consume_budget()).poll(&mut context);
    (0..=u8::MAX).any(|_| spend().is_pending())
}

/// Notices before a call that the process has closed the engine's descriptors: clients go on with new ones.
pub(crate) fn look_after() {
    // Calls that are lent share one look for each batch.
    if let Some(runtime) = SHARED.get()
        && !(runtime.loans.is_watched() && Handle::try_current().is_ok())
        && were_descriptors_closed()
    {
        runtime.watch.lose();
    }
}

/// The engine's thread has stopped for good: clients go on with a new one. For bindings, which can have a panic stop it.
pub fn lose_engine() {
    if let Some(runtime) = SHARED.get() {
        runtime.watch.lose();
    }
}

/// How long somebody has waited without a sign of life from the engine.
#[derive(Default)]
pub(crate) struct Patience {
    wakes: u64,
    looks: u32,
}

impl Patience {
    /// So many looks in a row at a thread that sleeps through being woken: the program has closed what it sleeps on.
    const LOOKS_MAX: u32 = 8;

    /// Wakes the engine's thread, and sees whether it woke since the last time. One that is busy is not asleep.
    pub(crate) fn look(&mut self) {
        let Some(runtime) = SHARED.get() else {
            return;
        };
        let (watch, before) = (&runtime.watch, self.wakes);
        self.wakes = watch.wakes.load(Ordering::Acquire);
        if self.wakes != before || !watch.is_asleep.load(Ordering::Acquire) {
            self.looks = 0;
        }
        self.looks += 1;
        if self.looks > Self::LOOKS_MAX {
            watch.lose();
        } else {
            runtime.spawn(Box::pin(std::future::ready(())));
        }
    }
}

/// What is lost with the process's runtime.
pub(crate) trait Stranded: Send + Sync {
    /// Tells whoever relies on it, on a thread where no task can be woken.
    fn strand(&self);
}

/// Has `stranded` told where the process loses its runtime.
pub(crate) fn tell_of_loss(stranded: Weak<dyn Stranded>) {
    if let Some(runtime) = SHARED.get() {
        let mut all = locked(&runtime.watch.stranded);
        all.retain(|one| one.strong_count() > 0);
        all.push(stranded);
    }
}

/// Where a client's tasks run.
pub(crate) enum Executor {
    /// The engine's own thread, shared by all clients of the process.
    Own(Arc<OwnRuntime>),
    /// A runtime that the caller brought, or the host.
    Foreign(Handle),
}

impl Executor {
    /// The process's own runtime, started if need be.
    pub(crate) fn own() -> Result<Self> {
        if let Some(handle) = runtime_of_host() {
            return Ok(Executor::Foreign(handle));
        }
        SHARED
            .get_or_make(|| OwnRuntime::start().map(Arc::new))
            .map(Executor::Own)
    }
}

impl Spawn for Executor {
    fn spawn(&self, task: Task) {
        match self {
            Executor::Own(runtime) => runtime.spawn(task),
            Executor::Foreign(handle) => drop(handle.spawn(task)),
        }
    }

    fn begin(&self, task: Task) {
        match self {
            Executor::Own(runtime) if !is_engine_thread() && can_enter() && !runtime.is_lost() => {
                launch(runtime, task);
            }
            _ => self.spawn(task),
        }
    }

    fn lend(&self, task: Task) -> Option<Arc<dyn Loan>> {
        match self {
            Executor::Own(runtime) if !is_engine_thread() && Handle::try_current().is_ok() => {
                lend_in_order(runtime, task)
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
pub(crate) struct OwnRuntime {
    tasks: mpsc::UnboundedSender<Task>,
    handle: Handle,
    watch: Arc<Watch>,
    pub(super) loans: Loans,
}

impl OwnRuntime {
    pub(super) fn start() -> Result<Self> {
        let failed = |what: &str| {
            Error::new(
                ErrorKind::Internal,
                format!("cannot start the engine's {what}"),
            )
        };
        watch_descriptors().map_err(|_| failed("runtime"))?;
        let watch = Arc::<Watch>::default();
        let mut builder = Builder::new_current_thread();
        builder
            .enable_all()
            // What another thread has woken, such as a call that it cancelled, goes before what that thread starts next.
            .global_queue_interval(1)
            .on_thread_park(watch.look(true))
            .on_thread_unpark(watch.look(false));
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
                Err(_) => watched.lose(),
            }
        };
        let thread = thread::Builder::new()
            .name("quorlock".into())
            .stack_size(STACK_BYTES);
        drop(spawn_without_signals(thread, body).map_err(|_| failed("thread"))?);
        Ok(OwnRuntime {
            tasks,
            handle,
            watch,
            loans: Loans::default(),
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
            self.watch.lose();
        }
        self.watch.is_lost.load(Ordering::Acquire)
    }
}

/// What is left to do where the process closes the runtime's descriptors, or its thread fails.
#[derive(Default)]
struct Watch {
    is_lost: AtomicBool,
    /// The thread sleeps until somebody wakes it, and how often somebody did.
    is_asleep: AtomicBool,
    wakes: AtomicU64,
    /// What is lost with it.
    stranded: Mutex<Vec<Weak<dyn Stranded>>>,
}

impl Watch {
    /// What the engine's thread does between its tasks: it stops for good where the engine is lost, because whatever
    /// came next would use numbers that are others' by now.
    fn look(self: &Arc<Self>, falls_asleep: bool) -> impl Fn() + Send + Sync + 'static {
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
                watch.lose();
            }
            loop {
                thread::park();
            }
        }
    }

    /// The engine is lost. As after a fork nothing of it is touched any more, clients go on with a new one, and its
    /// guards hold nothing. Whoever holds them is told of it.
    fn lose(self: &Arc<Self>) {
        if self.is_lost.swap(true, Ordering::AcqRel) {
            return;
        }
        begin_anew();
        let watch = Arc::clone(self);
        let thread = thread::Builder::new()
            .name("quorlock-lost".into())
            .stack_size(STACK_BYTES);
        // A thread of its own, since this one may be inside a lease. Without one nobody can be told.
        drop(spawn_without_signals(thread, move || watch.tell()));
    }

    /// Tells the holders of all locks.
    fn tell(&self) {
        IS_ENGINE.set(true);
        let all = std::mem::take(&mut *locked(&self.stranded));
        for one in all.iter().filter_map(Weak::upgrade) {
            one.strand();
            // The last reference must not be dropped: it would give back what it had.
            std::mem::forget(one);
        }
    }
}
