//! The Limit oracle: jobs never exceed their limit, every job runs, and later jobs do not keep overtaking a job.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use quorlock::Guard;

use crate::counts::Count;
use crate::judge::{Judge, Oracle};

/// A job that is delivered more often than this is starving.
const DELIVERIES_MAX: u32 = 200;

/// Without faults, at most this many jobs may overtake a job. A job overtakes another job if it starts first, although
/// its first delivery came after the other job was requeued.
const OVERTAKES_MAX: u32 = 12;

/// The history of the run's job queue.
#[derive(Default)]
pub(crate) struct QueueLog {
    /// True if nothing fails, and neither the hint nor a turn number is damaged.
    pub(crate) checks_order: bool,
    /// The jobs that have not started, by their number.
    waiting: BTreeMap<u64, WaitingJob>,
    running: Vec<Weak<Guard>>,
}

#[derive(Default)]
struct WaitingJob {
    first_delivered: Option<u64>,
    first_requeued: Option<u64>,
    /// The client in which the job is being processed, and since when.
    worker: Option<(usize, u64)>,
    deliveries: u32,
    overtakes: u32,
}

impl Judge {
    /// Counts a delivery of `job` to a worker.
    pub(crate) fn job_delivered(&mut self, now: u64, job: u64) {
        let log = self.queue.waiting.entry(job).or_default();
        log.first_delivered.get_or_insert(now);
        log.deliveries += 1;
        if log.deliveries > DELIVERIES_MAX {
            let what = format!("job {job} has not run after {DELIVERIES_MAX} deliveries");
            self.report_violation(now, Oracle::Limit, what);
        }
    }

    /// Records that a worker of `client` starts to acquire the lock for `job`.
    pub(crate) fn job_reached_worker(&mut self, now: u64, job: u64, client: usize) {
        self.queue.waiting.entry(job).or_default().worker = Some((client, now));
    }

    /// Records that `job` goes back to the queue with a turn number.
    pub(crate) fn job_requeued(&mut self, now: u64, job: u64) {
        self.count(Count::Requeued);
        let log = self.queue.waiting.entry(job).or_default();
        log.first_requeued.get_or_insert(now);
        log.worker = None;
    }

    /// Checks the limit and the order when `job` starts under `guard`.
    pub(crate) fn job_started(&mut self, now: u64, job: u64, guard: &Arc<Guard>, limit: u32) {
        let queue = &mut self.queue;
        queue.running.push(Arc::downgrade(guard));
        let is_held = |guard: &Weak<Guard>| guard.upgrade().is_some_and(|guard| guard.is_held());
        queue.running.retain(is_held);
        let running = queue.running.len();
        let mut objection = (running > limit as usize)
            .then(|| format!("{running} jobs run concurrently with a limit of {limit}"));
        let arrived = queue
            .waiting
            .remove(&job)
            .and_then(|log| log.first_delivered);
        let workers: Vec<_> = queue
            .waiting
            .values()
            .filter_map(|log| log.worker)
            .collect();
        for (earlier, log) in &mut queue.waiting {
            // A client has one position in the wait queue. A caller behind another caller of its client has none yet.
            let is_ahead = |other: &(usize, u64)| {
                log.worker
                    .is_some_and(|(client, since)| other.0 == client && other.1 < since)
            };
            if workers.iter().any(is_ahead) {
                continue;
            }
            log.overtakes +=
                u32::from(log.first_requeued.is_some() && log.first_requeued < arrived);
            if queue.checks_order && log.overtakes > OVERTAKES_MAX {
                let overtakes = log.overtakes;
                objection.get_or_insert(format!("{overtakes} later jobs overtook job {earlier}"));
            }
        }
        if let Some(what) = objection {
            self.report_violation(now, Oracle::Limit, what);
        }
    }
}
