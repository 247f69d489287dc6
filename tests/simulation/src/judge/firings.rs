//! The Schedule oracle: each firing is completed once and in order, none is missed, a dead runner is replaced in time,
//! and its outcome is visible to all replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use quorlock::RunOutcome;

use crate::counts::Count;
use crate::judge::jobs::{Completion, Job, Repeat};
use crate::judge::marks::Mark;
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// A waiting replica takes over within the TTL plus this time.
const TAKEOVER_SLACK: Duration = Duration::from_secs(1);

/// In a calm run, a call reaches the nodes within this time.
const ARRIVAL: Duration = Duration::from_millis(100);

/// The history of the run's schedule.
#[derive(Default)]
pub(crate) struct Firings {
    /// Each firing by its due time, in microseconds of Unix time.
    by_due: BTreeMap<u64, FiringLog>,
    /// The firings that must not be missed, and whether each must be completed or only started.
    expected: Vec<(u64, bool)>,
    /// The time by which the next run must start, after a runner was killed.
    takeover_by: Option<u64>,
    /// True if a new replica must complete every firing that has reached the nodes.
    expects_resume: bool,
}

#[derive(Default)]
struct FiringLog {
    job: Job,
    /// The replicas that are inside `begin`, and when each called it.
    waiting: BTreeMap<usize, u64>,
    starts: u32,
    /// A runner has called `complete`, whatever the result.
    was_ended: bool,
    /// One of those runners had a job that succeeded.
    has_succeeded: bool,
    is_completed: bool,
    has_timed_out: bool,
    /// A replica that found the firing done after a failure, and the other outcome that it read.
    misread: Option<(usize, Option<RunOutcome>)>,
}

impl Judge {
    /// Requires that each of these firings is completed, or is started if takeover is off.
    pub(crate) fn expect_firings(&mut self, planned: impl Iterator<Item = u64>, takeover: bool) {
        self.firings.expected = planned.map(|due| (due, takeover)).collect();
    }

    /// Requires that each firing is completed that was started, or whose caller was killed while it waited.
    pub(crate) fn expect_resume(&mut self) {
        self.firings.expects_resume = true;
    }

