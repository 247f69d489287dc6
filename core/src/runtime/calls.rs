//! The calls of one client: each begins as a task of the engine, and none does once the client is closed.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use tokio::sync::Notify;

use crate::error::{Error, ErrorKind, Result};
use crate::quorum::{Membership, TaskTracker};
use crate::runtime::caller_poll::{NODE_TIMEOUT_MIN, record_engine_submission};
use crate::runtime::pending::{Call, Pending};
use crate::runtime::process::{ProcessEpoch, current_epoch};
use crate::types::Ttl;

/// What a caller does with its call.
#[derive(Clone, Copy)]
pub(crate) enum CallStyle {
    /// It awaits the call at once.
    Await,
    /// It starts the call, and gets the result in any way, at any time.
    Start,
}

/// Where a call's task runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// On the engine's thread, where the commands of many calls leave together.
    Engine,
    /// On the caller's thread until it waits, for a call that is alone: its answer wakes the engine anyway.
    EagerStart,
    /// In the task that awaits it.
    CallerPoll,
}

/// Begins the calls of one client in one process. The connections to its nodes end with the last who can call.
pub(crate) struct Calls {
    nodes: Arc<Membership>,
    epoch: ProcessEpoch,
    /// The calls that began on their callers' threads.
    on_caller_thread: Arc<TaskTracker>,
    closed: Arc<AtomicBool>,
    closing: Notify,
}

impl Calls {
    /// No calls yet; `closed` says, also to other processes' engines, that there are to be none any more.
    pub(crate) fn new(nodes: Arc<Membership>, closed: Arc<AtomicBool>) -> Self {
        Calls {
            nodes,
            epoch: current_epoch(),
            on_caller_thread: Arc::default(),
            closed,
            closing: Notify::new(),
        }
    }

    /// True in a forked child: what was begun here may be held by threads that do not exist there.
    pub(crate) fn is_stale(&self) -> bool {
        self.epoch != current_epoch()
    }

    /// An error where the client was closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        usable(&self.closed)
    }

    /// Nothing new begins from now on, and nobody waits for a lock any more. False where that was so before.
    pub(crate) fn close(&self) -> bool {
        let is_first = !self.closed.swap(true, Ordering::SeqCst);
        if is_first {
            self.closing.notify_waiters();
        }
        is_first
    }

    /// Ends the connections to the nodes.
    pub(crate) fn disconnect(&self) {
        for node in self.nodes.all_nodes() {
            node.close();
        }
    }

    /// Ends once the client is closed: whoever waits need not wait any longer.
    pub(crate) async fn closed(&self) -> Error {
        loop {
            let closing = self.closing.notified();
            if let Err(closed) = self.check_open() {
                return closed;
            }
            closing.await;
        }
    }

    /// Runs `operation` as a task of the engine. Dropping the result cancels it; what it had begun
    /// is undone, and what it had won is given back.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (running, pending) = Call::begin(self.epoch);
        self.start(running.run(operation), Placement::Engine, pending)
    }

    /// As [`Calls::run`], for what talks to the nodes at once about a lease of `ttl`: it runs here where that is faster.
    pub(crate) fn run_eager<T: Send + 'static>(
        &self,
        (caller, ttl): (CallStyle, Ttl),
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (running, pending) = Call::begin(self.epoch);
        let (operation, place) = self.choose_placement(caller, ttl, operation);
        self.start(running.run(operation), place, pending)
    }

    /// As [`Calls::run_now`], for what goes on where nobody wants the result any more.
    pub(crate) fn run_to_completion<T: Send + 'static>(
        &self,
        (caller, ttl): (CallStyle, Ttl),
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (running, pending) = Call::begin(self.epoch);
        let (operation, place) = self.choose_placement(caller, ttl, operation);
        self.start(operation.map(|done| running.complete(done)), place, pending)
    }

    /// As [`Calls::run_through`], behind every task that is ready to run.
    pub(crate) fn run_deferred<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (running, pending) = Call::begin(self.epoch);
        self.start(
            operation.map(|done| running.complete(done)),
            Placement::Engine,
            pending,
        )
    }

    /// Runs the closing of the engine, which waits for all work and so is none itself.
    pub(crate) fn run_untracked<T: Send + 'static>(
        &self,
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (running, pending) = Call::begin(self.epoch);
        self.nodes
            .env
            .spawner
            .spawn(Box::pin(running.run(operation)));
        pending
    }

    /// A call's `operation`, and where it runs.
    fn choose_placement<O: Future>(
        &self,
        caller: CallStyle,
        ttl: Ttl,
        operation: O,
    ) -> (impl Future<Output = O::Output> + use<O>, Placement) {
        let has_time = || self.nodes.env.settings.node_timeout(ttl) >= NODE_TIMEOUT_MIN;
        let place = match caller {
            _ if self.on_caller_thread.is_idle() => Placement::EagerStart,
            CallStyle::Await if has_time() => Placement::CallerPoll,
            _ => Placement::Engine,
        };
        let call = (place != Placement::Engine).then(|| self.on_caller_thread.token());
        // Over before its caller hears of it, who may begin the next at once.
        (operation.inspect(move |_| drop(call)), place)
    }

    /// Starts the task behind `pending`. Closing waits for it.
    fn start<T>(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        place: Placement,
        mut pending: Pending<T>,
    ) -> Pending<T> {
        let work = self.nodes.env.tasks.token();
        let task = Box::pin(task.map(move |()| drop(work)));
        match place {
            Placement::Engine => {
                self.nodes.env.spawner.spawn(task);
                record_engine_submission();
            }
            Placement::EagerStart => self.nodes.env.spawner.spawn_eager(task),
            Placement::CallerPoll => {
                pending.polled_task = self.nodes.env.spawner.spawn_caller_polled(task)
            }
        }
        pending
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.disconnect();
    }
}

/// An error where the client was closed.
pub(crate) fn usable(closed: &AtomicBool) -> Result<()> {
    if closed.load(Ordering::SeqCst) {
        return Err(Error::new(ErrorKind::Closed, "the client was closed"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::Client;

    #[test]
    fn a_call_is_over_before_its_caller_hears() {
        let client = Client::connect(["memory://"]).expect("valid");
        let engine = client.engine().expect("open");
        let (said, heard) = mpsc::channel();
        let watched = Arc::clone(&engine.calls);
        let call = watched.run_eager((CallStyle::Start, Ttl::MINUTE), async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Ok(())
        });
        drop(call.deliver(move |_| said.send(watched.on_caller_thread.is_idle()).expect("open")));
        assert_eq!(heard.recv(), Ok(true), "its next call may begin there");
    }
}
