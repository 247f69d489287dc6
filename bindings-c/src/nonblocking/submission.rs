//! Starts an engine call for an `_async` function, and routes its result to a completion queue.
//!
//! An `_async` function either returns an error or produces exactly one completion, never both.

use std::ffi::c_void;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use engine::{ErrorKind, Pending};

use super::queue::{Call, CallResult, Queue};
use super::queue_handle::{QueueHandle, queue_of};
use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, Subscription};
use crate::handle::Live;
use crate::status::Status;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Implements an `_async` function: looks up the queue, and passes `body` a call that it can start.
pub(super) fn submit(
    queue: *const QueueHandle,
    user_data: *mut c_void,
    body: impl FnOnce(Submission) -> Result<(), Box<CallError>>,
) -> Status {
    boundary((), |()| {
        body(Submission {
            queue: queue_of(queue)?,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            call: Call {
                user_data: user_data.expose_provenance(),
                subject: None,
                is_cancellable: false,
                subscription: None,
                running: None,
                result: None,
            },
        })
    })
}

/// A call that is about to start.
pub(super) struct Submission {
    queue: Arc<Live<Queue>>,
    id: u64,
    call: Call,
}

impl Submission {
    /// Sets the operation and resource that the call's errors name.
    pub(super) fn with_subject(mut self, operation: &'static str, resource: &str) -> Self {
        self.call.subject = Some((operation, resource.to_owned()));
        self
    }

    /// Lets `canceller`, and freeing the queue, cancel the call.
    pub(super) fn cancellable(
        mut self,
        canceller: Option<Arc<Live<Canceller>>>,
    ) -> Result<Self, Box<CallError>> {
        self.call.is_cancellable = true;
        if let Some(canceller) = canceller {
            let (queue, id) = (Arc::downgrade(&self.queue), self.id);
            let cancel = move || {
                if let Some(queue) = queue.upgrade() {
                    queue.cancel(id);
                }
            };
            self.call.subscription = Some(Subscription::new(canceller, cancel)?);
        }
        Ok(self)
    }

    /// Starts the call with `begin`. When it succeeds, `convert` turns its value into the queued result.
    /// Returns an error, and queues nothing, if the engine rejects the arguments immediately.
    pub(super) fn start<T: Send + 'static>(
        self,
        begin: impl FnOnce() -> Pending<T>,
        convert: impl FnOnce(T) -> CallResult + Send + 'static,
    ) -> Result<(), Box<CallError>> {
        let (reply, is_cancellable) = (self.reply(), self.call.is_cancellable);
        let Submission { queue, id, call } = self;
        if !queue.add(id, call)? {
            reply.send(Err(CallError::cancelled()));
            return Ok(());
        }
        let finish = move |done: engine::Result<T>| {
            reply.send(done.map_err(Into::into).and_then(convert));
        };
        let mut pending = begin();
        match Pin::new(&mut pending).poll(&mut Context::from_waker(Waker::noop())) {
            // A release without an outcome has freed the lock, so it was not rejected before it started.
            Poll::Ready(Err(error))
                if matches!(error.kind(), ErrorKind::InvalidArgument | ErrorKind::Config)
                    && error.field() != Some("release") =>
            {
                queue.remove(id);
                return Err(error.into());
            }
            Poll::Ready(done) => finish(done),
            Poll::Pending => {
                let running = pending.deliver(finish);
                if !queue.attach(id, &running) && is_cancellable {
                    running.cancel();
                }
            }
        }
        Ok(())
    }

    /// Adds a call that is completed through the returned reply instead of by an engine call.
    pub(super) fn defer(self) -> Result<Reply, Box<CallError>> {
        let reply = self.reply();
        self.queue.add(self.id, self.call)?;
        Ok(reply)
    }

    fn reply(&self) -> Reply {
        Reply {
            queue: Arc::downgrade(&self.queue),
            id: self.id,
        }
    }
}

/// The means to complete one call. It does nothing if the queue was freed, or in a forked child.
pub(super) struct Reply {
    queue: Weak<Live<Queue>>,
    id: u64,
}

impl Reply {
    pub(super) fn send(self, result: CallResult) {
        if let Some(queue) = self.queue.upgrade().filter(|queue| !queue.is_inherited()) {
            queue.complete(self.id, result);
        }
    }
}
