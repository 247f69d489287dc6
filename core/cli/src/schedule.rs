//! The parts of `quorlock run` that are specific to `--scheduled`.
//!
//! A firing is one planned run of a timer. Every machine's timer starts `quorlock run`, and only one of them runs the
//! command for that firing. The other machines wait, so that one of them can take over.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Firing};
use tokio::time::{Instant, sleep};

use crate::arguments::Run;
use crate::exit;
use crate::failure::Failure;
use crate::locked_command::Outcome;
use crate::output;

/// How long the nodes may be unavailable when the process starts. It equals the default wait of other locks.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Returns the firing that this process was started for, or `None` without `--scheduled`. Does no I/O.
pub(crate) fn firing(client: &Client, arguments: &Run) -> Result<Option<Firing>, Failure> {
    let flags = &arguments.schedule;
    let (Some(window), Some(key)) = (flags.scheduled, &arguments.lock.key) else {
        return Ok(None);
    };
    let mut schedule = client.schedule(key).takeover(!flags.no_takeover);
    if let Some(window) = window {
        if flags.due.is_some() {
            let message = "--due cannot be used with a WINDOW, because both identify the firing. With --due, write \
                           --scheduled without a value";
            return Err(Failure::new(exit::USAGE, message));
        }
        schedule = schedule.window(window);
    }
    if let Some(retention) = flags.retention {
        schedule = schedule.retention(retention);
    }
    Ok(Some(schedule.firing(flags.due)?))
}

/// Returns the options for beginning a firing. A schedule does not use the client's `wait` and `hold_max`.
pub(crate) fn options(arguments: &Run) -> AcquireOptions {
    let options = AcquireOptions::new().hold_max(arguments.hold_max);
    match arguments.lock.wait {
        Some(wait) => options.wait(wait),
        None => options,
    }
}

/// Fails if no quorum responds within [`OUTAGE_MAX`]. Without this check, wrong node URLs would be reported only after
/// the retention, and a cron job would leave a waiting process for each firing.
pub(crate) async fn wait_for_quorum(firing: &Firing) -> Result<(), Failure> {
    let deadline = Instant::now() + OUTAGE_MAX;
    loop {
        match firing.is_done().await {
            Err(error)
                if error.kind() == ErrorKind::QuorumUnavailable && Instant::now() < deadline =>
            {
                sleep(Duration::from_millis(250)).await;
            }
            result => return Ok(result.map(drop)?),
        }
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
