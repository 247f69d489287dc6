//! Checks run-once jobs. A job must not start again after its completion was confirmed, and must not be reported as
//! done unless a client ran it.

use quorlock::Guard;

use crate::judge::marks::Mark;
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// The job of one resource, or of one ticket.
#[derive(Debug, Default)]
pub(crate) struct Job {
    /// True if a client finished the work, even if the client died while recording the completion.
    was_ended: bool,
    /// The client that started the job last, and the start time.
    begun: Option<(usize, u64)>,
    /// The client whose completion a majority confirmed last, and when that client began to complete the job.
    done: Option<(usize, u64)>,
    /// The completions that succeeded after their lease's deadline, each with the time of its return.
    late: Vec<(Completion, u64)>,
    /// The start of the latest completion that `forget` has removed.
    forgotten: Option<u64>,
}

/// A call that records a job as done. Times are in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion {
    client: usize,
    began: u64,
    /// The lease's deadline when the call began, less the clock drift. `None` unless the job is run-once or a firing,
    /// because other jobs do not poll for an unconfirmed record.
    deadline: Option<u64>,
}

impl Completion {
    /// Describes the call that `client` is about to make on `guard`.
    pub(crate) fn begin(now: u64, client: usize, guard: &Guard) -> Self {
        let deadline = now + micros(guard.remaining()) * 995 / 1000;
        Completion {
            client,
            began: now,
            deadline: guard.is_once().then_some(deadline),
        }
    }
}

/// A second run of a completed job.
pub(crate) struct Repeat {
    pub(crate) what: String,
    /// When the completion began. It wrote the mark to a majority, so an earlier data loss cannot explain the repeat.
    pub(crate) since: u64,
}

impl Job {
    /// Records that `client` starts the job. Returns a repeat if the job was already completed.
    pub(crate) fn begin(&mut self, now: u64, client: usize) -> Option<Repeat> {
        self.begun = Some((client, now));
        let (by, since) = self.done?;
        let what = format!("client {client} starts a job that client {by} completed at {since} µs");
        Some(Repeat { what, since })
    }

    /// Like [`Job::begin`], but also returns a repeat if a late completion had returned before `delivered_at`.
    pub(crate) fn begin_delivery(
        &mut self,
        now: u64,
        client: usize,
        delivered_at: u64,
    ) -> Option<Repeat> {
        let repeat = self.begin(now, client);
        let returned = self
            .late
            .iter()
            .filter(|(late, at)| *at < delivered_at && Some(late.began) > self.forgotten);
        let repeats = returned.map(|(late, at)| Repeat {
            what: format!("client {client} starts a job that was recorded by {at} µs"),
            since: late.began,
        });
        repeats.chain(repeat).max_by_key(|repeat| repeat.since)
    }

    /// Records that `completion` has succeeded. Before the lease's deadline, this is [`Job::finish`]. After the deadline,
    /// another client may have acquired the lock before a majority had the record.
    pub(crate) fn complete(&mut self, now: u64, completion: Completion) -> Option<Repeat> {
        if completion.deadline.is_none_or(|deadline| now < deadline) {
            return self.finish((completion.client, completion.began));
        }
        self.late.push((completion, now));
        None
    }

    /// Discards the completion that began at `completed_at`, and any earlier one.
    pub(crate) fn forget(&mut self, completed_at: u64) {
        self.done.take_if(|(_, at)| *at <= completed_at);
        self.forgotten = self.forgotten.max(Some(completed_at));
    }

    /// Records that a majority confirmed the completion that `client` began at `ended`. Returns a repeat if another
    /// client has started the job since then, or had already completed it.
    pub(crate) fn finish(&mut self, (client, ended): (usize, u64)) -> Option<Repeat> {
        if let Some((other, at)) = self.begun.filter(|(_, at)| *at > ended) {
            let what = format!(
                "client {other} started at {at} µs a job that client {client} completed at {ended} µs"
            );
            return Some(Repeat { what, since: ended });
        }
        let (by, at) = self.done.replace((client, ended))?;
        let what = format!("client {client} repeated a job that client {by} completed at {at} µs");
        let since = at.min(ended);
        Some(Repeat { what, since })
    }
}

impl Judge {
    /// Records that `client` starts the job under a lock that it has just acquired.
    pub(crate) fn job_begun(&mut self, now: u64, client: usize, resource: usize) {
        let log = &mut self.resources[resource];
        if let Some(repeat) = log.job.begin(now, client) {
            let name = log.name.clone();
            self.report_repeat(now, Oracle::Once, Mark::Once(&name), &repeat);
        }
    }

    /// Checks an "already done" result that `client` received.
    pub(crate) fn job_reported_done(&mut self, now: u64, client: usize, resource: usize) {
        let log = &self.resources[resource];
        if !log.job.was_ended {
            let what = format!(
                "{}: client {client} got 'done' for a job that never ran",
                log.name
            );
            self.report_violation(now, Oracle::Once, what);
        }
    }

    /// Records that a client is about to complete the job.
    pub(crate) fn job_ending(&mut self, resource: usize) {
        self.resources[resource].job.was_ended = true;
    }

    /// Records that a majority confirmed a completion. `by` has the client and the time at which it began the
    /// completion.
    pub(crate) fn job_done(&mut self, now: u64, by: (usize, u64), resource: usize) {
        let log = &mut self.resources[resource];
        if let Some(repeat) = log.job.finish(by) {
            let name = log.name.clone();
            self.report_repeat(now, Oracle::Once, Mark::Once(&name), &repeat);
        }
    }
}
