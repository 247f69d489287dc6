//! The schedule on which the first waiter checks for a stale key on the queue node.
//!
//! A waiter normally polls only the queue node. If that node missed a release, it reports the lock as held until the
//! key expires, although a majority is free. So the first waiter also tries the other nodes: after about 50 ms, and then
//! with exponential backoff.

use std::time::Duration;

use tokio::time::Instant;

use crate::quorum::NodeSet;

/// The delay before the first check. Delays are jittered by up to 50 % in either direction.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(50);
/// The delay before a writer's first check. Only the queue node knows about readers that go first, and an early check
/// would overtake them.
const FIRST_CHECK_DELAY_WRITER: Duration = Duration::from_millis(400);
/// The upper limit of the backoff between checks.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The maximum delay before a check if the lock is still held after a notification. The release may still be in
/// transit.
const CHECK_DELAY_AFTER_WAKEUP: Duration = Duration::from_millis(10);
/// The difference up to which two estimates of a key's expiry time count as equal.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(30);

/// One waiter's schedule for checking the other nodes.
#[derive(Debug, Default)]
pub(super) struct StaleKeyCheck {
    /// When the next check is due.
    next: Option<Instant>,
    /// The number of checks that found the lock held, which determines the backoff.
    failed_checks: u32,
    /// The queue node's index and connection epoch at the last poll. The epoch changes with each reconnect.
    queue_node: Option<(usize, Option<u64>)>,
    /// When the key on the queue node expires. A change shows a renewal or a new holder, so the key is not stale.
    expiry: Option<Instant>,
}

/// A node's reply that the lock is held.
pub(super) struct HeldReply {
    /// The queue node, or `None` if the reply came from a check of the other nodes.
    pub(super) queue_node: Option<usize>,
    /// The number of waiters ahead in the queue.
    pub(super) waiters_ahead: u64,
    /// The remaining TTL of the holder's key.
    pub(super) key_ttl: Option<Duration>,
    /// Whether the waiter wants a read/write lock in write or upgradeable mode.
    pub(super) writes: bool,
    /// Whether this client recently acquired the lock without the queue node, which suggests a stale key there.
    pub(super) is_suspect: bool,
}

impl StaleKeyCheck {
    /// Creates a schedule whose first check is due now.
    pub(super) fn immediate() -> Self {
        StaleKeyCheck {
            next: Some(Instant::now()),
            ..StaleKeyCheck::default()
        }
    }

    /// Returns when the next check is due, if one is scheduled.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns the number of checks that found the lock held.
    pub(super) fn failed_checks(&self) -> u32 {
        self.failed_checks
    }

    /// Records that a check found the lock held on the other nodes too.
    pub(super) fn record_failed_check(&mut self) {
        self.failed_checks += 1;
        self.next = None;
    }

    /// Records that a node reports the lock as held. Only the first waiter checks that on the other nodes, because any
    /// other waiter would overtake by winning there.
    pub(super) fn record_held(&mut self, nodes: &NodeSet, reply: &HeldReply) {
        if nodes.size() <= nodes.quorum() {
            // A majority needs every node, so the others cannot outvote the queue node.
            return;
        }
        if let Some(queue_node) = reply.queue_node {
            self.reset_if_changed(nodes, queue_node, reply.key_ttl);
        }
        if reply.waiters_ahead > 0 {
            self.next = None;
        }
        if reply.waiters_ahead > 0 || self.next.is_some() {
            return;
        }
        let first = match reply.writes && !reply.is_suspect {
            true => FIRST_CHECK_DELAY_WRITER,
            false => FIRST_CHECK_DELAY,
        };
        let delay = match reply.is_suspect {
            true => first,
            false => {
                (first * 2u32.saturating_pow(self.failed_checks.min(6))).min(CHECK_INTERVAL_MAX)
            }
        };
        self.next = Some(Instant::now() + delay / 2 + nodes.env.jitter(delay));
    }

    /// Cancels the scheduled check if the queue node, its connection or the key's expiry time has changed.
    fn reset_if_changed(&mut self, nodes: &NodeSet, queue_node: usize, key_ttl: Option<Duration>) {
        let current = Some((queue_node, nodes.epoch(queue_node)));
        let expiry = key_ttl.and_then(|key_ttl| Instant::now().checked_add(key_ttl));
        let shift = self.expiry.zip(expiry).map(|(last, now)| {
            let later = now.saturating_duration_since(last);
            later.max(last.saturating_duration_since(now))
        });
        if self.queue_node.is_some() && self.queue_node != current {
            // The node may have restarted, which is when releases get lost. Reset the backoff.
            (self.next, self.failed_checks) = (None, 0);
        } else if shift.is_some_and(|shift| shift > EXPIRY_TOLERANCE) {
            self.next = None;
        }
        (self.queue_node, self.expiry) = (current, expiry);
    }

    /// Schedules an early check, because the queue node reports the lock as held right after notifying this waiter.
    pub(super) fn record_held_after_wakeup(&mut self, nodes: &NodeSet) {
        if nodes.size() > nodes.quorum() {
            self.failed_checks = 0;
            self.next = Some(Instant::now() + nodes.env.jitter(CHECK_DELAY_AFTER_WAKEUP));
        }
    }

    /// Cancels the scheduled check, because the queue node no longer reports the lock as held.
    pub(super) fn cancel(&mut self) {
        self.next = None;
    }
}
