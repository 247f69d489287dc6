//! Polls a call on its caller's thread instead of the engine thread (the shared background thread), in one of two ways.
//!
//! *Eager start*: an idle engine thread sleeps, and waking it takes longer than encoding and sending a command. So the
//! caller runs the first poll, which sends the command. The task moves to the engine thread when it is first woken,
//! normally by the server's reply.
//!
//! *Caller polling*: the async task that awaits a call polls the call itself, which saves two thread switches.
//! The call still uses the engine's timers and connections, so the caller's runtime needs neither I/O nor timers. Two
//! rules keep this safe:
//!
//! * The engine takes over any call that is still running after 4 to 8 ms. A caller's runtime that is blocked or shut
//!   down therefore cannot stall a call.
//! * A call never overtakes an earlier call or cancellation that is still queued for the engine thread.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem::{replace, take};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, TryLockError};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Batch;
use crate::quorum::{CallerPolled, Task};
use crate::runtime::locked;
use crate::runtime::thread::EngineRuntime;
use crate::types::InjectedBug;

/// How often the engine checks on caller-polled tasks. It takes over a task that it sees for the second time.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(4);

/// The shortest node timeout that allows caller polling. A blocked caller could consume most of a shorter one.
pub(super) const NODE_TIMEOUT_MIN: Duration = RECLAIM_INTERVAL.saturating_mul(10);

/// The number of commands at which a batch is sent early, so that the server works while the callers continue.
const BATCH_MAX: usize = 50;

thread_local! {
    /// Set by [`return_to_engine`] during a poll.
    static RETURN_REQUESTED: Cell<bool> = const { Cell::new(false) };
}

/// Moves the current call to the engine thread after this poll, if its caller is polling it.
///
/// Call this before waiting for other callers or waking them. The engine thread runs waiters in order.
pub(crate) fn return_to_engine() {
    RETURN_REQUESTED.set(true);
}

/// The number of calls and cancellations that have been queued for an engine thread.
static ENGINE_SUBMISSIONS: AtomicUsize = AtomicUsize::new(0);

#[cfg(feature = "testing")]
thread_local! {
    /// Replaces [`ENGINE_SUBMISSIONS`] while a task of a simulated process is polled. Concurrent simulations must not
    /// share a counter, or their runs could not be repeated.
    pub(super) static SIMULATED_SUBMISSIONS: Cell<Option<usize>> = const { Cell::new(None) };
}

fn engine_submissions() -> usize {
    #[cfg(feature = "testing")]
    if let Some(count) = SIMULATED_SUBMISSIONS.get() {
        return count;
    }
    ENGINE_SUBMISSIONS.load(Ordering::SeqCst)
}

/// Records that a call or a cancellation was queued for the engine thread, so that later calls do not overtake it.
/// Otherwise an acquire could find a lock still held that the same caller has already released.
pub(super) fn record_engine_submission() {
    #[cfg(feature = "testing")]
    if let Some(count) = SIMULATED_SUBMISSIONS.get() {
        return SIMULATED_SUBMISSIONS.set(Some(count + 1));
    }
    ENGINE_SUBMISSIONS.fetch_add(1, Ordering::SeqCst);
}

/// An engine thread, and the tasks that callers poll on its behalf.
pub(crate) struct SharedRuntime {
    pub(super) runtime: Arc<EngineRuntime>,
    pub(super) caller_polled: CallerPolledTasks,
}

impl SharedRuntime {
    pub(super) fn new(runtime: EngineRuntime) -> Arc<Self> {
        Arc::new(SharedRuntime {
            runtime: Arc::new(runtime),
            caller_polled: CallerPolledTasks::default(),
        })
    }
}

/// One runtime's record of its caller-polled tasks.
#[derive(Default)]
pub(super) struct CallerPolledTasks {
    recent: Mutex<VecDeque<Arc<CallerPolledTask>>>,
    /// Whether [`reclaim_overdue`] is running. Changed only while `recent` is locked.
    is_watched: AtomicBool,
    /// The value of [`ENGINE_SUBMISSIONS`] when a call was last queued behind those submissions.
    ordered_up_to: AtomicUsize,
    /// The number of calls queued that way which the engine has not polled yet.
    queued_on_engine: AtomicUsize,
}

