//! The queue of commands for one node. Its callers share it with the owner of the connection, and with it the connection
//! while there is one.
//!
//! A caller that submits a command while little else is under way sends it at once, because waking the owner for that
//! takes longer. Callers that poll their own calls also send when much is under way, in batches.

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

/// The commands for one node that are not sent yet, and the connection that they go to.
pub(super) struct SendQueue {
    plan: Arc<Dialer>,
    state: Mutex<QueueState>,
    /// Who serves instead, once several servers were found behind the address.
    group: OnceLock<ClusterNode>,
}

/// What callers and the owner share.
#[derive(Default)]
pub(super) struct QueueState {
    /// Arrived and not yet sent, in order.
    pub(super) queue: VecDeque<Submission>,
    /// How many of them, the last ones, the owner has not seen yet.
    pub(super) unseen: usize,
    /// All of them wait for their batch. The owner leaves them to it when an answer wakes it, or each answer would
    /// cut a batch in two and bring two answers.
    pub(super) is_batched: bool,
    /// The connection that serves.
    pub(super) in_flight: Option<InFlight>,
    /// Nothing more is taken in.
    pub(super) is_closed: bool,
    /// Answers to callers that sent their commands themselves. The owner delivers them, so that nobody is
    /// answered before its call has returned.
    rejected: Completions,
    /// The owner, while it waits.
    driver_waker: Option<Waker>,
}

/// Answers that are given, at the latest when this is dropped, after the send queue is free again: whoever hears them
/// may come with the next command.
#[derive(Default)]
pub(super) struct Completions {
    /// By itself, because there is seldom another.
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

    /// Gives them.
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

    /// Lets `group` serve from now on.
    pub(super) fn forward_to(&self, group: ClusterNode) {
        let mut state = self.lock();
        let group = self.group.get_or_init(|| group);
        let (queue, is_closed) = (std::mem::take(&mut state.queue), state.is_closed);
        // An answer that is there at once may bring the next command.
        drop(state);
        for submission in queue {
            group.submit(submission);
        }
        if is_closed {
            group.close();
        }
    }

    /// See [`SendQueue::give_way`].
    pub(super) fn group(&self) -> Option<&ClusterNode> {
        self.group.get()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes in a command.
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
            // A call that is alone has just looked at the descriptors, once for all nodes.
            Some(1) => self.send(state, true),
            Some(most) if state.unseen >= most => self.send(state, !were_descriptors_closed()),
            Some(_) if state.unseen == 1 => {
                state.is_batched = state.in_flight.is_some() && state.queue.len() == 1;
                Batch::add(self);
            }
            // It leaves with the first, for which a batch or the owner answers.
            Some(_) => {}
            None => {
                // Who ends its process once a majority has its release has then told the others, too.
                let is_quiet = state.in_flight.as_ref().is_some_and(InFlight::is_quiet);
                let is_alone = is_quiet && state.queue.len() == 1;
                self.send(state, is_alone && !were_descriptors_closed());
            }
        }
    }

    /// Sends what a batch has left waiting.
    pub(super) fn flush(&self) {
        let state = self.lock();
        if state.unseen > 0 {
            self.send(state, !were_descriptors_closed());
        }
    }

    /// Has the queue sent: `here` where that is possible, else by the owner.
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

    /// Takes in no more commands; the owner ends once everything before is answered.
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
    /// Ready where something came since the last time, or the send queue was closed; else `cx` is woken for it.
    pub(super) fn poll_unseen(&mut self, cx: &Context<'_>) -> Poll<usize> {
        if self.unseen > 0 || self.is_closed {
            return Poll::Ready(std::mem::take(&mut self.unseen));
        }
        self.register_waker(cx);
        Poll::Pending
    }

    /// From now on `cx` is woken for what comes.
    pub(super) fn register_waker(&mut self, cx: &Context<'_>) {
        let known = self.driver_waker.as_ref();
        if !known.is_some_and(|owner| owner.will_wake(cx.waker())) {
            self.driver_waker = Some(cx.waker().clone());
        }
    }

    /// Says what is in the queue, if the connection is ready for it. True where the owner need not know before an answer
    /// comes.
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

    /// The connection ended by `end`, or because the node was closed.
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

    /// What callers that said their commands themselves are to be answered.
    pub(super) fn take_rejected(&mut self, told: &mut Completions) {
        let refused = std::mem::take(&mut self.rejected.more);
        for (answer, result) in self.rejected.first.take().into_iter().chain(refused) {
            told.add(answer, result);
        }
    }
}
