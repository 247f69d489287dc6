//! Acquires the locks of many jobs, and hands each one to the caller as soon as its job can be sent.
//!
//! The jobs arrive in batches. Two rounds of reads drop the known duplicates of a batch. Every other job follows the
//! protocol of a single publication, so this module adds no safety rule. No job waits for another job's lock, so two
//! schedulers cannot block each other.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::config::PublishOptions;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, NodeOutcome, NodeStatus, Result};
use crate::guard::Guard;
use crate::jobs::bulk_window::{Permit, Window};
use crate::jobs::once::connect;
use crate::jobs::publish::{JobLock, Publication, acquire_and_offer};
use crate::lease::Lease;
use crate::quorum::{Duplicate, NodeSet, find_duplicates};
use crate::runtime::{Pending, forked_error, locked};
use crate::types::{BootTime, Keys};

/// One bulk call, as a language binding drives it. Dropping it is the same as [`BulkPublisher::close`].
///
/// Call [`BulkPublisher::add`] whenever [`Progress::wants_jobs`] is set. The call is complete once a [`Progress`] has
/// neither that flag nor a step.
#[doc(hidden)]
pub struct BulkPublisher {
    client: Client,
    shared: Arc<Shared>,
}

/// The steps since the previous [`Progress`], each with the caller's number for its job.
#[doc(hidden)]
#[derive(Debug)]
pub struct Progress {
    /// True if the engine is ready for the next batch.
    pub wants_jobs: bool,
    /// The steps, oldest first.
    pub steps: Vec<(u32, Step)>,
}

/// An event of one job. Every step except `Send` is the job's last.
#[doc(hidden)]
#[derive(Debug)]
pub enum Step {
    /// Send the job with the guard's offered ticket, confirm or abandon it, and then call [`BulkPublisher::finish`].
    Send(Guard),
    /// The caller has finished the send, and knows its result.
    Finished,
    /// The job is queued or running.
    Held,
    /// The run-once job is done.
    Done,
    /// The job is invalid, its lock could not be acquired, or its send has timed out.
    Failed(Box<Error>),
}

impl From<Duplicate> for Step {
    fn from(duplicate: Duplicate) -> Self {
        match duplicate {
            Duplicate::Held => Step::Held,
            Duplicate::Done => Step::Done,
        }
    }
}

struct Shared {
    engine: Arc<Engine>,
    state: Mutex<State>,
    /// Signals every change of the state.
    changed: Notify,
    closed: Notify,
}

#[derive(Default)]
struct State {
    steps: Vec<(u32, Step)>,
    /// The number of jobs that have not had their last step.
    open: usize,
    /// The number of jobs that have had no step, and do not wait for their lock.
    unstarted: usize,
    /// The number of jobs that wait for their lock. They must not delay the next batch.
    waiting: usize,
    window: Window,
    /// True if a send has timed out since the last [`Progress`]. A blocked caller could not use more locks.
    has_unread_timeout: bool,
    sends: BTreeMap<u32, RunningSend>,
    has_all_jobs: bool,
    is_closed: bool,
}

/// A send that the caller has not finished.
struct RunningSend {
    /// Dropping this wakes the task that watches the send's time limit.
    _finished: oneshot::Sender<()>,
    started: BootTime,
    ttl: Duration,
    lease: Arc<Lease>,
    engine: Arc<Engine>,
    /// The entry of the send in [`Engine::overdue_sends`].
    overdue: Option<Keys>,
}

impl Drop for RunningSend {
    fn drop(&mut self) {
        self.engine.running_sends.fetch_sub(1, Relaxed);
        if let Some(keys) = &self.overdue {
            locked(&self.engine.overdue_sends).remove(keys);
        }
    }
}

/// A permit of the window, which is released when it is dropped.
struct Slot<'a>(&'a Shared, Permit);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.window.release(self.1));
    }
}

impl BulkPublisher {
    /// The maximum number of jobs in a batch.
    pub const BATCH: usize = 2000;

