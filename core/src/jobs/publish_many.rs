//! [`Client::publish_many`], which connects an iterator of jobs and a function that sends them to a [`BulkPublisher`].

use std::collections::BTreeMap;
use std::fmt;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::client::Client;
use crate::config::PublishOptions;
use crate::error::{Error, Result};
use crate::guard::Guard;
use crate::jobs::bulk::{BulkPublisher, Progress, Step};
use crate::jobs::publish::JobLock;
use crate::types::Ticket;

/// The result of one job in [`Client::publish_many`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublishResult<T, E> {
    /// The job was sent, and `send` returned this value.
    Published(T),
    /// The lock is held, usually because the job is already queued or running.
    Held,
    /// The run-once job is done.
    Done,
    /// The job may not be queued. Publish it again later.
    Failed(E),
}

/// The error of [`Client::publish_many`] if a job may not be queued. It has the results of all jobs.
///
/// `?` converts it into a boxed error, or into Quorlock's [`Error`] if `E` is that type. For your own error type, use
/// [`PublishError::into_error`].
pub struct PublishError<T, E> {
    results: Vec<PublishResult<T, E>>,
    /// The error that has ended the call early. If it is `None`, a job has failed.
    interruption: Option<E>,
}

impl<T, E> PublishError<T, E> {
    /// Returns one result for each job, in the order of the jobs. If the client was closed during the call, the jobs
    /// that the call had not read yet have no result.
    pub fn results(&self) -> &[PublishResult<T, E>] {
        &self.results
    }

    /// Returns [`PublishError::results`] by value.
    pub fn into_results(self) -> Vec<PublishResult<T, E>> {
        self.results
    }

    /// Returns the error that has ended the call early, or otherwise the error of the first failed job.
    pub fn error(&self) -> &E {
        let first = self.interruption.as_ref().or(self.failures().next());
        first.expect("the call or a job has failed")
    }

    /// Returns [`PublishError::error`] by value.
    pub fn into_error(self) -> E {
        let first = self.results.into_iter().find_map(|result| match result {
            PublishResult::Failed(error) => Some(error),
            _ => None,
        });
        let first = self.interruption.or(first);
        first.expect("the call or a job has failed")
    }

    fn failures(&self) -> impl Iterator<Item = &E> {
        self.results.iter().filter_map(|result| match result {
            PublishResult::Failed(error) => Some(error),
            _ => None,
        })
    }

    fn summary(&self) -> String {
        let (failed, total) = (self.failures().count(), self.results.len());
        match self.interruption {
            Some(_) => "Publishing has stopped early, so publish the jobs again".to_owned(),
            None => format!("{failed} of {total} jobs may not be queued, so publish them again"),
        }
    }
}

impl<T, E: fmt::Display> fmt::Display for PublishError<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. First error: {}", self.summary(), self.error())
    }
}

// The results are omitted, because they can be many, and can contain tickets.
impl<T, E: fmt::Debug> fmt::Debug for PublishError<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublishError")
            .field("jobs", &self.results.len())
            .field("failed", &self.failures().count())
            .field("error", self.error())
            .finish_non_exhaustive()
    }
}

// A `source` would require that `E` implements this trait, which boxed errors do not.
impl<T, E: fmt::Debug + fmt::Display> std::error::Error for PublishError<T, E> {}

impl<T> From<PublishError<T, Error>> for Error {
    fn from(error: PublishError<T, Error>) -> Self {
        let summary = error.summary();
        error.into_error().with_advice(&summary)
    }
}

