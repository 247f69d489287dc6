//! Commands that callers on one thread submit close together leave in one write, without waking the engine.

use std::cell::RefCell;
use std::sync::Arc;

use crate::node::redis::send_queue::SendQueue;

thread_local! {
    /// The batch that this thread is collecting.
    static CURRENT_BATCH: RefCell<Option<Batch>> = const { RefCell::new(None) };
}

/// The duty to send what waits in some send queues, which dropping it fulfils.
///
/// The commands have their places in these queues already. Any command from outside a batch takes them along, so a
/// caller that is stuck delays no renewal.
#[derive(Default)]
pub struct Batch {
    queues: Vec<Arc<SendQueue>>,
    size_max: usize,
}

impl Batch {
    /// Runs `work`, which must not panic, and collects what it submits. A node's commands leave early once there are
    /// `size_max` of them. With 1, the caller vouches that the process still has the engine's descriptors.
    pub fn collect<T>(size_max: usize, work: impl FnOnce() -> T) -> (T, Batch) {
        // A thread that is ending has none, and sends one by one.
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

    /// True where nothing is left to send.
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// How many commands may wait for a node; `None` outside [`Batch::collect`].
    pub(super) fn size_max() -> Option<usize> {
        CURRENT_BATCH
            .try_with(|open| Some(open.borrow().as_ref()?.size_max))
            .ok()?
    }

    /// Leaves `queue` to the batch that is open.
    pub(super) fn add(queue: &Arc<SendQueue>) {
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
