use std::cell::RefCell;
use std::sync::Arc;

use crate::node::redis::send_queue::SendQueue;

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

    /// Returns true if the batch has nothing to flush.
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the size limit of this thread's batch, or `None` outside [`Batch::collect`].
    pub(super) fn size_max() -> Option<usize> {
        CURRENT_BATCH
            .try_with(|open| Some(open.borrow().as_ref()?.size_max))
            .ok()?
    }

    /// Adds `queue` to this thread's batch.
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
