//! The run of a schedule that a lease protects.

use crate::protocol::HistoryChange;
use crate::types::{BootTime, RunEntry, RunState};

/// A run that has started.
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
    /// True once the caller has received the guard, unless the caller wants the firing repeated after `hold_max`.
    pub(crate) fails_at_hold_max: bool,
    /// The record of the failure, if the job has exceeded `hold_max`.
    pub(crate) timeout: Option<HistoryChange>,
}

impl Run {
    /// Returns false if a release must not write a completion mark, because the job may be repeated.
    pub(super) fn writes_mark(&self) -> bool {
        !(self.start.is_manual || self.is_retry && self.has_failed)
    }

    /// Returns the change that records the end of the run.
    pub(super) fn end(&self, state: RunState, now: BootTime) -> HistoryChange {
        let entry = RunEntry {
            state,
            duration_ms: u64::try_from(now.since(self.started).as_millis()).unwrap_or(0),
            ..self.start.clone()
        };
        HistoryChange::add(entry, self.history_ms)
    }
}
