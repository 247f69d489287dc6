//! The Schedule oracle: each firing is completed once, none is missed, and a dead runner is replaced in time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::counts::Count;
use crate::judge::jobs::Job;
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// A waiting replica takes over within the TTL plus this time.
const TAKEOVER_SLACK: Duration = Duration::from_secs(1);

/// The history of the run's schedule.
#[derive(Default)]
pub(crate) struct Firings {
    /// Each firing by its due time, in microseconds of Unix time.
    by_due: BTreeMap<u64, FiringLog>,
    /// The firings that must not be missed, and whether each must be completed or only started.
    expected: Vec<(u64, bool)>,
    /// The time by which the next run must start, after a runner was killed.
    takeover_by: Option<u64>,
}

#[derive(Default)]
struct FiringLog {
    job: Job,
    /// The replicas that are inside `begin`.
    waiting: BTreeSet<usize>,
    starts: u32,
    /// A runner has called `complete`, whatever the result.
    was_ended: bool,
    is_completed: bool,
}

impl Judge {
    /// Requires that each of these firings is completed, or is started if takeover is off.
    pub(crate) fn expect_firings(&mut self, planned: impl Iterator<Item = u64>, takeover: bool) {
        self.firings.expected = planned.map(|due| (due, takeover)).collect();
    }

    /// Records that a replica calls `begin`.
    pub(crate) fn firing_called(&mut self, client: usize, due: u64) {
        self.firing(due).waiting.insert(client);
    }

    /// Records that a replica's `begin` has returned.
    pub(crate) fn firing_returned(&mut self, client: usize, due: u64) {
        self.firing(due).waiting.remove(&client);
    }

    /// Checks a `begin` that reported the firing as done.
    pub(crate) fn firing_skipped(&mut self, now: u64, client: usize, due: u64, takeover: bool) {
        self.count(Count::FiringSkipped);
        // Without takeover, a replica may record a firing and then fail before it starts the run.
        if takeover && !self.firing(due).was_ended {
            let what = format!("client {client} skips it, but no replica has run it");
            self.object_to_firing(now, due, &what);
        }
    }

    /// Checks a `begin` that returned a guard.
    pub(crate) fn firing_started(&mut self, now: u64, client: usize, due: u64, takeover: bool) {
        if self.firings.takeover_by.take().is_some() {
            self.count(Count::TakenOver);
        }
        let log = self.firing(due);
        log.starts += 1;
        let again = (!takeover && log.starts > 1)
            .then(|| format!("client {client} starts it again although takeover is off"));
        if let Some(what) = again.or(log.job.begin(now, client)) {
            self.object_to_repeat(now, Oracle::Schedule, format!("firing {due}: {what}"));
        }
    }

    /// Starts the takeover deadline if another replica is waiting for the killed runner's firing.
    pub(crate) fn runner_killed(&mut self, now: u64, runner: usize, due: u64, ttl: Duration) {
        let waiting = self.firing(due).waiting.clone();
        let is_alive = |client: usize| client != runner && !self.processes[client].is_dead();
        if waiting.into_iter().any(is_alive) {
            self.firings.takeover_by = Some(now + micros(ttl + TAKEOVER_SLACK));
        }
    }

    /// Records that a runner calls `complete`.
    pub(crate) fn firing_ending(&mut self, due: u64) {
        self.firing(due).was_ended = true;
    }

    /// Checks a `complete` that succeeded. `by` is the client and the time of its call.
    pub(crate) fn firing_completed(&mut self, now: u64, by: (usize, u64), due: u64) {
        self.count(Count::FiringCompleted);
        let log = self.firing(due);
        log.is_completed = true;
        if let Some(what) = log.job.finish(now, by) {
            self.object_to_repeat(now, Oracle::Schedule, format!("firing {due}: {what}"));
        }
    }

    /// Reports a takeover that is overdue.
    pub(crate) fn look_at_takeover(&mut self, now: u64) {
        if self.firings.takeover_by.take_if(|by| now > *by).is_some() {
            let what = "no replica took over within the TTL plus one second".to_owned();
            self.object(now, Oracle::Schedule, what);
        }
    }

    /// Reports missed firings, after all replicas have finished.
    pub(crate) fn look_at_firings(&mut self, now: u64) {
        for (due, must_complete) in std::mem::take(&mut self.firings.expected) {
            let log = self.firing(due);
            if log.starts == 0 || must_complete && !log.is_completed {
                self.object_to_firing(now, due, "it was missed although a replica was alive");
            }
        }
    }

    fn firing(&mut self, due: u64) -> &mut FiringLog {
        self.firings.by_due.entry(due).or_default()
    }

    fn object_to_firing(&mut self, now: u64, due: u64, what: &str) {
        self.object(now, Oracle::Schedule, format!("firing {due}: {what}"));
    }
}
