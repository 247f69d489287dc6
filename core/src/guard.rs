//! The guard: a held lock, and the only thing here that has state.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::acquire::{downgrade, upgrade};
use crate::config::{AcquireOptions, retention_ms};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::lease::{Lease, LeaveOutcome, Share, detach, extend};
use crate::quorum::{Loss, Released, is_job_done, start_release};
use crate::runtime::{CallStyle, Pending, forked_error};
use crate::types::{FencingToken, InjectedBug, Keys, Mode, Ticket, Ttl};

/// How long to rest before nodes are asked again, where too few could tell.
pub(crate) const DONE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A held lock.
///
/// The engine renews it in the background until it is released, handed over, lost, or the cap on
/// its total hold time is reached. Dropping the guard releases it in the background; of a lock that
/// came by a ticket only [`Guard::release`] says that the work is done, dropping it does not.
///
/// *Threads*: all methods may be called from any thread. *Fork*: in a forked child the guard is
/// inert: it is not held there, and neither extends nor releases what the parent holds.
pub struct Guard {
    engine: Arc<Engine>,
    share: Share,
}

impl Guard {
    pub(crate) fn new(engine: &Arc<Engine>, share: Share) -> Self {
        let engine = Arc::clone(engine);
        Guard { engine, share }
    }

    pub(crate) fn lease(&self) -> &Arc<Lease> {
        &self.share.lease
    }

    /// Ends the lease as a leader's who resigns: every guard of it hears of that.
    pub(crate) fn resign(&self) {
        let planted = &self.engine.env.bugs;
        if planted.has(InjectedBug::ResignLeavesGuards) {
            drop(start_release(&self.lease().nodes(), &self.lease().held));
            return;
        }
        self.lease().lose_now(Loss::Resigned);
    }

    /// The resource this lock is for, as it was named; of several, all of them.
    pub fn resource(&self) -> &str {
        self.lease().held.keys.name()
    }

    /// The resources this lock is for: one, or those of a multi-resource lock in the order of their names.
    pub fn resources(&self) -> Vec<&str> {
        let keys = &self.lease().held.keys;
        if keys.is_semaphore() {
            return vec![keys.name()];
        }
        keys.parts().iter().map(Keys::name).collect()
    }

    /// What stands in the lock's key on every node, for programs that look there themselves. Whoever has it can end
    /// the lock: treat it like a password.
    pub fn value(&self) -> &str {
        self.lease().held.token.expose()
    }

    /// The slots of a semaphore that are held, each a number below its limit that nobody else has
    /// meanwhile; empty for any other lock.
    pub fn slots(&self) -> &[u32] {
        self.lease().held.keys.slots()
    }

    /// True where the lock may be used at this moment. Local, no I/O, well under a microsecond; it
    /// tells the truth also after the process was paused, whether or not the loss was signalled yet.
    pub fn is_held(&self) -> bool {
        !self.share.has_left() && self.lease().is_held()
    }

    /// How long the lock may still be used unless it is renewed; zero once it may not. Local.
    pub fn remaining(&self) -> Duration {
        if self.share.has_left() {
            return Duration::ZERO;
        }
        self.lease().remaining()
    }

