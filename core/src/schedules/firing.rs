//! One planned run of a schedule. `firing_start.rs` decides whether a call runs it.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::config::{AcquireOptions, LeaseOptions};
use crate::error::{Error, ErrorKind, Result};
use crate::guard::Guard;
use crate::jobs::once;
use crate::locks::Mutex;
use crate::report::{ScheduleRun, last_run};
use crate::runtime::Pending;
use crate::schedules::firing_plan::Plan;
use crate::schedules::firing_start::begin;
use crate::types::Keys;

/// One planned run of a [`Schedule`](crate::Schedule). Get it from [`Schedule::firing`](crate::Schedule::firing).
#[derive(Debug, Clone)]
pub struct Firing {
    pub(super) mutex: Mutex,
    pub(super) plan: Plan,
    pub(super) warning: Option<String>,
}

impl Firing {
    /// Returns the firing's planned time, or the start of its window. It is the same on all replicas.
    pub fn due(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.plan.due_ms)
    }

    /// Returns a message to log if the timer seems to fire more than once in each window, so that firings are skipped.
    /// Only one firing of each [`Schedule`](crate::Schedule) object has this warning.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// Returns the error for a run by hand that found a completion mark. Quorlock never writes that mark.
    pub(crate) fn manual_run_refused(&self) -> Error {
        let message = "another program has marked the schedule's runs by hand as done. Delete that key from the nodes";
        Error::new(ErrorKind::Config, message)
            .with_operation("run_now")
            .with_resource(self.mutex.name())
    }

    pub(crate) fn log_warning(&self) {
        if let Some(warning) = self.warning() {
            tracing::warn!(target: "quorlock", "{warning}");
        }
    }

    /// Returns a guard if the caller should run this firing, or `None` if it has run or is skipped by the
    /// [`overlap`](crate::Schedule::overlap) option. Waits for a run that is in progress, and for earlier firings.
    ///
    /// After the job, call [`Guard::complete`] to record the firing. If the job failed, call [`Guard::mark_failed`]
    /// first. Abandoning or dropping the guard lets another replica take over, unless takeover is off. Do not call
    /// [`Guard::complete_for`] with a short retention: a late replica could then run the firing again.
    ///
    /// The client's `wait` does not apply. Unless `options` has a `wait`, the call waits for as long as the firing can
    /// start, up to 7 days.
    ///
    /// # Errors
    /// Same as [`Lock::acquire`](crate::Lock::acquire). With takeover off, `QuorumUnavailable` can mean that some nodes
    /// have recorded the firing, and then no replica may run it. `Config` if `overlap` or `retry_failed` is set, and
    /// the nodes deny access to the run history.
    pub async fn begin(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        self.start_begin(options.into()).await
    }

    /// Starts [`Firing::begin`] and returns its [`Pending`] result.
    pub fn start_begin(&self, options: AcquireOptions) -> Pending<Option<Guard>> {
        let (call, plan) = (("begin", Some(self.mutex.name())), self.plan);
        let client = &self.mutex.client;
        client.start_call(call, self.request(options), |engine, (keys, options)| {
            let calls = Arc::clone(&engine.calls);
            calls.run(begin(engine, keys, options, plan))
        })
    }

    /// Returns true if this firing is recorded as run.
    ///
    /// # Errors
    /// `QuorumUnavailable` if too few nodes responded, `Config` or `Closed`.
    pub async fn is_done(&self) -> Result<bool> {
        self.start_is_done().await
    }

    /// Starts [`Firing::is_done`] and returns its [`Pending`] result.
    pub fn start_is_done(&self) -> Pending<bool> {
        once::start_is_done(&self.mutex, self.request(AcquireOptions::new()))
    }

    /// Returns the latest run of this firing. Returns `None` if it has not started, if an older version of Quorlock ran
    /// it, or if the history has dropped it: the nodes keep the last 8 successful, 32 failed and 32 interrupted firings.
    /// If a retry of a failed firing was interrupted, returns the failed run.
    ///
    /// # Errors
    /// Same as [`Schedule::last_run`](crate::Schedule::last_run).
    pub async fn last_run(&self) -> Result<Option<ScheduleRun>> {
        self.start_last_run().await
    }

    /// Starts [`Firing::last_run`] and returns its [`Pending`] result.
    pub fn start_last_run(&self) -> Pending<Option<ScheduleRun>> {
        start_last_run(&self.mutex, Some(self.plan.due_ms))
    }

    pub(super) fn request(&self, options: AcquireOptions) -> Result<(Keys, LeaseOptions)> {
        let mutex = &self.mutex;
        let (request, options) = mutex.request(options.for_schedule())?;
        let options = LeaseOptions {
            firing_ms: Some(self.plan.due_ms),
            // A local handover would skip the release that writes the record.
            local_handover: false,
            ..options
        };
        Ok((request.keys, options))
    }
}

/// Starts reading the latest run of the firing `due_ms`, or without it the latest run of the schedule.
pub(super) fn start_last_run(mutex: &Mutex, due_ms: Option<u64>) -> Pending<Option<ScheduleRun>> {
    let (call, ready) = (
        ("last_run", Some(mutex.name())),
        mutex.request(AcquireOptions::new()),
    );
    mutex
        .client
        .start_call(call, ready, |engine, (request, _)| {
            engine.clone().calls.run(async move {
                once::connect(&engine).await;
                last_run(&engine.membership.current(), &request.keys, due_ms).await
            })
        })
}
