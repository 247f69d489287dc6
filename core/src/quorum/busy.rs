//! Work that is not finished yet, and waiting for its end.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Counts work under way.
#[derive(Debug, Default)]
pub struct TaskTracker {
    count: AtomicUsize,
    progress: Notify,
}

/// One piece of work; it is under way for as long as this lives.
#[derive(Debug)]
pub struct TaskToken(Arc<TaskTracker>);

impl TaskTracker {
    /// Begins a piece of work.
    pub fn token(self: &Arc<Self>) -> TaskToken {
        self.count.fetch_add(1, Ordering::SeqCst);
        TaskToken(Arc::clone(self))
    }

    /// True where nothing is under way.
    pub fn is_idle(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Something else has ended that somebody may wait for.
    pub(super) fn notify(&self) {
        self.progress.notify_waiters();
    }

    /// Ends once `is_over` says so, which is asked whenever something has ended.
    pub async fn wait_until(&self, is_over: impl Fn() -> bool) {
        loop {
            let less = self.progress.notified();
            if is_over() {
                return;
            }
            less.await;
        }
    }
}

impl Drop for TaskToken {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.notify();
        }
    }
}
