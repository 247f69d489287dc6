//! The oracle for run-once jobs that kill their workers: such a job is paused, and no other job is.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::counts::Count;
use crate::judge::publishing::{in_flight, key_lifetime};
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// The range of the first pause, in TTLs.
const SHORTEST_TTLS: u64 = 3;
const LONGEST_TTLS: u64 = 5;

/// The options of a worker that affect the pause.
#[derive(Clone, Copy)]
pub(crate) struct Worker {
    pub(crate) client: usize,
    pub(crate) obeys_pause: bool,
    pub(crate) keep_queued: Duration,
}

/// A delivery that has not been rejected. Times are in microseconds.
struct Run {
    worker: Worker,
    delivered_at: u64,
    started_at: Option<u64>,
    /// When the run ended, unless a fault can have hidden its end from the nodes.
    ended_at: Option<u64>,
    /// The [`Crashes::count`] before this run.
    earlier_crashes: u32,
}

/// The latest runs of a payment, if they all killed their workers while the nodes were healthy.
#[derive(Clone, Copy)]
struct Crashes {
    count: u32,
    /// The start of the last run.
    started_at: u64,
    keep_queued: Duration,
}

/// The runs of one payment.
#[derive(Default)]
pub(super) struct Runs {
    by_delivery: BTreeMap<usize, Run>,
    crashes: Option<Crashes>,
    killed_workers: u32,
}

impl Judge {
    fn runs_of(&mut self, payment: usize) -> &mut Runs {
        &mut self.publishing.payments[payment].runs
    }

    /// Returns the number of workers that the jobs of `payment` have killed.
    pub(crate) fn killed_workers(&self, payment: usize) -> u32 {
        self.publishing.payments[payment].runs.killed_workers
    }

    /// Records that `worker` starts to adopt the ticket of `delivery`.
    pub(crate) fn expect_run(&mut self, now: u64, payment: usize, delivery: usize, worker: Worker) {
        let run = Run {
            worker,
            delivered_at: now,
            started_at: None,
            ended_at: None,
            earlier_crashes: 0,
        };
        self.runs_of(payment).by_delivery.insert(delivery, run);
    }

    /// Checks that an adapter does not start a job during its pause. Pauses double, so this bounds the number of runs.
    pub(crate) fn run_started(&mut self, now: u64, payment: usize, delivery: usize) {
        let runs = self.runs_of(payment);
        let (run, crashes) = (runs.by_delivery.get_mut(&delivery), runs.crashes.take());
        let run = run.expect("the delivery was recorded");
        run.started_at = Some(now);
        run.earlier_crashes = crashes.map_or(0, |crashes| crashes.count);
        if let Some(crashes) = crashes.filter(|_| run.worker.obeys_pause) {
            self.check_pause_is_over(now, payment, crashes, u64::MAX, "starts");
        }
    }

    /// Checks that no copy is published during the pause of a job whose worker had `keep_queued`.
    pub(super) fn check_copy(&mut self, now: u64, payment: usize) {
        if let Some(crashes) = self.runs_of(payment).crashes {
            let limit = micros(crashes.keep_queued);
            self.check_pause_is_over(now, payment, crashes, limit, "is published");
        }
    }

    fn check_pause_is_over(
        &mut self,
        now: u64,
        payment: usize,
        crashes: Crashes,
        limit: u64,
        verb: &str,
    ) {
        let Some(pause) = self.pause_after(crashes.count, SHORTEST_TTLS) else {
            return;
        };
        let (count, elapsed) = (crashes.count, now - crashes.started_at);
        if elapsed < pause.min(limit) * 98 / 100 {
            let what = format!("a job {verb} {elapsed} µs after the last of {count} fatal runs");
            self.object_to_payment(now, Oracle::Pause, payment, &what);
        }
    }

