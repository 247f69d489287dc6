//! Carries the result of a call from the engine's task to the caller, and cancellation in the other direction.
//!
//! This is a one-shot channel with a [`Completer`] for the task and a [`Pending`] for the caller. Unlike Tokio's, its
//! result can be awaited, blocked on or delivered to a callback, which is what the bindings need.
//!
//! A call that was inherited through `fork` is leaked and never locked, because a thread that does not exist in the
//! child may hold its mutex.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{AbortHandle, AbortRegistration, Abortable};

use crate::error::{Error, ErrorKind, Result};
use crate::quorum::CallerPolled;
use crate::runtime::caller_poll::record_engine_submission;
use crate::runtime::fd_guard::StallDetector;
use crate::runtime::locked;
use crate::runtime::process::{ProcessEpoch, current_epoch, has_lost_runtime};
use crate::runtime::thread::check_may_block;

/// How long a blocked caller waits between checks that the engine thread still responds.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);

type Sink<T> = Box<dyn FnOnce(Result<T>) + Send>;

/// The task's end of a call. Dropping it without a result completes the call with an error, so the caller does not hang
/// if the task panics or its runtime shuts down.
pub(crate) struct Completer<T> {
    call: Option<Arc<Call<T>>>,
    /// Receives the caller's cancellation.
    abort_registration: Option<AbortRegistration>,
}

impl<T> Completer<T> {
    /// Runs `operation` and completes the call with its result. Cancellation drops `operation`, which rolls it back.
    pub(crate) fn run(
        mut self,
        operation: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = ()> {
        let abort = self.abort_registration.take();
        let abort = abort.unwrap_or_else(|| AbortHandle::new_pair().1);
        // Combinators store `operation` once. An async block would store it twice and double the task's size.
        Abortable::new(operation, abort).map(move |result| {
            let cancelled = |_| Err(Error::new(ErrorKind::Cancelled, "the call was cancelled"));
            self.complete(result.unwrap_or_else(cancelled));
        })
    }

    /// Completes the call with `result`.
    pub(crate) fn complete(mut self, result: Result<T>) {
        if let Some(call) = self.call.take() {
            call.finish(result);
        }
    }
}

impl<T> Drop for Completer<T> {
    fn drop(&mut self) {
        let Some(call) = self.call.take() else {
            return;
        };
        if call.is_stale() {
            std::mem::forget(call);
            return;
        }
        let error = if std::thread::panicking() {
            Error::new(
                ErrorKind::Internal,
                "the call panicked inside Quorlock. This is a bug; please report it",
            )
        } else {
            let message = "the client's Tokio runtime was shut down. Create a new client";
            Error::new(ErrorKind::Closed, message)
        };
        call.finish(Err(error));
    }
}

/// The state that the task and the caller share.
pub(crate) struct Call<T> {
    state: Mutex<State<T>>,
    abort_handle: AbortHandle,
    epoch: ProcessEpoch,
}

enum State<T> {
    /// The call is running, and the caller is not waiting yet.
    Running,
    /// The call is running, and the caller waits to be woken.
    Awaited(Waker),
    /// The call is running, and the result goes to this callback.
    Subscribed(Sink<T>),
    /// The result is ready.
    Done(Result<T>),
    /// The result was taken, or the caller dropped the call.
    Consumed,
}

impl<T> Call<T> {
    fn new(state: State<T>, epoch: ProcessEpoch) -> (Arc<Self>, AbortRegistration) {
        let (abort, registration) = AbortHandle::new_pair();
        let call = Arc::new(Call {
            state: Mutex::new(state),
            abort_handle: abort,
            epoch,
        });
        (call, registration)
    }

    /// Creates a call that belongs to `epoch`, and returns the task's end and the caller's end.
    pub(crate) fn begin(epoch: ProcessEpoch) -> (Completer<T>, Pending<T>) {
        let (call, abort) = Call::new(State::Running, epoch);
        let pending = Pending {
            call: Some(Arc::clone(&call)),
            polled_task: None,
        };
        let completer = Completer {
            call: Some(call),
            abort_registration: Some(abort),
        };
        (completer, pending)
    }

    fn finish(&self, result: Result<T>) {
        let mut state = locked(&self.state);
        match std::mem::replace(&mut *state, State::Consumed) {
            State::Running => *state = State::Done(result),
            State::Awaited(waker) => {
                *state = State::Done(result);
                drop(state);
                waker.wake();
            }
            State::Subscribed(sink) => {
                drop(state);
                sink(result);
            }
            // The caller is gone. Dropping the result releases any lock in it.
            State::Done(_) | State::Consumed => drop(state),
        }
    }

    /// Removes the waker. The caller is about to poll the task itself, so a wake-up would be redundant.
    fn forget_waker(&self) {
        let mut state = locked(&self.state);
        if let State::Awaited(_) = *state {
            *state = State::Running;
        }
    }

