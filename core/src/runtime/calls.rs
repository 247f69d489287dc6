//! Starts a client's calls (acquire, release and so on) as tasks, and tracks whether the client is closed.
//!
//! Every call returns a [`Pending`] to its caller. This file decides which thread polls the call's task first. The
//! engine thread (the shared background thread) is the default; `caller_poll.rs` has the two faster alternatives.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use tokio::sync::Notify;

use crate::error::{Error, ErrorKind, Result};
use crate::quorum::{Membership, TaskTracker};
use crate::runtime::caller_poll::{NODE_TIMEOUT_MIN, record_engine_submission};
use crate::runtime::pending::{Call, Pending};
use crate::runtime::process::{ProcessEpoch, current_epoch};
use crate::types::{InjectedBug, Ttl};

thread_local! {
    /// Set during [`start_batched`].
    static PREFERS_BATCH: Cell<bool> = const { Cell::new(false) };
}

/// Runs `start`, and leaves the call that it starts to the engine thread, even if no other call is running.
///
/// Use it if other threads are about to start calls. The engine thread can then send all their commands together.
pub fn start_batched<T>(start: impl FnOnce() -> Pending<T>) -> Pending<T> {
    PREFERS_BATCH.set(true);
    let pending = start();
    PREFERS_BATCH.set(false);
    pending
}

/// How the caller will receive the result of a call.
#[derive(Clone, Copy)]
pub(crate) enum CallStyle {
    /// The caller awaits the call immediately, so the caller's task can poll it.
    Await,
    /// The caller keeps the `Pending`, and may block on it, await it or attach a callback at any time.
    Start,
}

/// The thread that polls a call's task.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// The engine thread, which batches the commands of concurrent calls.
    Engine,
    /// The caller's thread for the first poll, then the engine thread. Used if no other call is running this way.
    EagerStart,
    /// The async task that awaits the call.
    CallerPoll,
}

/// Starts the calls of one client in one process. Dropping it closes the client's connections.
pub(crate) struct Calls {
    nodes: Arc<Membership>,
    epoch: ProcessEpoch,
    /// Counts the running calls that [`Calls::choose_placement`] has placed, on any thread. A call starts eagerly only
    /// if there is none. Otherwise it could overtake a release or a cancellation that the engine has not run yet.
    running: Arc<TaskTracker>,
    closed: Arc<AtomicBool>,
    closing: Notify,
}

impl Calls {
    /// Creates the call starter. `closed` belongs to the `Client`, so that a child forked later inherits it.
    pub(crate) fn new(nodes: Arc<Membership>, closed: Arc<AtomicBool>) -> Self {
        Calls {
            nodes,
            epoch: current_epoch(),
            running: Arc::default(),
            closed,
            closing: Notify::new(),
        }
    }

    /// Returns true after a fork, or after the engine thread was lost. The client's state must not be touched then,
    /// because threads that no longer run may hold its mutexes.
    pub(crate) fn is_stale(&self) -> bool {
        self.epoch != current_epoch()
    }

