//! What a node list knows about addresses that are, or may be, the same server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::NodeAddress;
use crate::error::FaultClass;
use crate::node::{ConnectionState, Node};
use crate::quorum::Environment;
use crate::quorum::identity::{Identity, compare_servers};

/// The delay before an inconclusive comparison is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time limit for one comparison in the background.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// The results of the comparisons that a list change made. Empty for the first list of a client.
#[derive(Default)]
pub struct Aliases {
    /// A configured address without a connection or a vote, because another entry reaches the same server.
    pub alias: Option<Alias>,
    /// The index of the node that the change added. Its server may already have the keys of held leases.
    pub added: Option<usize>,
    /// True if the node that the change removed may be the same server as a remaining node. Leases then must not
    /// delete their keys through the removed node.
    pub keeps_removed_keys: bool,
    /// Pairs of nodes that could not be compared when the second one was added.
    pub unverified: Vec<Arc<UnverifiedPair>>,
}

/// The previous address of a renamed server, while both addresses are configured.
#[derive(Debug, Clone)]
pub struct Alias {
    /// The address that is no longer used.
    pub old: NodeAddress,
    /// The address that replaced it.
    pub new: NodeAddress,
}

/// Two nodes that may be the same server. They share one vote until a comparison shows two servers.
pub struct UnverifiedPair {
    old: Arc<dyn Node>,
    new: Arc<dyn Node>,
    is_distinct: AtomicBool,
}

impl Aliases {
    /// Returns true if `node` must not vote now, because a connected node may be the same server.
    pub fn suspends(&self, node: &dyn Node) -> bool {
        self.unverified.iter().any(|pair| {
            std::ptr::addr_eq(Arc::as_ptr(&pair.old), node)
                && !pair.is_distinct.load(Ordering::Acquire)
                && pair.new.epoch().is_some()
        })
    }

    /// Returns the pairs that still matter for a list of `nodes`.
    pub fn unverified_among(&self, nodes: &[Arc<dyn Node>]) -> Vec<Arc<UnverifiedPair>> {
        let has = |node| nodes.iter().any(|other| Arc::ptr_eq(other, node));
        let pairs = self.unverified.iter();
        pairs
            .filter(|pair| !pair.is_distinct.load(Ordering::Acquire))
            .filter(|pair| has(&pair.old) && has(&pair.new))
            .cloned()
            .collect()
    }
}

impl UnverifiedPair {
    /// Creates a pair of a node that was on the list and the node that is being added.
    pub fn new(old: Arc<dyn Node>, new: Arc<dyn Node>) -> Arc<Self> {
        Arc::new(UnverifiedPair {
            old,
            new,
            is_distinct: AtomicBool::new(false),
        })
    }

    /// Compares the nodes as soon as both can vote. Returns when the result is known or either node is closed.
    pub async fn verify(self: Arc<Self>, environment: Arc<Environment>) {
        while self.both_vote().await {
            let limit = Instant::now() + COMPARE_TIMEOUT;
            match compare_servers(&environment, &*self.old, &*self.new, limit).await {
                Identity::Same => return,
                Identity::Unknown if !self.report_different_runs() => sleep(RETRY_DELAY).await,
                // Run ids decide for a server that rejects the probe, for example because its memory is full.
                Identity::Distinct | Identity::Unknown => {
                    return self.is_distinct.store(true, Ordering::Release);
                }
            }
        }
    }

    fn report_different_runs(&self) -> bool {
        let runs = self.old.last_server_id().zip(self.new.last_server_id());
        self.old.votes() && self.new.votes() && runs.is_some_and(|(old, new)| old != new)
    }

    /// Waits until both nodes can vote. Returns false if either node is closed.
    async fn both_vote(&self) -> bool {
        let is_closed = |link: &ConnectionState| matches!(link, ConnectionState::Down(fault) if fault.class == FaultClass::Closed);
        let (mut old, mut new) = (self.old.connection_state(), self.new.connection_state());
        loop {
            let links = [&mut old, &mut new].map(|link| link.borrow_and_update().clone());
            if links.iter().any(is_closed) {
                return false;
            }
            if links.iter().all(ConnectionState::votes) {
                return true;
            }
            let changed = tokio::select! {
                biased;
                changed = old.changed() => changed,
                changed = new.changed() => changed,
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}
