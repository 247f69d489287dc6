//! Semaphore slots that a poll has set aside for other callers of the same client.
//!
//! A reservation is a short-lived key on the queue node only, which keeps other clients from choosing the same slots.
//! It never counts as a vote. Its user deletes it, and then needs a majority like any other caller.

use std::sync::Arc;

use crate::protocol::{Command, Release, Wake};
use crate::quorum::node_set::NodeSet;
use crate::types::{Keys, OwnerToken};

/// The slots for one caller. Dropping the reservation frees them and notifies the first waiter.
#[derive(Debug)]
pub struct Reservation {
    nodes: Arc<NodeSet>,
    queue_node: usize,
    keys: Keys,
    token: OwnerToken,
    wake: Wake,
}

impl Reservation {
    /// Describes the slots of `keys`, which the poll of `poller` has reserved on `queue_node`.
    pub(super) fn new(
        nodes: &Arc<NodeSet>,
        queue_node: usize,
        keys: Keys,
        poller: &OwnerToken,
    ) -> Self {
        Reservation {
            nodes: Arc::clone(nodes),
            queue_node,
            keys,
            token: poller.for_reservations(),
            wake: Wake::IfFree,
        }
    }

    /// Frees the slots without a notification, and returns them for an immediate attempt.
    pub fn redeem(mut self) -> Keys {
        self.wake = Wake::Skip;
        self.keys.clone()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let release = Command::Release(Release {
            keys: self.keys.clone(),
            token: self.token.clone(),
            fence: None,
            tombstone_ms: 0,
            spent: None,
            wake: self.wake,
            requeue: None,
        });
        self.nodes.send_and_forget(self.queue_node, &release.into());
    }
}
