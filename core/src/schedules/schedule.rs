//! Schedules, whose job runs once each time that the timers of several replicas fire.
//!
//! A schedule is one mutex, a completion mark for each firing, and a run history. This file has its settings, and finds
//! the firing that a call belongs to.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

use crate::config::{AcquireOptions, LeaseOptions, Overlap};
use crate::engine::Engine;
use crate::error::{Error, Result, check_duration};
use crate::guard::Guard;
use crate::jobs::once;
use crate::locks::{Mutex, while_held};
use crate::protocol::HistoryChange;
use crate::quorum::exchange_history;
use crate::report::{ScheduleRun, history_error};
use crate::runtime::Pending;
use crate::schedules::firing::{Firing, start_last_run};
use crate::schedules::firing_plan::{DEFAULT_WINDOW, Plan, millis, unix_ms};
use crate::types::{InjectedBug, Keys, TicketId};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const WINDOW_MIN: Duration = Duration::from_millis(10);
const WINDOW_MAX: Duration = DAY.saturating_mul(31);
const RETENTION_MIN: Duration = Duration::from_secs(1);
/// With this limit, the record of a firing that is due a whole retention from now still lasts less than a year.
const RETENTION_MAX: Duration = DAY.saturating_mul(100);
/// How long a discarded firing stays marked. It exceeds the longest window plus the longest retention.
const DISCARD_RETENTION: Duration = DAY.saturating_mul(135);
/// A firing is not resumed after this many of its runners have died, because its job may be what kills them.
const DEATHS_MAX: usize = 10;
/// The pause between reads of the run history while too few nodes respond.
const HISTORY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A smaller difference between the application's clock and the engine's is only the time between the two readings.
const CLOCK_NOISE_MS: u64 = 250;
/// A timer may fire this early, or a tenth of the window if that is less, and still counts for the coming window.
const EARLY_MAX_MS: u64 = 1000;

/// A job that runs once each time that its timer fires, even if every replica of a service has that timer. Create it
/// with [`Client::schedule`](crate::Client::schedule).
///
/// A schedule has no timer. Call [`Schedule::run`] from your own timer on each replica. One replica runs the job. The
/// other replicas wait, and one of them takes over if that replica dies. Runs of one schedule never overlap, because
/// each holds the mutex that has the schedule's name.
///
/// ```
/// # use std::time::{Duration, SystemTime};
/// # let client = quorlock::blocking::Client::connect(["memory://schedule-doc"])?;
/// let report = client.schedule("report").window(Duration::from_secs(600));
/// let ran = report.run(None, (), |guard, due| {
///     println!("writing the report for {due:?} with token {:?}", guard.fencing_token());
///     Ok::<(), quorlock::Error>(())
/// })?;
/// assert!(ran.is_some());
/// # Ok::<(), quorlock::Error>(())
/// ```
#[derive(Clone)]
pub struct Schedule {
    mutex: Mutex,
    window: Option<Duration>,
    takeover: bool,
    retention: Duration,
    overlap: Overlap,
    retry_failed: bool,
    command: Option<u16>,
    /// The time that [`Schedule::with_clock`] has set.
    now: Option<SystemTime>,
    history: Arc<CallHistory>,
}

/// What is needed to notice a timer that fires more than once in each window.
#[derive(Default)]
struct CallHistory {
    /// The Unix time in milliseconds of the last call without a due time.
    last_call_ms: AtomicU64,
    has_warned: AtomicBool,
}

impl Schedule {
    pub(crate) fn new(mutex: Mutex) -> Self {
        Schedule {
            mutex,
            window: None,
            takeover: true,
            retention: DAY,
            overlap: Overlap::Wait,
            retry_failed: false,
            command: None,
            now: None,
            history: Arc::default(),
        }
    }

    /// Sets the window, from 10 ms to 31 days. Calls without a due time count as one firing if they fall into the same
    /// window. Windows start at multiples of this duration in Unix time. A call without a due time requires this
    /// setting, because the schedule cannot know your timer's period. Default for other calls: 1 minute.
    ///
    /// For an interval timer, use the interval. For a cron schedule, use more than a timer can be late, and no more
    /// than the shortest time between two firings.
    #[must_use]
    pub fn window(self, window: Duration) -> Self {
        let window = Some(window);
        Schedule { window, ..self }
    }

