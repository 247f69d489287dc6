//! Supervises the command of `quorlock run` on Windows, from spawn to exit.
//!
//! The command and its descendants run in a job object. If the lock is lost or `--end-before` is reached, the job is
//! killed immediately. Windows has no equivalent of SIGTERM, so `--kill-after` has no effect.
//!
//! The console sends Ctrl+C directly to the command, so nothing is forwarded. quorlock only records the event, and then
//! holds the lock until every process of the job has exited.

use std::time::Duration;

use quorlock::Guard;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::arguments::Run;
use crate::child::Child;
use crate::ended::Ended;
use crate::exit;
use crate::failure::Failure;
use crate::hold::Hold;
use crate::job::Job;
use crate::signals::Signals;

/// The interval for polling whether the job still has processes.
const JOB_POLL: Duration = Duration::from_millis(20);

/// The maximum time to wait for the processes of a killed job to exit.
const GONE_WITHIN: Duration = Duration::from_secs(1);

/// Spawns the command and supervises it until it exits. The caller releases the lock.
pub(crate) async fn attend(
    guard: &Guard,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let hold = Hold::begin(guard, arguments);
    let mut child = Child::start(&arguments.command, guard)?;
    let lost = guard.lost();
    tokio::pin!(lost);
    let (mut code, mut asked_by) = (None, None);
    let why = loop {
        if let Some(code) = code {
            if asked_by.is_none() && (hold.may_be_done(code) || child.job.is_running()) {
                // The command may have exited because of a console event that has not reached quorlock yet.
                asked_by = timeout(JOB_POLL, signals.next_to_end_us()).await.ok();
            }
            // After a console event, hold the lock while descendants of the command are still shutting down.
            if asked_by.is_none() || !child.job.is_running() {
                child.job.let_go();
                return Ok(Ended {
                    code,
                    asked_by,
                    key: None,
                });
            }
        }
        let early_at = hold.end_early_at(Instant::now());
        tokio::select! {
            loss = &mut lost => break hold.why_lost(loss),
            () = sleep_until(early_at.unwrap_or_else(Instant::now)), if early_at.is_some() => {
                let now = Instant::now();
                // The lock may have been renewed during the sleep.
                if hold.end_early_at(now).is_some_and(|at| at <= now) {
                    break hold.why_early(now);
                }
            }
            ended = child.ended(), if code.is_none() => code = Some(ended?),
            signal = signals.next_to_end_us() => asked_by = Some(signal),
            () = sleep(JOB_POLL), if code.is_some() => {}
        }
    };
    let resource = guard.resource();
    hold.tell(&format!(
        "the lock on {resource:?} {why}; ending the command"
    ));
    child.job.end();
    // Wait before the lock is released, so that the next holder does not overlap with these processes.
    let _ = timeout(GONE_WITHIN, gone(&child.job)).await;
    Ok(Ended::with(exit::LOST))
}

async fn gone(job: &Job) {
    while job.is_running() {
        sleep(JOB_POLL).await;
    }
}
