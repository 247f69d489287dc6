//! An in-process queue for the callers of one client that want the same lock.
//!
//! Callers get the *turn* in order, and only the caller with the turn contacts the nodes. A thousand waiting tasks
//! therefore cost the servers no more than one. A caller stays a member while it holds the lock, so that its release
//! can wake the next caller or hand the lock over directly (see `local_handover.rs`).
//!
//! If a lock admits several holders, the callers behind the turn are *followers*. The caller with the turn can give them
//! a [`Pass`]. Readers have a separate queue, so that they do not wait behind local writers.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::mem::{replace, take};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, Result};
use crate::lease::local_handover::HandedLock;
use crate::quorum::Reservation;
use crate::runtime::locked;
use crate::types::Keys;

/// The right to contact the nodes for a local queue. Dropping it passes the turn on.
pub(crate) type Turn = OwnedSemaphorePermit;

/// A follower's permission to make one attempt that does not yield to the queue on the nodes.
pub(crate) enum Pass {
    Slots(Reservation),
    /// A share of the queue position with which another reader has waited.
    Read(Arc<dyn Send + Sync>),
}

/// What ends a follower's wait.
pub(crate) enum Admission {
    Turn(Turn),
    Pass(Pass),
}

/// The local queues of one client, one for each lock in use.
#[derive(Default)]
pub(crate) struct LocalQueues {
    /// The queues by lock, and by whether they are for readers.
    queues: Mutex<HashMap<(Keys, bool), Arc<LocalQueue>>>,
    waiting: AtomicUsize,
}

struct LocalQueue {
    /// The number of waiters and holders. Changed only while the map is locked; the last member removes the queue.
    members: AtomicUsize,
    /// One permit: the turn to contact the nodes. Tokio's semaphore serves waiters in order.
    turn: Arc<Semaphore>,
    /// The number of callers that have ever joined.
    arrivals: AtomicU64,
    /// The followers in order of arrival.
    followers: Mutex<BTreeMap<u64, oneshot::Sender<Pass>>>,
    holders: AtomicUsize,
    /// True if the caller with the turn waits because of a holder or of other waiters, and not because of the nodes.
    is_contended: AtomicBool,
    /// The number of waiters that would accept a local handover.
    expecting: AtomicUsize,
    /// Whether the latest holder received the lock by local handover.
    was_handed_over: AtomicBool,
    /// The options of the caller that is next for a handover, and the channel that delivers the lock to it.
    next_caller: Mutex<Option<(LeaseOptions, NextCaller)>>,
    /// The number of times that this client has released or lost the lock. `released` signals each change.
    releases: AtomicU64,
    released: Notify,
}

/// The channels to the caller that is next for a handover.
pub(super) struct NextCaller {
    /// Delivers the lock. The caller does not await this channel, so sending wakes no thread.
    pub(super) lock: oneshot::Sender<HandedLock>,
    pub(super) wake: WakeOnDrop,
}

/// Wakes the next caller when it is dropped. Drop it after unlocking the lease's state, because the woken thread
/// immediately needs that mutex, and would have to sleep again.
pub(super) type WakeOnDrop = oneshot::Sender<Infallible>;

/// A caller's membership in a local queue, kept while it waits for the lock and while it holds the lock.
pub(crate) struct LocalWaiter {
    queues: Arc<LocalQueues>,
    keys: Keys,
    is_reader: bool,
    /// The number of callers that joined earlier.
    arrival: u64,
    queue: Arc<LocalQueue>,
    waiting: bool,
    expecting: bool,
    holding: bool,
}

