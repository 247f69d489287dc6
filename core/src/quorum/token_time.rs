//! Chooses the time that a client proposes as a fencing token.
//!
//! Counters never decrease, so a token from the future stays in them. If the nodes later lose their counters, the next
//! token is smaller than the one that a database has stored. A token from the past has the same effect. No single clock
//! may therefore decide: the client uses its wall clock, unless the clocks of a majority of the nodes contradict it.
//!
//! The client reads each server's clock when it connects, and again only while the clocks disagree. See "Choosing the
//! proposal" in `docs/internals/proofs.md`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::node::{CancelFlag, Mailbox, Node, Responder, ServerTime, Submission};
use crate::protocol::{CLOCK_TOLERANCE_MICROS, Command, Request};
use crate::quorum::node_set::{NodeSet, PerNode};
use crate::types::{Fencing, InjectedBug, quorum};

/// The minimum time between two readings of a server's clock while the clocks disagree.
const REREAD_AFTER: Duration = Duration::from_secs(1);

/// The maximum age at which a reading overrules the client's clock without a later check.
const RECENT: Duration = Duration::from_secs(2);

/// A proposed fencing token.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Proposal {
    /// The proposed value, a Unix time in microseconds.
    pub(crate) micros: u64,
    /// The time on which the proposal is based, minus the client's wall clock.
    pub(crate) wall_error: i64,
    /// False if the proposal may be far in the past. Call [`correct_proposal`] after a majority has granted the lock.
    pub(crate) is_confirmed: bool,
}

/// Returns the next fencing token to propose, or `None` if fencing is off. Never waits for a server.
pub(crate) fn propose(nodes: &NodeSet) -> Option<Proposal> {
    let env = &nodes.env;
    if env.settings.fencing == Fencing::Off {
        return None;
    }
    let wall = env.clock.wall_micros();
    if env.bugs.has(InjectedBug::SlowProposalAccepted) {
        return Some(Proposal {
            micros: env.proposals.next(wall).max(1),
            wall_error: 0,
            is_confirmed: true,
        });
    }
    let mut times = node_times(nodes, wall, |node, _| nodes.epoch(node).is_some());
    let majority = majority_time(&mut times, nodes.quorum(), wall);
    let (now, is_confirmed) = match majority {
        Some(time) if agrees(time, wall) => (wall, true),
        Some(time) if times.iter().all(|time| is_recent(*time)) => (time.earliest, true),
        // Old readings may date from before a clock was corrected. If they are unanimous, the client's clock is the
        // likely fault. The readings are repeated below, and until they arrive, scripts cap the proposal.
        Some(time) if times.iter().all(|other| agrees(*other, time.earliest)) => {
            (time.earliest, false)
        }
        // A token that is too small can be raised afterwards, but a counter that is too large cannot be lowered.
        _ => {
            let earliest = times.iter().map(|time| time.earliest);
            (earliest.fold(wall, u64::min), false)
        }
    };
    let limit = majority.map_or(now.saturating_add(CLOCK_TOLERANCE_MICROS), |time| {
        time.latest
    });
    let mut micros = env.proposals.next(now);
    // Do not copy a counter from the future to other locks.
    let is_from_future = micros > limit.saturating_add(CLOCK_TOLERANCE_MICROS);
    if is_from_future {
        micros = env.proposals.restart(now);
    }
    let has_conflict = is_from_future || times.iter().any(|time| !agrees(*time, wall));
    if has_conflict && env.proposals.is_reread_due(REREAD_AFTER) {
        request_times(nodes, REREAD_AFTER);
    }
    Some(Proposal {
        // 0 is not a valid token.
        micros: micros.max(1),
        wall_error: now.wrapping_sub(wall).cast_signed(),
        is_confirmed,
    })
}

