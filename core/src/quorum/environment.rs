//! What the operations of one client need beside its nodes.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;
use std::time::Duration;

use tokio::sync::Notify;

use crate::config::Settings;
use crate::node::MarkerConfig;
use crate::quorum::contention::ContentionCache;
use crate::quorum::fencing::TokenProposer;
use crate::types::{
    BootTime, Clock, Entropy, Fencing, InjectedBug, InjectedBugs, OwnerLabel, OwnerToken,
};

/// A task that outlives the call which started it.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Starts tasks on the engine's runtime.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` to its end, whatever becomes of the caller.
    fn spawn(&self, task: Task);

    /// The same for a task that somebody waits for and that nothing stands in the way of: where that is
    /// faster, it may begin on the caller's thread.
    fn spawn_eager(&self, task: Task) {
        self.spawn(task);
    }

    /// The same for a task that its caller awaits at once, and so may poll by itself.
    fn spawn_caller_polled(&self, task: Task) -> Option<Arc<dyn CallerPolled>> {
        self.spawn(task);
        None
    }
}

/// A task that its caller polls. It comes to its end even if the caller stops doing so.
pub trait CallerPolled: Send + Sync {
    /// Polls the task, unless it is over or the engine has taken it back.
    fn poll(&self, context: &mut Context<'_>);

    /// Leaves the rest to the engine. Whoever drops the loan before the task's end has to.
    fn return_to_engine(&self);
}

/// What the operations of one client need beside its nodes: the same whichever list of nodes it uses.
pub struct Environment {
    /// Validity is judged by this clock.
    pub clock: Arc<dyn Clock>,
    /// Tokens and jitter come from here.
    pub entropy: Arc<dyn Entropy>,
    /// Runs what outlives a call.
    pub spawner: Arc<dyn Spawn>,
    /// What is under way.
    pub tasks: Arc<TaskTracker>,
    /// What other clients want as well.
    pub contention: ContentionCache,
    /// What this client proposed as fencing tokens.
    pub proposals: TokenProposer,
    /// How nodes that lost data are kept from voting; `None` where they are not.
    pub markers: Option<MarkerConfig>,
    /// The client's options.
    pub settings: Settings,
    /// Who this client says it is.
    pub label: OwnerLabel,
    /// Safety rules broken on purpose, in tests.
    pub bugs: InjectedBugs,
}

impl Environment {
    /// Starts a task that closing waits for.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let work = self.tasks.token();
        self.spawner.spawn(Box::pin(async move {
            task.await;
            drop(work);
        }));
    }

    /// The engine's time.
    pub fn now(&self) -> BootTime {
        if self.bugs.has(InjectedBug::WallClock) {
            return BootTime::from_nanos(self.clock.wall_micros() * 1000);
        }
        self.clock.now()
    }

    /// An owner token never used before.
    pub fn fresh_token(&self) -> OwnerToken {
        if self.bugs.has(InjectedBug::OneTokenPerClient) {
            let text = format!("q1.{:0>40}.{}", self.label.as_str().len(), self.label);
            if let Some(token) = OwnerToken::parse(&text) {
                return token;
            }
        }
        OwnerToken::random(&*self.entropy, &self.label)
    }

    /// A random span from zero to `most`: full jitter.
    pub fn jitter(&self, most: Duration) -> Duration {
        let mut bytes = [0; 8];
        self.entropy.fill(&mut bytes);
        let share = u64::from_le_bytes(bytes) >> 11;
        most.mul_f64(share as f64 / (1u64 << 53) as f64)
    }

    /// A fencing token to propose; `None` where leases carry none.
    pub fn proposal(&self) -> Option<u64> {
        let wall = || self.clock.wall_micros();
        (self.settings.fencing != Fencing::Off).then(|| self.proposals.next(wall()))
    }
}

/// Counts work under way.
#[derive(Debug, Default)]
pub struct TaskTracker {
    count: AtomicUsize,
    progress: Notify,
}

/// One piece of work; it is under way for as long as this lives.
#[derive(Debug)]
pub struct TaskToken(Arc<TaskTracker>);

impl TaskTracker {
    /// Begins a piece of work.
    pub fn token(self: &Arc<Self>) -> TaskToken {
        self.count.fetch_add(1, Ordering::SeqCst);
        TaskToken(Arc::clone(self))
    }

    /// True where nothing is under way.
    pub fn is_idle(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Something else has ended that somebody may wait for.
    pub(super) fn notify(&self) {
        self.progress.notify_waiters();
    }

    /// Ends once `is_over` says so, which is asked whenever something has ended.
    pub async fn wait_until(&self, is_over: impl Fn() -> bool) {
        loop {
            let less = self.progress.notified();
            if is_over() {
                return;
            }
            less.await;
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