    fn window_or_default(&self) -> Duration {
        self.window.unwrap_or(DEFAULT_WINDOW)
    }

    /// Sets whether another replica runs a firing again if its runner dies or loses the lock. Default: `true`.
    ///
    /// With `false`, a firing is recorded before its job starts. The job then never starts twice, but it may not
    /// finish.
    #[must_use]
    pub fn takeover(self, takeover: bool) -> Self {
        Schedule { takeover, ..self }
    }

    /// Sets how long after the end of its window a firing can still start, from 1 s to 100 days. The nodes remember
    /// each firing for at least one hour longer. Default: 24 hours.
    #[must_use]
    pub fn retention(self, retention: Duration) -> Self {
        Schedule { retention, ..self }
    }

    /// Sets what happens to a firing while an earlier one is unfinished. Default: [`Overlap::Wait`].
    #[must_use]
    pub fn overlap(self, overlap: Overlap) -> Self {
        Schedule { overlap, ..self }
    }

    /// Sets whether a call runs a failed firing again. Every replica then repeats a failure in turn, until a run
    /// succeeds. Requires takeover. Default: `false`.
    #[must_use]
    pub fn retry_failed(self, retry_failed: bool) -> Self {
        Schedule {
            retry_failed,
            ..self
        }
    }

    /// Sets the checksum of the command that `quorlock run` executes. A call warns if another command has run its firing.
    #[doc(hidden)]
    #[must_use]
    pub fn command(self, checksum: u16) -> Self {
        let command = Some(checksum);
        Schedule { command, ..self }
    }

    /// Returns a copy for one call, for which the time is `now`. A binding passes its language's clock, which a test
    /// may have replaced.
    #[doc(hidden)]
    #[must_use]
    pub fn with_clock(&self, now: SystemTime) -> Self {
        Schedule {
            now: Some(now),
            ..self.clone()
        }
    }

    /// Returns the schedule's name, which is also the name of its mutex.
    pub fn name(&self) -> &str {
        self.mutex.name()
    }

    /// Checks the name and the settings. Does no I/O. The other methods make the same checks.
    ///
    /// # Errors
    /// `InvalidArgument` if the name or a setting is invalid.
    pub fn validate(&self) -> Result<()> {
        self.mutex.request(AcquireOptions::new())?;
        let window = self.window_or_default();
        check_duration("schedule.window_ms", window, WINDOW_MIN, WINDOW_MAX)?;
        if !window.subsec_nanos().is_multiple_of(1_000_000) {
            let message = "must be a whole number of milliseconds";
            return Err(Error::invalid("schedule.window_ms", message));
        }
        if self.retry_failed && !self.takeover {
            let message = "cannot be used with takeover off, which never starts a firing twice";
            return Err(Error::invalid("schedule.retry_failed", message));
        }
        let field = "schedule.retention_ms";
        check_duration(field, self.retention, RETENTION_MIN, RETENTION_MAX)
    }

    /// Returns the firing that is planned for `due`, rounded to milliseconds. If your scheduler does not provide the
    /// planned time, pass `None` to get the firing of the current [window](Schedule::window). Does no I/O.
    ///
    /// # Errors
    /// * `InvalidArgument` if a setting is invalid, `due` is more than the retention in the future, or the window
    ///   that starts at `due` ended more than the retention ago. Also if `due` is `None` and no window is set.
    /// * `Closed` if the client is closed.
    pub fn firing(&self, due: Option<SystemTime>) -> Result<Firing> {
        self.find_firing(due).map_err(|error| self.annotate(error))
    }

    /// Returns a firing for a run by hand, whose due time is now. It always runs when it gets the lock. It appears as
    /// the last run, but does not replace a planned firing, and is never resumed. Does no I/O.
    ///
    /// # Errors
    /// `InvalidArgument` if a setting is invalid, or `Closed` if the client is closed.
    pub fn manual_firing(&self) -> Result<Firing> {
        let mut firing = self.firing_now().map_err(|error| self.annotate(error))?;
        firing.plan.is_manual = true;
        Ok(firing)
    }

    fn annotate(&self, error: Error) -> Error {
        error.with_operation("schedule").with_resource(self.name())
    }

