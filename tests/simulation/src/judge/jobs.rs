//! Jobs that are done once: what was confirmed as done is never begun again, and nothing is said to be
//! done that nobody did.

use crate::judge::marks::Mark;
use crate::judge::{Judge, Oracle};

/// The job of one resource, or of one ticket.
#[derive(Debug, Default)]
pub(crate) struct Job {
    /// Somebody came to the end of it, and said so or died over it.
    was_ended: bool,
    /// Who began it last, and when.
    begun: Option<(usize, u64)>,
    /// The client whose completion a majority confirmed last, and when that client began to complete the job.
    done: Option<(usize, u64)>,
}

/// A second run of a completed job.
pub(crate) struct Repeat {
    pub(crate) what: String,
    /// When the completion began. It wrote the mark to a majority, so an earlier data loss cannot explain the repeat.
    pub(crate) since: u64,
}

impl Job {
    /// `client` begins it: an objection where it was done before.
    pub(crate) fn begin(&mut self, now: u64, client: usize) -> Option<Repeat> {
        self.begun = Some((client, now));
        let (by, since) = self.done?;
        let what = format!("client {client} begins what client {by} had done at {since} µs");
        Some(Repeat { what, since })
    }

    /// Discards the completion that began at `completed_at`, and any earlier one.
    pub(crate) fn forget(&mut self, completed_at: u64) {
        self.done.take_if(|(_, at)| *at <= completed_at);
    }

    /// `client`, which said at `ended` that it has done it, hears that a majority knows: an objection where another
    /// has begun it since or had done it.
    pub(crate) fn finish(&mut self, (client, ended): (usize, u64)) -> Option<Repeat> {
        if let Some((other, at)) = self.begun.filter(|(_, at)| *at > ended) {
            let what = format!(
                "client {other} began at {at} µs what client {client} had done at {ended} µs"
            );
            return Some(Repeat { what, since: ended });
        }
        let (by, at) = self.done.replace((client, ended))?;
        let what = format!("client {client} has done what client {by} had done at {at} µs");
        let since = at.min(ended);
        Some(Repeat { what, since })
    }
}

impl Judge {
    /// `client` begins the job, under a lock that it was just given.
    pub(crate) fn job_begun(&mut self, now: u64, client: usize, resource: usize) {
        let log = &mut self.resources[resource];
        if let Some(repeat) = log.job.begin(now, client) {
            let name = log.name.clone();
            self.object_to_repeat(now, Oracle::Once, Mark::Once(&name), &repeat);
        }
    }

    /// `client` is told that the job is done.
    pub(crate) fn job_told_done(&mut self, now: u64, client: usize, resource: usize) {
        let log = &self.resources[resource];
        if !log.job.was_ended {
            let what = format!("{}: client {client} hears it is done, by nobody", log.name);
            self.object(now, Oracle::Once, what);
        }
    }

    /// Somebody is about to say that the job is done.
    pub(crate) fn job_ending(&mut self, resource: usize) {
        self.resources[resource].job.was_ended = true;
    }

    /// `client`, which said at `ended` that it has done the job, hears that a majority knows.
    pub(crate) fn job_done(&mut self, now: u64, by: (usize, u64), resource: usize) {
        let log = &mut self.resources[resource];
        if let Some(repeat) = log.job.finish(by) {
            let name = log.name.clone();
            self.object_to_repeat(now, Oracle::Once, Mark::Once(&name), &repeat);
        }
    }
}
