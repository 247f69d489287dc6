//! Records how the run of a schedule ends, before its lease is released.

use tokio::time::{Instant, sleep};

use crate::error::{Error, ErrorKind, Result};
use crate::lease::Lease;
use crate::lease::run::Run;
use crate::quorum::{
    DONE_POLL_INTERVAL, NodeSet, exchange_history, no_quorum_message, send_history_change,
};
use crate::runtime::locked;
use crate::types::{InjectedBug, RunState};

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

    /// Stores the failure of this lease's run on a majority, so that a client that finds the completion mark also
    /// finds the failure. Retries for the time that the lease has left now.
    /// After an error, the firing must get no mark.
    pub(super) async fn record_failure(&self) -> Result<()> {
        let env = &self.context.nodes.env;
        let Some(run) = locked(&self.state).run.clone() else {
            return Ok(());
        };
        if !run.has_failed || env.bugs.has(InjectedBug::FailureNotConfirmed) {
            return Ok(());
        }
        let change = run.end(RunState::Failed, env.now());
        let deadline = Instant::now() + self.remaining();
        // The release of a lost firing writes no mark.
        while self.is_held() {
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
