//! Lending a call to the task that awaits it, so that it runs on the caller's runtime.
//!
//! The call keeps the engine's timers and connections, and asks nothing of that runtime but to be polled. It does not
//! depend on that either: after a few milliseconds the engine takes it back, whether the caller is blocked or gone.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem::{replace, take};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, TryLockError};
use std::task::Context;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Batch;
use crate::quorum::{CallerPolled, Task};
use crate::runtime::eager_start::poll_on_this_thread;
use crate::runtime::locked;
use crate::runtime::thread::EngineRuntime;

/// The engine looks this often while calls are lent, and takes back those that it finds for the second time.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(4);

/// A call whose nodes have less time than this is not lent: a blocked caller could use it up.
pub(super) const NODE_TIMEOUT_MIN: Duration = RECLAIM_INTERVAL.saturating_mul(10);

/// So many commands leave without waiting for more, so that the server works on them while the callers go on.
const BATCH_MAX: usize = 50;

thread_local! {
    /// The call that is being polled has asked to go on in the engine.
    static RETURN_REQUESTED: Cell<bool> = const { Cell::new(false) };
}

/// The running call is about to wait for others, or to wake them. Waiters are the engine's, which runs them in order.
pub(crate) fn return_to_engine() {
    RETURN_REQUESTED.set(true);
}

/// Counts the calls and cancellations that were left to an engine's thread.
static ENGINE_SUBMISSIONS: AtomicUsize = AtomicUsize::new(0);

/// A call or its cancellation was just left to the engine, and later calls must not overtake it: an attempt would find
/// the lock taken that its own caller has given up.
pub(super) fn record_engine_submission() {
    ENGINE_SUBMISSIONS.fetch_add(1, Ordering::SeqCst);
}

/// The calls of one runtime that were lent since it last looked.
#[derive(Default)]
pub(super) struct CallerPolledTasks {
    recent: Mutex<VecDeque<Arc<CallerPolledTask>>>,
    /// Changed only while `recent` is locked.
    is_watched: AtomicBool,
    /// What [`LEFT_TO_ENGINE`] was when a call last went behind all of that.
    ordered_up_to: AtomicUsize,
    /// How many of the calls that went there the engine has yet to begin.
    queued_on_engine: AtomicUsize,
}

impl CallerPolledTasks {
    /// True while the engine wakes every few milliseconds to look after them.
    pub(super) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }
}

/// One call.
struct CallerPolledTask {
    runtime: Arc<EngineRuntime>,
    /// Its task and what that has yet to send; `None` once it is over or the engine's.
    remaining: Mutex<Option<(Task, Batch)>>,
}

/// Lends `task`, unless the engine may have earlier work to begin with: then it goes behind that.
pub(super) fn caller_poll_in_order(
    runtime: &Arc<EngineRuntime>,
    mut task: Task,
) -> Option<Arc<dyn CallerPolled>> {
    let (loans, left) = (
        &runtime.caller_polled,
        ENGINE_SUBMISSIONS.load(Ordering::SeqCst),
    );
    if loans.ordered_up_to.load(Ordering::SeqCst) == left
        && loans.queued_on_engine.load(Ordering::SeqCst) == 0
    {
        return Some(register(runtime, task));
    }
    loans.queued_on_engine.fetch_add(1, Ordering::SeqCst);
    loans.ordered_up_to.store(left, Ordering::SeqCst);
    let mut behind = Some(QueuedOnEngine(Arc::clone(runtime)));
    runtime.spawn(Box::pin(poll_fn(move |context| {
        let _until_polled = behind.take();
        task.as_mut().poll(context)
    })));
    None
}

/// One of [`Loans::behind`].
struct QueuedOnEngine(Arc<EngineRuntime>);

impl Drop for QueuedOnEngine {
    fn drop(&mut self) {
        self.0
            .caller_polled
            .queued_on_engine
            .fetch_sub(1, Ordering::SeqCst);
    }
}

/// Lends `task` to its caller, who polls it next.
fn register(runtime: &Arc<EngineRuntime>, task: Task) -> Arc<dyn CallerPolled> {
    let lent = Arc::new(CallerPolledTask {
        runtime: Arc::clone(runtime),
        remaining: Mutex::new(Some((task, Batch::default()))),
    });
    let mut recent = locked(&runtime.caller_polled.recent);
    // Its caller is done with it. Memory is freed faster by the thread that allocated it.
    let is_over = |oldest: &Arc<CallerPolledTask>| Arc::strong_count(oldest) == 1;
    if recent.front().is_some_and(is_over) {
        recent.pop_front();
    }
    recent.push_back(Arc::clone(&lent));
    let was_watched = runtime
        .caller_polled
        .is_watched
        .swap(true, Ordering::Relaxed);
    drop(recent);
    if !was_watched {
        runtime.spawn(Box::pin(reclaim_overdue(Arc::clone(runtime))));
    }
    lent
}

