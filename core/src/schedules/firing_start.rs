//! Decides whether a call runs its firing, and records the start.
//!
//! A firing is a run-once job (`once.rs`) that shares its lock with the schedule's other firings. Its completion mark
//! must outlive every call that may still start it, so it can start only until its *deadline*. The run history adds
//! the order of firings, and lets another replica resume one. See "Schedules" in `docs/internals/proofs.md`.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::config::{LeaseOptions, Overlap};
use crate::engine::{Engine, FiringPosition};
use crate::error::{Error, ErrorKind, Result};
use crate::guard::Guard;
use crate::jobs::once;
use crate::lease::Run;
use crate::protocol::HistoryChange;
use crate::quorum::{
    DONE_POLL_INTERVAL, exchange_history, exchange_optional_history, send_history_change,
};
use crate::report::{history_error, may_hold_lock};
use crate::schedules::firing_plan::{Plan, millis, unix_ms};
use crate::schedules::schedule_alerts::{
    OVERDUE_CHECK, warn_if_hung, warn_if_other_command, warn_if_taken_over, watch_unfinished,
};
use crate::types::{InjectedBug, Keys, RunEntry, RunHistory, RunState, Ttl};

/// How long a mark outlives its firing's deadline. The clocks of two replicas may differ by up to this much.
const CLOCK_MARGIN: Duration = Duration::from_secs(60 * 60);
/// The shortest TTL of a history. It keeps the last run of a monthly job.
const HISTORY_MIN: Duration = Duration::from_secs(35 * 24 * 60 * 60);
/// A call that needed longer than this to reach the nodes waits as long again, so that other processes can report their
/// earlier firings after an outage.
const OUTAGE: Duration = Duration::from_secs(1);
/// How long a call leaves the lock to each earlier firing of another process.
const GIVE_WAY: Duration = Duration::from_millis(100);
/// A call gives way to at most this many firings at once.
const GIVE_WAY_MAX: usize = 20;
/// The due time plus this number names the mark of a failed firing that has since succeeded.
const RETRY_MARK: u64 = 1 << 62;
/// Names the mark of a run by hand. It is never written.
const MANUAL_MARK: u64 = 1 << 63;

/// How the first attempt to run a firing ended.
enum Decision {
    Run(Guard),
    Done,
    Skipped,
}

/// One call of `begin`.
struct Start {
    engine: Arc<Engine>,
    keys: Keys,
    options: LeaseOptions,
    plan: Plan,
    deadline: Instant,
    mark_ms: u64,
    /// True if this call has added the firing to the history.
    has_added: AtomicBool,
}

/// Returns a guard if the caller should run the firing, or `None` if it has run or is skipped.
pub(super) async fn begin(
    engine: Arc<Engine>,
    keys: Keys,
    options: LeaseOptions,
    plan: Plan,
) -> Result<Option<Guard>> {
    let mut start = Start::new(engine, keys, options, plan)?;
    if plan.is_manual {
        return Box::pin(start.run_again(MANUAL_MARK)).await;
    }
    let decision = Box::pin(start.decide()).await;
    // A firing stays in the history if the call was only cancelled, or if another call has added it.
    let is_dropped = match &decision {
        Ok(decision) => matches!(decision, Decision::Skipped),
        Err(error) => error.kind() == ErrorKind::Timeout && start.has_added.load(Ordering::Relaxed),
    };
    if is_dropped {
        start.stop_waiting();
    }
    match decision? {
        Decision::Run(guard) => Ok(Some(guard)),
        Decision::Skipped => {
            start.engine.events.firing_skipped();
            Box::pin(warn_if_other_command(
                &start.engine,
                &start.keys,
                &plan,
                None,
            ))
            .await;
            Ok(None)
        }
        Decision::Done => {
            if plan.retry_failed {
                let history = start.history(HistoryChange::default(), None).await?;
                if history.has_failed(plan.due_ms) {
                    return Box::pin(start.run_again(plan.due_ms + RETRY_MARK)).await;
                }
            }
            let due_ms = Some(plan.due_ms);
            Box::pin(warn_if_other_command(
                &start.engine,
                &start.keys,
                &plan,
                due_ms,
            ))
            .await;
            Ok(None)
        }
    }
}

