//! A leader for as long as it lives: campaigns in the background, and hands over when it goes.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::acquire::{LockRequest, acquire};
use crate::client::Client;
use crate::config::{AcquireOptions, LeaseOptions};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::guard::Guard;
use crate::quorum::Released;
use crate::runtime::{Pending, forked_error, locked};
use crate::types::{BootTime, FencingToken, InjectedBug, Keys};

/// A candidate for the leadership of one name, over all processes that use the same nodes.
///
/// From [`Client::elect`] on it campaigns in the background: it waits in the queue of the mutex of that
/// name, holds it for as long as this value lives, and campaigns again where it was lost. Dropping it,
/// [`Election::resign`] and closing the client hand over at once.
///
/// The limits of ordinary locks on hold time and renewals do not end a leadership. Where the options name
/// a `hold_max`, each tenure ends there, and the next candidate in the queue has its turn.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// let client = quorlock::Client::connect(["memory://elect-doc"])?;
/// let election = client.elect("scheduler", ())?;
/// let tenure = election.wait_until_leader().await?;
/// assert!(election.is_leader());
/// // … lead, with tenure.check() before each step, until tenure.lost() …
/// assert_eq!(election.leader().await?.is_some(), true);
/// election.resign().await?;
/// assert!(!election.is_leader() && !tenure.is_held());
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
///
/// *Threads*: all methods may be called from any thread. *Fork*: in a forked child it is inert: it does
/// not lead there, and neither campaigns nor resigns for the parent.
pub struct Election {
    client: Client,
    candidate: Arc<Candidate>,
}

impl Election {
    /// Begins to campaign.
    pub(crate) fn begin(client: &Client, name: &str, options: &AcquireOptions) -> Result<Self> {
        let ready = || {
            let settings = client.settings();
            let keys = Keys::new(&settings.key_prefix, name)?;
            let terms = options.resolve_for_leader(settings)?;
            Ok((client.engine()?, keys, terms))
        };
        let sign = |error: Error| error.with_operation("elect").with_resource(name);
        let (engine, keys, terms) = ready().map_err(sign)?;
        let candidate = Candidate::new(Arc::clone(&engine), keys, terms);
        candidate.set_campaign(engine.calls.run(campaign(Arc::clone(&candidate))));
        Ok(Election {
            client: client.clone(),
            candidate,
        })
    }

    /// The name that is led.
    pub fn name(&self) -> &str {
        self.candidate.keys.name()
    }

    /// True where this candidate leads at this moment. Local, no I/O, well under a microsecond; it tells
    /// the truth also after the process was paused.
    pub fn is_leader(&self) -> bool {
        self.live_candidate()
            .is_some_and(|candidate| candidate.is_leader())
    }

