//! A job that is done once: the lock, and a mark that a majority keeps.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::acquire::{MAJORITY_REJECTED, acquire};
use crate::config::{AcquireOptions, LeaseOptions, retention_ms};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, NodeOutcome, Result};
use crate::guard::{DONE_POLL_INTERVAL, Guard};
use crate::locks::lock::{Mutex, while_held};
use crate::quorum::{DoneCheckFailure, is_job_done, retry_on_slow_nodes};
use crate::runtime::Pending;
use crate::types::{InjectedBug, Keys};

/// A job that is to be done once, whoever comes to do it: within the retention no other process that
/// uses the same nodes and name begins it again.
///
/// It is done under the mutex of its name. Releasing the guard says that it is done; abandoning or
/// dropping it, losing it and dying do not, and the next one who comes begins it anew. The nodes
/// remember for the retention, counted from the release; a majority of them decides, so a minority
/// may forget.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// # use std::time::Duration;
/// let client = quorlock::Client::connect(["memory://once-doc"])?;
/// let report = client.once("report:2026-11-24", Duration::from_secs(24 * 60 * 60));
/// for _ in 0..2 {
///     match report.begin(()).await? {
///         Some(guard) => {
///             // … the work, with guard.check() before each step …
///             guard.release().await?;
///         }
///         None => println!("already done"),
///     }
/// }
/// assert!(report.is_done().await?);
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
///
/// What a lock cannot promise a job cannot either: one that goes on after its lease is lost may be
/// done twice. Hand the guard's fencing token to what the job writes to.
#[derive(Clone)]
pub struct Once {
    mutex: Mutex,
    retention: Duration,
}

impl Once {
    pub(crate) fn new(mutex: Mutex, retention: Duration) -> Self {
        Once { mutex, retention }
    }

    /// The job's name, which is its resource's.
    pub fn name(&self) -> &str {
        self.mutex.name()
    }

    /// How long the nodes remember that it is done.
    pub fn retention(&self) -> Duration {
        self.retention
    }

    /// Begins the job: a guard where it is to be done here, `None` where it is done already.
    ///
    /// Somebody else who is at it is waited for. [`Guard::release`] says that the job is done, and
    /// [`Guard::complete`] makes sure of it;
    /// [`Guard::abandon`], or dropping the guard, gives it to somebody else. The guard cannot be
    /// handed over. Cancelled at any point, it leaves nothing behind.
    ///
    /// # Errors
    /// `Timeout` where somebody else is at it for all the wait (`Contended` where the wait is zero),
    /// `QuorumUnavailable` where too few nodes answered all that time, `InvalidArgument`, `Config`, `Closed`.
    pub async fn begin(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        self.start_begin(options.into()).await
    }

    /// Runs `work` unless the job is done already: then, `None`. Where `work` fails, or the lock is
    /// lost, the job is not done and somebody else may begin it. If the lock is lost meanwhile,
    /// `work` is dropped.
    ///
    /// # Errors
    /// Those of `work` and of [`Once::begin`]; `LeaseLost` where the lock was lost, and where too few
    /// nodes could be told that the job is done `QuorumUnavailable`: it may be done again.
    pub async fn run<T, E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl AsyncFnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let Some(guard) = self.begin(options).await? else {
            return Ok(None);
        };
        let done = while_held(&guard, "run", work).await??;
        guard.complete().await?;
        Ok(Some(done))
    }

    /// True where the job is done. It may be begun by somebody between the answer and what is done
    /// with it: only [`Once::begin`] excludes that.
    ///
    /// # Errors
    /// `QuorumUnavailable`, `InvalidArgument`, `Config`, `Closed`.
    pub async fn is_done(&self) -> Result<bool> {
        self.start_is_done().await
    }

    /// Begins [`Once::begin`]: the same, to be waited for, awaited or delivered.
    pub fn start_begin(&self, options: AcquireOptions) -> Pending<Option<Guard>> {
        let call = ("begin", Some(self.name()));
        let client = &self.mutex.client;
        client.start_call(call, self.request(options), |engine, (keys, terms)| {
            engine.clone().calls.run(begin(engine, keys, terms))
        })
    }

    /// Begins [`Once::is_done`].
    pub fn start_is_done(&self) -> Pending<bool> {
        let call = ("is_done", Some(self.name()));
        let ready = self.request(AcquireOptions::new());
        self.mutex
            .client
            .start_call(call, ready, |engine, (keys, _)| {
                engine.clone().calls.run(async move {
                    connect(&engine).await;
                    is_done(&engine, &keys, None, ("is_done", Instant::now())).await
                })
            })
    }

    /// What its mutex asks for, with the mark that its release leaves.
    fn request(&self, options: AcquireOptions) -> Result<(Keys, LeaseOptions)> {
        let (request, terms) = self.mutex.request(options)?;
        let terms = LeaseOptions {
            once_retention_ms: Some(retention_ms(self.retention)?),
            local_handover: false,
            ..terms
        };
        Ok((request.keys, terms))
    }
}