impl Start {
    fn new(
        engine: Arc<Engine>,
        mut keys: Keys,
        mut options: LeaseOptions,
        mut plan: Plan,
    ) -> Result<Self> {
        let (bugs, now_ms) = (&engine.env.bugs, unix_ms(&engine, plan.clock_offset_ms));
        if plan.is_resumed {
            plan.called_ms = now_ms;
        }
        let time_left = Duration::from_millis(plan.deadline_ms().saturating_sub(now_ms));
        let mark_ms = match bugs.has(InjectedBug::FiringMarkExpiresEarly) {
            true => millis(plan.window),
            // A server's clock may run 1 % fast, which is more than the margin if the retention is long.
            false => millis(time_left + time_left / 100 + CLOCK_MARGIN),
        };
        options.once_retention_ms = Some(mark_ms);
        if bugs.has(InjectedBug::OneMarkForAllFirings) {
            options.firing_ms = Some(0);
        }
        if bugs.has(InjectedBug::LockPerFiring) {
            keys = Keys::new("", &format!("{}:{}", keys.name(), plan.due_ms))?;
        }
        if bugs.has(InjectedBug::ScheduleIgnoresTtl) {
            options.ttl = Ttl::from_millis(millis(options.ttl.as_duration() * 10))?;
        }
        Ok(Start {
            deadline: Instant::now() + options.wait.min(time_left),
            engine,
            keys,
            options,
            plan,
            mark_ms,
            has_added: AtomicBool::new(false),
        })
    }

    async fn decide(&self) -> Result<Decision> {
        let position = (self.engine.firing_order).enter(self.keys.name(), self.plan.due_ms);
        if self.plan.overlap != Overlap::Latest {
            return self.decide_at(&position).await;
        }
        tokio::select! {
            biased;
            () = position.until(FiringPosition::has_later) => Ok(Decision::Skipped),
            decision = self.decide_at(&position) => decision,
        }
    }

    async fn decide_at(&self, position: &FiringPosition<'_>) -> Result<Decision> {
        let (engine, due_ms) = (&self.engine, self.plan.due_ms);
        let mut overdue = Some(engine.events.firing_overdue());
        once::connect(engine).await;
        let (mark, call) = (self.options.done_mark(), ("begin", self.deadline));
        if once::is_done(engine, &self.keys, &mark, None, call).await? == Some(true) {
            return Ok(Decision::Done);
        }
        let mut history = self.report_call().await?;
        Box::pin(warn_if_hung(engine, &self.keys, &self.plan, &history)).await;
        let (keeps_order, mut gave_way_to, mut times_given_way) = (self.keeps_order(), None, 0);
        loop {
            if self.is_skipped(&history) || self.is_skipped_for_running(&history).await {
                return Ok(Decision::Skipped);
            }
            if keeps_order && position.has_earlier() && Instant::now() < self.deadline {
                let first = position.until(|position| !position.has_earlier());
                // After the deadline, the attempt below reports the timeout.
                tokio::select! {
                    biased;
                    _ = timeout_at(self.deadline, self.pause(first)) => {}
                    never = self.clear_when_first(&mut overdue) => match never {},
                }
                history = self.history(HistoryChange::default(), None).await?;
                continue;
            }
            if history.ahead_of(due_ms).is_empty() {
                drop(overdue.take());
            }
            let acquired = tokio::select! {
                biased;
                acquired = self.acquire() => acquired?,
                never = self.clear_when_first(&mut overdue) => match never {},
            };
            let Some(guard) = acquired else {
                // An older version of Quorlock leaves no end in the history.
                self.stop_waiting();
                return Ok(Decision::Done);
            };
            history = self.history(HistoryChange::default(), Some(&guard)).await?;
            if self.is_skipped(&history) {
                return Ok(Decision::Skipped);
            }
            let ahead = history.ahead_of(due_ms);
            let state = Some((history.last_run(None).map(|run| run.number), ahead.clone()));
            if gave_way_to != state {
                (gave_way_to, times_given_way) = (state, 0);
            }
            let pause = GIVE_WAY * ahead.len().min(GIVE_WAY_MAX) as u32;
            let gives_way = position.has_earlier() || self.gives_way(ahead.len(), times_given_way);
            if keeps_order && gives_way && Instant::now() + 2 * pause < self.deadline {
                drop(guard);
                times_given_way += 1;
                self.pause(sleep(pause)).await?;
            } else if self.record_start(&guard, &history, false).await? {
                return Ok(Decision::Run(guard));
            }
        }
    }

