//! Routes Pub/Sub notifications to the callers that wait for a lock.
//!
//! Each waiter has a number, which is stored in the lock's wait queue together with the client's id. When the lock is
//! released, the server publishes the first waiter's number on that client's channel. One subscription per node
//! therefore serves all waiters of a client. Waiters also poll, so a lost notification only causes a delay.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, mpsc};

use crate::runtime::locked;

/// The registry of one client's waiters, by waiter number.
#[derive(Default)]
pub(crate) struct WakeUps {
    waiters: Mutex<HashMap<u64, Arc<Notify>>>,
    last_number: AtomicU64,
}

/// One waiter's registration. Dropping it unregisters the waiter.
pub(crate) struct WakeListener {
    wakeups: Arc<WakeUps>,
    number: u64,
    notified: Arc<Notify>,
}

impl WakeUps {
    /// Registers a waiter under a new number.
    pub(crate) fn listen(self: &Arc<Self>) -> WakeListener {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let notified = Arc::new(Notify::new());
        locked(&self.waiters).insert(number, Arc::clone(&notified));
        WakeListener {
            wakeups: Arc::clone(self),
            number,
            notified,
        }
    }

    /// Forwards each number from the nodes to its waiter, until all nodes are closed.
    pub(crate) async fn run(self: Arc<Self>, mut numbers: mpsc::UnboundedReceiver<u64>) {
        while let Some(number) = numbers.recv().await {
            // An unknown number belongs to a waiter that has just given up. Its request to leave the queue handles
            // that.
            if let Some(notified) = locked(&self.waiters).get(&number) {
                notified.notify_one();
            }
        }
    }
}

impl WakeListener {
    /// Returns the number that identifies this waiter within its client.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Waits for a notification. Returns immediately if one has arrived since the last call.
    pub(crate) async fn notified(&self) {
        self.notified.notified().await;
    }
}

impl Drop for WakeListener {
    fn drop(&mut self) {
        locked(&self.wakeups.waiters).remove(&self.number);
    }
}
