//! Supervises the command of `quorlock run` on Windows, from spawn to exit.
//!
//! The command and its descendants run in a job object. If the lock is lost or about to expire, the job is
//! killed immediately. Windows has no equivalent of SIGTERM, so `--kill-after` has no effect.
//!
//! The console sends Ctrl+C directly to the command, so nothing is forwarded. quorlock only records the event, and then
//! holds the lock until every process of the job has exited.

use std::process::Command;
use std::time::Duration;

use quorlock::Guard;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::arguments::Run;
use crate::exit;
use crate::failure::Failure;
use crate::locked_command::{HeldLock, Outcome};
use crate::os::child::Child;
use crate::os::job::Job;
use crate::os::signals::Signals;

/// The interval for polling whether the job still has processes.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum time to wait for the processes of a killed job to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Spawns the command and supervises it until it exits. The caller releases the lock.
pub(crate) async fn supervise(
    command: Command,
    guard: &Guard,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Outcome, Failure> {
    let lock = HeldLock::new(guard, arguments, Duration::ZERO);
    let mut child = Child::start(command)?;
    let lost = guard.lost();
    tokio::pin!(lost);
    let (mut code, mut interrupted_by) = (None, None);
    let reason = loop {
        if let Some(code) = code {
            if interrupted_by.is_none() && (lock.may_complete_job(code) || child.job.is_running()) {
                // The command may have exited because of a console event that has not reached quorlock yet.
                interrupted_by = timeout(JOB_POLL_INTERVAL, signals.next_terminating())
                    .await
                    .ok();
            }
            // After a console event, hold the lock while descendants of the command are still shutting down.
            if interrupted_by.is_none() || !child.job.is_running() {
                child.job.detach();
                return Ok(Outcome {
                    code,
                    has_exited: true,
                    interrupted_by,
                    key_signal: None,
                });
            }
        }
        let terminate_at = lock.early_termination_at(Instant::now());
        tokio::select! {
            loss = &mut lost => break lock.loss_reason(loss),
            () = sleep_until(terminate_at.unwrap_or_else(Instant::now)), if terminate_at.is_some() => {
                let now = Instant::now();
                // The lock may have been renewed during the sleep.
                if lock.early_termination_at(now).is_some_and(|at| at <= now) {
                    break lock.early_termination_reason(now);
                }
            }
            exited = child.wait(), if code.is_none() => code = Some(exited?),
            signal = signals.next_terminating() => interrupted_by = Some(signal),
            () = sleep(JOB_POLL_INTERVAL), if code.is_some() => {}
        }
    };
    // Terminate first, because standard error can block.
    child.job.terminate();
    let resource = guard.resource();
    lock.log(&format!(
        "the lock on {resource:?} {reason}; terminating the command"
    ));
    // Wait before the lock is released, so that the next holder does not overlap with these processes.
    let _ = timeout(KILL_TIMEOUT, wait_until_empty(&child.job)).await;
    Ok(Outcome::from_code(exit::LOST))
}

async fn wait_until_empty(job: &Job) {
    while job.is_running() {
        sleep(JOB_POLL_INTERVAL).await;
    }
}
