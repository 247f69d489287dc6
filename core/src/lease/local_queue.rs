//! The local queue: callers of one client that want the same resource are served in order,
//! and only the first talks to the servers.

use std::collections::HashMap;
use std::mem::{replace, take};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, Result};
use crate::lease::local_handover::HandedLock;
use crate::runtime::locked;
use crate::types::Keys;

/// The local queues of one client, one for each resource in use.
#[derive(Default)]
pub(crate) struct LocalQueues {
    queues: Mutex<HashMap<Keys, Arc<LocalQueue>>>,
    waiting: AtomicUsize,
}

struct LocalQueue {
    /// Who stands here; counted while the map of queues is locked, which forgets this one with the last.
    members: AtomicUsize,
    /// The one turn to talk to the servers; the semaphore serves its waiters in order.
    turn: Arc<Semaphore>,
    holders: AtomicUsize,
    /// Callers that wait here and may be given the lock by its holder.
    expecting: AtomicUsize,
    /// The next caller, where the lock may be passed on to it, and its terms.
    next_caller: Mutex<Option<(LeaseOptions, oneshot::Sender<HandedLock>)>>,
    /// Counts releases by this client, and wakes who waits for the next.
    releases: AtomicU64,
    released: Notify,
}

/// A caller in a local queue. It stays there while it holds the lock.
pub(crate) struct LocalWaiter {
    queues: Arc<LocalQueues>,
    keys: Keys,
    queue: Arc<LocalQueue>,
    waiting: bool,
    expecting: bool,
    holding: bool,
}

impl LocalQueues {
    /// Joins the queue at its end; refuses the caller where `most` wait already.
    pub(crate) fn join(self: &Arc<Self>, keys: &Keys, most: usize) -> Result<LocalWaiter> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= most {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(Error::new(
                ErrorKind::Contended,
                format!("{most} callers of this client wait already"),
            ));
        }
        let mut queues = locked(&self.queues);
        let fresh = || {
            Arc::new(LocalQueue {
                members: AtomicUsize::new(0),
                turn: Arc::new(Semaphore::new(1)),
                holders: AtomicUsize::new(0),
                expecting: AtomicUsize::new(0),
                next_caller: Mutex::default(),
                releases: AtomicU64::new(0),
                released: Notify::new(),
            })
        };
        let queue = Arc::clone(queues.entry(keys.clone()).or_insert_with(fresh));
        queue.members.fetch_add(1, Ordering::Relaxed);
        Ok(LocalWaiter {
            queues: Arc::clone(self),
            keys: keys.clone(),
            queue,
            waiting: true,
            expecting: false,
            holding: false,
        })
    }
}

impl LocalWaiter {
    /// Waits for the turn to talk to the servers.
    pub(crate) async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        let turn = Arc::clone(&self.queue.turn);
        turn.acquire_owned().await.ok()
    }

    /// The turn, if nobody has it or waits for it.
    pub(crate) fn try_turn(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.queue.turn).try_acquire_owned().ok()
    }

    /// True where a guard of this client holds the resource, so that asking for it is idle.
    pub(crate) fn is_held_locally(&self) -> bool {
        self.queue.holders.load(Ordering::Relaxed) > 0
    }

    /// The caller waits, and this client's holder may pass the lock on to it once it is the next.
    pub(crate) fn expect_hand_over(&mut self) {
        if !replace(&mut self.expecting, true) {
            self.queue.expecting.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for the lock as the next whom this client's holder may pass it on to.
    pub(crate) fn register_as_next(&self, terms: LeaseOptions) -> oneshot::Receiver<HandedLock> {
        let (to, handed) = oneshot::channel();
        *locked(&self.queue.next_caller) = Some((terms, to));
        handed
    }

    /// Where the lock reaches the next caller, if that still waits for one on these very terms.
    pub(super) fn next_caller(&self, terms: &LeaseOptions) -> Option<oneshot::Sender<HandedLock>> {
        let mut next_caller = locked(&self.queue.next_caller);
        let next =
            next_caller.take_if(|(asked, to)| !to.is_closed() && asked.equals_ignoring_wait(terms));
        next.map(|(_, to)| to)
    }

    /// True where callers of this client wait here whom the lock may be passed on to. Who has a lock, or had one
    /// and lost it, stays in the queue and does not count.
    pub(crate) fn has_handover_candidates(&self) -> bool {
        self.queue.expecting.load(Ordering::Relaxed) > 0
    }

    /// True where anybody else is in this queue.
    pub(super) fn has_other_members(&self) -> bool {
        self.queue.members.load(Ordering::Relaxed) > 1
    }

    /// How often this client has released the resource.
    pub(crate) fn releases(&self) -> u64 {
        self.queue.releases.load(Ordering::Acquire)
    }

    /// Ends once this client has released the resource again since it had done so `seen` times.
    pub(crate) async fn released_since(&self, seen: u64) {
        loop {
            let mut released = std::pin::pin!(self.queue.released.notified());
            released.as_mut().enable();
            if self.releases() != seen {
                return;
            }
            released.await;
        }
    }

    /// The release is on its way: whoever is next here need not wait to hear of it from a server.
    pub(crate) fn notify_released(&self) {
        self.queue.releases.fetch_add(1, Ordering::AcqRel);
        self.queue.released.notify_waiters();
    }

    /// The caller has the lock now and no longer counts as waiting.
    pub(crate) fn start_holding(&mut self) {
        self.stop_waiting();
        if !replace(&mut self.holding, true) {
            self.queue.holders.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The caller's lock has ended.
    pub(crate) fn stop_holding(&mut self) {
        if take(&mut self.holding) {
            self.queue.holders.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn stop_waiting(&mut self) {
        if take(&mut self.waiting) {
            self.queues.waiting.fetch_sub(1, Ordering::Relaxed);
        }
        if take(&mut self.expecting) {
            self.queue.expecting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for LocalWaiter {
    fn drop(&mut self) {
        self.stop_waiting();
        self.stop_holding();
        let mut queues = locked(&self.queues.queues);
        if self.queue.members.fetch_sub(1, Ordering::Relaxed) == 1 {
            queues.remove(&self.keys);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_turn_in_order_and_nothing_left() {
        let queues = Arc::new(LocalQueues::default());
        let keys = Keys::new("", "a").expect("valid");
        let first = queues.join(&keys, 2).expect("room");
        let second = queues.join(&keys, 2).expect("room");
        assert!(queues.join(&keys, 2).is_err());
        let turn = first.turn().await;
        assert!(second.try_turn().is_none());
        drop(turn);
        assert!(second.try_turn().is_some());
        drop((first, second));
        assert!(locked(&queues.queues).is_empty());
        assert_eq!(queues.waiting.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn only_who_waits_counts_as_waiting() {
        let queues = Arc::new(LocalQueues::default());
        let keys = Keys::new("", "a").expect("valid");
        let join = || queues.join(&keys, 9).expect("room");
        let mut lost = join();
        lost.expect_hand_over();
        assert!(lost.has_handover_candidates());
        lost.start_holding();
        lost.stop_holding();
        // Its guard lives on, which keeps it in the queue.
        let (mut holder, tries) = (join(), join());
        holder.start_holding();
        assert!(
            !holder.has_handover_candidates(),
            "who only tries is not waiting"
        );
        let mut waits = join();
        waits.expect_hand_over();
        assert!(holder.has_handover_candidates());
        drop((waits, tries));
        assert!(!holder.has_handover_candidates(), "it gave up");
    }
}
