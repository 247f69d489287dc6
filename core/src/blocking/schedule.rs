//! The blocking versions of a schedule and its firings. Each wraps its async counterpart and adds no state.

use std::time::{Duration, SystemTime};

use crate::blocking::Guard;
use crate::config::{AcquireOptions, Overlap};
use crate::error::{Error, Result};
use crate::report::ScheduleRun;
use crate::runtime::start_and_wait;

/// A job that runs once each time that its timer fires on several replicas. Blocking version of [`crate::Schedule`].
#[derive(Debug, Clone)]
pub struct Schedule {
    pub(super) inner: crate::schedules::Schedule,
}

impl Schedule {
    /// Sets the time within which calls count as one firing. See [`crate::Schedule::window`].
    #[must_use]
    pub fn window(self, window: Duration) -> Self {
        let inner = self.inner.window(window);
        Schedule { inner }
    }

    /// Sets whether another replica runs a firing again if its runner dies. See [`crate::Schedule::takeover`].
    #[must_use]
    pub fn takeover(self, takeover: bool) -> Self {
        let inner = self.inner.takeover(takeover);
        Schedule { inner }
    }

    /// Sets how long a firing can still start. See [`crate::Schedule::retention`].
    #[must_use]
    pub fn retention(self, retention: Duration) -> Self {
        let inner = self.inner.retention(retention);
        Schedule { inner }
    }

    /// Sets what happens to a firing while an earlier one is unfinished. See [`crate::Schedule::overlap`].
    #[must_use]
    pub fn overlap(self, overlap: Overlap) -> Self {
        let inner = self.inner.overlap(overlap);
        Schedule { inner }
    }

    /// Sets whether a call runs a failed firing again. See [`crate::Schedule::retry_failed`].
    #[must_use]
    pub fn retry_failed(self, retry_failed: bool) -> Self {
        let inner = self.inner.retry_failed(retry_failed);
        Schedule { inner }
    }

    /// Returns the schedule's name.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// Checks the name and the settings. Does no I/O.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::validate`].
    pub fn validate(&self) -> Result<()> {
        self.inner.validate()
    }

    /// Returns the firing that is planned for `due`, or for `None` the firing of the current window. Does no I/O.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::firing`].
    pub fn firing(&self, due: Option<SystemTime>) -> Result<Firing> {
        self.inner.firing(due).map(|inner| Firing { inner })
    }

    /// Runs `work` for the firing `due`, unless another replica runs it. `work` receives the guard and the firing's
    /// time. Returns `None` if the firing has run elsewhere.
    ///
    /// An error from `work` counts as a failed run. Losing the lock does not interrupt `work`: the call returns
    /// `LeaseLost` after `work` has finished.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::run`], and `InvalidArgument` inside an async task.
    pub fn run<T, E: From<Error>>(
        &self,
        due: Option<SystemTime>,
        options: impl Into<AcquireOptions>,
        work: impl FnOnce(&Guard, SystemTime) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let firing = self.firing(due)?;
        firing.inner.log_warning();
        firing.run(options.into(), work)
    }

    /// Returns a firing for a run by hand. Does no I/O.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::manual_firing`].
    pub fn manual_firing(&self) -> Result<Firing> {
        self.inner.manual_firing().map(|inner| Firing { inner })
    }

    /// Runs `work` now, after a run that is in progress. See [`crate::Schedule::manual_firing`].
    ///
    /// # Errors
    /// Same as [`Schedule::run`].
    pub fn run_now<T, E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl FnOnce(&Guard, SystemTime) -> Result<T, E>,
    ) -> Result<T, E> {
        let firing = self.manual_firing()?;
        let value = firing.run(options.into(), work)?;
        Ok(value.ok_or_else(|| firing.inner.manual_run_refused())?)
    }

    /// Runs `work` for each unfinished firing, and returns how many of them ran here.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::resume`], and `InvalidArgument` inside an async task.
    pub fn resume<E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        mut work: impl FnMut(&Guard, SystemTime) -> Result<(), E>,
    ) -> Result<usize, E> {
        let (options, mut count, mut result) = (options.into(), 0, Ok(()));
        for firing in self.unfinished(options.clone())? {
            let ran = firing.run(options.clone(), &mut work);
            result = result.and(ran.map(|ran| count += usize::from(ran.is_some())));
        }
        result.map(|()| count)
    }

    /// Returns the firings that a replica has called but none has finished, oldest first.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::unfinished`], and `InvalidArgument` inside an async task.
    pub fn unfinished(&self, options: impl Into<AcquireOptions>) -> Result<Vec<Firing>> {
        let firings = start_and_wait(|| self.inner.start_unfinished(options.into()))?;
        Ok(firings.into_iter().map(|inner| Firing { inner }).collect())
    }

    /// Returns the schedule's latest run on any replica.
    ///
    /// # Errors
    /// Same as [`crate::Schedule::last_run`], and `InvalidArgument` inside an async task.
    pub fn last_run(&self) -> Result<Option<ScheduleRun>> {
        start_and_wait(|| self.inner.start_last_run())
    }
}

/// One planned run of a [`Schedule`]. Blocking version of [`crate::Firing`].
#[derive(Debug, Clone)]
pub struct Firing {
    inner: crate::schedules::Firing,
}

impl Firing {
    /// Returns the firing's planned time, or the start of its window.
    pub fn due(&self) -> SystemTime {
        self.inner.due()
    }

    /// Returns a message to log if the timer fires too often for the window. See [`crate::Firing::warning`].
    pub fn warning(&self) -> Option<&str> {
        self.inner.warning()
    }

    /// Returns a guard if the caller should run this firing, or `None` if it has run.
    ///
    /// # Errors
    /// Same as [`crate::Firing::begin`], and `InvalidArgument` inside an async task.
    pub fn begin(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        let begun = start_and_wait(|| self.inner.start_begin(options.into()))?;
        Ok(begun.map(Guard::new))
    }

    /// Returns true if this firing is recorded as run.
    ///
    /// # Errors
    /// Same as [`crate::Firing::is_done`], and `InvalidArgument` inside an async task.
    pub fn is_done(&self) -> Result<bool> {
        start_and_wait(|| self.inner.start_is_done())
    }

    /// Returns the latest run of this firing.
    ///
    /// # Errors
    /// Same as [`crate::Firing::last_run`], and `InvalidArgument` inside an async task.
    pub fn last_run(&self) -> Result<Option<ScheduleRun>> {
        start_and_wait(|| self.inner.start_last_run())
    }

    fn run<T, E: From<Error>>(
        &self,
        options: AcquireOptions,
        work: impl FnOnce(&Guard, SystemTime) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let Some(guard) = self.begin(options)? else {
            return Ok(None);
        };
        let result = work(guard.for_work(), self.due());
        if result.is_err() {
            guard.mark_failed();
        }
        let completed = guard.complete();
        let value = result?;
        completed?;
        Ok(Some(value))
    }
}
