//! The report of one run of a schedule.

use std::time::{Duration, SystemTime};

use crate::error::words;

/// One run of a schedule. Returned by [`Schedule::last_run`](crate::Schedule::last_run).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleRun {
    /// The firing's due time. For a run by hand, the time of the call.
    pub due: SystemTime,
    /// When the run started, by the runner's clock.
    pub started: SystemTime,
    /// The runner, as `host/pid/language/label`.
    pub runner: String,
    /// How long the run took. `None` while it is running, and if its runner died.
    pub duration: Option<Duration>,
    /// How the run ended.
    pub outcome: RunOutcome,
}

/// The outcome of a [`ScheduleRun`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RunOutcome {
    /// The runner still holds the schedule's lock.
    Running,
    /// The job ended without an error.
    Succeeded,
    /// The job ended with an error.
    Failed,
    /// The runner died, lost the lock or abandoned the run.
    Interrupted,
}

impl RunOutcome {
    words! {
        /// Returns the outcome as a stable lower-case name.
        self;
        RunOutcome::Running => "running",
        RunOutcome::Succeeded => "succeeded",
        RunOutcome::Failed => "failed",
        RunOutcome::Interrupted => "interrupted",
    }
}

/// A firing that was called, and is neither completed nor running. See
/// [`FullInspection::unfinished`](crate::FullInspection::unfinished).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnfinishedFiring {
    /// The firing's due time.
    pub due: SystemTime,
    /// The firing's latest run, which was interrupted. `None` if the firing has not started.
    pub last_run: Option<ScheduleRun>,
}