    /// Records that the job of `delivery` has killed its worker.
    pub(crate) fn run_crashed(&mut self, payment: usize, delivery: usize) {
        self.count(Count::WorkerKilled);
        let run = &self.publishing.payments[payment].runs.by_delivery[&delivery];
        let quiet_at = self.causes.plan.quiet_micros;
        let started_at = (run.started_at).filter(|at| self.is_undisturbed_since(*at, quiet_at));
        let crashes = started_at.map(|started_at| Crashes {
            count: run.earlier_crashes + 1,
            started_at,
            keep_queued: run.worker.keep_queued,
        });
        let runs = self.runs_of(payment);
        runs.crashes = crashes;
        runs.killed_workers += 1;
    }

    /// Records that the worker of `delivery` has ended its run, or has not received a guard.
    pub(crate) fn run_ended(&mut self, now: u64, payment: usize, delivery: usize) {
        let Some(mut run) = self.runs_of(payment).by_delivery.remove(&delivery) else {
            return;
        };
        if let Some(started_at) = run.started_at {
            let is_known = self.is_undisturbed_since(started_at, self.causes.plan.quiet_micros)
                && !self.processes[run.worker.client].is_dead();
            run.ended_at = is_known.then_some(now);
            self.runs_of(payment).by_delivery.insert(delivery, run);
        }
    }

    /// Checks that the rejection of `delivery` as paused follows two runs that never ended. Returns the latest end of
    /// that pause.
    pub(crate) fn delivery_paused(&mut self, now: u64, payment: usize, delivery: usize) -> u64 {
        self.count(Count::DeliveryPaused);
        let began = self.runs_of(payment).by_delivery[&delivery].delivered_at;
        let until = self.latest_pause_end(payment, began, |_| u64::MAX);
        if began >= until {
            let what = match until {
                0 => "a job is paused without two runs that never ended".to_owned(),
                _ => format!("a job is still paused after {until} µs"),
            };
            self.object_to_payment(now, Oracle::Pause, payment, &what);
        }
        until
    }

    /// Returns true if a publisher that `began` then may skip the payment, because of a pause within `keep_queued`.
    pub(super) fn is_kept_paused(&self, payment: usize, began: u64) -> bool {
        began < self.latest_pause_end(payment, began, |worker| micros(worker.keep_queued))
    }

    /// Returns the latest end of a pause that a call which `began` then can read, or 0 if there is no such pause.
    /// `limit` returns the longest pause that a worker may cause.
    fn latest_pause_end(&self, payment: usize, began: u64, limit: fn(&Worker) -> u64) -> u64 {
        let plan = &self.causes.plan;
        let runs = || self.publishing.payments[payment].runs.by_delivery.values();
        let ended = runs().filter(|run| run.ended_at.is_some_and(|at| at < began));
        let last_ended = ended.filter_map(|run| run.started_at).max();
        // A process can stop after its engine has recorded the run, and before the worker receives the guard.
        let unfinished = runs().filter(|run| match run.started_at {
            Some(at) => Some(at) > last_ended,
            None => self.processes[run.worker.client].is_frozen(),
        });
        // A hostile network can run each command twice.
        let count = unfinished.clone().count() << u32::from(plan.hostile);
        let Some(pause) = self.pause_after(count as u32, LONGEST_TTLS) else {
            return 0;
        };
        let delayed_until = (plan.quiet_micros + key_lifetime(plan)) * u64::from(!plan.calm);
        let ends = unfinished.filter(|run| limit(&run.worker) > 0).map(|run| {
            let stopped_at = || self.processes[run.worker.client].frozen_since();
            let stored_at = run.started_at.unwrap_or_else(stopped_at).max(delayed_until);
            stored_at + in_flight(plan) + pause.min(limit(&run.worker)) * 102 / 100
        });
        ends.max().unwrap_or(0)
    }

    /// Returns the pause in microseconds after `crashes` in a row, if the first pause lasts `ttls`.
    fn pause_after(&self, crashes: u32, ttls: u64) -> Option<u64> {
        let doublings = crashes.checked_sub(2)?.min(16);
        Some((micros(self.causes.plan.ttl) * ttls) << doublings)
    }
}