/// Returns the time of a majority of the nodes, if the unconfirmed proposal `micros` was too far behind it.
///
/// The proposal was made at most `age` ago, and `has_granted` is true for the nodes that have granted the lock since.
/// Only if a correction seems necessary, waits up to `limit` for the other nodes' clocks.
pub(crate) async fn correct_proposal(
    nodes: &NodeSet,
    micros: u64,
    age: Duration,
    has_granted: impl Fn(usize) -> bool,
    limit: Duration,
) -> Option<u64> {
    let started = Instant::now();
    let correction = |is_usable: &dyn Fn(usize, ServerTime) -> bool| {
        let elapsed = u64::try_from((age + started.elapsed()).as_micros()).unwrap_or(u64::MAX);
        let proposed = micros.saturating_add(elapsed);
        let mut times = node_times(nodes, proposed, |node, time| {
            has_granted(node) || is_usable(node, time)
        });
        let time = majority_time(&mut times, nodes.quorum(), proposed)?;
        (proposed.saturating_add(CLOCK_TOLERANCE_MICROS) < time.latest).then_some(time.earliest)
    };
    correction(&|node, _| nodes.epoch(node).is_some())?;
    read_clocks(nodes, REREAD_AFTER, limit).await;
    correction(&|_, time| time.age <= RECENT + started.elapsed())
}

/// Reads the clock of every connected server whose last reading is older than `age_max`. Waits at most `limit`.
pub(crate) async fn read_clocks(nodes: &NodeSet, age_max: Duration, limit: Duration) {
    let (replies, count) = request_times(nodes, age_max);
    let all_replies = async {
        for _ in 0..count {
            replies.next().await;
        }
    };
    // A server that does not reply keeps its old reading.
    let _ = timeout(limit, all_replies).await;
}

/// Returns the servers of all nodes. A cluster has one server for each shard.
pub(crate) fn servers(nodes: &NodeSet) -> impl Iterator<Item = Arc<dyn Node>> {
    nodes.all.iter().flat_map(|node| match node.shards() {
        shards if shards.is_empty() => vec![Arc::clone(node)],
        shards => shards,
    })
}

/// Sends `TIME` to every connected server whose last reading is older than `age_max`. The nodes record the replies.
/// Returns the mailbox for the replies, and their number.
fn request_times(nodes: &NodeSet, age_max: Duration) -> (Arc<Mailbox>, usize) {
    let (command, replies, mut count) = (Arc::<Request>::from(Command::Time), Mailbox::new(), 0);
    for server in servers(nodes) {
        if server.epoch().is_some() && server.server_time().is_some_and(|time| time.age > age_max) {
            server.submit(Submission {
                command: Arc::clone(&command),
                connect_by: Instant::now(),
                cancelled: CancelFlag::never(),
                responder: Responder::new(count, Arc::clone(&replies) as _),
            });
            count += 1;
        }
    }
    (replies, count)
}

/// Returns the known times of the nodes for which `is_usable` is true. A cluster has the time of a majority of its
/// shards.
fn node_times(
    nodes: &NodeSet,
    wall: u64,
    is_usable: impl Fn(usize, ServerTime) -> bool,
) -> PerNode<ServerTime> {
    let time_of = |node: &Arc<dyn Node>| {
        let shards = node.shards();
        if shards.is_empty() {
            return node.server_time();
        }
        let connected = shards.iter().filter(|shard| shard.epoch().is_some());
        let mut times: Vec<_> = connected.filter_map(|shard| shard.server_time()).collect();
        majority_time(&mut times, quorum(shards.len()), wall)
    };
    let times = nodes.all.iter().map(time_of).enumerate();
    times
        .filter_map(|(node, time)| time.filter(|time| is_usable(node, *time)))
        .collect()
}

/// Returns the median of `times`, or `None` if there are fewer than `majority`.
///
/// Missing or evenly split times leave several candidates for the median. A candidate that agrees with `wall` is then
/// preferred, and otherwise the earliest one.
fn majority_time(times: &mut [ServerTime], majority: usize, wall: u64) -> Option<ServerTime> {
    times.sort_unstable_by_key(|time| time.earliest);
    let candidates = times.get(times.len().checked_sub(majority)?..majority)?;
    let agreeing = candidates.iter().find(|time| agrees(**time, wall));
    agreeing.or(candidates.first()).copied()
}

/// Returns true if `micros` is within the tolerance of the whole range of `time`.
fn agrees(time: ServerTime, micros: u64) -> bool {
    let difference = micros
        .abs_diff(time.earliest)
        .max(micros.abs_diff(time.latest));
    difference <= CLOCK_TOLERANCE_MICROS
}

/// Returns true if `time` is new and precise enough to overrule the client's clock.
fn is_recent(time: ServerTime) -> bool {
    time.age <= RECENT && agrees(time, time.earliest)
}