    /// The fencing token of the present tenure, larger than that of every earlier one: hand it to every
    /// store you write to. `None` where this candidate does not lead, or tokens are not to be had.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.live_candidate()?.fencing_token()
    }

    /// Waits until this candidate leads, for as long as that takes, and gives a guard of the tenure.
    ///
    /// The guard tells whether the tenure lasts, hears of its end ([`Guard::lost`]), and has its fencing
    /// token. Releasing or dropping it does not end the tenure, and it cannot be handed over. Called
    /// again in the same tenure, it gives one more guard of it.
    ///
    /// # Errors
    /// `NotHeld` once resigned, `Closed`, `Forked`. Servers out of reach are no error here: the candidate
    /// goes on, and [`Election::trouble`] tells.
    pub async fn wait_until_leader(&self) -> Result<Guard> {
        self.start_wait_until_leader(None).await
    }

    /// Like [`Election::wait_until_leader`], for `limit` at most.
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader`], and `Timeout`.
    pub async fn wait_until_leader_within(&self, limit: Duration) -> Result<Guard> {
        self.start_wait_until_leader(Some(limit)).await
    }

    /// The older name of [`Election::wait_until_leader`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader`].
    pub async fn won(&self) -> Result<Guard> {
        self.start_wait_until_leader(None).await
    }

    /// The older name of [`Election::wait_until_leader_within`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader_within`].
    pub async fn won_within(&self, limit: Duration) -> Result<Guard> {
        self.start_wait_until_leader(Some(limit)).await
    }

    /// The older name of [`Election::start_wait_until_leader`].
    pub fn start_won(&self, limit: Option<Duration>) -> Pending<Guard> {
        self.start_wait_until_leader(limit)
    }

    /// Begins [`Election::wait_until_leader`], or [`Election::wait_until_leader_within`] where a limit is given.
    pub fn start_wait_until_leader(&self, limit: Option<Duration>) -> Pending<Guard> {
        let Some(candidate) = self.live_candidate().cloned() else {
            return Pending::ready(Err(forked_error()));
        };
        self.candidate.engine.calls.run(async move {
            let won = match limit {
                None => candidate.wait_until_leader().await,
                Some(limit) => timeout(limit, candidate.wait_until_leader())
                    .await
                    .unwrap_or_else(|_| {
                        let message = format!("not elected within {} ms", limit.as_millis());
                        Err(Error::new(ErrorKind::Timeout, message))
                    }),
            };
            won.map_err(|error| candidate.annotate(error, "won"))
        })
    }

    /// Who leads, as it labelled itself: `host/pid/language/text`; `None` where nobody does. Asks the
    /// nodes, and is an answer about the past.
    ///
    /// # Errors
    /// `QuorumUnavailable` where too few nodes answered, `Closed`.
    pub async fn leader(&self) -> Result<Option<String>> {
        self.start_leader().await
    }

    /// Begins [`Election::leader`].
    pub fn start_leader(&self) -> Pending<Option<String>> {
        let Some(candidate) = self.live_candidate().cloned() else {
            return Pending::ready(Err(forked_error()));
        };
        let inspecting = self.client.start_inspect(self.name());
        self.candidate.engine.calls.run(async move {
            let seen = inspecting.await?;
            let answered = seen.nodes.iter().filter(|node| node.fault.is_none());
            if answered.count() < seen.quorum {
                let message = "too few nodes could tell who leads";
                let error = Error::new(ErrorKind::QuorumUnavailable, message);
                return Err(candidate.annotate(error, "leader"));
            }
            Ok(seen.holder)
        })
    }

    /// Why the last attempt to be elected failed, if it did: servers out of reach, say. The candidate goes
    /// on by itself. `None` once it leads. Local.
    pub fn trouble(&self) -> Option<Error> {
        self.live_candidate()?.last_error()
    }

    /// Stops being a candidate, and hands over at once where this one leads; the tenure's guards hear
    /// `Loss::Resigned`. It may be called again. Cancelled, it goes on.
    ///
    /// # Errors
    /// `Forked`. Where there was nothing to give back the result is `AlreadyExpired`.
    pub async fn resign(&self) -> Result<Released> {
        self.start_resign().await
    }

    /// Begins [`Election::resign`].
    pub fn start_resign(&self) -> Pending<Released> {
        self.live_candidate().map_or_else(
            || Pending::ready(Err(forked_error())),
            |candidate| candidate.resign(),
        )
    }

    /// The candidate in its own process: a forked child has none.
    fn live_candidate(&self) -> Option<&Arc<Candidate>> {
        let is_elsewhere = self.candidate.engine.calls.is_stale();
        (!is_elsewhere).then_some(&self.candidate)
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        match self.live_candidate() {
            Some(candidate) => candidate.resign_in_background(),
            // The parent's: its locks may be held by threads that do not exist here.
            None => std::mem::forget(Arc::clone(&self.candidate)),
        }
    }
}

impl fmt::Debug for Election {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Election")
            .field("name", &self.name())
            .field("is_leader", &self.is_leader())
            .finish_non_exhaustive()
    }
}

/// How long a candidate rests at most after a campaign that failed.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How often a loop that did not answer is asked whether it does.
const WATCHDOG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What an election and its campaign share.
pub(super) struct Candidate {
    pub(super) engine: Arc<Engine>,
    pub(super) keys: Keys,
    options: LeaseOptions,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The present tenure.
    term: Option<Guard>,
    /// The campaign, for as long as it may go on.
    campaign: Option<Pending<()>>,
    /// Why there will be no tenure any more.
    stopped: Option<Error>,
    last_error: Option<Error>,
}

/// Campaigns, leads, and campaigns again, until the client is closed or the task is dropped.
pub(super) async fn campaign(candidate: Arc<Candidate>) -> Result<()> {
    let engine = &candidate.engine;
    let mut failed = 0;
    loop {
        // A dead-locked process that just lost its lead for that must not win again.
        while engine
            .context
            .host_is_silent(BootTime::default(), engine.env.now())
        {
            engine.context.run_watchdog();
            sleep_unless_closed(engine, WATCHDOG_POLL_INTERVAL).await;
            if engine.calls.check_open().is_err() {
                break;
            }
        }
        let request = LockRequest {
            is_campaign: true,
            ..candidate.keys.clone().into()
        };
        match acquire(Arc::clone(engine), request, candidate.options).await {
            Ok(tenure) => {
                failed = 0;
                let lease = Arc::clone(tenure.lease());
                if !candidate.begin_term(tenure) {
                    return Ok(());
                }
                lease.ended().await;
                candidate.end_term();
            }
            Err(error) if error.kind() == ErrorKind::Closed => {
                candidate.mark_stopped(error);
                return Ok(());
            }
            // Somebody else leads.
            Err(error) if error.kind() == ErrorKind::Timeout => candidate.set_last_error(None),
            Err(error) => {
                candidate.set_last_error(Some(error));
                let most =
                    (Duration::from_millis(50) * 2u32.saturating_pow(failed)).min(BACKOFF_MAX);
                failed = (failed + 1).min(10);
                sleep_unless_closed(engine, most / 2 + engine.env.jitter(most / 2)).await;
            }
        }
    }
}