    /// Starts a bulk call of `client`. Does no I/O.
    ///
    /// # Errors
    /// `Closed` if the client is closed.
    pub fn new(client: &Client) -> Result<Self> {
        let engine = client.engine();
        let shared = Arc::new(Shared {
            engine: engine.map_err(|error| error.with_operation("publish"))?,
            state: Mutex::default(),
            changed: Notify::new(),
            closed: Notify::new(),
        });
        let client = client.clone();
        Ok(BulkPublisher { client, shared })
    }

    /// Adds a batch of numbered jobs. An empty batch means that there are no more jobs.
    pub fn add(&self, jobs: impl IntoIterator<Item = (u32, Result<(JobLock, PublishOptions)>)>) {
        let Ok(shared) = self.shared() else { return };
        let (mut valid, mut invalid) = (Vec::new(), Vec::new());
        for (number, job) in jobs {
            match job.and_then(|(lock, options)| self.validate(&lock, options)) {
                Ok(job) => valid.push((number, job)),
                Err(error) => invalid.push((number, Step::Failed(error.into()))),
            }
        }
        shared.update(|state| {
            state.has_all_jobs |= valid.is_empty() && invalid.is_empty();
            state.open += valid.len();
            state.unstarted += valid.len();
            state.steps.append(&mut invalid);
        });
        if !valid.is_empty() {
            let publishing = Arc::clone(shared).publish_until_closed(valid);
            drop(shared.engine.calls.run_deferred(publishing));
        }
    }

    /// Waits for the next [`Progress`]. Fails with `Closed` if the client is closed.
    pub fn start_next(&self) -> Pending<Progress> {
        let shared = match self.shared() {
            Ok(shared) => Arc::clone(shared),
            Err(error) => return Pending::ready(Err(error)),
        };
        if let Some(progress) = shared.take_progress() {
            return Pending::ready(Ok(progress));
        }
        Arc::clone(&shared.engine.calls).run(async move {
            let waiting = async {
                loop {
                    let changed = shared.changed.notified();
                    match shared.take_progress() {
                        Some(progress) => return Ok(progress),
                        None => changed.await,
                    }
                }
            };
            let result = shared.engine.calls.unless_closed(waiting).await;
            result.map_err(|error| error.with_operation("publish"))
        })
    }

    /// Records that the send of the job `number` has finished. The send has failed unless its guard was confirmed.
    pub fn finish(&self, number: u32) {
        if let Ok(shared) = self.shared() {
            let mut state = locked(&shared.state);
            let send = state.sends.remove(&number);
            if let Some(send) = &send {
                let (now, is_sent) = (shared.engine.env.now(), send.lease.is_sent());
                if state
                    .window
                    .record_send(send.started, now, send.ttl, is_sent)
                {
                    shared.engine.slow_sends.fetch_add(1, Relaxed);
                }
            }
            drop(state);
            drop(send);
        }
    }

    /// Limits how many locks the call holds for unsent jobs. A caller that sends one job at a time needs few.
    pub fn set_window(&self, size: usize) {
        if let Ok(shared) = self.shared() {
            shared.update(|state| state.window.set_size_max(size));
        }
    }

    /// Cancels the jobs that the caller has not received yet, and releases their locks.
    pub fn close(&self) {
        if let Ok(shared) = self.shared() {
            let steps = shared.update(|state| {
                state.is_closed = true;
                std::mem::take(&mut state.steps)
            });
            shared.closed.notify_waiters();
            drop(steps);
        }
    }

    fn shared(&self) -> Result<&Arc<Shared>> {
        match self.shared.engine.calls.is_stale() {
            true => Err(forked_error()),
            false => Ok(&self.shared),
        }
    }

    fn validate(&self, job: &JobLock, options: PublishOptions) -> Result<Publication> {
        let validated = match job.lock.client.is(&self.client) {
            true => job.validate(options),
            false => Err(Error::invalid("lock", "belongs to another client")),
        };
        validated.map_err(|error| {
            error
                .with_operation("publish")
                .with_resource(job.lock.name())
        })
    }
}

