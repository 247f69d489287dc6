//! The queue of unsent commands for one node, shared by the callers and the node's *driver* (its background task).
//!
//! One mutex protects both the queue and the open connection, so commands are written in the order of submission,
//! whichever thread writes them. A command reaches the socket in one of three ways:
//!
//! * On a quiet connection, the caller writes it directly, which is faster than waking the driver.
//! * Inside [`Batch::collect`], the caller's thread writes all collected commands at once.
//! * Otherwise the driver is woken and writes everything that has accumulated.
//!
//! Only the driver reads replies. Responses are delivered after the mutex is released.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::error::{Fault, FaultClass};
use crate::node::redis::faults::closed;
use crate::node::redis::pipeline::InFlight;
use crate::node::redis::settings::NodeConfig;
use crate::node::submission::Completions;
use crate::node::{Node, Submission};
use crate::platform::were_descriptors_closed;

/// The unsent commands of one node, and its open connection.
pub(super) struct SendQueue {
    config: Arc<NodeConfig>,
    state: Mutex<QueueState>,
    /// The node that receives all commands instead, once the address has turned out to be a cluster.
    successor: OnceLock<Box<dyn Node>>,
}

/// The state that callers and the driver share.
#[derive(Default)]
pub(super) struct QueueState {
    /// The unsent commands, oldest first.
    pub(super) queue: VecDeque<Submission>,
    /// The number of commands at the end of the queue that the driver has not seen.
    pub(super) unseen: usize,
    /// Whether all queued commands belong to an open [`Batch`]. The driver then leaves them alone if a reply wakes it.
    /// Otherwise each reply would split a batch into two writes, which cause two more wake-ups.
    pub(super) is_batched: bool,
    /// The open connection, or `None` while disconnected.
    pub(super) in_flight: Option<InFlight>,
    /// Whether the node was closed. New commands are rejected.
    pub(super) is_closed: bool,
    /// Whether the driver must connect immediately, instead of failing the queued commands during its backoff.
    pub(super) skips_backoff: bool,
    /// The failures of commands that callers tried to write directly. The driver delivers them, so that a listener does
    /// not run inside the caller's `submit`.
    rejected: Completions,
    /// The driver's waker, while the driver is waiting.
    driver_waker: Option<Waker>,
}

impl SendQueue {
    pub(super) fn new(config: Arc<NodeConfig>) -> Self {
        SendQueue {
            config,
            state: Mutex::default(),
            successor: OnceLock::new(),
        }
    }

    /// Passes the queued commands, and all later ones, to `successor`.
    pub(super) fn forward_to(&self, successor: Box<dyn Node>) {
        let mut state = self.lock();
        let successor = self.successor.get_or_init(|| successor);
        let (queue, is_closed) = (std::mem::take(&mut state.queue), state.is_closed);
        // Unlock first: a listener that is called immediately may submit another command.
        drop(state);
        for submission in queue {
            successor.submit(submission);
        }
        if is_closed {
            successor.close();
        }
    }

    /// Returns the node that was passed to [`SendQueue::forward_to`], if any.
    pub(super) fn successor(&self) -> Option<&dyn Node> {
        self.successor.get().map(|node| &**node)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a command, and writes it or arranges for it to be written.
    pub(super) fn submit(self: &Arc<Self>, submission: Submission) {
        let mut completions = Completions::default();
        let mut state = self.lock();
        if let Some(successor) = self.successor() {
            drop(state);
            return successor.submit(submission);
        }
        if state.is_closed {
            completions.add(submission.responder, Err(closed()));
            return;
        }
        state.queue.push_back(submission);
        state.unseen += 1;
        match Batch::size_max() {
            // With a batch size of 1, the caller has already checked for closed file descriptors, once for all nodes.
            Some(1) => self.send(state, true),
            Some(size_max) if state.unseen >= size_max => {
                self.send(state, !were_descriptors_closed())
            }
            Some(_) if state.unseen == 1 => {
                state.is_batched = state.in_flight.is_some() && state.queue.len() == 1;
                Batch::add(self);
            }
            // A batch or the driver is already responsible for the first unseen command, and will write this one too.
            Some(_) => {}
            None => {
                // Write directly if possible. A process that exits as soon as a majority has confirmed its release has
                // then sent the release to the other nodes too.
                let is_quiet = state.in_flight.as_ref().is_some_and(InFlight::is_quiet);
                let is_alone = is_quiet && state.queue.len() == 1;
                self.send(state, is_alone && !were_descriptors_closed());
            }
        }
    }

    /// Writes the commands that a batch has left in the queue.
    pub(super) fn flush(&self) {
        let state = self.lock();
        if state.unseen > 0 {
            self.send(state, !were_descriptors_closed());
        }
    }

    /// Writes the queued commands on this thread if `directly` is set and the connection is ready. Wakes the driver if
    /// any work remains.
    fn send(&self, mut state: MutexGuard<'_, QueueState>, directly: bool) {
        state.is_batched = false;
        if directly && state.write_now(&self.config) {
            return;
        }
        let driver = state.driver_waker.take();
        drop(state);
        if let Some(driver) = driver {
            driver.wake();
        }
    }

    /// Rejects further commands. The driver stops after the earlier commands have completed.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        (state.is_closed, state.is_batched) = (true, false);
        let driver = state.driver_waker.take();
        drop(state);
        if let Some(successor) = self.successor() {
            successor.close();
        }
        if let Some(driver) = driver {
            driver.wake();
        }
    }
}

