//! Keeps the line of requeued jobs for a lock, and decides when each job should return.
//!
//! A job that finds its lock held gets a *turn number*, and goes back to its job queue. The lock's queue node stores
//! the last number, how many numbered jobs have started, and the mean time of a job. From these follow the job's
//! position and the time until it reaches the front. The next jobs can be much shorter than the measured ones, and a
//! delayed job cannot be recalled, so that estimate is capped by the job's position and by the age of the line.
//!
//! Two measurements correct these rules. If jobs return late, the workers cannot requeue them as often as the caps
//! demand, so the caps grow. If callers outside the line keep acquiring the lock, the front jobs wait longer in their
//! workers, and ahead of those callers.
//!
//! All this is only a hint. The lock is always acquired by a majority vote, so a lost or wrong hint costs only time.
//! See "Limits and turns" in `docs/internals/proofs.md`.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::protocol::{Command, Reply, TurnAction, TurnStatus};
use crate::quorum::holders::ask_all;
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::Keys;

/// The shortest delay, which limits how often one job is requeued.
const DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest delay. It is shorter than the time for which `turn.lua` keeps the line.
const DELAY_MAX: Duration = Duration::from_secs(240);
/// The longest delay at the front of the line, and for each further round of jobs that is ahead. A round has one job
/// for each permit. It is also the unit in which [`stretch`] measures lateness.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// The delay for each round that even a new line allows. It spreads out the returns of a large backlog.
const ROUND_SHORT: Duration = Duration::from_millis(50);
/// The share by which estimates grow if jobs return very late. Busy workers leave gaps between jobs, which the mean
/// does not include.
const BUSY_MARGIN: f64 = 0.2;
/// The assumed minimum time of a job until one has ended.
const JOB_TIME_GUESS: Duration = Duration::from_millis(350);
/// The time after which `turn.lua` restarts a line whose front jobs are absent.
const ABSENT: Duration = Duration::from_secs(5);
/// A job that expects the lock within this time waits in its worker, because many job queues cannot time such a delay.
const SOON: Duration = Duration::from_millis(500);
/// If no job has ended for this long, only the jobs at the front wait in their workers.
const STALLED: Duration = Duration::from_millis(1500);

/// What a job that did not get its lock should do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TurnAdvice {
    /// The job's turn number, or 0 if it has none.
    pub turn: u64,
    /// How long the job should wait for the lock in its worker.
    pub wait: Duration,
    /// How long the job should wait even if its worker has other jobs to run, because the line would starve.
    pub patience: Duration,
    /// The job's score in the lock's wait queue, if it goes ahead of the callers that arrived after the last job ended.
    pub queue_score: Option<NonZeroU64>,
    /// How long the job should stay in its job queue if that wait is not enough.
    pub delay: Duration,
}

/// Adds a job to the line of `keys`, or finds its place if it has the number `turn`. `late` is how long after the end
/// of its delay the job reached a worker. If the queue node does not respond, advises a random delay of about a second.
pub async fn ask_for_turn(nodes: &NodeSet, keys: &Keys, turn: u64, late: Duration) -> TurnAdvice {
    let env = &nodes.env;
    let mut round = Round::new(nodes, env.settings.stall_timeout(env.settings.ttl));
    if let Some((node, command)) = turn_command(nodes, keys, TurnAction::Ask(turn, late)) {
        round.send(node, &command.into());
    }
    match round.next().await.map(|response| response.result) {
        Some(Ok(Reply::Turn(status))) => {
            let jitter = env.jitter(Duration::from_millis(500));
            let mut delay = delay(&status, keys.holders_max(), 1.0 - jitter.as_secs_f64());
            if turn == 0 {
                // The jobs ahead may have been purged. If so, the line restarts when this job returns.
                delay = delay.min(scaled(ABSENT + jitter * 2, stretch(status.overdue)));
            }
            TurnAdvice {
                turn: status.turn,
                wait: wait(&status, keys.holders_max(), turn == 0),
                patience: status.patience.min(DELAY_MAX),
                queue_score: NonZeroU64::new(status.ended_ms.saturating_mul(1000))
                    .filter(|_| !status.patience.is_zero()),
                delay: delay.clamp(DELAY_MIN, DELAY_MAX),
            }
        }
        _ => TurnAdvice {
            turn,
            delay: Duration::from_millis(500) + env.jitter(Duration::from_secs(1)),
            ..TurnAdvice::default()
        },
    }
}

/// Reports that a job has acquired or released the lock `keys`, without waiting for a reply.
pub fn report_turn(nodes: &NodeSet, keys: &Keys, action: TurnAction) {
    if let Some((node, command)) = turn_command(nodes, keys, action) {
        nodes.send_and_forget(node, &std::sync::Arc::new(command.into()));
    }
}