    /// Stops counting the call as overdue once no earlier firing is ahead of it. The call is then a standby.
    async fn clear_when_first(&self, overdue: &mut Option<impl Sized>) -> Infallible {
        while overdue.is_some() {
            sleep(OVERDUE_CHECK).await;
            let history = self.history(HistoryChange::default(), None).await;
            overdue.take_if(|_| {
                history.is_ok_and(|history| history.ahead_of(self.plan.due_ms).is_empty())
            });
        }
        std::future::pending().await
    }

    /// Runs a firing by hand, or after its failure, as the run-once job `mark`.
    async fn run_again(&mut self, mark: u64) -> Result<Option<Guard>> {
        self.options.firing_ms = Some(mark);
        while let Some(guard) = self.acquire().await? {
            let history = self.history(HistoryChange::default(), Some(&guard)).await?;
            if self
                .record_start(&guard, &history, !self.plan.is_manual)
                .await?
            {
                return Ok(Some(guard));
            }
        }
        Ok(None)
    }

    /// Adds the firing to the history, unless the call would not wait for an earlier run. Returns the history.
    async fn report_call(&self) -> Result<RunHistory> {
        let waits = self.keeps_order() && self.plan.overlap != Overlap::Skip;
        let mut history = self.history(HistoryChange::default(), None).await?;
        let is_new = !history.unfinished().contains(&self.plan.due_ms);
        if waits && is_new && !self.has_bug(InjectedBug::FiringNotInHistory) {
            self.has_added.store(true, Ordering::Relaxed);
            let change = HistoryChange::add(RunEntry::waiting(self.plan.due_ms), self.history_ms());
            history = self.history(change, None).await?;
        }
        if waits && self.now_ms() > self.plan.called_ms + millis(OUTAGE) {
            let wait = self.deadline.saturating_duration_since(Instant::now());
            self.pause(sleep_until(Instant::now() + OUTAGE.min(wait / 2)))
                .await?;
        }
        Ok(history)
    }

    fn keeps_order(&self) -> bool {
        !self.options.wait.is_zero()
    }

    /// Returns true if the `ahead` earlier firings get another chance to start. If nothing runs in the meantime, their
    /// callers are gone. A call behind several firings gives way twice, because those calls also give way to each other.
    fn gives_way(&self, ahead: usize, times_given_way: usize) -> bool {
        let is_enabled = !self.has_bug(InjectedBug::FiringsInAnyOrder);
        is_enabled && self.plan.overlap == Overlap::Wait && times_given_way < ahead.min(2)
    }

    fn is_skipped(&self, history: &RunHistory) -> bool {
        match self.plan.overlap {
            Overlap::Wait => false,
            Overlap::Skip => {
                let due_ms = self.plan.due_ms;
                // A firing that has never started still runs late, because its caller may be filling a gap.
                let is_replay = history.last_run(Some(due_ms)).is_some()
                    && history.is_overtaken(due_ms, self.now_ms())
                    && !self.has_bug(InjectedBug::OvertakenFiringResumed);
                is_replay || history.has_earlier_run_since(due_ms, self.plan.called_ms)
            }
            Overlap::Latest => history.has_newer(self.plan.due_ms, self.now_ms()),
        }
    }

