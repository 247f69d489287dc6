//! Publishes a job with a lock: acquires the lock, lets the caller send its ticket, and then confirms the job.
//!
//! The lock gets the ticket's long TTL only after the broker has the job. A publisher that dies at any point therefore
//! leaves either a job, or a lock that expires soon and that other publishers wait for.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tokio::time::Instant;

use crate::acquire::{LockRequest, acquire_for_publishing};
use crate::config::{LeaseOptions, PublishOptions, retention_ms};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::guard::Guard;
use crate::jobs::once::{Once, granted_too_late, is_done};
use crate::locks::Lock;
use crate::quorum::{Duplicate, Expiries, JobState, read_expiries};
use crate::runtime::{CallStyle, Pending, forked_error};
use crate::types::{InjectedBug, Mode, Ticket, TicketId, reject_missing_id};

impl<K> Lock<K> {
    /// Acquires the lock, and passes it to a job that `send` delivers to a broker. Returns the result of `send`, or
    /// `None` without calling `send` if the lock is held, for example by a queued or running job.
    ///
    /// `send` must store the ticket in the job, and return only after the broker has the job. The worker passes the
    /// ticket to [`Client::adopt`](crate::Client::adopt). If `send` fails or the future is dropped, the lock is released.
    ///
    /// If another publisher is still sending, this call waits for the outcome, and publishes if that send fails or its
    /// process dies. To also reject work that is already done, use [`Once::publish`].
    ///
    /// The ticket is valid for 10 minutes by default. If it expires in the queue, the next ticket lasts twice as long.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    /// # runtime.block_on(async {
    /// # use std::time::Duration;
    /// use quorlock::{Client, Error, PublishOptions, Ticket};
    ///
    /// let client = Client::connect(["memory://publish-doc"])?;
    /// let mut queue = Vec::new();
    /// for _ in 0..2 {
    ///     let options = PublishOptions::new().ticket_ttl(Duration::from_secs(600));
    ///     let send = async |ticket: Ticket| Ok::<_, Error>(queue.push(ticket.encode()));
    ///     client.mutex("charge-invoice:42").publish(options, send).await?;
    /// }
    /// assert_eq!(queue.len(), 1);
    /// # Ok::<(), quorlock::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// * The error of `send`.
    /// * `Timeout` if another publisher has not sent its job within the `wait` option, or `Contended` if that option is
    ///   zero. The job may not be queued, so publish it again later.
    /// * `Config` if the lock's key contains your application's data.
    /// * The errors of [`Lock::try_acquire`].
    ///
    /// After `send` has succeeded, the call does not fail. If too few nodes then extend the lock, the client emits a
    /// `failed` event, possibly after the call has returned, and the worker may have to acquire the lock again with `relock`.
    pub async fn publish<T, E: From<Error>>(
        &self,
        options: impl Into<PublishOptions>,
        send: impl AsyncFnOnce(Ticket) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        send_if_acquired(self.start_publish(options.into()), send).await
    }

    /// Acquires the lock like [`Lock::publish`], and returns a guard that has offered its ticket. After sending
    /// [`Guard::offered_ticket`], call [`Guard::start_confirm_sent`], or abandon the guard if the send failed.
    #[doc(hidden)]
    pub fn start_publish(&self, options: PublishOptions) -> Pending<Option<Guard>> {
        start_publish(self, None, options)
    }
}

impl Once {
    /// Passes the job to a worker, like [`Lock::publish`]. Returns `None` without calling `send` if the job is already
    /// queued, running or done. If other work holds the mutex of the same name, the call waits for up to `wait`.
    ///
    /// The worker's completion records the job as done. The job is then neither published nor run again during its
    /// retention, even if a ticket expired and a second job was published. If the worker abandons its guard, the job
    /// can be published again.
    ///
    /// The ticket is valid for 10 minutes by default. If it expires in the queue, the next ticket lasts twice as long,
    /// and the first job that reaches a worker with `relock` takes the lock from the queued one. The lock is not renewed
    /// during `send`, so a send that hangs blocks other publishers for only one TTL.
    ///
    /// # Errors
    /// Same as [`Lock::publish`].
    pub async fn publish<T, E: From<Error>>(
        &self,
        options: impl Into<PublishOptions>,
        send: impl AsyncFnOnce(Ticket) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        send_if_acquired(self.start_publish(options.into()), send).await
    }

    /// Acquires the job's lock like [`Lock::start_publish`], unless the job is done.
    #[doc(hidden)]
    pub fn start_publish(&self, options: PublishOptions) -> Pending<Option<Guard>> {
        start_publish(&self.mutex, Some(self.retention()), options)
    }
}

