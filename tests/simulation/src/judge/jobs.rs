//! Jobs that are done once: what was confirmed as done is never begun again, and nothing is said to be
//! done that nobody did.

use crate::judge::{Judge, Oracle};

/// The job of one resource, or of one ticket.
#[derive(Debug, Default)]
pub(crate) struct Job {
    /// Somebody came to the end of it, and said so or died over it.
    was_ended: bool,
    /// Who began it last, and when.
    begun: Option<(usize, u64)>,
    /// Who was told that a majority knows, and when.
    done: Option<(usize, u64)>,
}

impl Job {
    /// `client` begins it: an objection where it was done before.
    pub(crate) fn begin(&mut self, now: u64, client: usize) -> Option<String> {
        self.begun = Some((client, now));
        let (by, at) = self.done?;
        Some(format!(
            "client {client} begins what client {by} had done at {at} µs"
        ))
    }

    /// `client`, which said at `ended` that it has done it, hears that a majority knows: an objection where another
    /// has begun it since or had done it.
    pub(crate) fn finish(&mut self, now: u64, (client, ended): (usize, u64)) -> Option<String> {
        if let Some((other, at)) = self.begun.filter(|(_, at)| *at > ended) {
            return Some(format!(
                "client {other} began at {at} µs what client {client} had done at {ended} µs"
            ));
        }
        let (by, at) = self.done.replace((client, now))?;
        Some(format!(
            "client {client} has done what client {by} had done at {at} µs"
        ))
    }
}

impl Judge {
    /// `client` begins the job, under a lock that it was just given.
    pub(crate) fn job_begun(&mut self, now: u64, client: usize, resource: usize) {
        let log = &mut self.resources[resource];
        if let Some(what) = log.job.begin(now, client) {
            let what = format!("{}: {what}", log.name);
            self.object_to_repeat(now, Oracle::Once, what);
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
        if let Some(what) = log.job.finish(now, by) {
            let what = format!("{}: {what}", log.name);
            self.object_to_repeat(now, Oracle::Once, what);
        }
    }
}