    async fn is_skipped_for_running(&self, history: &RunHistory) -> bool {
        let run = history.last_run(None);
        match run.filter(|run| run.state == RunState::Running && run.due_ms < self.plan.due_ms) {
            Some(run) if self.plan.overlap == Overlap::Skip => {
                may_hold_lock(&self.engine.membership.current(), &self.keys, run).await
            }
            _ => false,
        }
    }

    /// Acquires the schedule's lock. Returns `None` if the firing's mark exists.
    async fn acquire(&self) -> Result<Option<Guard>> {
        let wait = self.deadline.saturating_duration_since(Instant::now());
        let options = LeaseOptions {
            wait,
            ..self.options
        };
        let guard = match once::begin(Arc::clone(&self.engine), self.keys.clone(), options).await {
            // The call has spent its whole wait behind earlier firings.
            Err(error) if error.kind() == ErrorKind::Contended && self.keeps_order() => {
                let message =
                    "timed out while waiting for another run of the schedule. Increase the wait";
                let timeout = Error::new(ErrorKind::Timeout, message).with_operation("acquire");
                return Err(timeout
                    .with_resource(self.keys.name())
                    .with_outcomes(error.outcomes().to_vec()));
            }
            result => result?,
        };
        // After the deadline, a missing mark may have expired. Read the clock after the mark.
        if guard.is_some() && self.now_ms() > self.plan.deadline_ms() {
            let message =
                "the firing is older than the schedule's retention, so it can no longer start";
            let error = Error::new(ErrorKind::Timeout, message).with_operation("begin");
            return Err(error.with_resource(self.keys.name()));
        }
        Ok(guard)
    }

    /// Records the start of the run. Returns false if the lock was lost meanwhile, and the caller can still wait.
    async fn record_start(
        &self,
        guard: &Guard,
        history: &RunHistory,
        is_retry: bool,
    ) -> Result<bool> {
        let (engine, plan) = (&self.engine, &self.plan);
        let start = RunEntry {
            number: history.next_number(unix_ms(engine, 0)),
            state: RunState::Running,
            due_ms: plan.due_ms,
            is_manual: plan.is_manual,
            started_ms: self.now_ms(),
            duration_ms: 0,
            runner: guard.lease().held.token.label().to_owned(),
        };
        if guard.is_held() && !self.has_bug(InjectedBug::FiringNotInHistory) {
            let oldest_ms = match plan.is_manual {
                // An operator's script may have a shorter retention than the application.
                true => 0,
                false => (start.started_ms).saturating_sub(millis(plan.window + plan.retention)),
            };
            let change = HistoryChange {
                remove: history.obsolete(oldest_ms),
                ..HistoryChange::add(start.clone(), self.history_ms())
            };
            guard.lease().job.start_run(Run {
                start: start.clone(),
                started: engine.env.now(),
                history_ms: self.history_ms(),
                is_retry,
                has_failed: false,
                fails_at_hold_max: false,
                timeout: None,
            });
            let history = self.history(change, Some(guard)).await?;
            if let Some(checksum) = plan.command {
                self.send(HistoryChange::add(
                    start.command(checksum),
                    self.history_ms(),
                ));
            }
            self.handle_overtaken(&history);
        }
        if !guard.is_held() {
            engine.calls.check_open()?;
            return match Instant::now() < self.deadline {
                true => Ok(false),
                false => Err(once::granted_too_late(engine, &self.keys, "begin")),
            };
        }
        let marks_first = match plan.takeover {
            true => self.has_bug(InjectedBug::MarkBeforeEveryStart),
            false => !self.has_bug(InjectedBug::NoMarkBeforeStart),
        };
        if marks_first && !plan.is_manual {
            once::record_early(engine, guard, self.mark_ms).await?;
        }
        warn_if_taken_over(engine, &self.keys, plan, history);
        guard.lease().job.set_fails_at_hold_max(true);
        Ok(true)
    }

