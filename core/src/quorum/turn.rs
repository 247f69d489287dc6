//! Keeps the line of requeued jobs for a lock, and decides when each job should return.
//!
//! A job that finds its lock held gets a *turn number*, and goes back to its job queue. The lock's queue node stores
//! the last number, how many numbered jobs have started, and the mean time of a job. From these follow the job's
//! position and the time until it reaches the front.
//!
//! All this is only a hint. The lock is always acquired by a majority vote, so a lost or wrong hint costs only time.
//! See "Limits and turns" in `docs/internals/proofs.md`.

use std::time::Duration;

use crate::protocol::{Command, Reply, TurnAction, TurnStatus};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::Keys;

/// The shortest delay, which limits how often one job is requeued.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest delay. It is shorter than the time for which `turn.lua` keeps the line.
const DELAY_MAX: Duration = Duration::from_secs(240);
/// The longest delay that is not based on measured job times. It is also the longest delay at the front of the line.
const GUESS_MAX: Duration = Duration::from_secs(5);
/// The assumed minimum time of a job until one has ended.
const JOB_TIME_GUESS: Duration = Duration::from_millis(350);
/// The longest delay for each job that is ahead, so that one very long job cannot postpone many short ones for long.
const STEP_MAX: Duration = Duration::from_secs(15);

/// What a job that did not get its lock should do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TurnAdvice {
    /// The job's turn number, or 0 if it has none.
    pub turn: u64,
    /// How long the job should wait for the lock in its worker.
    pub wait: Duration,
    /// How long the job should stay in its job queue if that wait is not enough.
    pub delay: Duration,
}

/// Adds a job to the line of `keys`, or finds its place if it has the number `turn`. If the queue node does not
/// respond, advises a random delay of about one second.
pub async fn ask_for_turn(nodes: &NodeSet, keys: &Keys, turn: u64) -> TurnAdvice {
    let env = &nodes.env;
    let mut round = Round::new(nodes, env.settings.stall_timeout(env.settings.ttl));
    if let Some((node, command)) = turn_command(nodes, keys, TurnAction::Ask(turn)) {
        round.send(node, &command.into());
    }
    match round.next().await.map(|response| response.result) {
        Some(Ok(Reply::Turn(status))) => advise(&status, keys.holders_max()),
        _ => TurnAdvice {
            turn,
            wait: Duration::ZERO,
            delay: Duration::from_millis(500) + env.jitter(Duration::from_secs(1)),
        },
    }
}

/// Reports that a job has acquired or released the lock `keys`, without waiting for a reply.
pub fn report_turn(nodes: &NodeSet, keys: &Keys, action: TurnAction) {
    if let Some((node, command)) = turn_command(nodes, keys, action) {
        nodes.send_and_forget(node, &std::sync::Arc::new(command.into()));
    }
}

/// Returns the node that stores the line of `keys`, and the command for it.
fn turn_command(nodes: &NodeSet, keys: &Keys, action: TurnAction) -> Option<(usize, Command)> {
    let keys = keys.queue_keys().first()?.clone();
    let node = nodes.queue_node(&keys, |_| false)?;
    Some((node, Command::Turn { keys, action }))
}

/// Returns the advice for a job with this `status`, if `limit` jobs can hold the lock concurrently.
fn advise(status: &TurnStatus, limit: u32) -> TurnAdvice {
    let TurnStatus {
        turn,
        position,
        samples,
        mean,
        since_end,
    } = *status;
    let step = (mean / limit).min(STEP_MAX);
    // The longer no job has ended, the less often the waiting jobs return.
    let backoff = (since_end / 3).min(GUESS_MAX);
    let (wait, delay) = if position <= limit {
        // One job for each permit waits in a worker, so a released permit is used immediately. The others leave the
        // workers free for other locks.
        (mean * 3 / 2, (step / 4).max(backoff))
    } else {
        let ahead = f64::from(position - limit) - 0.5;
        let estimate = match samples {
            0 => scaled(since_end.max(JOB_TIME_GUESS) / limit, ahead).min(GUESS_MAX),
            // An early job costs one more requeue, but a late job leaves a permit unused. So aim earlier, the fewer
            // jobs were measured.
            _ => scaled(
                step,
                ahead * f64::from(samples) / (f64::from(samples) + 2.0),
            ),
        };
        (Duration::ZERO, estimate.max(backoff))
    };
    TurnAdvice {
        turn,
        wait,
        delay: delay.clamp(DELAY_MIN, DELAY_MAX),
    }
}

fn scaled(duration: Duration, factor: f64) -> Duration {
    Duration::try_from_secs_f64(duration.as_secs_f64() * factor).unwrap_or(DELAY_MAX)
}
