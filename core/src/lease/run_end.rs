//! Records how the run of a schedule ends.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Error, ErrorKind, Result};
use crate::lease::run::Run;
use crate::lease::{Lease, LeaseContext, State};
use crate::protocol::HistoryChange;
use crate::quorum::{
    DONE_POLL_INTERVAL, NodeSet, exchange_history, mark_job_done, no_quorum_message,
    send_history_change,
};
use crate::runtime::locked;
use crate::types::{InjectedBug, Keys, RunState};

/// How long the outcome of a run is retried after its lease has ended.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
/// The longest pause between two of those retries.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

impl Lease {
    /// Records a job that has reached `hold_max` as failed, because every replica would reach that limit in turn.
    /// Does not wait for the release, which a hung job never sends.
    pub(super) fn time_out_run(&self, state: &State) {
        let env = &self.context.nodes.env;
        let Some(run) = self.job.run().filter(|run| run.fails_at_hold_max) else {
            return;
        };
        if env.bugs.has(InjectedBug::TimedOutRunRepeated) {
            return;
        }
        if self.job.fail_run() {
            self.context.events.firing_failed();
        }
        let change = run.end(RunState::Failed, env.now());
        self.job.set_timeout(change.clone());
        let failed = Run {
            has_failed: true,
            ..*run
        };
        let mark_ms = self
            .options
            .once_retention_ms
            .filter(|_| failed.writes_mark());
        let (context, nodes) = (Arc::clone(&self.context), Arc::clone(state.nodes.nodes()));
        let (keys, mark) = (self.held.keys.clone(), self.options.done_mark());
        env.spawn(async move {
            store(&context, &nodes, &keys, &change).await;
            if let Some(ms) = mark_ms {
                let (nodes, keys, mark) = (&nodes, &keys, &mark);
                retry(&context, || async move {
                    mark_job_done(nodes, keys, mark, ms).await.is_ok()
                })
                .await;
            }
        });
    }

    /// Notes that the job of this lease's run has failed. Does nothing for other leases, or after the release.
    pub(crate) fn mark_failed(&self) {
        let state = locked(&self.state);
        if state.end.is_none() && self.job.fail_run() {
            self.context.events.firing_failed();
        }
    }

    /// Stores the failure of this lease's run on a majority, so that a client that finds the completion mark also
    /// finds the failure. Retries for the time that the lease has left now.
    /// After an error, the firing must get no mark.
    pub(super) async fn record_failure(&self) -> Result<()> {
        let env = &self.context.nodes.env;
        let Some(run) = self.job.run() else {
            return Ok(());
        };
        if !run.has_failed || env.bugs.has(InjectedBug::FailureNotConfirmed) {
            return Ok(());
        }
        let change = run.end(RunState::Failed, env.now());
        let deadline = Instant::now() + self.remaining();
        // The release of a lost firing writes no mark, unless the job had finished first.
        while self.is_held() || self.job.has_late_loss() {
            let nodes = self.nodes();
            match exchange_history(&nodes, &self.held.keys, &change).await {
                Err(failure) if failure.permanent => break,
                Err(_) if Instant::now() < deadline => sleep(DONE_POLL_INTERVAL).await,
                Err(failure) => {
                    let message =
                        no_quorum_message("record the failed run", nodes.size(), &failure.outcomes);
                    let error = Error::new(ErrorKind::QuorumUnavailable, message);
                    return Err(self.annotate("complete", error.with_outcomes(failure.outcomes)));
                }
                Ok(_) => break,
            }
        }
        Ok(())
    }

    /// Sends the end of `run` ahead of the release, unless [`Lease::record_failure`] has stored it.
    pub(super) fn report_end(&self, nodes: &NodeSet, run: &Run, is_released: bool) {
        let (now, bugs) = (nodes.env.now(), &nodes.env.bugs);
        let change = match (&run.timeout, is_released, run.has_failed) {
            (Some(timeout), ..) => timeout.clone(),
            (None, false, _) => run.end(RunState::Interrupted, now),
            (None, true, false) => {
                let success = run.end(RunState::Succeeded, now);
                if !bugs.has(InjectedBug::SuccessSentOnce) {
                    self.job.set_unconfirmed_success(Some(success.clone()));
                }
                success
            }
            (None, true, true) if bugs.has(InjectedBug::FailureNotConfirmed) => {
                run.end(RunState::Failed, now)
            }
            (None, true, true) => return,
        };
        send_history_change(nodes, &self.held.keys, change);
    }

    /// Repeats the success that [`Lease::report_end`] has sent, until a majority confirms it. The release does not wait
    /// for this, because a success needs no order with the completion mark.
    pub(super) fn store_success(self: &Arc<Self>) {
        let Some(change) = self.job.unconfirmed_success() else {
            return;
        };
        let lease = Arc::clone(self);
        self.context.nodes.env.spawn(async move {
            store(&lease.context, &lease.nodes(), &lease.held.keys, &change).await;
            lease.job.set_unconfirmed_success(None);
            lease.changed.notify_waiters();
        });
    }

    /// Waits until [`Lease::store_success`] has finished, or until `deadline`.
    pub(crate) async fn wait_for_success(&self, deadline: Instant) {
        loop {
            let changed = self.changed.notified();
            let is_stored = self.job.unconfirmed_success().is_none();
            if is_stored || timeout_at(deadline, changed).await.is_err() {
                return;
            }
        }
    }
}

/// Stores `change` on a majority, unless the nodes deny it or [`retry`] gives up.
async fn store(context: &LeaseContext, nodes: &NodeSet, keys: &Keys, change: &HistoryChange) {
    retry(context, || async move {
        let result = exchange_history(nodes, keys, change).await;
        result.err().is_none_or(|failure| failure.permanent)
    })
    .await;
}

/// Repeats `attempt` until it returns true, the client closes or [`RETRY_PERIOD`] ends.
async fn retry<F: Future<Output = bool>>(context: &LeaseContext, attempt: impl Fn() -> F) {
    let (deadline, mut delay) = (Instant::now() + RETRY_PERIOD, DONE_POLL_INTERVAL);
    while !attempt().await && Instant::now() < deadline {
        tokio::select! {
            biased;
            _ = context.calls.closed() => return,
            () = sleep(delay) => delay = RETRY_DELAY_MAX.min(delay * 2),
        }
    }
}
