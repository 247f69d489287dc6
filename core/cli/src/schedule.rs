//! The parts of `quorlock run` that are specific to `--scheduled`.
//!
//! A firing is one planned run of a timer. Every machine's timer starts `quorlock run`, and only one of them runs the
//! command for that firing. The other machines wait, so that one of them can take over, and then report
//! whether the command succeeded.

use std::ffi::OsString;
use std::time::Duration;

use quorlock::{
    AcquireOptions, Client, Error, ErrorKind, Firing, Guard, Loss, Overlap, RunOutcome, Schedule,
    ScheduleRun,
};
use tokio::time::{Instant, sleep};

use crate::arguments::Run;
use crate::duration::format_short;
use crate::escape;
use crate::exit;
use crate::failure::Failure;
use crate::locked_command::Outcome;
use crate::output;
use crate::timestamp;

/// How long the nodes may be unavailable when the process starts. It equals the default wait of other locks.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The default window, because cron starts commands at whole minutes.
const CRON_WINDOW: Duration = Duration::from_secs(60);

/// The first and the longest pause between two checks of a run that is in progress on another machine.
const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);

/// Returns the schedule that the flags describe, or `None` without `--scheduled`. Does no I/O.
pub(crate) fn from_flags(client: &Client, arguments: &Run) -> Result<Option<Schedule>, Failure> {
    let flags = &arguments.schedule;
    let (Some(window), Some(key)) = (flags.scheduled, &arguments.lock.key) else {
        return Ok(None);
    };
    let mut schedule = client
        .schedule(key)
        .command(checksum(&arguments.command))
        .takeover(!flags.no_takeover)
        .retry_failed(flags.retry_failed);
    if window.is_some() && flags.due.is_some() {
        let message = "--due cannot be used with a WINDOW, because both identify the firing. With --due, write \
                           --scheduled without a value";
        return Err(Failure::new(exit::USAGE, message));
    }
    schedule = schedule.window(window.unwrap_or(CRON_WINDOW));
    if let Some(retention) = flags.retention {
        schedule = schedule.retention(retention);
    }
    if let Some(overlap) = flags.overlap {
        schedule = schedule.overlap(overlap);
    }
    Ok(Some(schedule))
}

/// Returns the FNV-1a hash of a command line, folded to 16 bits. The nodes store it, and a longer hash could be used to
/// recover a secret argument.
fn checksum(command: &[OsString]) -> u16 {
    let bytes = (command.iter()).flat_map(|word| word.as_encoded_bytes().iter().chain(&[0]));
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    (hash >> 16 ^ hash) as u16
}

/// Returns the firings for `--resume`, oldest first.
pub(crate) async fn unfinished(
    schedule: &Schedule,
    arguments: &Run,
) -> Result<Vec<Firing>, Failure> {
    let wait = arguments.lock.wait.unwrap_or(OUTAGE_MAX);
    Ok(schedule
        .unfinished(AcquireOptions::new().wait(wait))
        .await?)
}

/// Returns the options for beginning a firing. A schedule does not use the client's `wait` and `hold_max`.
pub(crate) fn options(arguments: &Run) -> AcquireOptions {
    let options = match arguments.hold_max {
        Some(maximum) => AcquireOptions::new().hold_max(maximum),
        None => AcquireOptions::new(),
    };
    match arguments.lock.wait {
        Some(wait) => options.wait(wait),
        None => options,
    }
}

/// Fails if no quorum responds within [`OUTAGE_MAX`]. Without this check, wrong node URLs would be reported only after
/// the retention, and a cron job would leave a waiting process for each firing.
pub(crate) async fn wait_for_quorum(firing: &Firing) -> Result<(), Failure> {
    retry_during_outage(OUTAGE_MAX, async || firing.is_done().await).await?;
    Ok(())
}

/// Repeats `call` for up to `limit` while no quorum responds.
async fn retry_during_outage<T>(
    limit: Duration,
    call: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let started = Instant::now();
    loop {
        match call().await {
            Err(error)
                if error.kind() == ErrorKind::QuorumUnavailable && started.elapsed() < limit =>
            {
                sleep(Duration::from_millis(250)).await;
            }
            result => return result,
        }
    }
}

