//! The parts of running a command under a lock that Unix and Windows share.
//!
//! [`prepare`] builds the command and its environment. [`HeldLock`] tells the supervisor in `os` when the command must
//! be terminated, and provides the reason for the message. [`Outcome`] is the supervisor's result.

use std::time::Duration;

use quorlock::{Guard, Loss, NodeStatus};
use tokio::time::Instant;

use crate::arguments::Run;
use crate::exit;
use crate::failure::flag;
use crate::output;
use crate::span::short;

/// The lock that a command runs under, together with the options of `run`.
pub(crate) struct Hold<'a> {
    pub(crate) guard: &'a Guard,
    pub(crate) arguments: &'a Run,
    /// The time at which `--hold-max` is reached.
    held_until: Instant,
}

impl<'a> Hold<'a> {
    /// Wraps a lock that was just acquired. `--hold-max` counts from now.
    pub(crate) fn begin(guard: &'a Guard, arguments: &'a Run) -> Hold<'a> {
        Hold {
            guard,
            arguments,
            held_until: Instant::now() + arguments.hold_max,
        }
    }

    /// Returns the time at which to terminate the command for `--end-before`, unless the lock is renewed first.
    /// Returns `None` if the option is off or the lock has already expired.
    pub(crate) fn end_early_at(&self, now: Instant) -> Option<Instant> {
        let ahead = self.arguments.end_before;
        let left = self.left(now);
        // If the lock has expired, `Guard::lost` is about to report that.
        let is_open = !ahead.is_zero() && !left.is_zero();
        is_open.then(|| now + left.saturating_sub(ahead))
    }

    /// Returns the time until the lock expires or reaches `--hold-max`, whichever is sooner.
    fn left(&self, now: Instant) -> Duration {
        let held = self.held_until.saturating_duration_since(now);
        held.min(self.guard.remaining())
    }

    /// Explains why `--end-before` terminates the command. The result continues the phrase `the lock on "KEY"`.
    pub(crate) fn why_early(&self, now: Instant) -> String {
        let left = self.left(now);
        let why = if left < self.guard.remaining() {
            "reaches its maximum hold time"
        } else {
            "could not be renewed and runs out"
        };
        format!("{why} in {}", short(left))
    }

    /// Explains why the lock was lost, including node errors. The result continues the phrase `the lock on "KEY"`.
    pub(crate) fn why_lost(&self, loss: Loss) -> String {
        format!("is lost ({loss}{})", self.causes())
    }

    fn causes(&self) -> String {
        let Err(error) = self.guard.check() else {
            return String::new();
        };
        let faults = error
            .outcomes()
            .iter()
            .filter_map(|node| match &node.status {
                NodeStatus::Faulted(fault) => Some(format!("; {} {fault}", node.node)),
                _ => None,
            });
        error.renamed(flag).rename(&faults.collect::<String>())
    }

    /// Prints `message` to standard error unless `--quiet` is set.
    pub(crate) fn tell(&self, message: &str) {
        if !self.arguments.taking.quiet {
            output::tell(message);
        }
    }

    /// Returns true if exit code `code` would mark the job as completed, provided that the command was not interrupted.
    pub(crate) fn may_be_done(&self, code: u8) -> bool {
        code == exit::OK && tells_what_is_done(self.guard)
    }
}

/// Returns true if releasing `guard` records its job as completed, which applies to `--ticket` and `--once`.
pub(crate) fn tells_what_is_done(guard: &Guard) -> bool {
    guard.is_adopted() || guard.is_once()
}