    /// Returns the firing that is due at this millisecond.
    fn firing_now(&self) -> Result<Firing> {
        self.validate()?;
        let engine_ms = unix_ms(&*self.mutex.client.engine()?, 0);
        let now_ms = self.now.map_or(engine_ms, unix_millis);
        let plan = Plan {
            due_ms: now_ms,
            called_ms: now_ms,
            clock_offset_ms: match now_ms.abs_diff(engine_ms) < CLOCK_NOISE_MS {
                true => 0,
                false => now_ms.wrapping_sub(engine_ms) as i64,
            },
            window: self.window_or_default(),
            retention: self.retention,
            takeover: self.takeover,
            overlap: self.overlap,
            retry_failed: self.retry_failed,
            is_manual: false,
            is_resumed: false,
            command: self.command,
        };
        Ok(Firing {
            mutex: self.mutex.clone(),
            plan,
            warning: None,
        })
    }

    fn find_firing(&self, due: Option<SystemTime>) -> Result<Firing> {
        let mut firing = self.firing_now()?;
        if due.is_none() && self.window.is_none() {
            let message = "is required for a run without a due time, so that all replicas agree on the firing. Set it \
                           to your timer's interval, or to one minute for a cron expression without seconds";
            return Err(Error::invalid("schedule.window_ms", message));
        }
        let now_ms = firing.plan.called_ms;
        let due_ms = due.map_or_else(|| self.window_start(now_ms), unix_millis);
        firing.plan.due_ms = due_ms;
        if due.is_none() {
            firing.warning = self.check_frequency(now_ms);
        }
        let problem = if now_ms > firing.plan.deadline_ms() {
            "is further in the past than the schedule's retention, so the nodes no longer know whether this firing has \
             run. Check the time and its unit, or increase the retention"
        } else if due.is_some() && due_ms > now_ms.saturating_add(millis(self.retention)) {
            "is further in the future than the schedule's retention. Pass the planned time of the current firing"
        } else {
            return Ok(firing);
        };
        Err(Error::invalid("due", problem))
    }

    /// Returns the start of the window for a timer that fires at `now_ms`.
    fn window_start(&self, now_ms: u64) -> u64 {
        let window_ms = millis(self.window_or_default());
        (now_ms + EARLY_MAX_MS.min(window_ms / 10)) / window_ms * window_ms
    }

    /// Returns a warning, at most once, if this call and the previous one suggest a period shorter than the window.
    fn check_frequency(&self, now_ms: u64) -> Option<String> {
        let last_ms = self.history.last_call_ms.swap(now_ms, Ordering::Relaxed);
        // Jitter can put two firings of a correct interval timer into one window, but hardly this close together.
        let is_too_soon = now_ms.abs_diff(last_ms) < millis(self.window_or_default()) * 3 / 4
            && self.window_start(last_ms) == self.window_start(now_ms);
        (is_too_soon && !self.history.has_warned.swap(true, Ordering::Relaxed)).then(|| {
            format!(
                "the schedule {:?} was called twice within its window of {} s, and runs only once in each window. If \
                 its timer fires more often, set the window to the timer's period",
                self.name(),
                self.window_or_default().as_secs_f64()
            )
        })
    }

    /// Runs `work` for the firing `due`, unless another replica runs it. `work` receives the guard and the firing's
    /// time. Returns `None` if the firing has run elsewhere or is skipped. See [`Schedule::firing`] and [`Firing::begin`].
    ///
    /// An error from `work` counts as a failed run, because otherwise every replica would repeat it. Losing the lock
    /// cancels `work` (its future is dropped), and another replica may take over.
    ///
    /// # Errors
    /// Returns the errors of `work`, [`Schedule::firing`] and [`Firing::begin`], and:
    /// * `LeaseLost` if the lock was lost.
    /// * `QuorumUnavailable` if too few nodes confirmed the completion. The firing may then run again.
    pub async fn run<T, E: From<Error>>(
        &self,
        due: Option<SystemTime>,
        options: impl Into<AcquireOptions>,
        work: impl AsyncFnOnce(&Guard, SystemTime) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let firing = self.firing(due)?;
        firing.log_warning();
        run_firing(&firing, options.into(), work).await
    }

