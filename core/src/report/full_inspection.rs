//! Inspects every kind of lock that can use a name.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::RETENTION_MAX;
use crate::protocol::{Command, Reply, Request};
use crate::quorum::{NodeSet, Round};
use crate::report::inspection::{Inspection, inspect, inspect_with_type};
use crate::types::Keys;

/// Everything that the nodes store for a name. See [`Client::inspect_all`](crate::Client::inspect_all).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullInspection {
    /// The mutex and the read/write lock.
    pub lock: Inspection,
    /// The semaphore, with all held permits. The nodes do not store its limit.
    pub semaphore: Inspection,
    /// How much longer the run-once job counts as completed. `None` if no node reported it as completed.
    pub done_for: Option<Duration>,
    /// True if the mutex cannot be acquired because its key holds another Redis data type, such as a hash.
    pub is_other_type: bool,
}

/// Reads the keys of `mutex` and `semaphore` from every node. Writes nothing.
pub(crate) async fn inspect_all(
    nodes: &Arc<NodeSet>,
    mutex: &Keys,
    semaphore: &Keys,
) -> FullInspection {
    let ((lock, is_other_type), semaphore, done_for) = tokio::join!(
        inspect_with_type(nodes, mutex),
        inspect(nodes, semaphore),
        done_for(nodes, mutex)
    );
    FullInspection {
        lock,
        semaphore,
        done_for,
        is_other_type,
    }
}

/// Returns the remaining retention of a completed job. One node's record is enough, as it is for `Once::begin`.
async fn done_for(nodes: &Arc<NodeSet>, keys: &Keys) -> Option<Duration> {
    let settings = &nodes.env.settings;
    nodes
        .wait_connected(Instant::now() + settings.connect_timeout)
        .await;
    let mut round = Round::new(nodes, settings.node_timeout(settings.ttl))
        .with_grace(settings.minority_timeout(settings.ttl));
    let command = Arc::<Request>::from(Command::CheckDone {
        keys: keys.clone(),
        owner: None,
    });
    for node in 0..nodes.size() {
        round.send(node, &command);
    }
    let mut longest_ms = None;
    while let Some(answered) = round.next().await {
        if let Ok(Reply::DoneFor(left_ms)) = answered.result {
            longest_ms = longest_ms.max(left_ms);
        }
    }
    longest_ms.map(|ms| Duration::from_millis(ms).min(RETENTION_MAX))
}