/// Records that `worker` has parked `jobs` until the lock `keys` is free, without waiting for a reply.
pub fn report_parked(nodes: &NodeSet, keys: &Keys, worker: String, jobs: u32) {
    let keys = keys.queue_at(0).clone();
    if let Some(node) = nodes.queue_node(&keys, |_| false) {
        nodes.send_and_forget(node, &Command::ReportParked { keys, worker, jobs }.into());
    }
}

/// Returns the number of jobs that are in the line of `keys`, or are parked.
pub async fn read_backlog(nodes: &NodeSet, keys: &Keys) -> u64 {
    let (in_line, parked) = tokio::join!(
        read_longest(nodes, Command::ReadBacklog { keys: keys.clone() }),
        read_longest(nodes, Command::ReadParked { keys: keys.clone() }),
    );
    in_line.saturating_add(parked)
}

/// Asks all nodes for a number of jobs, because the count moves if its node fails.
async fn read_longest(nodes: &NodeSet, command: Command) -> u64 {
    let settings = &nodes.env.settings;
    let mut round = ask_all(nodes, command, settings.node_timeout(settings.ttl));
    let mut longest = 0;
    while let Some(response) = round.next().await {
        if let Ok(Reply::Backlog(jobs)) = response.result {
            longest = longest.max(jobs);
        }
    }
    longest
}

/// Returns the node that stores the line of `keys`, and the command for it.
fn turn_command(nodes: &NodeSet, keys: &Keys, action: TurnAction) -> Option<(usize, Command)> {
    let node = nodes.queue_node(keys.queue_keys().first()?, |_| false)?;
    let keys = keys.clone();
    Some((node, Command::Turn { keys, action }))
}

/// Returns how many rounds of `limit` jobs must start before the job is at the front.
fn rounds_ahead(status: &TurnStatus, limit: u32) -> f64 {
    (f64::from(status.position.saturating_sub(limit)) - 0.5).max(0.0) / f64::from(limit)
}

/// Returns how long a job should wait in its worker, so that a released permit is used immediately.
fn wait(status: &TurnStatus, limit: u32, is_new: bool) -> Duration {
    if status.samples == 0 && (is_new || status.position > limit) {
        Duration::ZERO
    } else if status.position <= limit {
        // Jobs from further back may already be waiting, so outlast them.
        status.mean * 3 / 2 + SOON
    } else if scaled(status.mean, rounds_ahead(status, limit)) < SOON && status.since_end < STALLED
    {
        SOON
    } else {
        Duration::ZERO
    }
}

/// Returns how long a job should stay in its job queue. `spread` is a random factor from 0.5 to 1, which keeps jobs
/// with the same cap from returning together.
fn delay(status: &TurnStatus, limit: u32, spread: f64) -> Duration {
    let step = status.mean / limit;
    // No job could end while the jobs were waiting for a worker, for example during an outage of all workers.
    let blocked = status.since_end.saturating_sub(status.late);
    // The longer no job has ended, the less often the waiting jobs return.
    let backoff = blocked / 4;
    let stretch = stretch(status.late.max(status.overdue));
    if status.position <= limit {
        // Late jobs start out of order, so many jobs can share position 1. They must not fill the workers either.
        let crowded = scaled(ROUND_MAX, stretch - 1.0).min(step.saturating_mul(status.overtaken));
        return (step / 4)
            .max(backoff)
            .min(ROUND_MAX)
            .max(scaled(crowded, spread));
    }
    let (rounds, samples) = (rounds_ahead(status, limit), f64::from(status.samples));
    let estimate = match status.samples {
        0 => scaled(blocked.max(JOB_TIME_GUESS), rounds),
        // An early job costs one more requeue, but a late job leaves a permit unused. So aim earlier, the fewer jobs
        // were measured, and later if the workers are too busy for more requeues.
        _ => {
            let aim = samples / (samples + 2.0) + BUSY_MARGIN * (1.0 - 1.0 / stretch);
            scaled(status.mean, rounds * aim)
        }
    };
    // A wrong estimate may waste a quarter of the time that the line has already taken.
    let age = step
        .saturating_mul(status.served)
        .saturating_add(status.since_end);
    let cap = (age / 4).max(scaled(ROUND_SHORT, rounds)).max(ROUND_MAX);
    estimate
        .min(scaled(cap, spread * stretch))
        .max(scaled(backoff, spread))
        .min(scaled(ROUND_MAX, (rounds + 1.0) * stretch))
}

/// Returns the factor by which the caps on delays grow if jobs return `late`. It is 1 for up to two seconds, which a
/// job queue's polling or a short burst can cause.
fn stretch(late: Duration) -> f64 {
    (late.div_duration_f64(ROUND_MAX) - 1.0).max(1.0)
}

fn scaled(duration: Duration, factor: f64) -> Duration {
    Duration::try_from_secs_f64(duration.as_secs_f64() * factor).unwrap_or(DELAY_MAX)
}
