//! Exposes the engine's `BulkPublisher` to JavaScript.

use napi::Env;
use napi_derive::napi;
use quorlock::{
    AcquireOptions, BulkPublisher, Client, JobLock, PublishOptions, Result, span_from_ms,
};

use crate::answer::Answer;
use crate::link::Link;
use crate::options::{NativeTicketOptions, publish_options};

/// One job of a bulk call. It has a run-once lock if `retention_ms` is set, and a mutex otherwise.
#[napi(object, object_to_js = false)]
pub struct NativeJob {
    pub index: u32,
    pub name: String,
    pub retention_ms: Option<f64>,
    pub ttl_ms: Option<f64>,
    pub delay_ms: Option<f64>,
}

/// One bulk call. It is closed when it is garbage-collected.
#[napi]
pub struct NativeBulkPublisher {
    publisher: BulkPublisher,
    client: Client,
    link: Link,
    acquire: AcquireOptions,
}

impl NativeBulkPublisher {
    pub(crate) fn new(client: &Client, link: &Link, acquire: AcquireOptions) -> Result<Self> {
        Ok(NativeBulkPublisher {
            publisher: BulkPublisher::new(client)?,
            client: client.clone(),
            link: link.clone(),
            acquire,
        })
    }

    fn convert(&self, job: NativeJob) -> Result<(JobLock, PublishOptions)> {
        let lock = match job.retention_ms {
            Some(ms) => {
                let retention = span_from_ms("once.retention_ms", ms)?;
                self.client.once(job.name, retention).into()
            }
            None => self.client.mutex(job.name).into(),
        };
        let ticket = NativeTicketOptions {
            ttl_ms: job.ttl_ms,
            delay_ms: job.delay_ms,
        };
        let options = publish_options(ticket, None)?;
        Ok((lock, options.acquire(self.acquire.clone())))
    }
}

#[napi]
impl NativeBulkPublisher {
    /// Adds a batch of jobs. An empty batch means that there are no more jobs.
    #[napi]
    pub fn add(&self, jobs: Vec<NativeJob>) {
        let jobs = jobs.into_iter().map(|job| (job.index, self.convert(job)));
        self.publisher.add(jobs);
    }

    /// Waits for progress. The result is a flat array: whether to add jobs, and then (index, kind, value) triples.
    #[napi]
    pub fn next(&self, env: Env, id: i64) {
        let pending = self.publisher.start_next();
        self.link.begin(&env, id, pending, Answer::Progress);
    }

    /// Records that the send of the job `index` has succeeded or failed.
    #[napi]
    pub fn finish(&self, index: u32) {
        self.publisher.finish(index);
    }

    /// Cancels the jobs that JavaScript has not received yet, and releases their locks.
    #[napi]
    pub fn close(&self) {
        self.publisher.close();
    }
}
