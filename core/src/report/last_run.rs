//! Reads the last run of a schedule from its run history.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use crate::error::{Error, ErrorKind, Result};
use crate::protocol::HistoryChange;
use crate::quorum::{DoneCheckFailure, NodeSet, exchange_history, no_quorum_message};
use crate::report::inspection::{FullInspection, LockState, inspect, inspect_locks};
use crate::report::schedule_run::{RunOutcome, ScheduleRun};
use crate::types::{Keys, RunEntry, RunState};

/// Reads everything that the nodes store for a name, including the last run of a schedule.
pub(crate) async fn inspect_all(
    nodes: &Arc<NodeSet>,
    mutex: &Keys,
    semaphore: &Keys,
) -> FullInspection {
    let mut inspection = inspect_locks(nodes, mutex, semaphore).await;
    // During an outage, another read would only delay the report.
    if inspection.lock.state() != LockState::Unknown {
        inspection.last_run = last_run(nodes, mutex, None).await.ok().flatten();
    }
    inspection
}

/// Returns the latest run of the firing `due_ms`, or without it the latest run of the schedule.
pub(crate) async fn last_run(
    nodes: &Arc<NodeSet>,
    keys: &Keys,
    due_ms: Option<u64>,
) -> Result<Option<ScheduleRun>> {
    let read = async || {
        let history = exchange_history(nodes, keys, &HistoryChange::default()).await;
        history.map_err(|failure| history_error(nodes, keys, "last_run", failure))
    };
    let mut history = read().await?;
    let mut is_alive = true;
    if let Some(run) = history.last_run(due_ms).cloned()
        && run.state == RunState::Running
        && (history.last_run(None) != Some(&run) || !may_hold_lock(nodes, keys, &run).await)
    {
        // The run may have ended normally since the first read.
        history = read().await?;
        is_alive = history.last_run(due_ms) != Some(&run);
    }
    let is_interrupted = |run: &RunEntry| run.state == RunState::Interrupted || !is_alive;
    let run = history.last_run(due_ms).map(|run| match due_ms {
        // An interrupted retry leaves the firing failed.
        Some(due_ms) if is_interrupted(run) => history.last_failure(due_ms).unwrap_or(run),
        _ => run,
    });
    Ok(run.map(|run| ScheduleRun {
        due: UNIX_EPOCH + Duration::from_millis(run.due_ms),
        started: UNIX_EPOCH + Duration::from_millis(run.started_ms),
        runner: run.runner.clone(),
        duration: (run.state > RunState::Running).then(|| Duration::from_millis(run.duration_ms)),
        outcome: match run.state {
            RunState::Running if is_alive => RunOutcome::Running,
            RunState::Succeeded => RunOutcome::Succeeded,
            RunState::Failed => RunOutcome::Failed,
            _ => RunOutcome::Interrupted,
        },
    }))
}

/// Returns false if the nodes show that the runner of `run` no longer holds the schedule's lock.
pub(crate) async fn may_hold_lock(nodes: &Arc<NodeSet>, keys: &Keys, run: &RunEntry) -> bool {
    let lock = inspect(nodes, keys).await;
    lock.state() == LockState::Unknown || lock.holder.as_ref() == Some(&run.runner)
}

/// Returns the error for a history that could not be read or written.
pub(crate) fn history_error(
    nodes: &NodeSet,
    keys: &Keys,
    operation: &'static str,
    failure: DoneCheckFailure,
) -> Error {
    let error = match failure.permanent {
        true => Error::new(
            ErrorKind::Config,
            "the nodes do not allow access to the schedule's run history. Allow scripts, TIME and the sorted set \
             commands in their ACL",
        ),
        false => Error::new(
            ErrorKind::QuorumUnavailable,
            no_quorum_message("read the run history", nodes.size(), &failure.outcomes),
        ),
    };
    (error.with_operation(operation).with_resource(keys.name())).with_outcomes(failure.outcomes)
}
