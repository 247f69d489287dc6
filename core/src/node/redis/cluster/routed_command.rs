use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::node::redis::cluster::shards::Shards;
use crate::node::{CancelFlag, Listener, Responder, Response, Submission};
use crate::protocol::{Reply, Request};

/// The maximum number of redirects for one command. After that it fails with a transient fault.
const HOPS_MAX: u8 = 4;

/// The listener for a command that was sent to a shard. It keeps the command, so that it can follow a `MOVED` or `ASK`
/// redirect.
pub(super) struct RoutedCommand {
    shards: Arc<Shards>,
    command: Arc<Request>,
    pub(super) slot: u16,
    /// The index of the shard that the command was sent to.
    pub(super) server: usize,
    connect_by: Instant,
    cancelled: CancelFlag,
    hops: u8,
    responder: Mutex<Option<Responder>>,
}

impl RoutedCommand {
    pub(super) fn new(
        shards: &Arc<Shards>,
        submission: Submission,
        slot: u16,
        server: usize,
    ) -> Self {
        RoutedCommand {
            shards: Arc::clone(shards),
            command: submission.command,
            slot,
            server,
            connect_by: submission.connect_by,
            cancelled: submission.cancelled,
            hops: 0,
            responder: Mutex::new(Some(submission.responder)),
        }
    }

    /// Returns the command for the redirect's target, or `None` if it has completed or was redirected too many times.
    pub(super) fn redirected(&self, server: usize, once: bool) -> Option<RoutedCommand> {
        if self.hops == HOPS_MAX {
            return None;
        }
        let command = Arc::new(self.command.redirected(once));
        Some(RoutedCommand {
            shards: Arc::clone(&self.shards),
            command,
            slot: self.slot,
            server,
            connect_by: self.connect_by,
            cancelled: self.cancelled.clone(),
            hops: self.hops + 1,
            responder: Mutex::new(Some(self.take_responder()?)),
        })
    }

    /// Converts this into a submission whose response comes back to this listener.
    pub(super) fn into_submission(self) -> Submission {
        Submission {
            command: Arc::clone(&self.command),
            connect_by: self.connect_by,
            cancelled: self.cancelled.clone(),
            responder: Responder::new(0, Arc::new(self)),
        }
    }

    pub(super) fn respond(&self, result: Result<Reply, Fault>) {
        if let Some(answer) = self.take_responder() {
            answer.respond(result);
        }
    }

    fn take_responder(&self) -> Option<Responder> {
        self.responder
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}

impl Listener for RoutedCommand {
    fn on_response(&self, answered: Response) {
        match answered.result {
            Ok(Reply::Redirected(redirect)) => self.shards.redirect(self, redirect),
            // The shard was closed because it lost its slots. The client is still open, so report a disconnect.
            Err(fault) if fault.class == FaultClass::Closed && !self.shards.is_closed() => {
                let why = "the server has no part in the cluster any more";
                self.respond(Err(Fault {
                    class: FaultClass::Disconnected,
                    detail: why.into(),
                    ..fault
                }));
            }
            result => self.respond(result),
        }
    }
}
