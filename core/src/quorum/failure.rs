//! Retries a call that failed only because a node that the majority needs is slow.
//!
//! A connection rejects new requests while it is stalled, and is replaced after a second of silence. Both end a round
//! long before the default node timeout, so the call starts another round until that timeout has passed. An explicit
//! `node_timeout` is strict and allows no retry.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::config::Settings;
use crate::error::{FaultClass, NodeOutcome, NodeStatus};
use crate::quorum::node_set::NodeSet;
use crate::types::Ttl;

const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(40);

/// The retry budget of one call.
pub struct SlowNodeRetry {
    deadline: Instant,
    pause: Duration,
}

impl SlowNodeRetry {
    /// Starts the budget for a call on a lease of `ttl`.
    pub fn start(settings: &Settings, ttl: Ttl) -> Self {
        let budget = match settings.node_timeout {
            Some(_) => Duration::ZERO,
            None => settings.node_timeout(ttl),
        };
        SlowNodeRetry {
            deadline: Instant::now() + budget,
            pause: FIRST_PAUSE,
        }
    }

    /// Returns the time at which the call must stop retrying.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns how long to sleep before retrying a round that found no majority, or `None` if the call must fail.
    pub fn next_pause(&mut self, nodes: &NodeSet, outcomes: &[NodeOutcome]) -> Option<Duration> {
        let count = |kind: Failure| {
            let failures = outcomes.iter().filter_map(|one| Failure::of(nodes, one));
            failures.filter(|failure| *failure == kind).count()
        };
        let (mut slow, mut broken) = (count(Failure::Slow), count(Failure::Broken));
        match broken {
            0 => slow += count(Failure::Unsettled),
            _ => broken += count(Failure::Unsettled),
        }
        let majority_may_come = slow > 0 && nodes.size() - broken >= nodes.quorum();
        let pause = self.pause / 2 + nodes.env.jitter(self.pause / 2);
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        (majority_may_come && Instant::now() + pause < self.deadline).then_some(pause)
    }
}

/// Runs `round`, and repeats it within the node timeout while only slow nodes prevent a majority. `unanswered` returns
/// the outcomes of an error that means too few responses. A round must be safe to cancel.
pub async fn retry_on_slow_nodes<T, E, R: Future<Output = Result<T, E>>>(
    nodes: &NodeSet,
    ttl: Ttl,
    mut round: impl FnMut() -> R,
    unanswered: impl Fn(&E) -> Option<&[NodeOutcome]>,
) -> Result<T, E> {
    let mut retry = SlowNodeRetry::start(&nodes.env.settings, ttl);
    let mut result = round().await;
    while let Some(pause) = (result.as_ref().err())
        .and_then(&unanswered)
        .and_then(|outcomes| retry.next_pause(nodes, outcomes))
    {
        sleep(pause).await;
        match timeout_at(retry.deadline, round()).await {
            Ok(again) => result = again,
            Err(_) => break,
        }
    }
    result
}

#[derive(PartialEq, Eq)]
enum Failure {
    Slow,
    /// An empty node. It votes as soon as all other nodes have responded and are empty too.
    Unsettled,
    Broken,
}

impl Failure {
    fn of(nodes: &NodeSet, outcome: &NodeOutcome) -> Option<Failure> {
        let NodeStatus::Faulted(fault) = &outcome.status else {
            return None;
        };
        Some(match fault.class {
            FaultClass::Stalled | FaultClass::Timeout => Failure::Slow,
            // A connection that was replaced for its silence reports this for the requests in flight.
            FaultClass::Disconnected if fault.may_have_run => Failure::Slow,
            FaultClass::Guarded if nodes.may_vote_soon(&outcome.node) => Failure::Unsettled,
            _ => Failure::Broken,
        })
    }
}