    /// Returns a `Closed` error if the client is closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        check_open(&self.closed)
    }

    /// Marks the client as closed and wakes the calls that wait for a lock.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.closing.notify_waiters();
    }

    /// Closes the connections to all nodes.
    pub(crate) fn disconnect(&self) {
        for node in self.nodes.all_nodes() {
            node.close();
        }
    }

    /// Waits until the client is closed, and returns the `Closed` error.
    pub(crate) async fn closed(&self) -> Error {
        loop {
            let closing = self.closing.notified();
            if let Err(closed) = self.check_open() {
                return closed;
            }
            closing.await;
        }
    }

    /// Awaits `operation`, or drops it and fails when the client is closed.
    pub(crate) async fn unless_closed<T>(
        &self,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            closed = self.closed() => Err(closed),
            result = operation => result,
        }
    }

    /// Runs `operation` on the engine thread. Dropping the `Pending` drops `operation`, which rolls back its requests
    /// and releases any lock that it acquired.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (completer, pending) = Call::begin(self.epoch);
        self.start(completer.run(operation), Placement::Engine, pending)
    }

    /// Runs `operation` like [`Calls::run`], but on the caller's thread if that is faster. Use it for operations that
    /// send a command right away. `ttl` is the lease's TTL, which determines the node timeout.
    pub(crate) fn run_eager<T: Send + 'static>(
        &self,
        (style, ttl): (CallStyle, Ttl),
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (completer, pending) = Call::begin(self.epoch);
        let (operation, placement) = self.choose_placement(style, ttl, operation);
        self.start(completer.run(operation), placement, pending)
    }

    /// Runs `operation` like [`Calls::run_eager`], but finishes it even if the `Pending` is dropped.
    pub(crate) fn run_to_completion<T: Send + 'static>(
        &self,
        (style, ttl): (CallStyle, Ttl),
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (completer, pending) = Call::begin(self.epoch);
        let (operation, placement) = self.choose_placement(style, ttl, operation);
        self.start(
            operation.map(|result| completer.complete(result)),
            placement,
            pending,
        )
    }

    /// Runs `operation` on the engine thread after every task that is ready now. Finishes it even if the `Pending` is
    /// dropped.
    pub(crate) fn run_deferred<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (completer, pending) = Call::begin(self.epoch);
        self.start(
            operation.map(|result| completer.complete(result)),
            Placement::Engine,
            pending,
        )
    }

    /// Runs `operation` without counting it as running work. `close` uses this, because it waits for all counted work
    /// and would otherwise wait for itself.
    pub(crate) fn run_untracked<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (completer, pending) = Call::begin(self.epoch);
        self.nodes
            .env
            .spawner
            .spawn(Box::pin(completer.run(operation)));
        pending
    }

    /// Chooses the thread for `operation`, and wraps it so that `running` counts it while it runs.
    fn choose_placement<O: Future>(
        &self,
        style: CallStyle,
        ttl: Ttl,
        operation: O,
    ) -> (impl Future<Output = O::Output> + use<O>, Placement) {
        let timeout_allows_it = || self.nodes.env.settings.node_timeout(ttl) >= NODE_TIMEOUT_MIN;
        let placement = match style {
            _ if self.running.is_idle() && !PREFERS_BATCH.get() => Placement::EagerStart,
            CallStyle::Await if timeout_allows_it() => Placement::CallerPoll,
            _ => Placement::Engine,
        };
        let is_hidden = placement == Placement::Engine
            && self.nodes.env.bugs.has(InjectedBug::EagerStartOvertakes);
        let token = (!is_hidden).then(|| self.running.token());
        // Stop counting the call before its result is delivered: the caller may start the next call immediately.
        (operation.inspect(move |_| drop(token)), placement)
    }

    /// Starts the task that completes `pending`. Closing the client waits for the task.
    fn start<T>(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        placement: Placement,
        mut pending: Pending<T>,
    ) -> Pending<T> {
        let task = self.counted(task);
        match placement {
            Placement::Engine => {
                self.nodes.env.spawner.spawn(task);
                if !self.nodes.env.bugs.has(InjectedBug::CallOvertakesRelease) {
                    record_engine_submission();
                }
            }
            Placement::EagerStart => self.nodes.env.spawner.spawn_eager(task),
            Placement::CallerPoll => {
                pending.polled_task = self.nodes.env.spawner.spawn_caller_polled(task)
            }
        }
        pending
    }

    /// Moves `task` to the heap, and counts it as running work. This is a separate stack frame, so that its copies of
    /// the task are gone when the caller's thread runs the task.
    #[inline(never)]
    fn counted(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let token = self.nodes.env.tasks.token();
        Box::pin(task.map(move |()| drop(token)))
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.disconnect();
    }
}

/// Returns a `Closed` error if `closed` is set.
pub(crate) fn check_open(closed: &AtomicBool) -> Result<()> {
    if closed.load(Ordering::SeqCst) {
        return Err(closed_error());
    }
    Ok(())
}

/// Returns the error for a call on a closed client.
pub(crate) fn closed_error() -> Error {
    Error::new(ErrorKind::Closed, "the client was closed")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::Client;

    #[test]
    fn batched_call_starts_on_the_engine_thread_and_the_next_call_on_this_one() {
        let client = Client::connect(["memory://"]).expect("valid");
        let calls = &client.engine().expect("open").calls;
        let start = || {
            calls.run_eager((CallStyle::Start, Ttl::MINUTE), async {
                Ok(thread::current().id())
            })
        };
        assert_ne!(
            start_batched(start).wait().expect("runs"),
            thread::current().id()
        );
        assert_eq!(start().wait().expect("runs"), thread::current().id());
    }

    #[test]
    fn call_stops_counting_before_its_result_is_delivered() {
        let client = Client::connect(["memory://"]).expect("valid");
        let engine = client.engine().expect("open");
        let (sender, receiver) = mpsc::channel();
        let calls = Arc::clone(&engine.calls);
        let call = calls.run_eager((CallStyle::Start, Ttl::MINUTE), async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Ok(())
        });
        drop(call.deliver(move |_| sender.send(calls.running.is_idle()).expect("open")));
        assert_eq!(receiver.recv(), Ok(true), "the next call can start eagerly");
    }
}