impl fmt::Debug for Once {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Once")
            .field("name", &self.name())
            .field("retention", &self.retention)
            .finish_non_exhaustive()
    }
}

async fn begin(engine: Arc<Engine>, keys: Keys, mut terms: LeaseOptions) -> Result<Option<Guard>> {
    let asking = ("begin", Instant::now() + terms.wait);
    connect(&engine).await;
    // The usual answer, and without the lock: whoever comes late must not hold up the others.
    if is_done(&engine, &keys, None, asking).await? {
        return Ok(None);
    }
    terms.wait = asking.1.saturating_duration_since(Instant::now());
    // From here on, whatever ends this early gives the lock back.
    let guard = acquire(Arc::clone(&engine), keys.clone(), terms).await?;
    if engine.env.bugs.has(InjectedBug::OnceChecksTooEarly) {
        return Ok(Some(guard));
    }
    // Only now does nobody else do it: who held the lock before may have.
    if is_done(&engine, &keys, Some(&guard), asking).await? {
        return Ok(None);
    }
    if !guard.is_held() {
        engine.calls.check_open()?;
        let message =
            "a majority granted, and told that the job is not done later than the ttl allows";
        return Err(unavailable_error(
            &engine,
            &keys,
            "begin",
            message,
            Vec::new(),
        ));
    }
    Ok(Some(guard))
}

/// Lets a first connection come about.
async fn connect(engine: &Engine) {
    let nodes = engine.membership.current();
    let by = Instant::now() + nodes.env.settings.connect_timeout;
    nodes.wait_connected(by).await;
}

/// Whether the job is done; asked again until the limit while too few nodes can tell, as one waits for a
/// lock that too few can grant. With a `guard`, only nodes that have its key can report that the job is not done.
async fn is_done(
    engine: &Engine,
    keys: &Keys,
    guard: Option<&Guard>,
    (operation, limit): (&'static str, Instant),
) -> Result<bool> {
    let owner = guard.map(|guard| &guard.lease().held.token);
    loop {
        engine.calls.check_open()?;
        let (list, voting) = engine.membership.current_for_vote();
        let round = || is_job_done(&list, keys, owner);
        let recalled = retry_on_slow_nodes(&list, list.env.settings.ttl, round, |error| {
            Some(&error.outcomes)
        })
        .await;
        drop(voting);
        let DoneCheckFailure {
            permanent,
            outcomes,
        } = match recalled {
            Ok(is_done) => return Ok(is_done),
            Err(not_known) => not_known,
        };
        let message = if permanent {
            MAJORITY_REJECTED
        } else if Instant::now() >= limit || guard.is_some_and(|guard| !guard.is_held()) {
            "too few nodes could tell whether the job is done"
        } else {
            sleep(DONE_POLL_INTERVAL).await;
            continue;
        };
        return Err(unavailable_error(
            engine, keys, operation, message, outcomes,
        ));
    }
}

fn unavailable_error(
    engine: &Engine,
    keys: &Keys,
    operation: &'static str,
    message: &'static str,
    outcomes: Vec<NodeOutcome>,
) -> Error {
    let error = Error::new(ErrorKind::QuorumUnavailable, message)
        .with_operation(operation)
        .with_resource(keys.name())
        .with_outcomes(outcomes);
    engine.events.failed(keys, &error);
    error
}
