//! A command on its way to a node, and its answer on the way back.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::protocol::{Reply, Request};

/// A command handed to a node.
pub struct Submission {
    /// What is asked.
    pub command: Arc<Request>,
    /// Until when it may wait for a connection that is being made.
    pub connect_by: Instant,
    /// Set once the caller has given up, before its clean-up is submitted: a void command that
    /// leaves state is not sent any more, and not sent again.
    pub cancelled: CancelFlag,
    /// Where the answer goes.
    pub responder: Responder,
}

/// Whether an attempt was given up; shared by its submissions.
#[derive(Debug, Clone)]
pub struct CancelFlag(Option<Arc<AtomicBool>>);

impl Default for CancelFlag {
    fn default() -> Self {
        CancelFlag(Some(Arc::default()))
    }
}

impl CancelFlag {
    /// The mark of what is seen through: setting it does nothing.
    pub const fn never() -> Self {
        CancelFlag(None)
    }

    /// Gives the attempt up.
    pub fn set(&self) {
        if let Some(given_up) = &self.0 {
            given_up.store(true, Ordering::SeqCst);
        }
    }

    /// True once the attempt was given up.
    pub fn is_set(&self) -> bool {
        let given_up = self.0.as_ref();
        given_up.is_some_and(|given_up| given_up.load(Ordering::SeqCst))
    }
}

/// One node's answer.
#[derive(Debug)]
pub struct Response {
    /// The node's place in the client's list.
    pub node: usize,
    /// What it said, or why it could not.
    pub result: Result<Reply, Fault>,
}

/// Somebody who is told answers as they come, on the node's task: it must be quick.
pub trait Listener: Send + Sync {
    /// One node has answered.
    fn on_response(&self, answered: Response);
}

/// The way back for one answer. Dropped unused, it answers that the matter is unresolved, so that
/// no caller waits for an answer that cannot come.
pub struct Responder {
    node: usize,
    listener: Option<Arc<dyn Listener>>,
}

impl Responder {
    /// An answer of the node at `node` in the client's list.
    pub fn new(node: usize, listener: Arc<dyn Listener>) -> Self {
        Responder {
            node,
            listener: Some(listener),
        }
    }

    /// Answers.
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

/// Answers kept until one reader takes them, in the order they came. Much smaller than a channel,
/// which matters where every round has its own.
#[derive(Debug, Default)]
pub struct Mailbox(Mutex<MailboxState>);

#[derive(Debug, Default)]
struct MailboxState {
    /// The oldest. By itself, because there is seldom another, and a queue would need memory of its own.
    first: Option<Response>,
    later: VecDeque<Response>,
    reader: Option<Waker>,
}

impl Mailbox {
    /// An empty one.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The next answer. Ask only while one can still come.
    pub async fn next(&self) -> Response {
        poll_fn(|context| {
            let mut letters = self.lock();
            match letters.first.take() {
                Some(answered) => {
                    letters.first = letters.later.pop_front();
                    Poll::Ready(answered)
                }
                None => {
                    letters.reader = Some(context.waker().clone());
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
    fn on_response(&self, answered: Response) {
        let mut letters = self.lock();
        match &letters.first {
            None => letters.first = Some(answered),
            Some(_) => letters.later.push_back(answered),
        }
        let reader = letters.reader.take();
        drop(letters);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}