impl Client {
    /// Publishes many jobs, each like [`Once::publish`](crate::Once::publish) or
    /// [`Lock::publish`](crate::Lock::publish). Returns one result for each job, in the order of `jobs`.
    ///
    /// Each job is a lock and the data that `send` receives with its ticket. The call reads `jobs` in batches of 2,000,
    /// and drops the duplicates of a batch in two round trips. It sends up to 256 of the other jobs concurrently, in
    /// any order, and fewer if `send` cannot finish that many within the lock's TTL. A job that fails does not affect
    /// the others. A send that waits behind other slow sends keeps its lock. A send that hangs for the lock's TTL fails
    /// with `Timeout`, and its future is dropped when the call returns.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    /// # runtime.block_on(async {
    /// # use std::time::Duration;
    /// use quorlock::{Client, Error, PublishResult};
    ///
    /// let client = Client::connect(["memory://publish-many-doc"])?;
    /// let week = Duration::from_secs(7 * 24 * 60 * 60);
    /// let jobs = |ids: [u32; 2]| ids.map(|id| (client.once(format!("payment:{id}"), week), id));
    /// // Send `ticket.encode()` and the ID to your broker here.
    /// let send = |ticket, id| async move { Ok::<_, Error>(id) };
    /// client.publish_many(jobs([1, 2]), (), send).await?;
    /// let results = client.publish_many(jobs([2, 3]), (), send).await?;
    /// assert!(matches!(results[..], [PublishResult::Held, PublishResult::Published(3)]));
    /// # Ok::<(), quorlock::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// A [`PublishError`] with all results if any job has failed. The call tries every job first, unless the client is closed.
    pub async fn publish_many<D, T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        // Naming the iterator lets the compiler prove that the future is `Send` if a closure in `jobs` borrows.
        jobs: impl IntoIterator<IntoIter = impl Iterator<Item = (impl Into<JobLock>, D)>>,
        options: impl Into<PublishOptions>,
        send: impl FnMut(Ticket, D) -> F,
    ) -> Result<Vec<PublishResult<T, E>>, PublishError<T, E>> {
        let mut results = Results::new(options.into());
        let ended = self
            .send_all(jobs.into_iter().fuse(), &mut results, send)
            .await;
        results.finish(ended)
    }

    async fn send_all<D, T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        mut jobs: impl Iterator<Item = (impl Into<JobLock>, D)>,
        results: &mut Results<D, T, E>,
        mut send: impl FnMut(Ticket, D) -> F,
    ) -> Result<()> {
        let publisher = BulkPublisher::new(self)?;
        let mut sends = FuturesUnordered::new();
        loop {
            let mut next = publisher.start_next();
            let progress = loop {
                tokio::select! {
                    biased;
                    Some((number, sent)) = sends.next() => {
                        results.record_send(number, sent);
                        publisher.finish(number);
                    }
                    progress = &mut next => break progress?,
                }
            };
            if progress.wants_jobs && progress.steps.is_empty() {
                results.add_batch(&publisher, &mut jobs);
            } else if progress.steps.is_empty() {
                return Ok(());
            }
            for (number, guard, data) in results.record(progress) {
                let sending = send(guard.require_offered_ticket()?, data);
                sends.push(async move {
                    let sent = sending.await;
                    // The engine reports a failed confirmation. The job is sent, so that is not its result.
                    let _ = guard.start_end_offer(sent.is_ok()).await;
                    (number, sent)
                });
            }
        }
    }
}

/// The data and results of the jobs of one call.
pub(crate) struct Results<D, T, E> {
    options: PublishOptions,
    /// The data of the jobs that have had no step yet.
    data: BTreeMap<u32, D>,
    results: Vec<Option<PublishResult<T, E>>>,
}

impl<D, T, E: From<Error>> Results<D, T, E> {
    pub(crate) fn new(options: PublishOptions) -> Self {
        Results {
            options,
            data: BTreeMap::new(),
            results: Vec::new(),
        }
    }

    /// Passes the next batch of `jobs` to `publisher`.
    pub(crate) fn add_batch(
        &mut self,
        publisher: &BulkPublisher,
        jobs: &mut impl Iterator<Item = (impl Into<JobLock>, D)>,
    ) {
        publisher.add(jobs.take(BulkPublisher::BATCH).map(|(lock, data)| {
            let number = self.results.len() as u32;
            self.results.push(None);
            self.data.insert(number, data);
            (number, Ok((lock.into(), self.options.clone())))
        }));
    }

    /// Records the results in `progress`, and returns the jobs to send.
    pub(crate) fn record(&mut self, progress: Progress) -> Vec<(u32, Guard, D)> {
        let mut sends = Vec::new();
        for (number, step) in progress.steps {
            let data = self.data.remove(&number);
            match step {
                Step::Send(guard) => sends.extend(data.map(|data| (number, guard, data))),
                Step::Finished => {}
                Step::Held => self.set(number, PublishResult::Held),
                Step::Done => self.set(number, PublishResult::Done),
                Step::Failed(error) => self.set(number, PublishResult::Failed((*error).into())),
            }
        }
        sends
    }

    /// Records the result of a send. It replaces a timeout, because it is more exact.
    pub(crate) fn record_send(&mut self, number: u32, sent: Result<T, E>) {
        let result = sent.map_or_else(PublishResult::Failed, PublishResult::Published);
        self.results[number as usize] = Some(result);
    }

    fn set(&mut self, number: u32, result: PublishResult<T, E>) {
        self.results[number as usize].get_or_insert(result);
    }

    /// Returns the result of a call that has `ended` in this way. After an error, the unfinished jobs fail with it.
    pub(crate) fn finish(
        self,
        ended: Result<()>,
    ) -> Result<Vec<PublishResult<T, E>>, PublishError<T, E>> {
        let unfinished = || {
            ended
                .clone()
                .err()
                .map(|error| PublishResult::Failed(error.into()))
        };
        let results = self
            .results
            .into_iter()
            .filter_map(|result| result.or_else(unfinished));
        let error = PublishError {
            results: results.collect(),
            interruption: ended.err().map(E::from),
        };
        match error.interruption.is_some() || error.failures().next().is_some() {
            true => Err(error),
            false => Ok(error.results),
        }
    }
}