    /// Drops the unfinished firings that a newer run has overtaken, or with [`Overlap::Wait`] reports them as overdue.
    fn handle_overtaken(&self, history: &RunHistory) {
        let (plan, now_ms) = (&self.plan, self.now_ms());
        let mut overtaken = history.unfinished();
        overtaken.retain(|&due_ms| {
            // An interrupted retry leaves its firing failed.
            let is_other = due_ms != plan.due_ms && !history.has_failed(due_ms);
            is_other && history.is_overtaken(due_ms, now_ms)
        });
        // An operator's script may have other settings than the application.
        if overtaken.is_empty() || plan.is_manual || !plan.takeover {
            return;
        }
        if plan.overlap == Overlap::Wait {
            return watch_unfinished(&self.engine, &self.keys, *plan);
        }
        if self.has_bug(InjectedBug::OvertakenFiringResumed) {
            return;
        }
        for due_ms in overtaken {
            let skipped = history.last_run(Some(due_ms)).map(|run| RunEntry {
                state: RunState::Skipped,
                ..run.clone()
            });
            // An older version ignores the new entry, and would resume the firing if the others remained.
            self.send(HistoryChange {
                add: skipped.map(|entry| (entry, self.history_ms())),
                remove: history.planned(due_ms).cloned().collect(),
            });
        }
    }

    /// Applies `change` and returns the history. Retries until the call's deadline, or until `guard` is lost.
    ///
    /// A schedule with default settings also works without a history, so it gets an empty one instead of an error.
    async fn history(&self, change: HistoryChange, guard: Option<&Guard>) -> Result<RunHistory> {
        let is_required = self.plan.overlap != Overlap::Wait || self.plan.retry_failed;
        loop {
            self.engine.calls.check_open()?;
            let nodes = self.engine.membership.current();
            let result = match is_required {
                true => exchange_history(&nodes, &self.keys, &change).await,
                false => exchange_optional_history(&nodes, &self.keys, &change).await,
            };
            let failure = match result {
                Ok(history) => return Ok(history),
                Err(failure) => failure,
            };
            (self.engine.events).check_rejected_writes(&nodes, &self.keys, &failure.outcomes);
            if guard.is_some_and(|guard| !guard.is_held()) {
                return Ok(RunHistory::default());
            }
            if failure.permanent || Instant::now() >= self.deadline {
                return match is_required {
                    true => Err(history_error(&nodes, &self.keys, "begin", failure)),
                    false => Ok(RunHistory::default()),
                };
            }
            sleep(DONE_POLL_INTERVAL).await;
        }
    }

    fn stop_waiting(&self) {
        self.send(HistoryChange {
            remove: vec![RunEntry::waiting(self.plan.due_ms)],
            ..HistoryChange::default()
        });
    }

    fn send(&self, change: HistoryChange) {
        send_history_change(&self.engine.membership.current(), &self.keys, change);
    }

    /// Waits for `future`, or fails if the client closes first.
    async fn pause(&self, future: impl Future<Output = ()>) -> Result<()> {
        tokio::select! {
            biased;
            () = future => Ok(()),
            closed = self.engine.calls.closed() => Err(closed.with_operation("begin").with_resource(self.keys.name())),
        }
    }

    fn history_ms(&self) -> u64 {
        millis(HISTORY_MIN.max(self.plan.window + self.plan.retention + CLOCK_MARGIN))
    }

    fn now_ms(&self) -> u64 {
        unix_ms(&self.engine, self.plan.clock_offset_ms)
    }

    fn has_bug(&self, bug: InjectedBug) -> bool {
        self.engine.env.bugs.has(bug)
    }
}