impl LocalQueues {
    /// Joins the queue for `keys`. Fails if `limit` callers of this client are already waiting, counted over all locks.
    /// The error is `QuorumUnavailable`, because the state of the lock is unknown.
    pub(crate) fn join(
        self: &Arc<Self>,
        keys: &Keys,
        is_reader: bool,
        limit: usize,
    ) -> Result<LocalWaiter> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= limit {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(Error::new(
                ErrorKind::QuorumUnavailable,
                format!(
                    "too many waiting calls: this client already has {limit}, which is the limit that waiters_max \
                     sets. Raise the limit, or make fewer concurrent calls"
                ),
            ));
        }
        let mut queues = locked(&self.queues);
        let fresh = || {
            Arc::new(LocalQueue {
                members: AtomicUsize::new(0),
                turn: Arc::new(Semaphore::new(1)),
                arrivals: AtomicU64::new(0),
                followers: Mutex::default(),
                holders: AtomicUsize::new(0),
                is_contended: AtomicBool::new(false),
                expecting: AtomicUsize::new(0),
                was_handed_over: AtomicBool::new(false),
                next_caller: Mutex::default(),
                releases: AtomicU64::new(0),
                released: Notify::new(),
            })
        };
        let queue = Arc::clone(
            queues
                .entry((keys.clone(), is_reader))
                .or_insert_with(fresh),
        );
        queue.members.fetch_add(1, Ordering::Relaxed);
        Ok(LocalWaiter {
            queues: Arc::clone(self),
            keys: keys.clone(),
            is_reader,
            arrival: queue.arrivals.fetch_add(1, Ordering::Relaxed),
            queue,
            waiting: true,
            expecting: false,
            holding: false,
        })
    }
}

impl LocalWaiter {
    /// Waits for the turn to contact the nodes.
    pub(crate) async fn turn(&self) -> Option<Turn> {
        let turn = Arc::clone(&self.queue.turn);
        turn.acquire_owned().await.ok()
    }

    /// Waits for the turn or for a pass.
    pub(crate) async fn follow(&self) -> Option<Admission> {
        let (sender, pass) = oneshot::channel();
        locked(&self.queue.followers).insert(self.arrival, sender);
        let _following = Following(self);
        tokio::select! {
            biased;
            Ok(pass) = pass => Some(Admission::Pass(pass)),
            turn = self.turn() => turn.map(Admission::Turn),
        }
    }

    /// Gives `passes` to the earliest followers among the queue's first `arrivals` callers.
    pub(crate) fn admit(&self, arrivals: u64, passes: impl Iterator<Item = Pass>) {
        for pass in passes {
            let follower = match locked(&self.queue.followers).first_entry() {
                Some(first) if *first.key() < arrivals => first.remove(),
                _ => return,
            };
            drop(follower.send(pass));
        }
    }

    /// Returns the number of callers that have ever joined the queue.
    pub(crate) fn arrivals(&self) -> u64 {
        self.queue.arrivals.load(Ordering::Relaxed)
    }

    /// Returns the number of callers that would accept a pass.
    pub(crate) fn followers(&self) -> usize {
        locked(&self.queue.followers).len()
    }

    pub(crate) fn is_turn_taken(&self) -> bool {
        self.queue.turn.available_permits() == 0
    }

    /// Takes the turn if no other caller has it or is waiting for it.
    pub(crate) fn try_turn(&self) -> Option<Turn> {
        let turn = Arc::clone(&self.queue.turn).try_acquire_owned().ok()?;
        self.set_contended(self.is_held_locally());
        Some(turn)
    }

    /// Records whether the latest attempt found the lock in use, or found too few nodes.
    pub(crate) fn set_contended(&self, is_contended: bool) {
        self.queue
            .is_contended
            .store(is_contended, Ordering::Relaxed);
    }

    /// Returns true if a caller that does not get the turn may report the lock as held.
    pub(crate) fn is_contended(&self) -> bool {
        self.queue.is_contended.load(Ordering::Relaxed)
            || self.is_held_locally() && !self.keys.is_semaphore() && !self.is_reader
    }

    /// Returns true if a guard of this client holds the lock.
    pub(crate) fn is_held_locally(&self) -> bool {
        self.queue.holders.load(Ordering::Relaxed) > 0
    }