    /// The fencing token: hand it to every store you write to. `None` where fencing is off or a
    /// majority of the nodes cannot count.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.share.fence.or_else(|| self.lease().fence())
    }

    /// True where this lock came by a ticket, without a gap since the publisher acquired it.
    pub fn is_adopted(&self) -> bool {
        self.lease().held.adopted().is_some()
    }

    /// True where this lock is of a job that is done once: releasing it says that the job is done,
    /// abandoning it does not.
    pub fn is_once(&self) -> bool {
        self.lease().options.once_retention_ms.is_some()
    }

    /// Ends when the lock is lost, with the reason; never where it is released or handed over
    /// first. Given once per lease, within 50 ms of the deadline, also when every server hangs.
    /// Dropping the future changes nothing.
    pub async fn lost(&self) -> Loss {
        if self.is_stale() {
            return std::future::pending().await;
        }
        match self.lease().ended().await {
            Some(loss) if !self.share.has_left() => loss,
            _ => std::future::pending().await,
        }
    }

    /// Why the lock was lost; `None` where it was not, and in a forked child.
    pub fn loss(&self) -> Option<Loss> {
        if self.is_stale() || self.share.has_left() {
            return None;
        }
        self.lease().loss()
    }

    /// Calls `callback` once if the lock is lost, on the engine's thread: it must be short and
    /// must not block. Where the lock is lost already it is called here and now; in a forked child
    /// never.
    pub fn on_lost(&self, callback: impl FnOnce(Loss) + Send + 'static) {
        if self.is_stale() {
            return;
        }
        self.lease().on_lost(&self.share, Box::new(callback));
    }

    fn is_stale(&self) -> bool {
        self.lease().is_stale()
    }

    /// An error where the lock may not be used now: put it before each step that needs the lock.
    ///
    /// # Errors
    /// `LeaseLost` where it was lost, `NotHeld` where it was released or handed over, `Forked` in
    /// a forked child.
    pub fn check(&self) -> Result<()> {
        self.check_for("check")
    }

    /// As [`Guard::check`], ahead of `operation`.
    fn check_for(&self, operation: &'static str) -> Result<()> {
        if self.is_stale() {
            return Err(forked_error());
        }
        let checked = match self.share.has_left() {
            true => Err(Error::new(ErrorKind::NotHeld, "this guard was released")),
            false => self.lease().check(),
        };
        checked.map_err(|error| self.lease().annotate(operation, error))
    }

    /// The error of whoever relied on the lock when it was lost.
    pub(crate) fn lost_error(&self, loss: Loss) -> Error {
        self.lease().lost_error(loss)
    }

    /// Gives the lock back: on every node, in one round, within one node timeout.
    ///
    /// It may be called again, and tells the same each time. Cancelled, the release still goes on.
    /// Where the lock came by a ticket, the ticket is used up: a duplicate delivery is told to stop.
    /// Where other guards of the lock are left ([`Guard::reenter`]), this one alone ends, without I/O,
    /// and the result is [`Released::StillHeld`].
    ///
    /// # Errors
    /// `NotHeld` where the lock was handed over, `Forked` in a forked child. That the lease had
    /// expired, or that too few nodes answered, is a result and not an error.
    pub async fn release(&self) -> Result<Released> {
        self.begin_release(false, CallStyle::Await).await
    }

    /// Begins [`Guard::release`]: the same, to be waited for, awaited or delivered.
    pub fn start_release(&self) -> Pending<Released> {
        self.begin_release(false, CallStyle::Start)
    }

    /// Begins to give the lock back. Who has to be `sure` that its work counts as done has the nodes asked first.
    fn begin_release(&self, sure: bool, caller: CallStyle) -> Pending<Released> {
        if self.is_stale() {
            return Pending::ready(Err(forked_error()));
        }
        match self.share.leave() {
            (LeaveOutcome::Shared, _) => Pending::ready(Ok(Released::StillHeld)),
            (LeaveOutcome::PassedOn, _) => Pending::ready(Ok(Released::Released)),
            (LeaveOutcome::Parked(kept), _) => {
                let kept = Arc::clone(kept);
                let ending = self
                    .engine
                    .calls
                    .run_deferred(async move { kept.release().await });
                // That would be wrong until the next caller has it, or the nodes were told.
                if self.engine.env.bugs.has(InjectedBug::ReleasedTooEarly) {
                    return Pending::ready(Ok(Released::Released));
                }
                ending
            }
            (LeaveOutcome::Last, is_new) => {
                let lease = Arc::clone(self.lease());
                let ttl = lease.options.ttl;
                let releasing = async move { lease.release(sure && is_new).await };
                self.engine
                    .calls
                    .run_to_completion((caller, ttl), releasing)
            }
        }
    }

    /// Gives the lock back, and makes sure that it counts: an error where a majority was not told, as a job
    /// that is done once wants to know. Where too few nodes can be told at once, such a job waits for them,
    /// for as long as the lock would have been held without renewal.
    ///
    /// # Errors
    /// As [`Guard::release`]; `LeaseLost` where the lease was gone before: the work does not count as done, and
    /// somebody else may do it. `QuorumUnavailable` where too few nodes confirmed in time (the engine goes on
    /// telling them).
    pub async fn complete(&self) -> Result<()> {
        self.start_complete().await
    }

    /// As [`Guard::complete`], for a job that is done once: the nodes remember for `retention` from now that it is
    /// done, instead of for as long as [`Client::once`](crate::Client::once) was told. For a job that may be begun
    /// again so long after its beginning, however long it took. 1 s to 366 days; of no matter for any other lock.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # let client = quorlock::blocking::Client::connect(["memory://complete-doc"])?;
    /// let report = client.once("report", Duration::from_secs(24 * 60 * 60));
    /// if let Some(guard) = report.begin(())? {
    ///     // … the work, which took four hours …
    ///     guard.complete_for(Duration::from_secs(20 * 60 * 60))?;
    /// }
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Guard::complete`]; `InvalidArgument` where `retention` is out of bounds: the job goes on.
    pub async fn complete_for(&self, retention: Duration) -> Result<()> {
        self.start_complete_for(retention).await
    }

    /// Begins [`Guard::complete_for`].
    pub fn start_complete_for(&self, retention: Duration) -> Pending<()> {
        match retention_ms(retention) {
            Err(error) => {
                let error = error.with_operation("complete");
                return Pending::ready(Err(error.with_resource(self.resource())));
            }
            // The parent's lock may be held by a thread that does not exist here.
            Ok(_) if self.is_stale() => {}
            Ok(ms) => self.lease().set_done_retention(ms),
        }
        self.start_complete()
    }

    /// Begins [`Guard::complete`].
    pub fn start_complete(&self) -> Pending<()> {
        if self.is_stale() {
            return Pending::ready(Err(forked_error()));
        }
        let lease = Arc::clone(self.lease());
        if let Err(lost) = self.check_for("complete")
            && lost.kind() == ErrorKind::LeaseLost
        {
            // Whoever hears an error takes back what was done.
            let giving_up = self.start_abandon();
            return self
                .engine
                .calls
                .run(async move { giving_up.await.and(Err(lost)) });
        }
        let limit = Instant::now() + self.remaining();
        let releasing = self.begin_release(true, CallStyle::Start);
        self.engine.calls.run(async move {
            let released = releasing.await?;
            let is_open = matches!(released, Released::Unknown(_))
                && lease.options.once_retention_ms.is_some();
            if is_open && wait_until_recorded(&lease, limit).await {
                return Ok(());
            }
            check_completed(&released).map_err(|error| lease.annotate("complete", error))
        })
    }

    /// Gives the lock back in the background, as dropping the guard does, without saying that the work is
    /// done: a ticket that the lock came by is not used up, so that a redelivery may go on. For work that
    /// failed. Does nothing once the lock is released or handed over, and in a forked child.
    pub fn abandon(&self) {
        if !self.is_stale() {
            self.share.abandon();
        }
    }

    /// As [`Guard::abandon`], for who wants to wait until the nodes were told, within one node timeout:
    /// a process that ends at once leaves the lock to its ttl otherwise. It never fails.
    pub fn start_abandon(&self) -> Pending<()> {
        if self.is_stale() {
            return Pending::ready(Ok(()));
        }
        let calls = &self.engine.calls;
        match self.share.leave() {
            (LeaveOutcome::Shared | LeaveOutcome::PassedOn, _) => Pending::ready(Ok(())),
            (LeaveOutcome::Parked(kept), _) => {
                let kept = Arc::clone(kept);
                calls.run_deferred(async move {
                    kept.abandon_and_wait().await;
                    Ok(())
                })
            }
            (LeaveOutcome::Last, is_new) => {
                let lease = Arc::clone(self.lease());
                let pending_release = is_new.then(|| lease.abandon()).flatten();
                calls.run_to_completion((CallStyle::Start, lease.options.ttl), async move {
                    lease.finish_release(pending_release).await;
                    Ok(())
                })
            }
        }
    }

    /// Renews the lock now, beside the background renewal.
    ///
    /// # Errors
    /// `LeaseLost` where it is lost, `QuorumUnavailable` where too few nodes confirmed in time (the
    /// old validity stands), `NotHeld` where it was released or handed over, `Forked` in a child.
    pub async fn extend(&self) -> Result<()> {
        self.start_extend().await
    }

    /// Begins [`Guard::extend`].
    pub fn start_extend(&self) -> Pending<()> {
        self.begin_extend(Ok(None))
    }

    /// As [`Guard::extend`], to another time: from now on the lock lives for `ttl` without renewal, be that longer
    /// or shorter than before, and the background renewal goes by it. 10 ms to 24 h. It does not raise the cap on
    /// the total hold time.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # let client = quorlock::blocking::Client::connect(["memory://extend-doc"])?;
    /// let guard = client.mutex("invoice:42").acquire(())?;
    /// guard.extend_for(Duration::from_secs(60))?;
    /// assert!(guard.remaining() > Duration::from_secs(50));
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Guard::extend`]; `InvalidArgument` where `ttl` is out of bounds. Where too few nodes confirmed a shorter
    /// time, the lock is counted on for no longer than that.
    pub async fn extend_for(&self, ttl: Duration) -> Result<()> {
        self.start_extend_for(ttl).await
    }

    /// Begins [`Guard::extend_for`].
    pub fn start_extend_for(&self, ttl: Duration) -> Pending<()> {
        self.begin_extend(Ttl::from_duration("extend.ttl_ms", ttl).map(Some))
    }

    fn begin_extend(&self, ttl: Result<Option<Ttl>>) -> Pending<()> {
        match (self.check_for("extend"), ttl) {
            (Err(error), _) | (_, Err(error)) => Pending::ready(Err(error)),
            (Ok(()), Ok(ttl)) => {
                let lease = Arc::clone(self.lease());
                self.engine
                    .calls
                    .run(async move { extend(&lease, ttl).await })
            }
        }
    }

    /// How a read/write lock is held; `None` for every other lock. Local, no I/O. In a forked child: as it
    /// was acquired.
    pub fn mode(&self) -> Option<Mode> {
        self.lease().mode()
    }

    /// Makes this guard of a read/write lock a writer's, with a new, larger fencing token.
    ///
    /// An upgradeable guard waits until the readers have left, for as long as the options or the
    /// client's settings say; no new reader comes in meanwhile. A reader is tried once, whatever the
    /// wait: two that waited would wait for each other. A writer stays one. On an error, and where the
    /// future is dropped, the guard holds the lock as it did before. Of the options only the wait counts.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    /// # runtime.block_on(async {
    /// use quorlock::{Client, Mode};
    /// let client = Client::connect(["memory://upgrade-doc"])?;
    /// let guard = client.rwlock("page").upgradeable().acquire(()).await?;
    /// guard.upgrade(()).await?;
    /// assert_eq!(guard.mode(), Some(Mode::Write));
    /// guard.downgrade().await?;
    /// assert_eq!(guard.mode(), Some(Mode::Read));
    /// # Ok::<(), quorlock::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// `Timeout`, or `Contended` where the wait is zero: others are reading. `QuorumUnavailable`,
    /// `LeaseLost`, `NotHeld`, `Closed`, `Forked`; `InvalidArgument`, field `guard`, where it is no
    /// read/write lock or was re-entered.
    pub async fn upgrade(&self, options: impl Into<AcquireOptions>) -> Result<()> {
        self.start_upgrade(options.into()).await
    }

    /// Begins [`Guard::upgrade`].
    pub fn start_upgrade(&self, options: AcquireOptions) -> Pending<()> {
        let (engine, lease) = (Arc::clone(&self.engine), Arc::clone(self.lease()));
        let terms = options.resolve_with_default_ttl(&engine.env.settings, lease.options.ttl);
        let terms = terms.map_err(|error| lease.annotate("upgrade", error));
        match self.check_for("upgrade").and(terms) {
            Err(error) => Pending::ready(Err(error)),
            Ok(terms) => self.engine.calls.run(upgrade(engine, lease, terms)),
        }
    }

    /// Makes this guard of a read/write lock a reader's, at once: [`Guard::mode`] says so when this
    /// returns, and other readers come in. It keeps its validity and its fencing token.
    ///
    /// # Errors
    /// `LeaseLost`, `NotHeld`, `Forked`; `InvalidArgument`, field `guard`, where it is no read/write
    /// lock or was re-entered.
    pub async fn downgrade(&self) -> Result<()> {
        self.start_downgrade().await
    }

    /// Begins [`Guard::downgrade`].
    pub fn start_downgrade(&self) -> Pending<()> {
        if let Err(error) = self.check_for("downgrade") {
            return Pending::ready(Err(error));
        }
        let lease = Arc::clone(self.lease());
        self.engine
            .calls
            .run(async move { downgrade(&lease).await })
    }

    /// One more guard of the same lock, for the same owner: a part of the work that locks for itself
    /// gets it from whoever has the lock already. No I/O.
    ///
    /// Each guard is released, or dropped, by itself; the lock is given back with the last one, on
    /// whose word its work counts as done or not. A loss reaches all.
    ///
    /// ```
    /// # use quorlock::{blocking::Client, Released};
    /// # let client = Client::connect(["memory://reenter-doc"])?;
    /// let outer = client.mutex("invoice:42").acquire(())?;
    /// let inner = outer.reenter()?;
    /// assert_eq!(inner.release()?, Released::StillHeld);
    /// assert!(outer.is_held());
    /// assert_eq!(outer.release()?, Released::Released);
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Guard::check`].
    pub fn reenter(&self) -> Result<Guard> {
        self.check_for("reenter")?;
        let share = self.share.reenter();
        let share = share.map_err(|error| self.lease().annotate("reenter", error))?;
        Ok(Guard::new(&self.engine, share))
    }

    /// Hands the lock over: the guard ends here, and whoever adopts the ticket goes on with it.
    ///
    /// The lease is renewed once on all nodes, so that the ticket is good for one ttl from now;
    /// nothing renews it until it is adopted. Dropping the future before it is done may leave the
    /// lock either held by this guard or waiting for its ttl.
    ///
    /// # Errors
    /// `LeaseLost`, `NotHeld`, `QuorumUnavailable` (the guard still holds the lock), `Forked`;
    /// `InvalidArgument`, field `guard`, where other guards hold it as well.
    pub async fn detach(&self) -> Result<Ticket> {
        self.start_detach(None).await
    }

    /// Like [`Guard::detach`], with a ticket that is good for `ttl` from now: how long the job may
    /// stay in its queue. 10 ms to 24 h; the lease's own ttl where that is longer.
    ///
    /// # Errors
    /// As [`Guard::detach`]; `InvalidArgument` where `ttl` is out of bounds.
    pub async fn detach_for(&self, ttl: Duration) -> Result<Ticket> {
        self.start_detach(Some(ttl)).await
    }

    /// Begins [`Guard::detach`], or [`Guard::detach_for`] where a ttl is given.
    pub fn start_detach(&self, ttl: Option<Duration>) -> Pending<Ticket> {
        self.begin_detach(ttl, false)
    }

    /// Begins a hand-over whose ticket is good for `ttl` and no longer, also where the lease's own ttl is: for a
    /// job that is to begin at once or not at all.
    pub fn start_detach_exactly(&self, ttl: Duration) -> Pending<Ticket> {
        self.begin_detach(Some(ttl), true)
    }

    fn begin_detach(&self, ttl: Option<Duration>, is_exact: bool) -> Pending<Ticket> {
        if self.is_stale() {
            return Pending::ready(Err(forked_error()));
        }
        // Before the check: by then it was still this guard's.
        let by = self.lease().holder_id();
        let ttl = ttl.map_or_else(
            || Ok(self.lease().ttl()),
            |ttl| Ttl::from_duration("detach.ttl_ms", ttl),
        );
        match (self.check_for("detach"), ttl) {
            (Err(error), _) | (_, Err(error)) => Pending::ready(Err(error)),
            (Ok(()), Ok(ttl)) => {
                let lease = Arc::clone(self.lease());
                self.engine
                    .calls
                    .run(async move { detach(&lease, by, ttl, is_exact).await })
            }
        }
    }
}

/// Who has the lock, as the nodes know it: the same for all guards of a lease, and for whom it is passed on to.
#[cfg(feature = "testing")]
pub fn owner_of(guard: &Guard) -> crate::types::OwnerToken {
    guard.lease().held.token.clone()
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_stale() {
            // As little as the lease may the parent's engine be freed here.
            std::mem::forget(Arc::clone(&self.engine));
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("resource", &self.resource())
            .field("is_held", &self.is_held())
            .field("remaining", &self.remaining())
            .field("fencing_token", &self.fencing_token())
            .finish()
    }
}

/// True once a majority knows that the job is done, of which too few could be told at first.
async fn wait_until_recorded(lease: &Lease, limit: Instant) -> bool {
    let context = &lease.context;
    while Instant::now() < limit && context.calls.check_open().is_ok() {
        if matches!(
            is_job_done(&lease.nodes(), &lease.held.keys, None).await,
            Ok(true)
        ) {
            return true;
        }
        sleep(DONE_POLL_INTERVAL).await;
    }
    false
}

/// An error where the release did not tell a majority that the job is done.
fn check_completed(released: &Released) -> Result<()> {
    match released {
        // Another guard of it is left, and tells them.
        Released::Released | Released::StillHeld => Ok(()),
        Released::AlreadyExpired => Err(Error::new(
            ErrorKind::LeaseLost,
            "the lease was gone before the nodes were told that the job is done",
        )),
        Released::Unknown(outcomes) => Err(Error::new(
            ErrorKind::QuorumUnavailable,
            "too few nodes confirmed that the job is done; they are being told further",
        )
        .with_outcomes(outcomes.clone())),
    }
}
