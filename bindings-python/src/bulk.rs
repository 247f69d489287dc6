//! The compiled part of `publish_many`.

use pyo3::prelude::*;
use quorlock::{AcquireOptions, BulkPublisher, Client, Error, JobLock, PublishOptions, Result};

use crate::arguments::publish_options;
use crate::call::NativeCall;
use crate::lock::NativeLock;
use crate::once::NativeOnce;

type Argument<'py> = Option<Bound<'py, PyAny>>;

/// The tuple `(index, native lock, ticket_ttl, delay, expires)`.
type Job<'py> = (
    u32,
    Bound<'py, PyAny>,
    Argument<'py>,
    Argument<'py>,
    Argument<'py>,
);

/// One bulk call. Any thread may use it.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeBulkPublisher {
    publisher: BulkPublisher,
    acquire: AcquireOptions,
}

impl NativeBulkPublisher {
    pub(crate) fn new(client: &Client, acquire: AcquireOptions) -> Result<Self> {
        let publisher = BulkPublisher::new(client)?;
        Ok(NativeBulkPublisher { publisher, acquire })
    }

    fn convert(&self, job: &Job<'_>) -> Result<(JobLock, PublishOptions)> {
        let (_, lock, ticket_ttl, delay, expires) = job;
        let lock = match (lock.cast::<NativeOnce>(), lock.cast::<NativeLock>()) {
            (Ok(native), _) => native.get().once.clone().into(),
            (_, Ok(native)) => native.get().lock.clone().into(),
            _ => return Err(Error::invalid("lock", "must be a run-once lock or a mutex")),
        };
        let options = publish_options(ticket_ttl.as_ref(), delay.as_ref(), expires.as_ref())?;
        Ok((lock, options.acquire(self.acquire.clone())))
    }
}

#[pymethods]
impl NativeBulkPublisher {
    /// Adds a batch of jobs. An empty batch means that there are no more jobs.
    fn add(&self, jobs: Vec<Job<'_>>) {
        let jobs = jobs.iter().map(|job| (job.0, self.convert(job)));
        self.publisher.add(jobs);
    }

    /// The result is the tuple `(whether to add jobs, [(index, kind, value), ...])`.
    fn next(&self) -> NativeCall {
        NativeCall::new(self.publisher.start_next())
    }

    /// Records that the send of the job `index` has succeeded or failed.
    fn finish(&self, index: u32) {
        self.publisher.finish(index);
    }

    /// Limits how many locks the call holds for unsent jobs.
    fn set_window(&self, size: usize) {
        self.publisher.set_window(size);
    }

    /// Cancels the jobs that Python has not received yet, and releases their locks.
    fn close(&self) {
        self.publisher.close();
    }
}