    /// Counts this caller as willing to accept a local handover.
    pub(crate) fn expect_hand_over(&mut self) {
        if !replace(&mut self.expecting, true) {
            self.queue.expecting.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Registers this caller as the next to receive a handover, and returns the channel on which the lock arrives.
    /// The second channel closes after the lock has arrived, or when another caller has replaced this one.
    pub(super) fn register_as_next(
        &self,
        options: LeaseOptions,
    ) -> (oneshot::Receiver<HandedLock>, oneshot::Receiver<Infallible>) {
        let ((lock, receiver), (wake, woken)) = (oneshot::channel(), oneshot::channel());
        *locked(&self.queue.next_caller) = Some((options, NextCaller { lock, wake }));
        (receiver, woken)
    }

    /// Takes the channels to the next caller, if that caller is still waiting and requested equivalent `options`.
    pub(super) fn next_caller(&self, options: &LeaseOptions) -> Option<NextCaller> {
        let mut next_caller = locked(&self.queue.next_caller);
        let next = next_caller.take_if(|(requested, caller)| {
            !caller.lock.is_closed() && requested.equals_ignoring_wait(options)
        });
        next.map(|(_, caller)| caller)
    }

    /// Returns true if any waiter would accept a handover. Current and former holders do not count.
    pub(crate) fn has_handover_candidates(&self) -> bool {
        self.queue.expecting.load(Ordering::Relaxed) > 0
    }

    /// Records whether this caller has received the lock by local handover, or from the nodes.
    pub(crate) fn record_source(&self, is_handover: bool) {
        self.queue
            .was_handed_over
            .store(is_handover, Ordering::Relaxed);
    }

    /// Returns true if the next lease will probably be handed over: the previous one was, and this caller is not alone.
    pub(crate) fn is_handover_likely(&self) -> bool {
        self.queue.was_handed_over.load(Ordering::Relaxed) && self.has_other_members()
    }

    /// Returns true if the queue has another member, waiting or not.
    pub(super) fn has_other_members(&self) -> bool {
        self.queue.members.load(Ordering::Relaxed) > 1
    }

    /// Returns the queue's release count, for use with [`LocalWaiter::released_since`].
    pub(crate) fn releases(&self) -> u64 {
        self.queue.releases.load(Ordering::Acquire)
    }

    /// Waits until the release count differs from `seen`.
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

    /// Wakes the next local caller after a release or a loss, so that it need not wait for a node's notification.
    pub(crate) fn notify_released(&self) {
        self.queue.releases.fetch_add(1, Ordering::AcqRel);
        self.queue.released.notify_waiters();
    }

    /// Counts this caller as a holder instead of a waiter.
    pub(crate) fn start_holding(&mut self) {
        self.stop_waiting();
        self.set_contended(!self.is_reader);
        if !replace(&mut self.holding, true) {
            self.queue.holders.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Stops counting this caller as a holder.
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

/// Unregisters a follower when it is dropped.
struct Following<'a>(&'a LocalWaiter);

impl Drop for Following<'_> {
    fn drop(&mut self) {
        locked(&self.0.queue.followers).remove(&self.0.arrival);
    }
}

impl Drop for LocalWaiter {
    fn drop(&mut self) {
        self.stop_waiting();
        self.stop_holding();
        let mut queues = locked(&self.queues.queues);
        if self.queue.members.fetch_sub(1, Ordering::Relaxed) == 1 {
            queues.remove(&(self.keys.clone(), self.is_reader));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_caller_has_the_turn_and_an_empty_queue_is_removed() {
        let queues = Arc::new(LocalQueues::default());
        let keys = Keys::new("", "a").expect("valid");
        let first = queues.join(&keys, false, 2).expect("below the limit");
        let second = queues.join(&keys, false, 2).expect("below the limit");
        assert!(queues.join(&keys, false, 2).is_err());
        let turn = first.turn().await;
        assert!(second.try_turn().is_none());
        drop(turn);
        assert!(second.try_turn().is_some());
        drop((first, second));
        assert!(locked(&queues.queues).is_empty());
        assert_eq!(queues.waiting.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn only_waiters_count_as_handover_candidates() {
        let queues = Arc::new(LocalQueues::default());
        let keys = Keys::new("", "a").expect("valid");
        let join = || queues.join(&keys, false, 9).expect("below the limit");
        let mut lost = join();
        lost.expect_hand_over();
        assert!(lost.has_handover_candidates());
        lost.start_holding();
        lost.stop_holding();
        // A guard that has lost its lock remains a member of the queue.
        let (mut holder, tries) = (join(), join());
        holder.start_holding();
        assert!(
            !holder.has_handover_candidates(),
            "try_acquire is not a candidate"
        );
        let mut waits = join();
        waits.expect_hand_over();
        assert!(holder.has_handover_candidates());
        drop((waits, tries));
        assert!(!holder.has_handover_candidates(), "the waiter has left");
    }
}