impl Guard {
    /// Passes this lock to a job that `send` delivers to a broker, and returns the result of `send`. The guard no
    /// longer holds the lock afterwards. If `send` fails or the future is dropped, the lock is released.
    ///
    /// A worker uses this to retry its job, or to pass the lock to a following job. The previous ticket stays usable
    /// until `send` has succeeded, so a redelivery can still run its job. A run-once lock has only one completion, so
    /// its previous ticket stays usable until a job completes, which makes all others skip.
    ///
    /// The ticket is valid for 10 minutes by default. If a worker's ticket expires in the queue, the next worker's
    /// ticket lasts twice as long. With a run-once lock, an explicit TTL grows in the same way.
    ///
    /// For a new job, prefer [`Lock::publish`]. Other publishers cannot tell that this guard is publishing, so they
    /// report a duplicate even if `send` fails later.
    ///
    /// # Errors
    /// * The error of `send`.
    /// * `InvalidArgument` if the ticket's TTL is out of range, or if the lock was re-entered or belongs to a schedule.
    ///   The guard then still holds the lock.
    /// * The errors of [`Guard::check`].
    pub async fn publish<T, E: From<Error>>(
        &self,
        options: impl Into<PublishOptions>,
        send: impl AsyncFnOnce(Ticket) -> Result<T, E>,
    ) -> Result<T, E> {
        self.offer_ticket(&options.into())?;
        self.send_offered(send).await
    }

    /// Returns the ticket for a job, and gives up the use of the lock. Does no I/O. Continue as after
    /// [`Lock::start_publish`].
    #[doc(hidden)]
    pub fn offer_ticket(&self, options: &PublishOptions) -> Result<Ticket> {
        self.offer_after(options, None)
    }

    /// Offers a ticket whose TTL depends on the `expiries` of earlier tickets.
    fn offer_after(&self, options: &PublishOptions, expiries: Option<Expiries>) -> Result<Ticket> {
        if self.is_stale() {
            return Err(forked_error());
        }
        // Read the ID before the check. If the check passes, the ID was still this guard's.
        let holder_id = self.lease().holder_id();
        self.check_for("publish")?;
        let offered = self.lease().offer(holder_id, options, expiries);
        offered.map_err(|error| self.lease().annotate("publish", error))
    }

    /// Returns the ticket that this guard has offered.
    #[doc(hidden)]
    pub fn offered_ticket(&self) -> Option<Ticket> {
        self.require_offered_ticket().ok()
    }

    /// Returns the time until the lock of the offered ticket expires, unless it is renewed or confirmed.
    #[doc(hidden)]
    pub fn time_to_send(&self) -> Duration {
        match self.is_stale() {
            true => Duration::ZERO,
            false => self.lease().time_to_send(),
        }
    }

    /// Records that the broker has the job with the offered ticket. Finishes even if the result is dropped.
    ///
    /// An error means that the job's lock may expire early. The job is sent, so report that only as a warning.
    #[doc(hidden)]
    pub fn start_confirm_sent(&self) -> Pending<()> {
        match self.require_offered_ticket() {
            Ok(ticket) => self.lease().confirm_sent(ticket),
            Err(error) => Pending::ready(Err(error)),
        }
    }

    pub(crate) fn require_offered_ticket(&self) -> Result<Ticket> {
        if self.is_stale() {
            return Err(forked_error());
        }
        let ticket = self.lease().offered_ticket();
        ticket.ok_or_else(|| Error::invalid("guard", "has not offered a ticket"))
    }

    /// Confirms the job if it was sent, and releases the lock otherwise.
    pub(crate) fn start_end_offer(&self, is_sent: bool) -> Pending<()> {
        match is_sent {
            true => self.start_confirm_sent(),
            false => self.start_abandon(),
        }
    }

    async fn send_offered<T, E: From<Error>>(
        &self,
        send: impl AsyncFnOnce(Ticket) -> Result<T, E>,
    ) -> Result<T, E> {
        let ticket = self.require_offered_ticket()?;
        // The guard may outlive this future. Abandoning has no effect after the confirmation.
        let _unsent = AbandonOnDrop(self);
        if self
            .lease()
            .context
            .nodes
            .env
            .bugs
            .has(InjectedBug::ConfirmBeforeSend)
        {
            let _ = self.start_confirm_sent().await;
            return send(ticket).await;
        }
        let sent = send(ticket).await;
        // The engine reports a failed confirmation. The job is sent, so the caller must not treat it as an error.
        let _ = self.start_end_offer(sent.is_ok()).await;
        sent
    }
}

struct AbandonOnDrop<'a>(&'a Guard);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

async fn send_if_acquired<T, E: From<Error>>(
    acquiring: Pending<Option<Guard>>,
    send: impl AsyncFnOnce(Ticket) -> Result<T, E>,
) -> Result<Option<T>, E> {
    match acquiring.await? {
        Some(guard) => guard.send_offered(send).await.map(Some),
        None => Ok(None),
    }
}