impl CallerPolledTasks {
    /// Returns true while the engine wakes every few milliseconds to check on caller-polled tasks.
    pub(super) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }
}

/// A task that its caller polls.
struct CallerPolledTask {
    runtime: Arc<EngineRuntime>,
    /// The task and its unsent commands. `None` once the task has completed or moved to the engine thread.
    remaining: Mutex<Option<(Task, Batch)>>,
}

/// Returns a handle with which the caller polls `task`. If the engine thread may have earlier work queued, queues
/// `task` behind that work instead and returns `None`.
pub(super) fn caller_poll_in_order(
    shared: &Arc<SharedRuntime>,
    mut task: Task,
) -> Option<Arc<dyn CallerPolled>> {
    let (tasks, submissions) = (&shared.caller_polled, engine_submissions());
    if tasks.ordered_up_to.load(Ordering::SeqCst) == submissions
        && tasks.queued_on_engine.load(Ordering::SeqCst) == 0
    {
        return Some(register(shared, task));
    }
    tasks.queued_on_engine.fetch_add(1, Ordering::SeqCst);
    tasks.ordered_up_to.store(submissions, Ordering::SeqCst);
    let mut queued = Some(QueuedOnEngine(Arc::clone(shared)));
    shared.runtime.spawn(Box::pin(poll_fn(move |context| {
        let _until_polled = queued.take();
        task.as_mut().poll(context)
    })));
    None
}

/// Decrements `CallerPolledTasks::queued_on_engine` when dropped.
struct QueuedOnEngine(Arc<SharedRuntime>);

impl Drop for QueuedOnEngine {
    fn drop(&mut self) {
        self.0
            .caller_polled
            .queued_on_engine
            .fetch_sub(1, Ordering::SeqCst);
    }
}

/// Registers `task` for [`reclaim_overdue`], and returns the handle with which the caller polls it.
fn register(shared: &Arc<SharedRuntime>, task: Task) -> Arc<dyn CallerPolled> {
    let entry = Arc::new(CallerPolledTask {
        runtime: Arc::clone(&shared.runtime),
        remaining: Mutex::new(Some((task, Batch::default()))),
    });
    let mut recent = locked(&shared.caller_polled.recent);
    // Free a finished entry here, because the thread that allocated memory frees it faster.
    let is_finished = |oldest: &Arc<CallerPolledTask>| Arc::strong_count(oldest) == 1;
    if recent.front().is_some_and(is_finished) {
        recent.pop_front();
    }
    recent.push_back(Arc::clone(&entry));
    let was_watched = shared
        .caller_polled
        .is_watched
        .swap(true, Ordering::Relaxed);
    drop(recent);
    if !was_watched
        && !shared
            .runtime
            .bugs
            .has(InjectedBug::BlockedCallNotReclaimed)
    {
        shared
            .runtime
            .spawn(Box::pin(reclaim_overdue(Arc::clone(shared))));
    }
    entry
}

/// Moves overdue tasks to the engine thread. Exits when no caller-polled task is left.
async fn reclaim_overdue(shared: Arc<SharedRuntime>) {
    let mut seen = VecDeque::new();
    loop {
        sleep(RECLAIM_INTERVAL).await;
        let mut recent = locked(&shared.caller_polled.recent);
        if recent.is_empty() && seen.is_empty() {
            shared
                .caller_polled
                .is_watched
                .store(false, Ordering::Relaxed);
            return;
        }
        let overdue = replace(&mut seen, take(&mut *recent));
        drop(recent);
        for entry in overdue {
            match entry.remaining.try_lock() {
                Ok(mut remaining) => entry.move_to_engine(&mut remaining),
                Err(TryLockError::Poisoned(remaining)) => {
                    entry.move_to_engine(&mut remaining.into_inner())
                }
                // The caller is polling the task right now. The engine thread must not block, so retry later.
                Err(TryLockError::WouldBlock) => seen.push_back(Arc::clone(&entry)),
            }
        }
    }
}

