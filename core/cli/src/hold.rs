//! The lock that a command runs under: when the command has to end, and why.

use std::time::Duration;

use quorlock::{Guard, Loss, NodeStatus};
use tokio::time::Instant;

use crate::arguments::Run;
use crate::exit;
use crate::failure::flag;
use crate::output;
use crate::span::short;

/// The lock for as long as one command runs.
pub(crate) struct Hold<'a> {
    pub(crate) guard: &'a Guard,
    pub(crate) arguments: &'a Run,
    /// When `--hold-max` is reached.
    held_until: Instant,
}

impl<'a> Hold<'a> {
    /// Begins now.
    pub(crate) fn begin(guard: &'a Guard, arguments: &'a Run) -> Hold<'a> {
        Hold {
            guard,
            arguments,
            held_until: Instant::now() + arguments.hold_max,
        }
    }

    /// When `--end-before` is reached, if nothing changes.
    pub(crate) fn end_early_at(&self, now: Instant) -> Option<Instant> {
        let ahead = self.arguments.end_before;
        let left = self.left(now);
        // Where nothing is left the loss is about to be told.
        let is_open = !ahead.is_zero() && !left.is_zero();
        is_open.then(|| now + left.saturating_sub(ahead))
    }

    /// How long the lock can be used unless it is renewed.
    fn left(&self, now: Instant) -> Duration {
        let held = self.held_until.saturating_duration_since(now);
        held.min(self.guard.remaining())
    }

    /// Why the command has to end though the lock is still ours.
    pub(crate) fn why_early(&self, now: Instant) -> String {
        let left = self.left(now);
        let why = if left < self.guard.remaining() {
            "reaches its maximum hold time"
        } else {
            "could not be renewed and runs out"
        };
        format!("{why} in {}", short(left))
    }

    /// Why the lock is lost, with what was wrong with the nodes.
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

    /// Says it, unless the user wants to hear nothing.
    pub(crate) fn tell(&self, message: &str) {
        if !self.arguments.taking.quiet {
            output::tell(message);
        }
    }

    /// Whether a command that ended with `code` may have done work that nobody should do again.
    pub(crate) fn may_be_done(&self, code: u8) -> bool {
        code == exit::OK && tells_what_is_done(self.guard)
    }
}

/// Whether the end of the lock says that work is done, so that nobody does it again.
pub(crate) fn tells_what_is_done(guard: &Guard) -> bool {
    guard.is_adopted() || guard.is_once()
}
