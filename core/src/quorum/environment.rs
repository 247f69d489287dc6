//! The services that all operations of one client share: clock, randomness, task spawner and settings.
//!
//! Operations get the time for lease validity, random numbers and new tasks only from the [`Environment`]. The
//! simulation tests can therefore replace all three and run the real engine deterministically. The environment also
//! tracks running operations, so that closing the client can wait for them.
//!
//! The [`ContentionCache`] remembers for a short time which locks are contended. An acquire of such a lock, except a
//! read lock, first checks for waiters and queues behind them, instead of asking all nodes and undoing the failed
//! attempt. Its release notifies the next waiter directly. The cache only affects performance. The engine uses the
//! same type for other short-lived facts about locks.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::config::{LeaseOptions, Settings};
use crate::node::MarkerConfig;
use crate::quorum::fencing::TokenProposer;
use crate::types::{
    BootTime, Clock, Entropy, InjectedBug, InjectedBugs, Keys, OwnerLabel, OwnerToken,
};

/// A background task, which may outlive the call that started it.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The interface through which the engine starts all its tasks. Tests replace it to pause a simulated process.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` to completion, even if the caller is cancelled.
    fn spawn(&self, task: Task);

    /// Runs `task` to completion, and may start it on the caller's thread if that is faster. Use this only if a caller
    /// waits for the task, and the task need not be ordered after other work.
    fn spawn_eager(&self, task: Task) {
        self.spawn(task);
    }

    /// Runs `task` to completion. May return a handle through which the caller polls the task on its own runtime. Use
    /// this only if the caller awaits the task immediately.
    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        self.spawn(task);
        None
    }
}

/// A task that its caller polls. The engine completes the task if the caller stops polling.
pub trait CallerPolled: Send + Sync {
    /// Polls the task, unless it has finished or the engine has taken it over.
    fn poll(&self, context: &mut Context<'_>);

    /// Lets the engine complete the task. The caller must call this before dropping the handle of an unfinished task.
    fn return_to_engine(&self);
}

/// The services and settings of one client. They stay the same when the client changes its node list.
pub struct Environment {
    /// The clock that decides whether a lease is valid.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for owner tokens and jitter.
    pub entropy: Arc<dyn Entropy>,
    /// The spawner for background tasks.
    pub spawner: Arc<dyn Spawn>,
    /// The running operations, which closing the client waits for.
    pub tasks: Arc<TaskTracker>,
    /// The confirmations of jobs whose publishers have returned before the replies.
    pub confirmations: Arc<TaskTracker>,
    /// The locks that other clients have recently wanted too.
    pub contention: ContentionCache,
    /// The source of proposals for fencing tokens.
    pub proposals: TokenProposer,
    /// The configuration of the restart guard, or `None` if the guard is off.
    pub markers: Option<MarkerConfig>,
    /// The client's options.
    pub settings: Settings,
    /// The description of this client that is embedded in its owner tokens.
    pub label: OwnerLabel,
    /// The bugs that a test has injected. Empty in production.
    pub bugs: InjectedBugs,
}

impl Environment {
    /// Starts a background task. Closing the client waits for it.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let token = self.tasks.token();
        self.spawner.spawn(Box::pin(async move {
            task.await;
            drop(token);
        }));
    }

    /// Returns the current time on the clock that decides validity.
    pub fn now(&self) -> BootTime {
        if self.bugs.has(InjectedBug::WallClock) {
            return BootTime::from_nanos(self.clock.wall_micros() * 1000);
        }
        self.clock.now()
    }

    /// Returns a new random owner token.
    pub fn fresh_token(&self) -> OwnerToken {
        if self.bugs.has(InjectedBug::OneTokenPerClient) {
            let text = format!("q1.{:0>40}.{}", self.label.as_str().len(), self.label);
            if let Some(token) = OwnerToken::parse(&text) {
                return token;
            }
        }
        OwnerToken::stamped(&*self.entropy, &self.label, self.clock.wall_micros())
    }

    /// Returns a new random owner token for an attempt to acquire a lock with `options`.
    pub fn token_for(&self, options: &LeaseOptions) -> OwnerToken {
        if options.is_publisher {
            let now = self.clock.wall_micros();
            return OwnerToken::for_publisher(&*self.entropy, &self.label, now);
        }
        // A schedule's firing is not marked, because the run history describes it.
        let runs_once = options.once_retention_ms.is_some() && options.firing_ms.is_none();
        match runs_once {
            true => self.fresh_token().with_job_mark(),
            false if options.is_worker => self.fresh_token().with_plain_job_mark(),
            false => self.fresh_token(),
        }
    }