impl QueueState {
    /// Returns the number of unseen commands if there are any or the queue is closed. Otherwise registers the waker.
    pub(super) fn poll_unseen(&mut self, cx: &Context<'_>) -> Poll<usize> {
        if self.unseen > 0 || self.is_closed {
            return Poll::Ready(std::mem::take(&mut self.unseen));
        }
        self.register_waker(cx);
        Poll::Pending
    }

    /// Registers the driver's waker for new commands and for `close`.
    pub(super) fn register_waker(&mut self, cx: &Context<'_>) {
        let known = self.driver_waker.as_ref();
        if !known.is_some_and(|driver| driver.will_wake(cx.waker())) {
            self.driver_waker = Some(cx.waker().clone());
        }
    }

    /// Writes the queued commands if the connection is ready. Returns true if the driver can sleep until a reply
    /// arrives.
    fn write_now(&mut self, config: &NodeConfig) -> bool {
        let (Some(in_flight), Some(driver)) = (&mut self.in_flight, &self.driver_waker) else {
            return false;
        };
        if !in_flight.is_ready_to_write() {
            return false;
        }
        in_flight.fill(&mut self.queue, config, &mut self.rejected);
        self.unseen = self.unseen.min(self.queue.len());
        let is_sent = in_flight.connection.flush(&mut Context::from_waker(driver));
        is_sent && in_flight.is_timer_armed && self.queue.is_empty() && self.rejected.is_empty()
    }

    /// Returns true if all commands have been passed to the socket of a responsive connection.
    pub(super) fn is_written(&self) -> bool {
        let is_written = |in_flight: &InFlight| {
            in_flight.is_ready_to_write() && !in_flight.stalled && in_flight.connection.is_written()
        };
        self.queue.is_empty()
            && self.rejected.is_empty()
            && self.in_flight.as_ref().is_some_and(is_written)
    }

    /// Closes the connection and fails its unanswered commands. `end` is the cause, or `None` if the node was closed.
    pub(super) fn end_connection(&mut self, end: &Option<Fault>, completions: &mut Completions) {
        let closed = || {
            let why = "the client was closed before the reply arrived";
            Fault::unresolved(FaultClass::Closed, why)
        };
        self.is_batched = false;
        if let Some(in_flight) = self.in_flight.take() {
            in_flight.end(
                &end.clone().unwrap_or_else(closed),
                &mut self.queue,
                completions,
            );
        }
    }

    /// Fails all queued commands with `fault`.
    pub(super) fn reject_all(&mut self, fault: &Fault, completions: &mut Completions) {
        for submission in self.queue.drain(..) {
            completions.add(submission.responder, Err(fault.clone()));
        }
    }

    /// Moves the failures of directly written commands to `completions`.
    pub(super) fn take_rejected(&mut self, completions: &mut Completions) {
        completions.append(&mut self.rejected);
    }
}

thread_local! {
    /// The batch that this thread is collecting, if any.
    static CURRENT_BATCH: RefCell<Option<Batch>> = const { RefCell::new(None) };
}

/// The send queues to which one thread has submitted commands without writing them. Dropping the batch flushes each
/// queue in one write, without waking the engine's thread.
///
/// The commands are already queued in order. Any command from outside a batch flushes them too, so a blocked caller
/// cannot delay a renewal.
#[derive(Default)]
pub struct Batch {
    queues: Vec<Arc<SendQueue>>,
    size_max: usize,
}

impl Batch {
    /// Runs `work`, which must not panic, and collects the commands that it submits.
    ///
    /// A node's commands are written early once there are `size_max` of them. With a `size_max` of 1, the caller must
    /// have checked that the process has not closed the engine's file descriptors.
    pub fn collect<T>(size_max: usize, work: impl FnOnce() -> T) -> (T, Batch) {
        // Thread-local storage is unavailable while a thread exits. Commands are then sent without a batch.
        let open = |batch| {
            CURRENT_BATCH
                .try_with(|open| open.replace(batch))
                .ok()
                .flatten()
        };
        let outer = open(Some(Batch {
            queues: Vec::new(),
            size_max,
        }));
        let done = work();
        (done, open(outer).unwrap_or_default())
    }

    /// Runs `work`, which must not panic. If this thread would write each of its commands separately, writes them
    /// together instead.
    pub(crate) fn together<T>(work: impl FnOnce() -> T) -> T {
        match Batch::size_max() {
            Some(1) => Batch::collect(usize::MAX, work).0,
            _ => work(),
        }
    }

    /// Returns true if the batch has nothing to flush.
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the size limit of this thread's batch, or `None` outside [`Batch::collect`].
    fn size_max() -> Option<usize> {
        CURRENT_BATCH
            .try_with(|open| Some(open.borrow().as_ref()?.size_max))
            .ok()?
    }

    /// Adds `queue` to this thread's batch.
    fn add(queue: &Arc<SendQueue>) {
        CURRENT_BATCH.with_borrow_mut(|open| {
            if let Some(batch) = open {
                batch.queues.push(Arc::clone(queue));
            }
        });
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        for queue in &self.queues {
            queue.flush();
        }
    }
}
