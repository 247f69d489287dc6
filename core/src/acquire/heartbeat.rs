//! Keeps the position of a waiter that is not first in its queue.
//!
//! A poll can grant the lock, so it needs the restart marker and the names of all slots. A *heartbeat* cannot, and costs
//! five small commands. A waiter sends heartbeats until it is first or is notified.

use std::time::Duration;

use tokio::time::Instant;

use crate::acquire::stale_key::StaleKeyCheck;
use crate::acquire::waiter::{
    FAST_POLL_INTERVAL, POLL_INTERVAL, POSITION_TTL, SLOT_POLLERS, Waiter,
};
use crate::protocol::{Command, QueueStatus};
use crate::quorum::send_heartbeat;
use crate::types::InjectedBug;

/// The number of waiters that contact the queue node every [`POLL_INTERVAL`], because they may soon be first.
pub(super) const FRONT: u64 = 4;
/// The time between the heartbeats of all other waiters.
const BACK_INTERVAL: Duration = Duration::from_millis(600);
/// How long such a heartbeat keeps the position. The expiry is stored on the node, so all versions respect it.
const BACK_POSITION_TTL: Duration = Duration::from_millis(1100);
/// The time between heartbeats while some waiter is about to expire. Dead waiters then delay a lock by at most this
/// time plus [`BACK_POSITION_TTL`].
const OVERDUE_INTERVAL: Duration = Duration::from_millis(300);

/// The time between the polls of a semaphore's waiter that is near the front. A poll's size grows with the limit.
const SLOT_POLL_PER_PERMIT: Duration = Duration::from_millis(10);
const SLOT_POLL_MIN: Duration = Duration::from_secs(1);
/// The number of waiters among which `poll_slots.lua` assigns slots.
pub(super) const SERVED_MAX: u64 = 64;

/// The number of readers that poll after one reader ahead has left the queue. That reader may only have timed out.
const POLLS_PER_DEPARTURE: u64 = 8;

impl Waiter {
    /// Returns the queue node if a heartbeat can replace the next poll.
    pub(super) fn heartbeat_node(&self) -> Option<usize> {
        // A poll does not report how many readers are ahead.
        let is_idle = self.is_reader() || self.last_progress.0 > Some(0) && !self.is_recheck_due();
        self.confirmed_by.filter(|node| {
            is_idle && self.queue_node() == Some(*node) && !self.must_look_for_slots(*node)
        })
    }

    /// Returns true if a semaphore may have permits for this waiter that the first waiter cannot use, and does not
    /// report: it may be unable to publish, or have a lower limit.
    fn must_look_for_slots(&self, queue_node: usize) -> bool {
        let ahead = self.last_progress.0.unwrap_or(0);
        let interval = (SLOT_POLL_PER_PERMIT * self.keys.total_permits()).max(SLOT_POLL_MIN);
        self.keys.is_semaphore()
            && match self.gets_notifications(queue_node) {
                true => ahead < SLOT_POLLERS && self.polled_at.elapsed() >= interval,
                false => ahead < SERVED_MAX,
            }
    }

    /// Sends a heartbeat. Returns the time until the next one, or `None` if the waiter must poll now.
    pub(super) async fn heartbeat(&mut self, queue_node: usize) -> Option<Duration> {
        let ahead_before = self.last_progress.0.unwrap_or(0);
        let is_too_short = self.nodes.env.bugs.has(InjectedBug::HeartbeatExpiresEarly);
        let ttl = match ahead_before < FRONT {
            true => POSITION_TTL,
            false if is_too_short => POLL_INTERVAL,
            false => BACK_POSITION_TTL,
        };
        let keys = self.keys.queue_at(self.key_index).clone();
        let command = self.for_lock_type(Command::Heartbeat {
            keys: keys.clone(),
            waiter: self.id(),
            heartbeat_ms: self.heartbeat_ms(ttl),
        });
        let limit = self.engine.in_flight.of(&self.nodes, &keys);
        let permit = limit.acquire().await;
        let sent = Instant::now();
        let status = send_heartbeat(&self.nodes, &keys, queue_node, command).await;
        drop(permit);
        let Some(QueueStatus {
            waiters_ahead,
            is_any_overdue,
        }) = status
        else {
            self.avoid(queue_node);
            return None;
        };
        self.record_round_trip(sent.elapsed());
        self.record_progress(waiters_ahead);
        self.confirmed_by = waiters_ahead.map(|_| queue_node);
        let keeps_idling = self.nodes.env.bugs.has(InjectedBug::FirstWaiterNeverPolls);
        let ahead = waiters_ahead.filter(|ahead| *ahead > 0 || keeps_idling)?;
        let departed = ahead_before.saturating_sub(ahead);
        let is_affected = ahead < departed.saturating_mul(POLLS_PER_DEPARTURE)
            || !self.gets_notifications(queue_node)
            || !self.can_defer_polls;
        if self.is_reader() && departed > 0 && is_affected {
            // Readers are admitted together, so this one may have missed its notification, or the key is stale.
            self.recheck = StaleKeyCheck::immediate();
            return None;
        }
        self.recheck.cancel();
        if ahead < FRONT {
            self.confirmed_at = Instant::now();
        }
        self.announce(queue_node, is_any_overdue);
        let interval = match ahead.min(ahead_before) < FRONT {
            true => self.poll_interval(queue_node, ahead),
            false => self.back_interval(queue_node, ahead, is_any_overdue),
        };
        self.nodes
            .env
            .contention
            .insert_for(&self.keys.queue_key(), interval + POLL_INTERVAL);
        Some(interval)
    }

    fn back_interval(&self, queue_node: usize, ahead: u64, is_any_overdue: bool) -> Duration {
        let longest = if is_any_overdue {
            OVERDUE_INTERVAL
        } else {
            BACK_INTERVAL
        };
        if self.gets_notifications(queue_node) {
            return longest;
        }
        let until_first =
            FAST_POLL_INTERVAL.saturating_mul(u32::try_from(ahead).unwrap_or(u32::MAX));
        until_first.clamp(self.poll_interval(queue_node, ahead), longest)
    }
}
