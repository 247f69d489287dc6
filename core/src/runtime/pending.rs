//! A call under way: who waits for it, how its result reaches them, and how it is given up.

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
use crate::runtime::locked;
use crate::runtime::process::{ProcessEpoch, current_epoch, has_lost_runtime};
use crate::runtime::thread::StallDetector;
use crate::runtime::thread::check_may_block;

/// How long a thread waits before it looks whether the engine is still there.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);

type Sink<T> = Box<dyn FnOnce(Result<T>) + Send>;

/// The engine's end of a call. Whatever becomes of it, the caller hears: dropped without a result,
/// because its task panicked or the runtime it was to run on is gone, it says that.
pub(crate) struct Completer<T> {
    call: Option<Arc<Call<T>>>,
    /// Hears that the caller gives it up.
    abort_registration: Option<AbortRegistration>,
}

impl<T> Completer<T> {
    /// Runs `operation` to its end, or until the caller gives it up; then it is dropped, which
    /// undoes it.
    pub(crate) fn run(
        mut self,
        operation: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = ()> {
        let given_up = self.abort_registration.take();
        let given_up = given_up.unwrap_or_else(|| AbortHandle::new_pair().1);
        // Made of combinators, which keep `operation` once: a future that awaits it has it twice.
        Abortable::new(operation, given_up).map(move |done| {
            let cancelled = |_| Err(Error::new(ErrorKind::Cancelled, "the caller gave up"));
            self.complete(done.unwrap_or_else(cancelled));
        })
    }

    /// The call ends with `done`.
    pub(crate) fn complete(mut self, done: Result<T>) {
        if let Some(call) = self.call.take() {
            call.finish(done);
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
        let ended = if std::thread::panicking() {
            Error::new(ErrorKind::Internal, "the engine's task panicked")
        } else {
            let message = "the runtime that the client was given has been shut down";
            Error::new(ErrorKind::Closed, message)
        };
        call.finish(Err(ended));
    }
}

/// What the engine's task and the caller share.
pub(crate) struct Call<T> {
    state: Mutex<State<T>>,
    abort_handle: AbortHandle,
    epoch: ProcessEpoch,
}

enum State<T> {
    /// Under way, and nobody looks yet.
    Running,
    /// Under way; to be woken.
    Awaited(Waker),
    /// Under way; to be called with the result.
    Subscribed(Sink<T>),
    /// There.
    Done(Result<T>),
    /// Taken, or nobody wants it any more.
    Consumed,
}

impl<T> Call<T> {
    fn new(state: State<T>, pid: ProcessEpoch) -> (Arc<Self>, AbortRegistration) {
        let (given_up, registration) = AbortHandle::new_pair();
        let call = Arc::new(Call {
            state: Mutex::new(state),
            abort_handle: given_up,
            epoch: pid,
        });
        (call, registration)
    }

    /// A call under way in this process, `pid`: the engine's end of it, and the caller's.
    pub(crate) fn begin(pid: ProcessEpoch) -> (Completer<T>, Pending<T>) {
        let (call, given_up) = Call::new(State::Running, pid);
        let pending = Pending {
            call: Some(Arc::clone(&call)),
            polled_task: None,
        };
        let running = Completer {
            call: Some(call),
            abort_registration: Some(given_up),
        };
        (running, pending)
    }

    fn finish(&self, done: Result<T>) {
        let mut state = locked(&self.state);
        match std::mem::replace(&mut *state, State::Consumed) {
            State::Running => *state = State::Done(done),
            State::Awaited(waker) => {
                *state = State::Done(done);
                drop(state);
                waker.wake();
            }
            State::Subscribed(sink) => {
                drop(state);
                sink(done);
            }
            // Nobody takes it: dropping what was won gives it back.
            State::Done(_) | State::Consumed => drop(state),
        }
    }

    /// The caller is about to look by itself, and need not be woken.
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

pub(crate) fn forked_error() -> Error {
    let message = if has_lost_runtime() {
        "belongs to an engine that this process has lost, by closing its descriptors or by a fork; make a new one"
    } else {
        "belongs to the parent of this forked process; make a new one here"
    };
    Error::new(ErrorKind::Forked, message)
}

/// The result of a call under way, to be awaited, waited for, or delivered. Dropping it cancels the
/// call: what it had begun is undone, and what it had won is given back.
#[must_use = "dropping it cancels the call"]
pub struct Pending<T> {
    call: Option<Arc<Call<T>>>,
    /// The call's task, where whoever awaits this polls it.
    pub(super) polled_task: Option<Arc<dyn CallerPolled>>,
}

impl<T> Pending<T> {
    /// A result that is there already.
    pub(crate) fn ready(result: Result<T>) -> Self {
        Pending {
            call: Some(Call::new(State::Done(result), current_epoch()).0),
            polled_task: None,
        }
    }

    /// Blocks the calling thread until the result is there.
    ///
    /// # Errors
    /// Those of the call; `InvalidArgument` inside an async runtime or on the engine's own thread,
    /// which must not be blocked; `Forked` where the call was begun before a fork.
    pub fn wait(mut self) -> Result<T> {
        let mut patience = StallDetector::default();
        loop {
            if let Some(done) = self.wait_for(STALL_CHECK_INTERVAL) {
                return done;
            }
            patience.check();
        }
    }

    /// Blocks the calling thread until the result is there, for `limit` at most; it may return a
    /// little early. `None` where the call is still under way: look after other things and ask again.
    ///
    /// # Errors
    /// As [`Pending::wait`].
    pub fn wait_for(&mut self, limit: Duration) -> Option<Result<T>> {
        if let Err(error) = check_may_block() {
            return Some(Err(error));
        }
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        let mut context = Context::from_waker(&waker);
        if let Poll::Ready(done) = Pin::new(&mut *self).poll(&mut context) {
            return Some(done);
        }
        std::thread::park_timeout(limit);
        match Pin::new(self).poll(&mut context) {
            Poll::Ready(done) => Some(done),
            Poll::Pending => None,
        }
    }

    /// Calls `sink` with the result, exactly once: on the engine's thread, or here and now where the
    /// result is there already. It must be short and must not block. For bridges to other runtimes.
    ///
    /// A call begun before a fork delivers `Forked` in the child.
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
            State::Done(done) => {
                drop(state);
                sink(done);
            }
            _ => {
                *state = State::Subscribed(Box::new(sink));
                drop(state);
            }
        }
        Canceller { call: Some(call) }
    }
}

/// Wakes a thread that waits for a result.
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
            // Its lock may be held by a thread that does not exist here.
            return Poll::Ready(Err(forked_error()));
        }
        if let Some(loan) = &self.polled_task {
            call.forget_waker();
            loan.poll(context);
        }
        let mut state = locked(&call.state);
        let done = match std::mem::replace(&mut *state, State::Consumed) {
            State::Done(done) => done,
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
        Poll::Ready(done)
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        let Some(call) = self.call.take() else {
            return;
        };
        if call.is_stale() {
            // Cancelling would wake a task of the parent's runtime, behind locks nobody frees here.
            std::mem::forget((call, self.polled_task.take()));
            return;
        }
        let before = std::mem::replace(&mut *locked(&call.state), State::Consumed);
        call.abort_handle.abort();
        if let Some(loan) = &self.polled_task {
            loan.return_to_engine();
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

/// Gives up a call whose result is delivered. Dropping it changes nothing.
#[derive(Clone)]
pub struct Canceller {
    call: Option<Arc<dyn Cancel>>,
}

impl Canceller {
    /// True where the call will never end, because this process has lost its engine or is a fork of the one that
    /// began it: for who waits for the result by means of its own.
    pub fn is_stranded(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.is_stale())
    }

    /// Gives the call up: it ends with `Cancelled` unless it had ended before, and leaves nothing
    /// behind. Callable from any thread, any number of times; does nothing in a forked child.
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
        // The parent's call must not even be freed here: that can run the caller's own code.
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
        "the result of this call was taken before",
    )
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_result_is_delivered_once_whenever_it_comes() {
        let (said, heard) = mpsc::channel();
        let (running, pending) = Call::<u32>::begin(current_epoch());
        let late = said.clone();
        drop(pending.deliver(move |done| late.send(done.ok()).expect("open")));
        assert!(heard.try_recv().is_err());
        running.complete(Ok(7));
        assert_eq!(heard.try_recv(), Ok(Some(7)));
        let early = said.clone();
        drop(Pending::ready(Ok(8)).deliver(move |done| early.send(done.ok()).expect("open")));
        assert_eq!(heard.try_recv(), Ok(Some(8)));
        drop(said);
        assert!(heard.try_recv().is_err());
    }

    #[tokio::test]
    async fn a_call_given_up_ends_with_cancelled() {
        let (running, pending) = Call::<()>::begin(current_epoch());
        let task = tokio::spawn(running.run(std::future::pending()));
        let (said, heard) = mpsc::channel();
        let canceller = pending.deliver(move |done| said.send(done).expect("open"));
        canceller.cancel();
        canceller.cancel();
        task.await.expect("no panic");
        let error = heard.try_recv().expect("delivered").expect_err("given up");
        assert_eq!(error.kind(), ErrorKind::Cancelled);
    }

    #[tokio::test]
    async fn dropping_a_pending_call_drops_the_operation() {
        let (running, pending) = Call::<()>::begin(current_epoch());
        let held = Arc::new(());
        let inside = Arc::clone(&held);
        let task = tokio::spawn(running.run(async move {
            let _inside = inside;
            std::future::pending().await
        }));
        drop(pending);
        task.await.expect("no panic");
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn waiting_in_slices_tells_when_there_is_nothing_yet() {
        let (running, mut pending) = Call::<u32>::begin(current_epoch());
        assert!(pending.wait_for(Duration::from_millis(1)).is_none());
        let other = std::thread::spawn(move || running.complete(Ok(1)));
        assert_eq!(pending.wait().expect("done"), 1);
        other.join().expect("no panic");
    }

    #[test]
    fn a_call_whose_task_is_gone_ends_all_the_same() {
        let (running, pending) = Call::<()>::begin(current_epoch());
        drop(running.run(std::future::pending()));
        let error = pending.wait().expect_err("no result");
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    }
}