/// Takes back what is overdue, until nothing is lent any more.
async fn reclaim_overdue(runtime: Arc<EngineRuntime>) {
    let mut seen = VecDeque::new();
    loop {
        sleep(RECLAIM_INTERVAL).await;
        let mut recent = locked(&runtime.caller_polled.recent);
        if recent.is_empty() && seen.is_empty() {
            runtime
                .caller_polled
                .is_watched
                .store(false, Ordering::Relaxed);
            return;
        }
        let overdue = replace(&mut seen, take(&mut *recent));
        drop(recent);
        for lent in overdue {
            match lent.remaining.try_lock() {
                Ok(mut rest) => lent.move_to_engine(&mut rest),
                Err(TryLockError::Poisoned(rest)) => lent.move_to_engine(&mut rest.into_inner()),
                // It is being polled, and the engine waits for no caller.
                Err(TryLockError::WouldBlock) => seen.push_back(Arc::clone(&lent)),
            }
        }
    }
}

impl CallerPolledTask {
    /// Sends by the engine's clock. The caller's may be a test's, which is paused or ahead.
    fn send(&self, unsent: Batch) {
        if !unsent.is_empty() {
            self.runtime.enter(|| drop(unsent));
        }
    }

    fn move_to_engine(&self, rest: &mut Option<(Task, Batch)>) {
        if let Some((task, unsent)) = rest.take() {
            self.send(unsent);
            self.runtime.spawn(task);
        }
    }
}

impl CallerPolled for CallerPolledTask {
    fn poll(&self, context: &mut Context<'_>) {
        let mut rest = locked(&self.remaining);
        let Some((task, unsent)) = rest.take() else {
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
            // It is sent by the next poll, once the other tasks that are ready have added theirs. A task that simply wakes
            // itself would go before those that the engine woke.
            let _ = pin!(yield_now()).poll(context);
        }
        *rest = Some((task, unsent));
        if RETURN_REQUESTED.get() {
            self.move_to_engine(&mut rest);
        }
    }

    fn return_to_engine(&self) {
        self.move_to_engine(&mut locked(&self.remaining));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Poll, Waker};

    use super::*;
    use crate::runtime::thread::is_engine_thread;

    const LONG: Duration = Duration::from_secs(30);

    /// A task that does `step` at each poll, tells whether the engine polled it, and ends once that is so.
    fn lent(
        runtime: &Arc<EngineRuntime>,
        step: fn(),
    ) -> (Arc<dyn CallerPolled>, mpsc::Receiver<bool>) {
        let (said, heard) = mpsc::channel();
        let task = poll_fn(move |_| {
            step();
            said.send(is_engine_thread()).expect("open");
            match is_engine_thread() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        (register(runtime, Box::pin(task)), heard)
    }

    /// A runtime that takes nothing back by itself.
    fn unwatched() -> Arc<EngineRuntime> {
        let runtime = Arc::new(EngineRuntime::start().expect("a thread"));
        runtime
            .caller_polled
            .is_watched
            .store(true, Ordering::Relaxed);
        runtime
    }

    #[test]
    fn what_is_given_back_or_has_to_wait_goes_on_in_the_engine() {
        let context = &mut Context::from_waker(Waker::noop());
        let (waiter, heard_of_waiter) = lent(&unwatched(), return_to_engine);
        waiter.poll(context);
        let (other, heard_of_other) = lent(&unwatched(), || {});
        other.poll(context);
        other.poll(context);
        other.return_to_engine();
        let all = |heard: mpsc::Receiver<bool>| {
            Vec::from_iter(std::iter::from_fn(|| heard.recv_timeout(LONG).ok()))
        };
        assert_eq!(all(heard_of_waiter), [false, true]);
        assert_eq!(all(heard_of_other), [false, false, true]);
    }

    #[test]
    fn the_engine_takes_back_what_nobody_polls_and_then_rests() {
        let runtime = Arc::new(EngineRuntime::start().expect("a thread"));
        for _ in 0..2 {
            let (_loan, heard) = lent(&runtime, || {});
            assert_eq!(heard.recv_timeout(LONG), Ok(true));
            let rests = (0..5_000).any(|_| {
                std::thread::sleep(RECLAIM_INTERVAL);
                !runtime.caller_polled.is_watched()
            });
            assert!(rests);
        }
    }
}
