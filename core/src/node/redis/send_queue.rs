//! The queue of unsent commands for one node, shared by the callers and the node's driver task.
//!
//! One mutex protects both the queue and the open connection, so commands are written in the order of submission,
//! whichever thread writes them. A command reaches the socket in one of three ways:
//!
//! * On a quiet connection, the caller writes it directly, which is faster than waking the driver.
//! * Inside [`Batch::collect`], the caller's thread writes all collected commands at once.
//! * Otherwise the driver is woken and writes everything that has accumulated.
//!
//! Only the driver reads replies. Responses are delivered after the mutex is released.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::error::{Fault, FaultClass};
use crate::node::redis::batch::Batch;
use crate::node::redis::closed;
use crate::node::redis::cluster::ClusterNode;
use crate::node::redis::owner::Dialer;
use crate::node::redis::pipe::InFlight;
use crate::node::{Node, Responder, Submission};
use crate::platform::were_descriptors_closed;
use crate::protocol::Reply;

/// The unsent commands of one node, and its open connection.
pub(super) struct SendQueue {
    plan: Arc<Dialer>,
    state: Mutex<QueueState>,
    /// The node that receives all commands instead, once the address has turned out to be a cluster.
    group: OnceLock<ClusterNode>,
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
    /// The failures of commands that callers tried to write directly. The driver delivers them, so that a listener does
    /// not run inside the caller's `submit`.
    rejected: Completions,
    /// The driver's waker, while the driver is waiting.
    driver_waker: Option<Waker>,
}

/// Responses to deliver after the send queue is unlocked, because a listener may submit another command. Dropping this
/// delivers them, so declare it before the lock guard.
#[derive(Default)]
pub(super) struct Completions {
    /// Stored inline, so that the usual case of one response does not allocate.
    first: Option<(Responder, Result<Reply, Fault>)>,
    more: Vec<(Responder, Result<Reply, Fault>)>,
}

impl Completions {
    pub(super) fn add(&mut self, answer: Responder, result: Result<Reply, Fault>) {
        match self.first {
            None => self.first = Some((answer, result)),
            Some(_) => self.more.push((answer, result)),
        }
    }

    /// Delivers the responses in order.
    pub(super) fn deliver(&mut self) {
        for (answer, result) in self.first.take().into_iter().chain(self.more.drain(..)) {
            answer.respond(result);
        }
    }

    fn is_empty(&self) -> bool {
        self.first.is_none()
    }
}

impl Drop for Completions {
    fn drop(&mut self) {
        self.deliver();
    }
}

impl SendQueue {
    pub(super) fn new(plan: Arc<Dialer>) -> Self {
        SendQueue {
            plan,
            state: Mutex::default(),
            group: OnceLock::new(),
        }
    }

    /// Passes the queued commands, and all later ones, to `successor`.
    pub(super) fn forward_to(&self, group: ClusterNode) {
        let mut state = self.lock();
        let group = self.group.get_or_init(|| group);
        let (queue, is_closed) = (std::mem::take(&mut state.queue), state.is_closed);
        // Unlock first: a listener that is called immediately may submit another command.
        drop(state);
        for submission in queue {
            group.submit(submission);
        }
        if is_closed {
            group.close();
        }
    }

    /// Returns the node that was passed to [`SendQueue::forward_to`], if any.
    pub(super) fn group(&self) -> Option<&ClusterNode> {
        self.group.get()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a command, and writes it or arranges for it to be written.
    pub(super) fn submit(self: &Arc<Self>, submission: Submission) {
        let mut told = Completions::default();
        let mut state = self.lock();
        if let Some(group) = self.group() {
            drop(state);
            return group.submit(submission);
        }
        if state.is_closed {
            told.add(submission.responder, Err(closed()));
            return;
        }
        state.queue.push_back(submission);
        state.unseen += 1;
        match Batch::size_max() {
            // With a batch size of 1, the caller has already checked for closed file descriptors, once for all nodes.
            Some(1) => self.send(state, true),
            Some(most) if state.unseen >= most => self.send(state, !were_descriptors_closed()),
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
    fn send(&self, mut state: MutexGuard<'_, QueueState>, here: bool) {
        state.is_batched = false;
        if here && state.write_now(&self.plan) {
            return;
        }
        let owner = state.driver_waker.take();
        drop(state);
        if let Some(owner) = owner {
            owner.wake();
        }
    }

    /// Rejects further commands. The driver stops after the earlier commands have completed.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        (state.is_closed, state.is_batched) = (true, false);
        let owner = state.driver_waker.take();
        drop(state);
        if let Some(group) = self.group() {
            group.close();
        }
        if let Some(owner) = owner {
            owner.wake();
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
        if !known.is_some_and(|owner| owner.will_wake(cx.waker())) {
            self.driver_waker = Some(cx.waker().clone());
        }
    }

    /// Writes the queued commands if the connection is ready. Returns true if the driver can sleep until a reply
    /// arrives.
    fn write_now(&mut self, plan: &Dialer) -> bool {
        let (Some(pipe), Some(owner)) = (&mut self.in_flight, &self.driver_waker) else {
            return false;
        };
        if !pipe.is_ready_to_write() {
            return false;
        }
        pipe.fill(&mut self.queue, plan, &mut self.rejected);
        self.unseen = self.unseen.min(self.queue.len());
        let is_sent = pipe.connection.flush(&mut Context::from_waker(owner));
        is_sent && pipe.is_timer_armed && self.queue.is_empty() && self.rejected.is_empty()
    }

    /// Closes the connection and fails its unanswered commands. `end` is the cause, or `None` if the node was closed.
    pub(super) fn end_connection(&mut self, end: &Option<Fault>, told: &mut Completions) {
        let closed = || {
            let why = "the client was closed before the reply";
            Fault::unresolved(FaultClass::Closed, why)
        };
        self.is_batched = false;
        if let Some(pipe) = self.in_flight.take() {
            pipe.end(&end.clone().unwrap_or_else(closed), &mut self.queue, told);
        }
    }

    /// Moves the failures of directly written commands to `completions`.
    pub(super) fn take_rejected(&mut self, told: &mut Completions) {
        let refused = std::mem::take(&mut self.rejected.more);
        for (answer, result) in self.rejected.first.take().into_iter().chain(refused) {
            told.add(answer, result);
        }
    }
}
