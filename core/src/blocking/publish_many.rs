//! The blocking [`Client::publish_many`], which runs each send on a separate thread.

use std::sync::Mutex;
use std::thread;

use crate::blocking::{Client, Guard, Lock, Once};
use crate::config::PublishOptions;
use crate::error::{Error, Result};
use crate::jobs::{BulkPublisher, JobLock, PublishError, PublishResult, Results};
use crate::runtime::{locked, start_and_wait};
use crate::types::Ticket;

/// The number of concurrent sends.
const THREADS: usize = 16;

impl<K> From<Lock<K>> for JobLock {
    fn from(lock: Lock<K>) -> Self {
        lock.inner.into()
    }
}

impl From<Once> for JobLock {
    fn from(once: Once) -> Self {
        once.inner.into()
    }
}

impl Client {
    /// Publishes many jobs, and returns one result for each. See [`crate::Client::publish_many`].
    ///
    /// Each send runs on a separate thread, 16 at a time. Overdue sends, and jobs that have waited for their lock,
    /// do not count toward that limit. A thread cannot be cancelled, so the call returns only after every send has.
    ///
    /// # Errors
    /// Same as [`crate::Client::publish_many`]. Also fails with `InvalidArgument` if you call this blocking method from an
    /// async task.
    pub fn publish_many<D: Send, T: Send, E: From<Error> + Send>(
        &self,
        jobs: impl IntoIterator<Item = (impl Into<JobLock>, D)>,
        options: impl Into<PublishOptions>,
        send: impl Fn(Ticket, D) -> Result<T, E> + Sync,
    ) -> Result<Vec<PublishResult<T, E>>, PublishError<T, E>> {
        let (mut jobs, mut results) = (jobs.into_iter().fuse(), Results::new(options.into()));
        let publisher = match BulkPublisher::new(&self.inner) {
            Ok(publisher) => publisher,
            Err(error) => return results.finish(Err(error)),
        };
        publisher.set_window(THREADS);
        let outcomes = Mutex::new(Vec::new());
        let ended = thread::scope(|scope| {
            loop {
                let progress = start_and_wait(|| publisher.start_next())?;
                if progress.wants_jobs && progress.steps.is_empty() {
                    results.add_batch(&publisher, &mut jobs);
                } else if progress.steps.is_empty() {
                    return Ok::<_, Error>(());
                }
                for (number, guard, data) in results.record(progress) {
                    let (publisher, send, outcomes) = (&publisher, &send, &outcomes);
                    scope.spawn(move || {
                        let sent = Guard::new(guard).send_offered(|ticket| send(ticket, data));
                        locked(outcomes).push((number, sent));
                        publisher.finish(number);
                    });
                }
            }
        });
        for (number, sent) in locked(&outcomes).drain(..) {
            results.record_send(number, sent);
        }
        results.finish(ended)
    }
}
