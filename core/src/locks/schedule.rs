//! Schedules, whose job runs once each time that the timers of several replicas fire.
//!
//! A schedule is one mutex, plus a completion record for each firing. A firing is thus a run-once job (`once.rs`) that
//! shares its lock with the schedule's other firings. The record must outlive every call that may still start the
//! firing, so a firing can start only until its *deadline*. See "Schedules" in `docs/internals/proofs.md`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::config::{AcquireOptions, LeaseOptions};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result, check_duration};
use crate::guard::Guard;
use crate::locks::lock::{Mutex, while_held};
use crate::locks::once;
use crate::runtime::Pending;
use crate::types::{InjectedBug, Keys, Ttl};

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const DEFAULT_WINDOW: Duration = Duration::from_secs(60);
const WINDOW_MIN: Duration = Duration::from_millis(10);
const WINDOW_MAX: Duration = DAY.saturating_mul(31);
const RETENTION_MIN: Duration = Duration::from_secs(1);
/// With this limit, the record of a firing that is due a whole retention from now still lasts less than a year.
const RETENTION_MAX: Duration = DAY.saturating_mul(100);
/// How long a record outlives its firing's deadline. The clocks of two replicas may differ by up to this much.
const CLOCK_MARGIN: Duration = HOUR;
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
    window: Duration,
    takeover: bool,
    retention: Duration,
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
            window: DEFAULT_WINDOW,
            takeover: true,
            retention: DAY,
            history: Arc::default(),
        }
    }

    /// Sets the window, from 10 ms to 31 days. Calls without a due time count as one firing if they fall into the same
    /// window. Windows start at multiples of this duration in Unix time. Default: 1 minute.
    ///
    /// For an interval timer, use the interval. For a cron schedule, use more than a timer can be late, and no more
    /// than the shortest time between two firings.
    #[must_use]
    pub fn window(self, window: Duration) -> Self {
        Schedule { window, ..self }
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

    /// Returns the schedule's name, which is also the name of its mutex.
    pub fn name(&self) -> &str {
        self.mutex.name()
    }

    /// Checks the name and the settings. Does no I/O. The other methods make the same checks.
    ///
    /// # Errors
    /// `InvalidArgument` if the name, the window or the retention is invalid.
    pub fn validate(&self) -> Result<()> {
        self.mutex.request(AcquireOptions::new())?;
        check_duration("schedule.window_ms", self.window, WINDOW_MIN, WINDOW_MAX)?;
        if !self.window.subsec_nanos().is_multiple_of(1_000_000) {
            let message = "must be a whole number of milliseconds";
            return Err(Error::invalid("schedule.window_ms", message));
        }
        let field = "schedule.retention_ms";
        check_duration(field, self.retention, RETENTION_MIN, RETENTION_MAX)
    }

    /// Returns the firing that is planned for `due`, rounded to milliseconds. If your scheduler does not provide the
    /// planned time, pass `None` to get the firing of the current [window](Schedule::window). Does no I/O.
    ///
    /// # Errors
    /// * `InvalidArgument` if a setting is invalid, `due` is more than the retention in the future, or the window
    ///   that starts at `due` ended more than the retention ago.
    /// * `Closed` if the client is closed.
    pub fn firing(&self, due: Option<SystemTime>) -> Result<Firing> {
        let annotate = |error: Error| error.with_operation("schedule").with_resource(self.name());
        self.find_firing(due).map_err(annotate)
    }

    fn find_firing(&self, due: Option<SystemTime>) -> Result<Firing> {
        self.validate()?;
        let now_ms = unix_ms(&*self.mutex.client.engine()?);
        let (due_ms, warning) = match due {
            Some(due) => {
                let since = due.duration_since(UNIX_EPOCH).unwrap_or_default();
                (millis(since + Duration::from_micros(500)), None)
            }
            None => (self.window_start(now_ms), self.check_frequency(now_ms)),
        };
        let firing = Firing {
            schedule: self.clone(),
            due_ms,
            warning,
        };
        let problem = if now_ms > firing.deadline_ms() {
            "is further in the past than the schedule's retention, so the nodes no longer know whether this firing has \
             run. Check the time and its unit, or increase the retention"
        } else if due.is_some() && due_ms > now_ms + millis(self.retention) {
            "is further in the future than the schedule's retention. Pass the planned time of the current firing"
        } else {
            return Ok(firing);
        };
        Err(Error::invalid("due", problem))
    }

    /// Returns the start of the window for a timer that fires at `now_ms`.
    fn window_start(&self, now_ms: u64) -> u64 {
        let window_ms = millis(self.window);
        (now_ms + EARLY_MAX_MS.min(window_ms / 10)) / window_ms * window_ms
    }

    /// Returns a warning, at most once, if this call and the previous one suggest a period shorter than the window.
    fn check_frequency(&self, now_ms: u64) -> Option<String> {
        let last_ms = self.history.last_call_ms.swap(now_ms, Ordering::Relaxed);
        // Jitter can put two firings of a correct interval timer into one window, but hardly this close together.
        let is_too_soon = now_ms.abs_diff(last_ms) < millis(self.window) * 3 / 4
            && self.window_start(last_ms) == self.window_start(now_ms);
        (is_too_soon && !self.history.has_warned.swap(true, Ordering::Relaxed)).then(|| {
            format!(
                "the schedule {:?} was called twice within its window of {} s, and runs only once in each window. If \
                 its timer fires more often, set the window to the timer's period",
                self.name(),
                self.window.as_secs_f64()
            )
        })
    }

    /// Runs `work` for the firing `due`, unless another replica runs it. `work` receives the guard and the firing's
    /// time. Returns `None` if the firing has run elsewhere. See [`Schedule::firing`] and [`Firing::begin`].
    ///
    /// An error from `work` counts as a run, because otherwise every replica would repeat the failure. Losing the lock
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
        let Some(guard) = firing.begin(options).await? else {
            return Ok(None);
        };
        let work = async |guard: &Guard| work(guard, firing.due()).await;
        let result = while_held(&guard, "run", work).await?;
        let completed = guard.complete().await;
        let value = result?;
        completed?;
        Ok(Some(value))
    }
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule")
            .field("name", &self.name())
            .field("window", &self.window)
            .field("takeover", &self.takeover)
            .field("retention", &self.retention)
            .finish_non_exhaustive()
    }
}

