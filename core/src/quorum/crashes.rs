//! Pauses a run-once job that keeps killing its workers.
//!
//! The *crash record* exists from the start of a worker's run until a run ends. A run that finds the record stores a
//! pause in advance, in case that run also never ends. The pause applies only while no worker has the lock.
//!
//! * Queue adapters requeue their deliveries during the pause.
//! * Publishers skip the job only if its worker had `keep_queued`, and for at most that time. Otherwise, the queue may
//!   have no message for the job.
//!
//! The record is a hint: losing it costs an early run, and safety does not depend on it.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::unconstrained;
use tokio::time::Instant;

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, Result};
use crate::protocol::{Command, CrashAction, ExpiryReset, Reply};
use crate::quorum::failure::no_quorum_message;
use crate::quorum::holders::{ask_until_majority, submit_to_all};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::quorum::transfer::write_to_majority;
use crate::types::{InjectedBug, Keys, Ttl};

/// The first pause in TTLs, and the longest pause. Jitter shortens them by up to 40% and 20%.
const FIRST_PAUSE_TTLS: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Records that a worker starts the job `keys`, without waiting for replies.
pub fn record_run(nodes: &NodeSet, keys: &Keys, options: &LeaseOptions, expiry_reset: ExpiryReset) {
    // Jitter separates a job from the healthy jobs that died with it.
    let first = options.ttl.as_duration() * FIRST_PAUSE_TTLS;
    let [first_ms, longest_ms] = [(first, first * 2 / 5), (PAUSE_MAX, PAUSE_MAX / 5)]
        .map(|(most, spread)| most.saturating_sub(nodes.env.jitter(spread)))
        .map(|pause| u64::try_from(pause.as_millis()).unwrap_or(0));
    let action = CrashAction::StartRun {
        first_ms,
        longest_ms,
        publishers_ms: match nodes.env.bugs.has(InjectedBug::PauseStopsEveryPublisher) {
            true => longest_ms,
            false => options.keep_queued.map_or(0, Ttl::as_millis),
        },
        expiry_reset,
    };
    submit(nodes, keys, action);
}

/// Deletes the crash record without waiting for replies. This also works outside the runtime.
pub fn clear_crashes(nodes: &NodeSet, keys: &Keys) {
    submit(nodes, keys, CrashAction::Clear);
}

/// Deletes the crash record, and waits for a majority.
pub async fn end_pause(nodes: &NodeSet, keys: &Keys) -> Result<()> {
    let ttl = nodes.env.settings.ttl;
    let ended = write_to_majority(nodes, command(keys, CrashAction::Clear), ttl).await;
    ended.map_err(|outcomes| {
        let message = no_quorum_message("end the job's pause", nodes.size(), &outcomes);
        Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(outcomes)
    })
}

/// A read of a job's pause, which counts only if a majority reports it. The read never waits, so start it before another
/// command for the same lock, and take its result after that command's replies.
pub struct PauseCheck<'a> {
    round: Round<'a>,
    quorum: usize,
}

impl<'a> PauseCheck<'a> {
    /// Sends the read to every node.
    pub fn start(nodes: &'a NodeSet, keys: &Keys) -> Self {
        PauseCheck {
            round: ask_until_majority(nodes, command(keys, CrashAction::ReadPause)),
            quorum: nodes.quorum(),
        }
    }

    /// Returns the rest of the pause, from the replies that have arrived.
    pub fn time_left(mut self) -> Option<Duration> {
        let (mut paused, mut shortest_ms) = (0, u64::MAX);
        while paused < self.quorum {
            let response = unconstrained(self.round.next()).now_or_never()??;
            if let Ok(Reply::PausedFor(ms @ 1..)) = response.result {
                (paused, shortest_ms) = (paused + 1, shortest_ms.min(ms));
            }
        }
        Some(Duration::from_millis(shortest_ms))
    }

    /// Returns true if the replies that have arrived show a pause.
    pub fn is_paused(self) -> bool {
        self.time_left().is_some()
    }
}

fn command(keys: &Keys, action: CrashAction) -> Command {
    let keys = keys.clone();
    Command::Crashes { keys, action }
}

fn submit(nodes: &NodeSet, keys: &Keys, action: CrashAction) {
    let settings = &nodes.env.settings;
    let connect_by = Instant::now() + settings.node_timeout(settings.ttl);
    submit_to_all(nodes, command(keys, action), connect_by);
}