    /// Returns a uniformly random duration between zero and `max`.
    pub fn jitter(&self, max: Duration) -> Duration {
        let mut bytes = [0; 8];
        self.entropy.fill(&mut bytes);
        let fraction = u64::from_le_bytes(bytes) >> 11;
        max.mul_f64(fraction as f64 / (1u64 << 53) as f64)
    }
}

/// A counter of running operations, on which a task can wait.
#[derive(Debug, Default)]
pub struct TaskTracker {
    count: AtomicUsize,
    progress: Notify,
}

/// One operation of a [`TaskTracker`]. The operation counts as running until the token is dropped.
#[derive(Debug)]
pub struct TaskToken(Arc<TaskTracker>);

impl TaskTracker {
    /// Registers a running operation.
    pub fn token(self: &Arc<Self>) -> TaskToken {
        self.count.fetch_add(1, Ordering::SeqCst);
        TaskToken(Arc::clone(self))
    }

    /// Returns true if no operation is running.
    pub fn is_idle(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Makes [`TaskTracker::wait_until`] check its condition again, after a change that the tracker does not count.
    pub(super) fn notify(&self) {
        self.progress.notify_waiters();
    }

    /// Waits until `condition` returns true. Checks it whenever the tracker becomes idle or is notified.
    pub async fn wait_until(&self, condition: impl Fn() -> bool) {
        loop {
            let progress = self.progress.notified();
            if condition() {
                return;
            }
            progress.await;
        }
    }
}

impl Drop for TaskToken {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.notify();
        }
    }
}

/// How long a lock counts as contended after contention was last seen.
const DEFAULT_LIFETIME: Duration = Duration::from_millis(300);
/// The size below which expired entries are not worth removing.
const PRUNE_MIN: usize = 256;

/// A set of locks in which each entry expires after a short time.
#[derive(Debug, Default)]
pub struct ContentionCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The expiry time of each entry.
    expiry: BTreeMap<Keys, Instant>,
    /// The size at which expired entries are removed next.
    prune_at: usize,
}

impl ContentionCache {
    /// Adds `keys` for the default lifetime of 300 ms.
    pub fn insert(&self, keys: &Keys) {
        self.insert_for(keys, DEFAULT_LIFETIME);
    }

    /// Adds `keys` for `duration`.
    pub fn insert_for(&self, keys: &Keys, duration: Duration) {
        let now = Instant::now();
        let mut entries = self.entries();
        if entries.expiry.len() >= entries.prune_at.max(PRUNE_MIN) {
            entries.expiry.retain(|_, expiry| *expiry > now);
            // Doubling the threshold avoids a full scan on every insert when thousands of entries are live.
            entries.prune_at = 2 * entries.expiry.len();
        }
        entries.expiry.insert(keys.clone(), now + duration);
    }

    /// Removes `keys`.
    pub fn remove(&self, keys: &Keys) {
        self.entries().expiry.remove(keys);
    }

    /// Returns true if `keys` has an entry that has not expired.
    pub fn contains(&self, keys: &Keys) -> bool {
        let entries = self.entries();
        let expiry = entries.expiry.get(keys);
        expiry.is_some_and(|expiry| *expiry > Instant::now())
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A scan on every insert would block the engine's thread for about 140 µs with 3,000 live entries.
    #[tokio::test(start_paused = true)]
    async fn inserts_do_not_rescan_thousands_of_live_entries() {
        let cache = ContentionCache::default();
        let keys = |name: usize| Keys::new("", &name.to_string()).expect("valid");
        for name in 0..10_000 {
            cache.insert(&keys(name));
        }
        assert!(
            cache.entries().prune_at > 10_000,
            "the next insert would scan"
        );
        assert!(cache.contains(&keys(0)));
        tokio::time::advance(DEFAULT_LIFETIME).await;
        for name in 10_000..30_000 {
            cache.insert(&keys(name));
            tokio::time::advance(DEFAULT_LIFETIME / 100).await;
        }
        assert!(
            cache.entries().expiry.len() <= PRUNE_MIN,
            "expired entries are removed"
        );
    }
}