/// One planned run of a [`Schedule`]. Get it from [`Schedule::firing`].
#[derive(Debug, Clone)]
pub struct Firing {
    schedule: Schedule,
    due_ms: u64,
    warning: Option<String>,
}

impl Firing {
    /// Returns the firing's planned time, or the start of its window. It is the same on all replicas.
    pub fn due(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.due_ms)
    }

    /// Returns a message to log if the timer seems to fire more than once in each window, so that firings are skipped.
    /// Only one firing of each [`Schedule`] object has this warning.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    pub(crate) fn log_warning(&self) {
        if let Some(warning) = self.warning() {
            tracing::warn!(target: "quorlock", "{warning}");
        }
    }

    /// Returns a guard if the caller should run this firing, or `None` if it has run. If a run of the schedule is in
    /// progress, waits for that run to end.
    ///
    /// After the job, call [`Guard::complete`] to record the firing, even if the job failed. Abandoning or dropping the
    /// guard lets another replica take over, unless takeover is off. Do not call [`Guard::complete_for`] with a short
    /// retention: a late replica could then run the firing again.
    ///
    /// The client's `wait` does not apply. Unless `options` has a `wait`, the call waits for as long as the firing can
    /// start, up to 7 days. The default `hold_max` is 24 hours, unless the client has another value than 1 hour.
    ///
    /// # Errors
    /// Same as [`Lock::acquire`](crate::Lock::acquire). With takeover off, `QuorumUnavailable` can mean that some nodes
    /// have recorded the firing, and then no replica may run it.
    pub async fn begin(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        self.start_begin(options.into()).await
    }

    /// Starts [`Firing::begin`] and returns its [`Pending`] result.
    pub fn start_begin(&self, options: AcquireOptions) -> Pending<Option<Guard>> {
        let call = ("begin", Some(self.schedule.name()));
        let timing = Timing {
            deadline_ms: self.deadline_ms(),
            window: self.schedule.window,
            takeover: self.schedule.takeover,
        };
        let client = &self.schedule.mutex.client;
        client.start_call(call, self.request(options), |engine, (keys, options)| {
            let calls = Arc::clone(&engine.calls);
            calls.run(begin(engine, keys, options, timing))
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
        once::start_is_done(&self.schedule.mutex, self.request(AcquireOptions::new()))
    }

    /// Returns the last Unix time in milliseconds at which this firing may start.
    fn deadline_ms(&self) -> u64 {
        let span = self.schedule.window + self.schedule.retention;
        self.due_ms.saturating_add(millis(span))
    }

    fn request(&self, options: AcquireOptions) -> Result<(Keys, LeaseOptions)> {
        let mutex = &self.schedule.mutex;
        let (request, options) = mutex.request(options.for_schedule(mutex.client.settings()))?;
        let options = LeaseOptions {
            firing_ms: Some(self.due_ms),
            // A local handover would skip the release that writes the record.
            local_handover: false,
            ..options
        };
        Ok((request.keys, options))
    }
}

/// The settings of a firing that `begin` needs.
struct Timing {
    deadline_ms: u64,
    window: Duration,
    takeover: bool,
}

async fn begin(
    engine: Arc<Engine>,
    mut keys: Keys,
    mut options: LeaseOptions,
    timing: Timing,
) -> Result<Option<Guard>> {
    let (bugs, deadline_ms) = (&engine.env.bugs, timing.deadline_ms);
    let time_left = Duration::from_millis(deadline_ms.saturating_sub(unix_ms(&engine)));
    let record_ms = match bugs.has(InjectedBug::FiringMarkExpiresEarly) {
        true => millis(timing.window),
        // A server's clock may run 1 % fast, which is more than the margin if the retention is long.
        false => millis(time_left + time_left / 100 + CLOCK_MARGIN),
    };
    options.wait = options.wait.min(time_left);
    options.once_retention_ms = Some(record_ms);
    if bugs.has(InjectedBug::OneMarkForAllFirings) {
        options.firing_ms = Some(0);
    }
    if bugs.has(InjectedBug::LockPerFiring) {
        keys = Keys::new("", &format!("{}:{deadline_ms}", keys.name()))?;
    }
    if bugs.has(InjectedBug::ScheduleIgnoresTtl) {
        options.ttl = Ttl::from_millis(millis(options.ttl.as_duration() * 10))?;
    }
    let Some(guard) = once::begin(Arc::clone(&engine), keys.clone(), options).await? else {
        return Ok(None);
    };
    // After the deadline, a missing record may have expired. Read the clock after the record.
    if unix_ms(&engine) > deadline_ms {
        let message =
            "the firing is older than the schedule's retention, so it can no longer start";
        let error = Error::new(ErrorKind::Timeout, message).with_operation("begin");
        return Err(error.with_resource(keys.name()));
    }
    let records_first = match timing.takeover {
        true => bugs.has(InjectedBug::MarkBeforeEveryStart),
        false => !bugs.has(InjectedBug::NoMarkBeforeStart),
    };
    if records_first {
        once::record_early(&engine, &guard, record_ms).await?;
    }
    Ok(Some(guard))
}

fn unix_ms(engine: &Engine) -> u64 {
    engine.env.clock.wall_micros() / 1000
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