    fn is_stale(&self) -> bool {
        self.epoch != current_epoch()
    }
}

/// Returns the error for an object that belongs to an earlier [`ProcessEpoch`].
pub(crate) fn forked_error() -> Error {
    let message = if has_lost_runtime() {
        "this object can no longer be used. The process forked, closed Quorlock's file descriptors or lost \
         Quorlock's background thread. Create a new object"
    } else {
        "this object belongs to the parent of this forked process. Create a new one in the child"
    };
    Error::new(ErrorKind::Forked, message)
}

/// A call in progress. Await it, block on it with [`Pending::wait`], or pass its result to a callback with
/// [`Pending::deliver`].
///
/// The call runs even if you do none of these. Dropping a `Pending` cancels the call and releases any lock that the
/// call acquired. A release cannot be cancelled and continues in the background.
#[must_use = "dropping it cancels the call"]
pub struct Pending<T> {
    call: Option<Arc<Call<T>>>,
    /// The call's task, if the caller polls it. See `caller_poll.rs`.
    pub(super) polled_task: Option<Arc<dyn CallerPolled>>,
}

impl<T> Pending<T> {
    /// Returns a call that has already completed with `result`.
    pub(crate) fn ready(result: Result<T>) -> Self {
        Pending {
            call: Some(Call::new(State::Done(result), current_epoch()).0),
            polled_task: None,
        }
    }

    /// Returns true if the call has already succeeded.
    #[doc(hidden)]
    pub fn has_succeeded(&self) -> bool {
        let call = self.call.as_ref().filter(|call| !call.is_stale());
        call.is_some_and(|call| matches!(*locked(&call.state), State::Done(Ok(_))))
    }

    /// Blocks the current thread until the call completes, and returns its result.
    ///
    /// # Errors
    /// Returns the call's own errors, and:
    /// * `InvalidArgument` inside an async task or on the engine thread, which must not block.
    /// * `Forked` in a child process, if the call was started before the fork.
    pub fn wait(mut self) -> Result<T> {
        let mut detector = StallDetector::default();
        loop {
            if let Some(result) = self.wait_for(STALL_CHECK_INTERVAL) {
                return result;
            }
            detector.check();
        }
    }

    /// Blocks the current thread for at most `limit`. Returns the result, or `None` if the call is still running.
    ///
    /// It may return `None` early. Call it in a loop to do other work in between, such as handling signals.
    ///
    /// # Errors
    /// Same as [`Pending::wait`].
    pub fn wait_for(&mut self, limit: Duration) -> Option<Result<T>> {
        if let Err(error) = check_may_block() {
            return Some(Err(error));
        }
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        let mut context = Context::from_waker(&waker);
        if let Poll::Ready(result) = Pin::new(&mut *self).poll(&mut context) {
            return Some(result);
        }
        std::thread::park_timeout(limit);
        match Pin::new(self).poll(&mut context) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Passes the result to `sink` exactly once, and returns a handle that cancels the call. Use it to integrate with
    /// other event loops.
    ///
    /// `sink` runs on the engine thread, or immediately on this thread if the call has completed. It must return
    /// quickly and must not block. In a forked child, a call that was started before the fork delivers `Forked`.
    pub fn deliver(mut self, sink: impl FnOnce(Result<T>) + Send + 'static) -> Canceller
    where
        T: Send + 'static,
    {
        let Some(call) = self.call.take() else {
            sink(Err(already_consumed_error()));
            return Canceller { call: None };
        };
        if call.is_stale() {
            std::mem::forget(call);
            sink(Err(forked_error()));
            return Canceller { call: None };
        }
        let mut state = locked(&call.state);
        match std::mem::replace(&mut *state, State::Consumed) {
            State::Done(result) => {
                drop(state);
                sink(result);
            }
            _ => {
                *state = State::Subscribed(Box::new(sink));
                drop(state);
            }
        }
        Canceller { call: Some(call) }
    }
}

/// A waker that unparks a blocked thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let Some(call) = &self.call else {
            return Poll::Ready(Err(already_consumed_error()));
        };
        if call.is_stale() {
            // A thread that does not exist in this process may hold the call's mutex.
            return Poll::Ready(Err(forked_error()));
        }
        if let Some(task) = &self.polled_task {
            call.forget_waker();
            task.poll(context);
        }
        let mut state = locked(&call.state);
        let result = match std::mem::replace(&mut *state, State::Consumed) {
            State::Done(result) => result,
            State::Awaited(waker) if waker.will_wake(context.waker()) => {
                *state = State::Awaited(waker);
                return Poll::Pending;
            }
            _ => {
                *state = State::Awaited(context.waker().clone());
                return Poll::Pending;
            }
        };
        drop(state);
        self.call = None;
        Poll::Ready(result)
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        let Some(call) = self.call.take() else {
            return;
        };
        if call.is_stale() {
            // Cancelling would wake a task of the parent's runtime, whose mutexes may be locked forever here.
            std::mem::forget((call, self.polled_task.take()));
            return;
        }
        let before = std::mem::replace(&mut *locked(&call.state), State::Consumed);
        call.abort_handle.abort();
        if let Some(task) = &self.polled_task {
            task.return_to_engine();
        }
        record_engine_submission();
        drop(before);
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

/// A handle that cancels a call, returned by [`Pending::deliver`]. Dropping the handle does not cancel the call.
#[derive(Clone)]
pub struct Canceller {
    call: Option<Arc<dyn Cancel>>,
}

impl Canceller {
    /// Returns true if the result will never be delivered, because the process has forked or has lost its engine thread
    /// since the call started. Check it periodically if you block until the callback runs.
    pub fn is_stranded(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.is_stale())
    }

