//! Removes a waiter from its queue after it has acquired the lock.
//!
//! A waiter keeps its position until a majority has granted the lock, so that no other caller can overtake it in
//! between. Leaving therefore takes a request of its own. When a client acquires contended locks in quick succession,
//! it saves that request: the position is removed by the release, or after [`WINDOW`] if the lock is held for longer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::sleep;

use crate::protocol::{Command, QueuePosition, WaiterId};
use crate::quorum::NodeSet;
use crate::types::Keys;

/// How long a holder may remain in the queue.
const WINDOW: Duration = Duration::from_millis(10);

/// The position of a holder that has not left the queue yet.
#[derive(Debug)]
pub struct HolderPosition {
    nodes: Weak<NodeSet>,
    node: usize,
    keys: Keys,
    waiter: WaiterId,
    has_left: AtomicBool,
}

impl HolderPosition {
    /// Describes the position of `waiter` in the queue of `keys` on `node`.
    pub fn new(nodes: &Arc<NodeSet>, node: usize, keys: &Keys, waiter: WaiterId) -> Self {
        HolderPosition {
            nodes: Arc::downgrade(nodes),
            node,
            keys: keys.clone(),
            waiter,
            has_left: AtomicBool::new(false),
        }
    }

    /// Returns what a release to the queue node `home` must remove. Leaves immediately if the position is elsewhere.
    pub(super) fn leave_with_release(
        &self,
        nodes: &Arc<NodeSet>,
        home: Option<usize>,
    ) -> Option<QueuePosition> {
        if home != Some(self.node) || self.nodes.as_ptr() != Arc::as_ptr(nodes) {
            self.leave();
            return None;
        }
        let had_left = self.has_left.swap(true, Ordering::AcqRel);
        (!had_left).then(|| QueuePosition::leaving(self.waiter.clone()))
    }

    /// Returns true until the request that removes the position has been sent.
    pub fn is_pending(&self) -> bool {
        !self.has_left.load(Ordering::Acquire)
    }

    /// Removes the position now, unless that has been done.
    pub fn leave(&self) {
        if !self.has_left.swap(true, Ordering::AcqRel)
            && let Some(nodes) = self.nodes.upgrade()
        {
            let leave = Command::Leave {
                keys: self.keys.clone(),
                waiter: self.waiter.clone(),
            };
            nodes.send_and_forget(self.node, &leave.into());
        }
    }
}

/// The positions that one client removes at the end of the current window; `None` if no window is open.
#[derive(Default)]
pub struct QueueDepartures(Mutex<Option<Vec<Arc<HolderPosition>>>>);

impl QueueDepartures {
    /// Removes `position` immediately, unless the client acquired another contended lock a moment ago. In that case
    /// it returns the position, which the caller must keep for the release.
    pub fn depart(
        self: &Arc<Self>,
        nodes: &NodeSet,
        position: HolderPosition,
    ) -> Option<Arc<HolderPosition>> {
        let mut pending = self.pending();
        if let Some(pending) = &mut *pending {
            let position = Arc::new(position);
            pending.push(Arc::clone(&position));
            return Some(position);
        }
        *pending = Some(Vec::new());
        drop(pending);
        position.leave();
        nodes.env.spawner.spawn(Box::pin(Arc::clone(self).drain()));
        None
    }

    /// Returns true if a holder of this client is still in the queue of `keys`.
    pub fn is_pending(&self, keys: &Keys) -> bool {
        let pending = self.pending();
        let mut positions = pending.iter().flatten();
        positions.any(|position| position.is_pending() && position.keys == *keys)
    }

    /// Removes the pending positions after each window, until a window has none.
    async fn drain(self: Arc<Self>) {
        loop {
            sleep(WINDOW).await;
            let due = {
                let mut pending = self.pending();
                let due = pending.take().unwrap_or_default();
                if due.is_empty() {
                    return;
                }
                *pending = Some(Vec::new());
                due
            };
            due.iter().for_each(|position| position.leave());
        }
    }

    fn pending(&self) -> MutexGuard<'_, Option<Vec<Arc<HolderPosition>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
