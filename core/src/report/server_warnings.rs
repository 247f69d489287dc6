//! The warnings about a server that has restarted, or that rejects writes. No call returns these problems in time.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use crate::error::{FaultClass, NodeOutcome, NodeStatus};
use crate::node::Node;
use crate::quorum::NodeSet;
use crate::report::events::{Event, EventEmitter, EventKind, REFUSES_WRITES, SERVER_RESTARTED};
use crate::runtime::locked;
use crate::types::Keys;

/// How long an ordinary call waits before it warns about rejected writes. A shorter call only returns its error.
pub(crate) const REJECTION_GRACE: Duration = Duration::from_secs(1);

/// The shortest time between two of a client's warnings about rejected writes.
const REJECTION_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How many server processes are remembered for each address. A proxy can lead to another one on each connection.
const PROCESSES_MAX: usize = 64;

/// Detects restarts from the process IDs that the handshakes have read.
#[derive(Default)]
pub(super) struct Restarts {
    /// The IDs of the processes that each address has led to, oldest first.
    processes: BTreeMap<String, VecDeque<Arc<str>>>,
    /// The nodes that have restarted since the last warning.
    unreported: BTreeSet<String>,
}

impl Restarts {
    /// Warns if so many nodes have restarted that the others are no majority. With one node, that is every restart.
    pub(super) fn check(&mut self, nodes: &NodeSet, events: &EventEmitter) {
        (self.unreported).retain(|address| nodes.all.iter().any(|node| node.address() == address));
        for node in &nodes.all {
            let shards = node.shards();
            let servers = match shards.is_empty() {
                true => std::slice::from_ref(node),
                false => &shards,
            };
            for server in servers {
                if self.is_new_process(&**server) {
                    self.unreported.insert(node.address().to_owned());
                }
            }
        }
        if self.unreported.len() >= nodes.blocking_count() {
            let addresses = Vec::from_iter(std::mem::take(&mut self.unreported));
            events.server_restarted(&addresses.join(" and "));
        }
    }

    /// Records the process of `server`. Returns true if that process is new, and is not the address's first.
    fn is_new_process(&mut self, server: &dyn Node) -> bool {
        let Some(id) = server.last_server_id() else {
            return false;
        };
        let seen = (self.processes.entry(server.address().to_owned())).or_default();
        if seen.contains(&id) {
            return false;
        }
        if seen.len() == PROCESSES_MAX {
            seen.pop_front();
        }
        seen.push_back(id);
        seen.len() > 1
    }
}

impl EventEmitter {
    fn server_restarted(&self, addresses: &str) {
        let cause = format!(
            "{addresses} restarted or failed over. Locks and the records of completed jobs may have been lost, so a \
             job may run again. A server with appendonly yes and appendfsync always loses nothing in a restart. To \
             skip completed jobs after any data loss, record them in your database with the done option of guard.fence()"
        );
        warn!(target: "quorlock::node", node = addresses, warning = SERVER_RESTARTED, "{cause}");
        self.notify_observer(|| Event {
            detail: Cow::Borrowed(SERVER_RESTARTED),
            cause,
            ..Event::new(EventKind::Warned)
        });
    }

    /// Warns if `outcomes` show that a call for `keys` has no majority because a server rejects writes.
    pub(crate) fn check_rejected_writes(
        &self,
        nodes: &NodeSet,
        keys: &Keys,
        outcomes: &[NodeOutcome],
    ) {
        let faults = outcomes.iter().filter_map(|outcome| match &outcome.status {
            NodeStatus::Faulted(fault) => Some((&outcome.node, fault)),
            _ => None,
        });
        if faults.clone().count() < nodes.blocking_count() {
            return;
        }
        // `NodeLost` reports a node that rejects the connection itself.
        let is_connected = |address: &str| {
            (nodes.all.iter()).any(|node| node.address() == address && node.epoch().is_some())
        };
        let mut rejections = faults.filter(|(_, fault)| fault.class == FaultClass::Operator);
        let Some((address, fault)) = rejections.find(|(address, _)| is_connected(address)) else {
            return;
        };
        {
            let mut warned_at = locked(&self.rejection_warned_at);
            if warned_at.is_some_and(|at| at.elapsed() < REJECTION_WARNING_INTERVAL) {
                return;
            }
            *warned_at = Some(Instant::now());
        }
        let cause = format!(
            "lock {:?} cannot be acquired, because {address} rejects writes: {}",
            keys.name(),
            fault.detail
        );
        self.lock_warned(keys, REFUSES_WRITES, cause);
    }
}