    /// Cancels the call. Unless it has already completed, it delivers `Cancelled` and leaves no lock behind.
    ///
    /// Safe to call repeatedly and from any thread. Does nothing in a forked child.
    pub fn cancel(&self) {
        if let Some(call) = &self.call {
            call.cancel();
        }
    }
}

impl fmt::Debug for Canceller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Canceller").finish_non_exhaustive()
    }
}

impl Drop for Canceller {
    fn drop(&mut self) {
        // Leak a call inherited from the parent. Dropping it would drop its callback, which can run user code.
        if let Some(call) = self.call.take_if(|call| call.is_stale()) {
            std::mem::forget(call);
        }
    }
}

trait Cancel: Send + Sync {
    fn cancel(&self);
    fn is_stale(&self) -> bool;
}

impl<T: Send> Cancel for Call<T> {
    fn cancel(&self) {
        if !Call::is_stale(self) {
            self.abort_handle.abort();
            record_engine_submission();
        }
    }

    fn is_stale(&self) -> bool {
        Call::is_stale(self)
    }
}

fn already_consumed_error() -> Error {
    Error::new(
        ErrorKind::Internal,
        "the result of this call was already consumed",
    )
}

/// Starts a call and blocks until it completes. On a thread that must not block, fails without starting the call.
pub(crate) fn start_and_wait<T>(begin: impl FnOnce() -> Pending<T>) -> Result<T> {
    check_may_block()?;
    begin().wait()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn result_is_delivered_once_before_or_after_subscribing() {
        let (sender, receiver) = mpsc::channel();
        let (completer, pending) = Call::<u32>::begin(current_epoch());
        let late = sender.clone();
        drop(pending.deliver(move |result| late.send(result.ok()).expect("open")));
        assert!(receiver.try_recv().is_err());
        completer.complete(Ok(7));
        assert_eq!(receiver.try_recv(), Ok(Some(7)));
        let early = sender.clone();
        drop(Pending::ready(Ok(8)).deliver(move |result| early.send(result.ok()).expect("open")));
        assert_eq!(receiver.try_recv(), Ok(Some(8)));
        drop(sender);
        assert!(receiver.try_recv().is_err());
    }

    #[tokio::test]
    async fn cancelled_call_delivers_cancelled() {
        let (completer, pending) = Call::<()>::begin(current_epoch());
        let task = tokio::spawn(completer.run(std::future::pending()));
        let (sender, receiver) = mpsc::channel();
        let canceller = pending.deliver(move |result| sender.send(result).expect("open"));
        canceller.cancel();
        canceller.cancel();
        task.await.expect("no panic");
        let error = receiver
            .try_recv()
            .expect("delivered")
            .expect_err("given up");
        assert_eq!(error.kind(), ErrorKind::Cancelled);
    }

    #[tokio::test]
    async fn dropping_a_pending_call_drops_the_operation() {
        let (completer, pending) = Call::<()>::begin(current_epoch());
        let held = Arc::new(());
        let inside = Arc::clone(&held);
        let task = tokio::spawn(completer.run(async move {
            let _inside = inside;
            std::future::pending().await
        }));
        drop(pending);
        task.await.expect("no panic");
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn wait_for_returns_none_while_the_call_is_running() {
        let (completer, mut pending) = Call::<u32>::begin(current_epoch());
        assert!(pending.wait_for(Duration::from_millis(1)).is_none());
        let other = std::thread::spawn(move || completer.complete(Ok(1)));
        assert_eq!(pending.wait().expect("done"), 1);
        other.join().expect("no panic");
    }

    #[test]
    fn call_fails_if_its_task_is_dropped() {
        let (completer, pending) = Call::<()>::begin(current_epoch());
        drop(completer.run(std::future::pending()));
        let error = pending.wait().expect_err("no result");
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    }
}