impl CallerPolledTask {
    /// Sends `unsent` inside the engine's runtime. The caller's Tokio clock may be paused or advanced by a test.
    fn send(&self, unsent: Batch) {
        if !unsent.is_empty() {
            self.runtime.enter(|| drop(unsent));
        }
    }

    fn move_to_engine(&self, remaining: &mut Option<(Task, Batch)>) {
        if let Some((task, unsent)) = remaining.take() {
            self.send(unsent);
            self.runtime.spawn(task);
        }
    }
}

impl CallerPolled for CallerPolledTask {
    fn poll(&self, context: &mut Context<'_>) {
        let mut remaining = locked(&self.remaining);
        let Some((task, unsent)) = remaining.take() else {
            return;
        };
        self.send(unsent);
        RETURN_REQUESTED.set(false);
        let (task, unsent) = Batch::collect(BATCH_MAX, || {
            poll_on_this_thread(&self.runtime, task, context)
        });
        let Some(task) = task else {
            return self.send(unsent);
        };
        if !unsent.is_empty() {
            // The next poll sends the batch, after the other ready tasks have added their commands. Use `yield_now`,
            // because a task that simply wakes itself would run before the tasks that the engine woke.
            let _ = pin!(yield_now()).poll(context);
        }
        *remaining = Some((task, unsent));
        if RETURN_REQUESTED.get() {
            self.move_to_engine(&mut remaining);
        }
    }

    fn return_to_engine(&self) {
        self.move_to_engine(&mut locked(&self.remaining));
    }
}

/// The waker for a task's first poll. Waking it spawns the task on the engine thread.
struct StartedTask {
    runtime: Arc<EngineRuntime>,
    stage: Mutex<Stage>,
}

enum Stage {
    /// The caller is polling the task.
    Polling,
    /// The task was woken during that poll.
    Woken,
    /// The task is waiting for its first wake-up.
    Waiting(Task),
    /// The task has completed or has moved to the engine thread.
    Finished,
}

/// Polls `task` once on this thread, and leaves the rest to `runtime`. A panic in the task does not propagate.
pub(super) fn start_eagerly(runtime: &Arc<EngineRuntime>, task: Task) {
    let started = Arc::new(StartedTask {
        runtime: Arc::clone(runtime),
        stage: Mutex::new(Stage::Polling),
    });
    let waker = Waker::from(Arc::clone(&started));
    let context = &mut Context::from_waker(&waker);
    // A batch size of 1 sends each command immediately: there is no other call to batch with.
    let (unfinished, _) = Batch::collect(1, || poll_on_this_thread(runtime, task, context));
    let Some(task) = unfinished else {
        *locked(&started.stage) = Stage::Finished;
        return;
    };
    let mut stage = locked(&started.stage);
    if let Stage::Woken = *stage {
        *stage = Stage::Finished;
        drop(stage);
        runtime.spawn(task);
    } else {
        *stage = Stage::Waiting(task);
    }
}

/// Polls `task` once on this thread, with the timers of `runtime`. Returns the task if it is still pending. A panic in
/// the task does not propagate.
fn poll_on_this_thread(
    runtime: &EngineRuntime,
    mut task: Task,
    context: &mut Context<'_>,
) -> Option<Task> {
    // The closure owns the task, so a panic drops it during unwinding. Its `Completer` then reports the panic.
    let poll = move || task.as_mut().poll(context).is_pending().then_some(task);
    runtime.enter(|| catch_unwind(AssertUnwindSafe(poll)).unwrap_or_default())
}

