//! The types that carry a command to a node and its response back.
//!
//! A node passes each response directly to a [`Listener`], because a channel for each *round* (one request sent to all
//! nodes) would cost more than the round. Every [`Submission`] gets exactly one response, even if the node drops it.
//!
//! A [`Mailbox`] is a listener that queues responses for one reader. A [`CancelFlag`] cancels the submissions of one
//! attempt.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::protocol::{Reply, Request};

/// A command submitted to a node.
pub struct Submission {
    /// The command. It is encoded once and shared by all nodes.
    pub command: Arc<Request>,
    /// The deadline for waiting on a connection attempt. After it, the command fails without being sent.
    pub connect_by: Instant,
    /// Set when the caller abandons the attempt, before the caller submits the clean-up. A cancelled command that would
    /// create state on the server is neither sent nor retried.
    pub cancelled: CancelFlag,
    /// The destination of the response.
    pub responder: Responder,
}

/// A flag that cancels all submissions of one attempt.
#[derive(Debug, Clone)]
pub struct CancelFlag(Option<Arc<AtomicBool>>);

impl Default for CancelFlag {
    fn default() -> Self {
        CancelFlag(Some(Arc::default()))
    }
}

impl CancelFlag {
    /// Returns a flag for commands that cannot be cancelled. Setting it has no effect.
    pub const fn never() -> Self {
        CancelFlag(None)
    }

    /// Cancels the attempt.
    pub fn set(&self) {
        if let Some(flag) = &self.0 {
            flag.store(true, Ordering::SeqCst);
        }
    }

    /// Returns true if the attempt was cancelled.
    pub fn is_set(&self) -> bool {
        let flag = self.0.as_ref();
        flag.is_some_and(|flag| flag.load(Ordering::SeqCst))
    }
}

/// One node's response to a command.
#[derive(Debug)]
pub struct Response {
    /// The node's index in the client's node list.
    pub node: usize,
    /// The reply, or the reason why there is none.
    pub result: Result<Reply, Fault>,
}

/// A receiver of responses. It runs on the node's driver task, so it must not block.
pub trait Listener: Send + Sync {
    /// Handles one node's response.
    fn on_response(&self, response: Response);
}

/// The sender of one response. If it is dropped unused, it responds with a `Closed` fault, so that no caller waits
/// forever.
pub struct Responder {
    node: usize,
    listener: Option<Arc<dyn Listener>>,
}

impl Responder {
    /// Creates a responder for the node at index `node` in the client's node list.
    pub fn new(node: usize, listener: Arc<dyn Listener>) -> Self {
        Responder {
            node,
            listener: Some(listener),
        }
    }

    /// Passes `result` to the listener.
    pub fn respond(mut self, result: Result<Reply, Fault>) {
        self.send(result);
    }

    fn send(&mut self, result: Result<Reply, Fault>) {
        if let Some(listener) = self.listener.take() {
            listener.on_response(Response {
                node: self.node,
                result,
            });
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.send(Err(Fault::unresolved(
            FaultClass::Closed,
            "the client was closed",
        )));
    }
}

/// A FIFO queue of responses with a single reader. It is much smaller than a channel, which matters because every round
/// of votes allocates one.
#[derive(Debug, Default)]
pub struct Mailbox(Mutex<MailboxState>);

#[derive(Debug, Default)]
struct MailboxState {
    /// The oldest response. It is stored inline, so that the usual case of one pending response does not allocate.
    first: Option<Response>,
    later: VecDeque<Response>,
    reader: Option<Waker>,
}

impl Mailbox {
    /// Creates an empty mailbox.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Waits for the next response. Never returns if no response is outstanding.
    pub async fn next(&self) -> Response {
        poll_fn(|context| {
            let mut state = self.lock();
            match state.first.take() {
                Some(response) => {
                    state.first = state.later.pop_front();
                    Poll::Ready(response)
                }
                None => {
                    state.reader = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, MailboxState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Listener for Mailbox {
    fn on_response(&self, response: Response) {
        let mut state = self.lock();
        match &state.first {
            None => state.first = Some(response),
            Some(_) => state.later.push_back(response),
        }
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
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
    pub(super) fn add(&mut self, responder: Responder, result: Result<Reply, Fault>) {
        match self.first {
            None => self.first = Some((responder, result)),
            Some(_) => self.more.push((responder, result)),
        }
    }

    /// Delivers the responses in order.
    pub(super) fn deliver(&mut self) {
        for (responder, result) in self.first.take().into_iter().chain(self.more.drain(..)) {
            responder.respond(result);
        }
    }

    /// Moves the responses of `other` to the end of this list.
    pub(super) fn append(&mut self, other: &mut Completions) {
        for (responder, result) in other.first.take().into_iter().chain(other.more.drain(..)) {
            self.add(responder, result);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }
}

impl Drop for Completions {
    fn drop(&mut self) {
        self.deliver();
    }
}