/// Returns the notice for a firing that this process does not run. Fails if the firing's run did not succeed, so that
/// a scheduler does not record a retry of a failed job as a success.
///
/// With `--no-takeover`, a firing is skipped as soon as it has started, so this waits for the run to end. If
/// `--wait`, which counts from `started`, expires first, the skip is not an error.
pub(crate) async fn check_skipped(
    firing: &Firing,
    arguments: &Run,
    started: Instant,
) -> Result<String, Failure> {
    let (flags, wait) = (&arguments.schedule, arguments.lock.wait);
    let due = timestamp::format(firing.due());
    let mut pause = POLL_MIN;
    let run = loop {
        let time_left = wait.map(|wait| wait.saturating_sub(started.elapsed()));
        let read = async || firing.last_run().await;
        let run = match retry_during_outage(time_left.unwrap_or(OUTAGE_MAX), read).await {
            // The nodes' ACL denies the run history.
            Err(error) if error.kind() == ErrorKind::Config => None,
            result => result?,
        };
        match run {
            Some(run) if run.outcome == RunOutcome::Running => {
                if time_left == Some(Duration::ZERO) {
                    return Ok(format!(
                        "skipped: the firing of {due} is running {}",
                        describe(&run)
                    ));
                }
            }
            run => break run,
        }
        sleep(pause.min(time_left.unwrap_or(pause))).await;
        pause = POLL_MAX.min(pause * 2);
    };
    let (problem, advice) = match &run {
        Some(run) if run.outcome == RunOutcome::Failed => (
            format!("failed {}", describe(run)),
            match flags.no_takeover || flags.retry_failed {
                true => "To run the job now, omit --scheduled",
                false => "To run a failed firing again, add --retry-failed",
            },
        ),
        // With takeover, another machine finishes an interrupted firing, or `--overlap` has dropped the firing.
        Some(run) if run.outcome == RunOutcome::Interrupted && flags.no_takeover => (
            format!("was interrupted {}", describe(run)),
            "Because of --no-takeover, this firing does not run again",
        ),
        _ => {
            let has_succeeded = run.is_some_and(|run| run.outcome == RunOutcome::Succeeded);
            return Ok(
                match has_succeeded || matches!(flags.overlap, None | Some(Overlap::Wait)) {
                    true => format!("skipped: the firing of {due} has already run"),
                    false => format!(
                        "skipped: the firing of {due} overlaps another firing, or has already run"
                    ),
                },
            );
        }
    };
    let key = arguments.lock.key.as_deref().unwrap_or_default();
    let message = format!("skipped {key:?}: the firing of {due} {problem}. {advice}");
    Err(Failure::new(exit::FIRING_FAILED, message))
}

/// Describes the runner and time of a run, such as `on web-3/4711/rust/backup (started 2027-01-31T03:00:00Z, took 8.2s)`.
pub(crate) fn describe(run: &ScheduleRun) -> String {
    let took = run
        .duration
        .map(|duration| format!(", took {}", format_short(duration)));
    format!(
        "on {} (started {}{})",
        escape::text(&run.runner),
        timestamp::format(run.started),
        took.unwrap_or_default()
    )
}

/// Returns true if quorlock terminated the command because of `--hold-max`. `held_for` is the time since the acquire.
pub(crate) fn has_timed_out(
    outcome: &Outcome,
    guard: &Guard,
    held_for: Duration,
    arguments: &Run,
) -> bool {
    let was_terminated = !outcome.has_exited && outcome.code == exit::LOST;
    was_terminated
        && match guard.loss() {
            Some(loss) => loss == Loss::HoldLimit,
            None => (arguments.end_before.zip(arguments.hold_max))
                .is_some_and(|(end_before, hold_max)| held_for + end_before >= hold_max),
        }
}

/// Records a run that has exceeded `--hold-max` as failed, so that the other machines do not repeat it in turn.
pub(crate) async fn record_timeout(guard: &Guard, arguments: &Run) {
    guard.mark_failed();
    // If the lock has reached the limit, the engine records the failure. With `--end-before`, the lock is still held.
    let is_recorded = guard.complete().await.is_ok() || guard.loss() == Some(Loss::HoldLimit);
    if !arguments.lock.quiet {
        output::log(match is_recorded {
            true => "the command exceeded --hold-max, so this firing counts as failed",
            false => {
                "the command exceeded --hold-max, but its run may not be recorded, so the firing can run again"
            }
        });
    }
}

/// Returns true if the firing has run: the command exited with any code, and was not interrupted.
///
/// A failure counts, because every machine would otherwise repeat it in turn. Prints a notice after an interruption.
pub(crate) fn has_run(outcome: &Result<Outcome, Failure>, arguments: &Run) -> bool {
    let Ok(outcome) = outcome else {
        return false;
    };
    if outcome.has_exited && outcome.interrupted_by.is_none() {
        return true;
    }
    if !arguments.lock.quiet {
        output::log(if arguments.schedule.no_takeover {
            "the command was interrupted. Because of --no-takeover, this firing does not run again"
        } else {
            "the command was interrupted, so another machine may run this firing again"
        });
    }
    false
}