impl Wake for StartedTask {
    fn wake(self: Arc<Self>) {
        let mut stage = locked(&self.stage);
        match std::mem::replace(&mut *stage, Stage::Finished) {
            Stage::Polling | Stage::Woken => *stage = Stage::Woken,
            Stage::Waiting(task) => {
                drop(stage);
                self.runtime.spawn(task);
            }
            Stage::Finished => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Poll, Waker};

    use super::*;
    use crate::error::ErrorKind;
    use crate::runtime::pending::Call;
    use crate::runtime::process::current_epoch;
    use crate::runtime::thread::is_engine_thread;

    const LONG: Duration = Duration::from_secs(30);

    /// Registers a task that runs `step` at each poll and reports whether the engine thread polled it. The task
    /// completes on the engine thread.
    fn spawn_probe(
        shared: &Arc<SharedRuntime>,
        step: fn(),
    ) -> (Arc<dyn CallerPolled>, mpsc::Receiver<bool>) {
        let (sender, receiver) = mpsc::channel();
        let task = poll_fn(move |_| {
            step();
            sender.send(is_engine_thread()).expect("open");
            match is_engine_thread() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        (register(shared, Box::pin(task)), receiver)
    }

    /// Returns a runtime that never reclaims overdue tasks.
    fn unwatched() -> Arc<SharedRuntime> {
        let shared = SharedRuntime::new(EngineRuntime::start().expect("a thread"));
        shared
            .caller_polled
            .is_watched
            .store(true, Ordering::Relaxed);
        shared
    }

    #[test]
    fn returned_or_waiting_task_continues_on_the_engine_thread() {
        let context = &mut Context::from_waker(Waker::noop());
        let (waiter, waiter_polls) = spawn_probe(&unwatched(), return_to_engine);
        waiter.poll(context);
        let (other, other_polls) = spawn_probe(&unwatched(), || {});
        other.poll(context);
        other.poll(context);
        other.return_to_engine();
        let all = |receiver: mpsc::Receiver<bool>| {
            Vec::from_iter(std::iter::from_fn(|| receiver.recv_timeout(LONG).ok()))
        };
        assert_eq!(all(waiter_polls), [false, true]);
        assert_eq!(all(other_polls), [false, false, true]);
    }

    #[test]
    fn engine_reclaims_an_unpolled_task_and_then_goes_idle() {
        let shared = SharedRuntime::new(EngineRuntime::start().expect("a thread"));
        for _ in 0..2 {
            let (_task, receiver) = spawn_probe(&shared, || {});
            assert_eq!(receiver.recv_timeout(LONG), Ok(true));
            let went_idle = (0..5_000).any(|_| {
                std::thread::sleep(RECLAIM_INTERVAL);
                !shared.caller_polled.is_watched()
            });
            assert!(went_idle);
        }
    }

    fn runtime() -> Arc<EngineRuntime> {
        Arc::new(EngineRuntime::start().expect("a thread"))
    }

    #[test]
    fn task_starts_on_the_caller_and_continues_on_the_engine_thread() {
        let (sender, receiver) = mpsc::channel();
        let runtime = runtime();
        let (resume, resumed) = tokio::sync::oneshot::channel::<()>();
        let task = async move {
            let report_thread = || sender.send(is_engine_thread()).expect("open");
            report_thread();
            let _ = resumed.await;
            report_thread();
            tokio::time::sleep(Duration::from_millis(1)).await;
            report_thread();
        };
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.try_recv(), Ok(false));
        assert!(receiver.try_recv().is_err(), "the task is waiting");
        drop(resume);
        assert_eq!(receiver.recv(), Ok(true));
        assert_eq!(receiver.recv(), Ok(true), "timers work after the move");
    }

    #[test]
    fn timer_set_by_the_caller_wakes_an_idle_engine() {
        let (sender, receiver) = mpsc::channel();
        let runtime = runtime();
        std::thread::sleep(Duration::from_millis(20));
        let task = async move {
            tokio::time::sleep(Duration::from_millis(5)).await;
            sender.send(()).expect("open");
        };
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(10)), Ok(()));
    }

    #[test]
    fn wake_up_during_the_first_poll_is_not_lost() {
        let (sender, receiver) = mpsc::channel();
        let (runtime, mut polls) = (runtime(), 0);
        let task = poll_fn(move |context| {
            polls += 1;
            if polls < 3 {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            sender.send(polls).expect("open");
            Poll::Ready(())
        });
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(10)), Ok(3));
    }

    #[test]
    fn panic_becomes_the_error_of_the_call() {
        let (completer, pending) = Call::<()>::begin(current_epoch());
        start_eagerly(
            &runtime(),
            Box::pin(completer.run(async { panic!("on purpose") })),
        );
        let error = pending.wait().expect_err("it panicked");
        assert_eq!(error.kind(), ErrorKind::Internal, "{error}");
    }
}