    /// Records that a replica calls `begin`.
    pub(crate) fn firing_called(&mut self, now: u64, client: usize, due: u64) {
        self.firing(due).waiting.insert(client, now);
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

    /// Checks a `begin` with `retry_failed` that reported the firing as done.
    pub(crate) fn retry_skipped(&mut self, now: u64, client: usize, due: u64) {
        if !self.firing(due).has_succeeded {
            let what = format!("client {client} does not retry it, but no run has succeeded");
            self.object_to_firing(now, due, &what);
        }
    }

    /// Records the outcome that a replica has read after it found the firing done.
    pub(crate) fn outcome_read(&mut self, client: usize, due: u64, outcome: Option<RunOutcome>) {
        let log = self.firing(due);
        match (log.has_succeeded, outcome) {
            (true, _) => {}
            (false, Some(RunOutcome::Failed)) => self.count(Count::FailureRead),
            (false, _) => log.misread = Some((client, outcome)),
        }
    }

    /// Checks that `due` does not start while a live replica waits to start an earlier firing. A firing has no claim
    /// to its position if it was called after a newer firing had started. A retry therefore never overtakes a firing.
    pub(crate) fn check_firing_order(&mut self, now: u64, client: usize, due: u64) {
        let newest_first = self.firings.by_due.iter().rev();
        let not_started = newest_first.take_while(|(_, log)| log.starts == 0);
        let is_waiting = |(other, since): (&usize, &u64)| {
            since + micros(ARRIVAL) < now && !self.processes[*other].is_dead()
        };
        let mut earlier = not_started.filter(|(earlier, _)| **earlier < due);
        if let Some((earlier, _)) = earlier.find(|(_, log)| log.waiting.iter().any(is_waiting)) {
            let what = format!("client {client} starts it while firing {earlier} is waiting");
            self.object_to_firing(now, due, &what);
        }
    }

    /// Checks that a schedule which skips firings does not repeat `due` after a newer firing has started.
    pub(crate) fn check_not_replayed(&mut self, now: u64, client: usize, due: u64) {
        if self.firing(due).starts > 0 && self.newest_started() > due {
            let what = format!("client {client} repeats it after a newer firing has started");
            self.object_to_firing(now, due, &what);
        }
    }

    /// Checks the inspection that the runner of `due` has made while it held the lock.
    pub(crate) fn schedule_inspected(
        &mut self,
        now: u64,
        due: u64,
        last_run: Option<u64>,
        unfinished: Option<Vec<u64>>,
    ) {
        if last_run != Some(self.newest_started()) {
            let what = format!("the last run is {last_run:?}, which is not the newest firing");
            self.object_to_firing(now, due, &what);
        }
        let Some(unfinished) = unfinished else {
            return;
        };
        let is_misreported = |(other, log): &(&u64, &FiringLog)| {
            log.starts > 0 && unfinished.contains(other) == (log.was_ended || **other == due)
        };
        if let Some((&other, _)) = self.firings.by_due.iter().find(is_misreported) {
            let what = format!("inspection reports {unfinished:?} as unfinished");
            self.object_to_firing(now, other, &what);
        }
    }

    /// Checks the outcome that a runner has read after `complete` confirmed its success.
    pub(crate) fn success_read(&mut self, now: u64, due: u64, outcome: Option<RunOutcome>) {
        if outcome != Some(RunOutcome::Succeeded) {
            self.object_to_firing(now, due, &format!("it succeeded, but reads as {outcome:?}"));
        }
    }

    /// Records that a job has reached `hold_max`, which completes its firing as failed.
    pub(crate) fn firing_timed_out(&mut self, due: u64) {
        let log = self.firing(due);
        (log.was_ended, log.is_completed, log.has_timed_out) = (true, true, true);
    }

    /// Checks a `begin` that was called at `called_at` and returned a guard.
    pub(crate) fn firing_started(
        &mut self,
        now: u64,
        (client, called_at): (usize, u64),
        due: u64,
        takeover: bool,
    ) {
        if self.firings.takeover_by.take().is_some() {
            self.count(Count::TakenOver);
        }
        if self.firings.expects_resume {
            self.firings.expected.push((due, true));
        }
        let log = self.firing(due);
        log.starts += 1;
        let again = (!takeover && log.starts > 1)
            .then(|| format!("client {client} starts it again although takeover is off"));
        let again = again.or_else(|| {
            let what = || format!("client {client} starts it again after it reached hold_max");
            log.has_timed_out.then(what)
        });
        let again = again.map(|what| Repeat { what, since: 0 });
        if let Some(repeat) = again.or(log.job.begin_delivery(now, client, called_at)) {
            self.report_repeat(now, Oracle::Schedule, Mark::Firing(due), &repeat);
        }
    }

    /// Starts the takeover deadline if another replica is waiting for the killed runner's firing.
    pub(crate) fn runner_killed(&mut self, now: u64, runner: usize, due: u64, ttl: Duration) {
        let firings = &mut self.firings;
        for (due, log) in firings.by_due.iter().filter(|_| firings.expects_resume) {
            if (log.waiting.get(&runner)).is_some_and(|since| since + micros(ARRIVAL) < now) {
                firings.expected.push((*due, true));
            }
        }
        let waiting = self.firing(due).waiting.clone();
        let is_alive = |client: usize| client != runner && !self.processes[client].is_dead();
        if waiting.into_keys().any(is_alive) {
            self.firings.takeover_by = Some(now + micros(ttl + TAKEOVER_SLACK));
        }
    }

    /// Records that a runner calls `complete`.
    pub(crate) fn firing_ending(&mut self, due: u64, has_failed: bool) {
        let log = self.firing(due);
        log.was_ended = true;
        log.has_succeeded |= !has_failed;
    }

    /// Records a `complete` that succeeded for a failed run, which `retry_failed` allows to start again.
    pub(crate) fn retry_allowed(&mut self, due: u64) {
        self.count(Count::FiringRetried);
        self.firing(due).is_completed = true;
    }

    /// Checks a `complete` that succeeded.
    pub(crate) fn firing_completed(&mut self, now: u64, completion: Completion, due: u64) {
        self.count(Count::FiringCompleted);
        let log = self.firing(due);
        log.is_completed = true;
        if let Some(repeat) = log.job.complete(now, completion) {
            self.report_repeat(now, Oracle::Schedule, Mark::Firing(due), &repeat);
        }
    }

    /// Reports a takeover that is overdue.
    pub(crate) fn check_takeover(&mut self, now: u64) {
        if self.firings.takeover_by.take_if(|by| now > *by).is_some() {
            let what = "no replica took over within the TTL plus one second".to_owned();
            self.report_violation(now, Oracle::Schedule, what);
        }
    }

    /// Reports missed firings and hidden failures, after all replicas have finished.
    pub(crate) fn check_firings(&mut self, now: u64) {
        // After an unconfirmed completion or a second start, another outcome can be true.
        let logs = self.firings.by_due.iter();
        let mut completed = logs.filter(|(_, log)| log.is_completed && log.starts == 1);
        if let Some((due, (client, outcome))) =
            completed.find_map(|(due, log)| Some((*due, log.misread?)))
        {
            let what = format!("it failed, but client {client} finds it done with {outcome:?}");
            self.object_to_firing(now, due, &what);
        }
        for (due, must_complete) in std::mem::take(&mut self.firings.expected) {
            let log = self.firing(due);
            if log.starts == 0 || must_complete && !log.is_completed {
                self.object_to_firing(now, due, "it was missed although a replica was alive");
            }
        }
    }

    fn newest_started(&self) -> u64 {
        let newest = (self.firings.by_due.iter()).rfind(|(_, log)| log.starts > 0);
        newest.map_or(0, |(due, _)| *due)
    }

    fn firing(&mut self, due: u64) -> &mut FiringLog {
        self.firings.by_due.entry(due).or_default()
    }

    fn object_to_firing(&mut self, now: u64, due: u64, what: &str) {
        self.report_violation(now, Oracle::Schedule, format!("firing {due}: {what}"));
    }
}