    /// Runs `work` now, after a run that is in progress. See [`Schedule::manual_firing`].
    ///
    /// # Errors
    /// Same as [`Schedule::run`].
    pub async fn run_now<T, E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl AsyncFnOnce(&Guard, SystemTime) -> Result<T, E>,
    ) -> Result<T, E> {
        let firing = self.manual_firing()?;
        let value = run_firing(&firing, options.into(), work).await?;
        Ok(value.ok_or_else(|| firing.manual_run_refused())?)
    }

    /// Runs `work` for each [unfinished](Schedule::unfinished) firing, and returns how many of them ran here. Call it
    /// when a replica starts, after starting its timer. Without it, a deployment that replaces all replicas during a
    /// run leaves that firing unfinished.
    ///
    /// Inside `tokio::spawn`, pass an `async move` closure that owns its data, for example through an `Arc`. If the
    /// closure borrows, the compiler reports that "implementation of `Send` is not general enough"
    /// ([rust-lang/rust#139475](https://github.com/rust-lang/rust/issues/139475)). To borrow there, call
    /// [`Schedule::run`] with `Some(firing.due())` for each firing of [`Schedule::unfinished`].
    ///
    /// # Errors
    /// Returns the error of [`Schedule::unfinished`]. Otherwise tries all firings, and returns the first error of
    /// [`Schedule::run`].
    pub async fn resume<E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        mut work: impl AsyncFnMut(&Guard, SystemTime) -> Result<(), E>,
    ) -> Result<usize, E> {
        let (options, mut count, mut result) = (options.into(), 0, Ok(()));
        for firing in self.unfinished(options.clone()).await? {
            let ran = run_firing(&firing, options.clone(), &mut work).await;
            result = result.and(ran.map(|ran| count += usize::from(ran.is_some())));
        }
        result.map(|()| count)
    }

    /// Returns the firings that a replica has called but none has finished, oldest first. One of them may be running,
    /// and [`Firing::begin`] then waits as its standby.
    ///
    /// Leaves out firings that are older than the retention, and a firing whose runners have died 10 times. Unless
    /// `overlap` is [`Overlap::Wait`], also leaves out firings that a newer run has overtaken. With
    /// takeover off, there are none. Only `wait` is used from `options`: it limits the retries during an outage, and
    /// has the same default as in [`Firing::begin`].
    ///
    /// # Errors
    /// Same as [`Schedule::last_run`].
    pub async fn unfinished(&self, options: impl Into<AcquireOptions>) -> Result<Vec<Firing>> {
        self.start_unfinished(options.into()).await
    }

    /// Starts [`Schedule::unfinished`] and returns its [`Pending`] result.
    pub fn start_unfinished(&self, options: AcquireOptions) -> Pending<Vec<Firing>> {
        let ready = self
            .firing_now()
            .and_then(|now| Ok((now.request(options)?, now)));
        let call = ("resume", Some(self.name()));
        self.mutex
            .client
            .start_call(call, ready, |engine, ((keys, options), now)| {
                let deadline = Instant::now() + options.wait.min(self.retention);
                engine
                    .clone()
                    .calls
                    .run(unfinished(engine, keys, now, deadline))
            })
    }

    /// Marks the unfinished firing `due` as done without running it. Returns false if that firing is not unfinished.
    /// Waits for a run in progress, for at most `wait`. Implements `quorlock discard`.
    ///
    /// # Errors
    /// Same as [`Schedule::last_run`] and [`Lock::acquire`](crate::Lock::acquire).
    #[doc(hidden)]
    pub async fn discard(&self, due: SystemTime, wait: Duration) -> Result<bool> {
        let ready = self.firing_now().and_then(|mut firing| {
            firing.plan.due_ms = unix_millis(due);
            firing.request(AcquireOptions::new().wait(wait))
        });
        let call = ("discard", Some(self.name()));
        let client = &self.mutex.client;
        let begun = client.start_call(call, ready, |engine, (keys, options)| {
            let calls = Arc::clone(&engine.calls);
            calls.run(begin_discard(engine, keys, options, unix_millis(due)))
        });
        match begun.await? {
            Some(guard) => guard.complete().await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns the schedule's latest run on any replica, or `None` if it has not run for 35 days. The run of a firing
    /// does not count if a newer firing has already started.
    ///
    /// # Errors
    /// * `QuorumUnavailable` if too few nodes responded.
    /// * `Config` if the nodes' ACL denies access to the run history.
    /// * `InvalidArgument` or `Closed`.
    pub async fn last_run(&self) -> Result<Option<ScheduleRun>> {
        self.start_last_run().await
    }

    /// Starts [`Schedule::last_run`] and returns its [`Pending`] result.
    pub fn start_last_run(&self) -> Pending<Option<ScheduleRun>> {
        start_last_run(&self.mutex, None)
    }
}

async fn run_firing<T, E: From<Error>>(
    firing: &Firing,
    options: AcquireOptions,
    work: impl AsyncFnOnce(&Guard, SystemTime) -> Result<T, E>,
) -> Result<Option<T>, E> {
    let Some(guard) = firing.begin(options).await? else {
        return Ok(None);
    };
    let work = async |guard: &Guard| work(guard, firing.due()).await;
    let result = while_held(&guard, "run", work).await?;
    if result.is_err() {
        guard.mark_failed();
    }
    let completed = guard.complete().await;
    let value = result?;
    completed?;
    Ok(Some(value))
}

/// Returns a guard whose completion marks the firing `due_ms` as done, or `None` if that firing is not unfinished.
async fn begin_discard(
    engine: Arc<Engine>,
    keys: Keys,
    mut options: LeaseOptions,
    due_ms: u64,
) -> Result<Option<Guard>> {
    once::connect(&engine).await;
    let nodes = engine.membership.current();
    let history = exchange_history(&nodes, &keys, &HistoryChange::default()).await;
    let history = history.map_err(|failure| history_error(&nodes, &keys, "discard", failure))?;
    if !history.unfinished().contains(&due_ms) {
        return Ok(None);
    }
    // The caller does not know the settings of the replicas.
    let time_to_due = Duration::from_millis(due_ms.saturating_sub(unix_ms(&engine, 0)));
    options.once_retention_ms = Some(millis(DISCARD_RETENTION + time_to_due.min(RETENTION_MAX)));
    once::begin(engine, keys, options).await
}

/// Returns the unfinished firings of the schedule that `now` belongs to.
async fn unfinished(
    engine: Arc<Engine>,
    keys: Keys,
    now: Firing,
    deadline: Instant,
) -> Result<Vec<Firing>> {
    let mut firings = Vec::new();
    if !now.plan.takeover {
        return Ok(firings);
    }
    once::connect(&engine).await;
    let history = loop {
        engine.calls.check_open()?;
        let nodes = engine.membership.current();
        match exchange_history(&nodes, &keys, &HistoryChange::default()).await {
            Ok(history) => break history,
            Err(failure) if failure.permanent || Instant::now() >= deadline => {
                return Err(history_error(&nodes, &keys, "resume", failure));
            }
            Err(_) => sleep(HISTORY_POLL_INTERVAL).await,
        }
    };
    for due_ms in history.unfinished() {
        let plan = Plan {
            due_ms,
            is_resumed: true,
            ..now.plan
        };
        let now_ms = unix_ms(&engine, plan.clock_offset_ms);
        let is_replaced = match plan.overlap {
            Overlap::Wait => false,
            Overlap::Skip if engine.env.bugs.has(InjectedBug::OvertakenFiringResumed) => false,
            Overlap::Skip => history.is_overtaken(due_ms, now_ms),
            Overlap::Latest => history.has_newer(due_ms, now_ms),
        };
        let is_expired = now_ms > plan.deadline_ms();
        if is_replaced || is_expired || history.runs_without_end(due_ms) >= DEATHS_MAX {
            continue;
        }
        let (mark, call) = (TicketId::firing(due_ms), ("resume", deadline));
        if once::is_done(&engine, &keys, &mark, None, call).await? != Some(true) {
            firings.push(Firing {
                plan,
                ..now.clone()
            });
        }
    }
    Ok(firings)
}

/// Returns the Unix time of `time`, rounded to milliseconds.
fn unix_millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    millis(since.saturating_add(Duration::from_micros(500)))
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule")
            .field("name", &self.name())
            .field("window", &self.window)
            .field("takeover", &self.takeover)
            .field("retention", &self.retention)
            .field("overlap", &self.overlap)
            .finish_non_exhaustive()
    }
}
