//! Decides how many locks a bulk call holds for unsent jobs. Does no I/O.
//!
//! A call starts with the full window, because a rate limit cannot be distinguished from latency or batching until
//! sends finish. The window shrinks only after a *slow* send, which succeeds after more than a quarter of its
//! lock's TTL.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::BootTime;

/// The default size. It is half of the client's limit of attempts in flight, so other calls still get their turn.
const SIZE_MAX: usize = 256;

/// The smallest size that slow sends can cause, so that a few hung sends do not stop the other jobs.
const SIZE_MIN: usize = 8;

/// The number of probes that each failed attempt allows.
const PROBES_PER_FAILURE: usize = 8;

/// A send counts as hung after this many windows of slow sends have finished since its start. It is more than one
/// because a rate limiter can serve its callers in any order.
const WINDOWS_UNTIL_HUNG: usize = 4;

/// The permission to attempt one job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Permit {
    /// The job can be sent.
    Send,
    /// The attempt is outside the window, and is expected to fail. To keep its lock, it needs a [`Permit::Send`].
    Probe,
}

pub(super) struct Window {
    /// The caller's limit.
    size_max: usize,
    /// The limit that follows from the sender's rate.
    size: usize,
    /// The number of permits of each kind in use.
    sends: usize,
    probes: usize,
    probes_left: usize,
    /// When the latest sends finished, oldest first.
    finished_at: VecDeque<BootTime>,
    /// The sends per TTL of a sender that has needed more than a TTL for one window.
    rate_limit: Option<usize>,
}

impl Default for Window {
    fn default() -> Self {
        Window {
            size_max: SIZE_MAX,
            size: SIZE_MAX,
            sends: 0,
            probes: 0,
            probes_left: 0,
            finished_at: VecDeque::new(),
            rate_limit: None,
        }
    }
}

impl Window {
    pub(super) fn set_size_max(&mut self, size: usize) {
        self.size_max = size.clamp(1, SIZE_MAX);
    }

    /// Takes a permit, if one is available. Prefers [`Permit::Send`].
    pub(super) fn take(&mut self, may_probe: bool) -> Option<Permit> {
        if self.sends < self.limit() {
            self.sends += 1;
            Some(Permit::Send)
        } else if may_probe && self.probes_left > 0 && self.sends + self.probes < SIZE_MAX {
            self.probes_left -= 1;
            self.probes += 1;
            Some(Permit::Probe)
        } else {
            None
        }
    }

    pub(super) fn release(&mut self, permit: Permit) {
        match permit {
            Permit::Send => self.sends -= 1,
            Permit::Probe => self.probes -= 1,
        }
    }

    /// Records that a lock could not be acquired. Such jobs do not use the sender, so its window must not delay them.
    pub(super) fn record_failure(&mut self) {
        self.probes_left = (self.probes_left + PROBES_PER_FAILURE).min(SIZE_MAX);
    }

    /// Records a hung send. The window grows back, so that a call also ends if its sender never finishes again.
    pub(super) fn record_timeout(&mut self) {
        self.size = (self.size + 1).min(SIZE_MAX);
    }

    /// Records a send that has succeeded or failed at `now`, before its permit is released. Returns true if it was slow.
    ///
    /// A failed send counts towards the sender's rate, but is never slow. Otherwise a sender that only times out would
    /// shrink the window and keep the waiting locks renewed.
    pub(super) fn record_send(
        &mut self,
        started: BootTime,
        now: BootTime,
        ttl: Duration,
        is_sent: bool,
    ) -> bool {
        if self.finished_at.len() == SIZE_MAX {
            self.finished_at.pop_front();
        }
        self.finished_at.push_back(now);
        let duration = now.since(started);
        let is_slow = is_sent && duration > ttl / 4;
        // If the window is not full, the rate depends on the supply of jobs.
        let is_behind = is_slow && self.sends >= self.limit();
        let rate = self.finished_within(ttl, now);
        if is_behind && duration > ttl && rate < self.size_max {
            self.rate_limit = Some(rate);
        }
        // Half a TTL leaves a margin. If that lowers the rate, the sender has a high latency instead of a rate limit.
        self.rate_limit.take_if(|limit| rate < *limit * 7 / 8);
        let period = self.rate_limit.map_or(ttl, |_| ttl / 2);
        let size_min = if is_behind { SIZE_MIN } else { self.size };
        self.size = self.finished_within(period, now).max(size_min);
        is_slow
    }

    /// Returns how many slow sends may finish before a new send counts as hung, if `running` others are unfinished.
    pub(super) fn sends_until_hung(&self, running: usize) -> usize {
        WINDOWS_UNTIL_HUNG * running.max(self.limit())
    }

    fn limit(&self) -> usize {
        self.size.min(self.size_max)
    }

    fn finished_within(&self, period: Duration, now: BootTime) -> usize {
        let is_older = |at: &BootTime| now.since(*at) > period;
        self.finished_at.len() - self.finished_at.partition_point(is_older)
    }
}