impl Drop for BulkPublisher {
    fn drop(&mut self) {
        match self.shared() {
            Ok(_) => self.close(),
            // The state was inherited through a fork, so its mutexes may be locked forever.
            Err(_) => std::mem::forget(Arc::clone(&self.shared)),
        }
    }
}

impl std::fmt::Debug for BulkPublisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkPublisher").finish_non_exhaustive()
    }
}

impl Shared {
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut locked(&self.state));
        self.changed.notify_waiters();
        result
    }

    /// Returns the progress, or `None` if the caller must wait for some.
    fn take_progress(&self) -> Option<Progress> {
        let mut state = locked(&self.state);
        // Reading the caller's iterator can take long, so first hand over every lock that is being acquired.
        let wants_jobs = !state.has_all_jobs
            && !state.is_closed
            && state.unstarted == 0
            && state.open - state.waiting <= BulkPublisher::BATCH;
        let steps = std::mem::take(&mut state.steps);
        let is_complete = state.is_closed || state.has_all_jobs && state.open == 0;
        if std::mem::take(&mut state.has_unread_timeout) {
            drop(state);
            self.changed.notify_waiters();
        }
        (wants_jobs || is_complete || !steps.is_empty()).then_some(Progress { wants_jobs, steps })
    }

    /// Passes `step` to the caller. `is_start` is true if the job has counted as unstarted until now.
    fn report(&self, number: u32, step: Step, is_start: bool) {
        let unwanted = self.update(|state| {
            state.unstarted -= usize::from(is_start);
            state.open -= usize::from(!matches!(step, Step::Send(_)));
            if state.is_closed {
                return Some(step);
            }
            state.steps.push((number, step));
            None
        });
        drop(unwanted);
    }

    async fn publish_until_closed(self: Arc<Self>, jobs: Vec<(u32, Publication)>) -> Result<()> {
        let closed = self.closed.notified();
        if locked(&self.state).is_closed {
            return Ok(());
        }
        let publishing = async {
            connect(&self.engine).await;
            let groups = by_shard(&self.engine.membership.current(), jobs);
            join_all(groups.into_iter().map(|jobs| self.publish_group(jobs))).await;
            Ok(())
        };
        tokio::select! {
            biased;
            () = closed => Ok(()),
            result = self.engine.calls.unless_closed(publishing) => result,
        }
    }

    /// Publishes jobs whose locks are on the same servers.
    async fn publish_group(&self, jobs: Vec<(u32, Publication)>) {
        // Without this, an outage would take one node timeout for each window of jobs.
        let outage = OnceLock::new();
        let mut running = FuturesUnordered::new();
        let mut untried = VecDeque::from(self.drop_duplicates(jobs).await);
        let mut probed = VecDeque::new();
        loop {
            let has_jobs = !untried.is_empty() || !probed.is_empty();
            let slot = tokio::select! {
                biased;
                Some(unsent) = running.next() => {
                    probed.extend(unsent);
                    continue;
                }
                slot = self.take_slot(!untried.is_empty()), if has_jobs => slot,
                else => return,
            };
            let next = match slot.1 {
                Permit::Send => probed.pop_front().or_else(|| untried.pop_front()),
                Permit::Probe => untried.pop_front(),
            };
            let Some((number, job)) = next else { continue };
            match self.obstacle(&job.request.keys, outage.get()) {
                Some(error) => self.report(number, Step::Failed(error.into()), true),
                None => running.push(self.publish(number, job, slot, &outage)),
            }
        }
    }

    /// Reports the known duplicates, and returns the other jobs.
    async fn drop_duplicates(&self, jobs: Vec<(u32, Publication)>) -> Vec<(u32, Publication)> {
        let is_mutex = |job: &Publication| job.request.keys.is_mutex();
        let mutexes = jobs.iter().map(|(_, job)| job).filter(|job| is_mutex(job));
        let mutexes: Vec<_> = mutexes
            .map(|job| {
                let is_once = job.lease.once_retention_ms.is_some();
                (job.request.keys.clone(), is_once)
            })
            .collect();
        let found = self.read(&mutexes).await;
        let mut found = found.unwrap_or_default().into_iter();
        let mut remaining = Vec::new();
        for (number, job) in jobs {
            match is_mutex(&job).then(|| found.next()).flatten().flatten() {
                Some(duplicate) => {
                    self.engine.events.job_skipped(duplicate);
                    self.report(number, duplicate.into(), true);
                }
                None => remaining.push((number, job)),
            }
        }
        remaining
    }

    async fn read(&self, jobs: &[(Keys, bool)]) -> Option<Vec<Option<Duplicate>>> {
        let (nodes, _voting) = self.engine.membership.current_for_vote();
        find_duplicates(&nodes, jobs).await
    }

    async fn take_slot(&self, may_probe: bool) -> Slot<'_> {
        loop {
            let changed = self.changed.notified();
            match self.try_take_slot(may_probe) {
                Some(slot) => return slot,
                None => changed.await,
            }
        }
    }

    fn try_take_slot(&self, may_probe: bool) -> Option<Slot<'_>> {
        let mut state = locked(&self.state);
        if state.has_unread_timeout {
            return None;
        }
        let permit = state.window.take(may_probe)?;
        Some(Slot(self, permit))
    }

    /// Returns the error of a job that must fail without an attempt.
    fn obstacle(&self, keys: &Keys, outage: Option<&Error>) -> Option<Error> {
        if locked(&self.engine.overdue_sends).contains(keys) {
            // While a broker is down, each call would otherwise add one more copy of the job to its client's buffer.
            let message =
                "an earlier send of this job has still not finished, so the job was not sent again";
            return Some(timeout_error(keys, message));
        }
        outage.map(|error| {
            Error::new(error.kind(), error.message().to_owned())
                .with_operation("publish")
                .with_resource(keys.name())
                .with_outcomes(error.outcomes().to_vec())
        })
    }

    /// Publishes one job. Returns the job if a probe has acquired its lock, and released it because the window is full.
    async fn publish(
        &self,
        number: u32,
        job: Publication,
        slot: Slot<'_>,
        outage: &OnceLock<Error>,
    ) -> Option<(u32, Publication)> {
        let probed = (slot.1 == Permit::Probe).then(|| Box::new(job.clone()));
        let (keys, mut slot) = (job.request.keys.clone(), Some(slot));
        let on_wait = || {
            slot = None;
            self.update(|state| {
                state.unstarted -= 1;
                state.waiting += 1;
                u32::try_from(state.waiting - 1).unwrap_or(u32::MAX)
            })
        };
        let result = acquire_and_offer(&self.engine, job, on_wait).await;
        locked(&self.state).waiting -= usize::from(slot.is_none());
        let step = match result {
            Ok(Ok(guard)) => {
                if let Some(job) = probed.filter(|_| slot.is_some()) {
                    let Some(sending) = self.try_take_slot(false) else {
                        // If the release fails, the next attempt waits for the lock or reports the error.
                        let _ = guard.start_abandon().await;
                        return Some((number, *job));
                    };
                    slot = Some(sending);
                }
                self.hand_over(number, guard, slot.is_some()).await;
                return None;
            }
            Ok(Err(duplicate)) => duplicate.into(),
            Err(error) => {
                if self.is_outage(&error, keys).await {
                    outage.get_or_init(|| error.clone());
                } else if slot.is_some() {
                    locked(&self.state).window.record_failure();
                }
                Step::Failed(error.into())
            }
        };
        self.report(number, step, slot.is_some());
        None
    }

    /// Returns true if the `error` of the lock `keys` also applies to the other jobs. Stale keys, or an ACL that denies
    /// one name, leave only a single lock without a quorum.
    async fn is_outage(&self, error: &Error, keys: Keys) -> bool {
        let nodes = self.engine.membership.current();
        let is_denial = |outcome: &&NodeOutcome| match &outcome.status {
            NodeStatus::Faulted(fault) => fault.class.is_permanent(),
            _ => false,
        };
        let denials = error.outcomes().iter().filter(is_denial).count();
        let is_denied = denials >= nodes.blocking_count() && nodes.can_vote_on(&keys);
        error.kind() == ErrorKind::QuorumUnavailable
            && keys.is_mutex()
            && !is_denied
            && self.read(&[(keys, false)]).await.is_none()
    }

    /// Passes `guard` to the caller, and waits for the send for up to the lock's TTL.
    ///
    /// A sender can slow down after it has received a whole window. While it works through that backlog, the lock is
    /// renewed, and the time limit restarts. Only successful sends count as progress.
    async fn hand_over(&self, number: u32, guard: Guard, is_start: bool) {
        let (keys, ttl) = (guard.lease().held.keys.clone(), guard.lease().options.ttl);
        let (lease, ttl) = (Arc::clone(guard.lease()), ttl.as_duration());
        let (sender, mut finished) = oneshot::channel();
        let send = RunningSend {
            _finished: sender,
            started: self.engine.env.now(),
            ttl,
            lease: Arc::clone(&lease),
            engine: Arc::clone(&self.engine),
            overdue: None,
        };
        let running = self.engine.running_sends.fetch_add(1, Relaxed);
        let mut seen = self.engine.slow_sends.load(Relaxed);
        let hung_at = seen.saturating_add(locked(&self.state).window.sends_until_hung(running));
        locked(&self.state).sends.insert(number, send);
        self.report(number, Step::Send(guard), is_start);
        let mut deadline = Instant::now() + ttl;
        let mut check_at = deadline - ttl / 2;
        while timeout_at(check_at, &mut finished).await.is_err() {
            let (now, slow_sends) = (Instant::now(), self.engine.slow_sends.load(Relaxed));
            if seen < slow_sends.min(hung_at) {
                (seen, check_at, deadline) = (slow_sends, now + ttl / 2, now + ttl);
                lease.renew_offer();
            } else if now < deadline {
                check_at = deadline.min(now + ttl / 10);
            } else {
                break;
            }
        }
        let mut state = locked(&self.state);
        let step = match state.sends.get_mut(&number) {
            None => Step::Finished,
            Some(send) => {
                let message = "sending the job has taken longer than the lock's TTL, and the job may still arrive. Check \
                               the connection to the queue";
                let error = timeout_error(&keys, message);
                locked(&self.engine.overdue_sends).insert(keys.clone());
                send.overdue = Some(keys);
                state.window.record_timeout();
                state.has_unread_timeout = true;
                Step::Failed(error.into())
            }
        };
        drop(state);
        self.report(number, step, false);
    }
}

fn timeout_error(keys: &Keys, message: &'static str) -> Error {
    Error::new(ErrorKind::Timeout, message)
        .with_operation("publish")
        .with_resource(keys.name())
}

/// Groups `jobs` by the cluster shards that store their locks, so that a failed shard affects only its own jobs.
fn by_shard(nodes: &NodeSet, jobs: Vec<(u32, Publication)>) -> Vec<Vec<(u32, Publication)>> {
    if nodes.all.iter().all(|node| node.shards().is_empty()) {
        return vec![jobs];
    }
    let mut groups = BTreeMap::<Vec<String>, Vec<_>>::new();
    for (number, job) in jobs {
        let shards = (0..nodes.size()).map(|node| nodes.server(node, &job.request.keys));
        let addresses = shards.map(|shard| shard.address().to_owned()).collect();
        groups.entry(addresses).or_default().push((number, job));
    }
    groups.into_values().collect()
}
