//! Records how the run of a schedule ends, before its lease is released.

use tokio::time::sleep;

use crate::lease::Lease;
use crate::protocol::HistoryChange;
use crate::quorum::{DONE_POLL_INTERVAL, NodeSet, exchange_history, send_history_change};
use crate::runtime::locked;
use crate::types::{BootTime, InjectedBug, RunEntry, RunState};

/// The run of a schedule that a lease protects.
#[derive(Clone)]
pub(crate) struct Run {
    /// The entry that recorded the start.
    pub(crate) start: RunEntry,
    pub(crate) started: BootTime,
    /// The TTL of the history in milliseconds.
    pub(crate) history_ms: u64,
    /// True if the run repeats a failed firing.
    pub(crate) is_retry: bool,
    pub(crate) has_failed: bool,
}

impl Run {
    /// Returns false if a release must not write a completion mark, because the job may be repeated.
    pub(super) fn writes_mark(&self) -> bool {
        !(self.start.is_manual || self.is_retry && self.has_failed)
    }

    fn end(&self, state: RunState, now: BootTime) -> HistoryChange {
        let entry = RunEntry {
            state,
            duration_ms: u64::try_from(now.since(self.started).as_millis()).unwrap_or(0),
            ..self.start.clone()
        };
        HistoryChange::add(entry, self.history_ms)
    }
}

impl Lease {
    /// Makes the end of this lease the end of `run`.
    pub(crate) fn start_run(&self, run: Run) {
        locked(&self.state).run = Some(Box::new(run));
    }

    /// Notes that the job of this lease's run has failed. Does nothing for other leases, or after the release.
    pub(crate) fn mark_failed(&self) {
        let mut state = locked(&self.state);
        let is_open = state.end.is_none();
        if let Some(run) = state.run.as_mut().filter(|run| is_open && !run.has_failed) {
            run.has_failed = true;
            self.context.events.firing_failed();
        }
    }

    /// Stores the failure of this lease's run on a majority, so that whoever finds the completion mark also finds the
    /// failure. Retries until the lease is lost, and a lost firing gets no mark.
    pub(super) async fn record_failure(&self) {
        let env = &self.context.nodes.env;
        let Some(run) = locked(&self.state).run.clone() else {
            return;
        };
        if !run.has_failed || env.bugs.has(InjectedBug::FailureNotConfirmed) {
            return;
        }
        let change = run.end(RunState::Failed, env.now());
        while self.is_held() {
            match exchange_history(&self.nodes(), &self.held.keys, &change).await {
                Err(failure) if !failure.permanent => sleep(DONE_POLL_INTERVAL).await,
                _ => return,
            }
        }
    }

    /// Sends the end of `run` ahead of the release, unless [`Lease::record_failure`] has stored it.
    pub(super) fn report_end(&self, nodes: &NodeSet, run: &Run, is_released: bool) {
        let state = match (is_released, run.has_failed) {
            (false, _) => RunState::Interrupted,
            (true, false) => RunState::Succeeded,
            (true, true) if nodes.env.bugs.has(InjectedBug::FailureNotConfirmed) => {
                RunState::Failed
            }
            (true, true) => return,
        };
        send_history_change(nodes, &self.held.keys, run.end(state, nodes.env.now()));
    }
}