/// Rests, and no longer than the client is open.
async fn sleep_unless_closed(engine: &Engine, span: Duration) {
    tokio::select! {
        () = sleep(span) => {}
        _ = engine.calls.closed() => {}
    }
}

impl Candidate {
    pub(super) fn new(engine: Arc<Engine>, keys: Keys, terms: LeaseOptions) -> Arc<Self> {
        Arc::new(Candidate {
            engine,
            keys,
            options: terms,
            state: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Its campaign has begun.
    pub(super) fn set_campaign(&self, campaign: Pending<()>) {
        locked(&self.state).campaign = Some(campaign);
    }

    /// The fencing token of the present tenure.
    pub(super) fn fencing_token(&self) -> Option<FencingToken> {
        let state = locked(&self.state);
        let tenure = state.term.as_ref().filter(|tenure| tenure.is_held());
        tenure.and_then(Guard::fencing_token)
    }

    pub(super) fn is_leader(&self) -> bool {
        let by_flag = self.engine.env.bugs.has(InjectedBug::LeaderByFlag);
        let state = locked(&self.state);
        let tenure = state.term.as_ref();
        tenure.is_some_and(|tenure| by_flag || tenure.is_held())
    }

    pub(super) fn last_error(&self) -> Option<Error> {
        locked(&self.state).last_error.clone()
    }

    /// A guard of the next tenure, or of the present one.
    pub(super) async fn wait_until_leader(&self) -> Result<Guard> {
        loop {
            let changed = self.changed.notified();
            {
                let state = locked(&self.state);
                if let Some(Ok(guard)) = state.term.as_ref().map(Guard::reenter) {
                    return Ok(guard);
                }
                if let Some(over) = &state.stopped {
                    return Err(over.clone());
                }
            }
            changed.await;
        }
    }

    /// Stops the campaign and gives back what it won.
    pub(super) fn resign(&self) -> Pending<Released> {
        let Some(tenure) = self.stop() else {
            return Pending::ready(Ok(Released::AlreadyExpired));
        };
        tenure.resign();
        // Dropped before it is released, the guard gives the lock back as well.
        self.engine.calls.run(async move { tenure.release().await })
    }

    /// The same without waiting for what becomes of it.
    pub(super) fn resign_in_background(&self) {
        if let Some(tenure) = self.stop() {
            tenure.resign();
        }
    }

    pub(super) fn annotate(&self, error: Error, operation: &'static str) -> Error {
        error
            .with_operation(operation)
            .with_resource(self.keys.name())
    }

    /// Ends the campaign; gives what it won.
    fn stop(&self) -> Option<Guard> {
        let mut state = locked(&self.state);
        let resigned = || Error::new(ErrorKind::NotHeld, "it was resigned");
        state.stopped.get_or_insert_with(resigned);
        let (campaign, tenure) = (state.campaign.take(), state.term.take());
        drop(state);
        drop(campaign);
        self.changed.notify_waiters();
        tenure
    }

    /// A tenure begins, unless the campaign was stopped meanwhile; then its guard is dropped.
    fn begin_term(&self, guard: Guard) -> bool {
        let mut state = locked(&self.state);
        if state.stopped.is_some() {
            drop(state);
            return false;
        }
        state.term = Some(guard);
        state.last_error = None;
        drop(state);
        self.changed.notify_waiters();
        true
    }

    /// The tenure is over: what is left of its lease on the nodes is given back.
    fn end_term(&self) {
        let tenure = locked(&self.state).term.take();
        drop(tenure);
    }

    /// Why the last campaign failed, if it did.
    fn set_last_error(&self, trouble: Option<Error>) {
        locked(&self.state).last_error = trouble;
    }

    fn mark_stopped(&self, why: Error) {
        locked(&self.state).stopped.get_or_insert(why);
        self.changed.notify_waiters();
    }
}