/// A job whose lock and options are valid.
#[derive(Clone)]
pub(super) struct Publication {
    pub(super) request: LockRequest,
    pub(super) lease: LeaseOptions,
    options: PublishOptions,
}

/// The lock of a job in [`Client::publish_many`](crate::Client::publish_many). Any [`Lock`] and [`Once`] converts into it.
#[derive(Debug, Clone)]
pub struct JobLock {
    pub(super) lock: Lock,
    retention: Option<Duration>,
}

impl<K> From<Lock<K>> for JobLock {
    fn from(lock: Lock<K>) -> Self {
        JobLock {
            lock: lock.into_any(),
            retention: None,
        }
    }
}

impl From<Once> for JobLock {
    fn from(once: Once) -> Self {
        JobLock {
            retention: Some(once.retention()),
            lock: once.mutex.into_any(),
        }
    }
}

impl JobLock {
    pub(super) fn validate(&self, options: PublishOptions) -> Result<Publication> {
        validate(&self.lock, self.retention, options)
    }
}

/// Rejects an invalid name or option before any I/O. A run-once job has a `retention`.
fn validate<K>(
    lock: &Lock<K>,
    retention: Option<Duration>,
    options: PublishOptions,
) -> Result<Publication> {
    let (request, mut lease) = lock.request(options.acquire.clone())?;
    if retention.is_some() {
        reject_missing_id("name", lock.name())?;
    }
    lease.once_retention_ms = retention.map(retention_ms).transpose()?;
    options.resolve_ticket_ttl(lock.client.settings(), (&lease, lease.ttl), 0)?;
    Ok(Publication {
        request,
        lease,
        options,
    })
}

fn start_publish<K>(
    lock: &Lock<K>,
    retention: Option<Duration>,
    options: PublishOptions,
) -> Pending<Option<Guard>> {
    let (call, job) = (
        ("publish", Some(lock.name())),
        validate(lock, retention, options),
    );
    lock.client.start_call(call, job, |engine, job| {
        let (calls, ttl) = (Arc::clone(&engine.calls), job.lease.ttl);
        let offering = async move { Ok(acquire_and_offer(&engine, job, || 0).await?.ok()) };
        calls.run_eager((CallStyle::Start, ttl), Box::pin(offering))
    })
}

/// Returns a guard that has offered its ticket, unless the job is a duplicate. Calls `on_wait` before it waits for
/// the lock. `on_wait` returns how many other jobs of the caller are waiting.
pub(super) async fn acquire_and_offer(
    engine: &Arc<Engine>,
    job: Publication,
    on_wait: impl FnOnce() -> u32,
) -> Result<Result<Guard, Duplicate>> {
    let keys = job.request.keys.clone();
    let skip = |duplicate| {
        engine.events.job_skipped(duplicate);
        Err(duplicate)
    };
    let acquiring = acquire_for_publishing(Arc::clone(engine), job.request, job.lease, on_wait);
    let (share, state) = match acquiring.await? {
        Ok(acquired) => acquired,
        Err(duplicate) => return Ok(skip(duplicate)),
    };
    // From here on, dropping the guard releases the lock without recording the job.
    let guard = Guard::new(engine, share);
    let state = match state {
        _ if guard.lease().mode() == Some(Mode::Read) => JobState::Due(None),
        Some(state) => state,
        None if job.lease.once_retention_ms.is_none() => {
            let (nodes, keys) = (engine.membership.current(), &guard.lease().held.keys);
            match Box::pin(read_expiries(&nodes, keys)).await {
                // Only the run-once job of the same name is paused.
                JobState::Paused => JobState::Due(None),
                state => state,
            }
        }
        None => Box::pin(read_job_state(engine, &guard)).await?,
    };
    let expiries = match state {
        JobState::Due(expiries) => expiries,
        JobState::Done => return guard.start_abandon().await.map(|()| skip(Duplicate::Done)),
        JobState::Paused => {
            engine.events.job_paused(&keys);
            return guard.start_abandon().await.map(|()| skip(Duplicate::Held));
        }
    };
    if !guard.is_held() {
        engine.calls.check_open()?;
        return Err(granted_too_late(engine, &keys, "publish"));
    }
    guard.offer_after(&job.options, expiries)?;
    Ok(Ok(guard))
}

/// Reads the state of the run-once job of `guard`, if too few nodes have reported it together with their grants.
async fn read_job_state(engine: &Engine, guard: &Guard) -> Result<JobState> {
    let (nodes, keys) = (engine.membership.current(), &guard.lease().held.keys);
    let (mark, call) = (TicketId::once(), ("publish", Instant::now()));
    let checking = is_done(engine, keys, &mark, Some(guard), call);
    let (state, is_done) = join(read_expiries(&nodes, keys), checking).await;
    match is_done? {
        Some(false) => Ok(state),
        Some(true) => Ok(JobState::Done),
        None => Err(granted_too_late(engine, keys, "publish")),
    }
}
