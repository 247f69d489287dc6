//! A candidate inside the engine: what its election reads and its campaign changes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

use crate::acquire::{LockRequest, acquire};
use crate::config::LeaseOptions;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::guard::Guard;
use crate::quorum::Released;
use crate::runtime::{Pending, locked};
use crate::types::{BootTime, FencingToken, InjectedBug, Keys};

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
