//! Tracks which node list a client uses while nodes are added or removed.
//!
//! A change has three stages:
//!
//! 1. [`Membership::monitor`] lets background tasks watch the next list while its new node connects.
//! 2. [`Membership::switch_to`] makes new operations use that list.
//! 3. [`Membership::clear_previous`] drops the old list after all votes on it have finished and all leases have moved.
//!
//! `engine/node_change.rs` drives these stages. See "Another list of servers" in `docs/proofs.md`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::node::Node;
use crate::quorum::environment::{Environment, TaskToken};
use crate::quorum::node_set::NodeSet;

/// The current node list of a client, and the previous and next lists during a change.
pub struct Membership {
    /// The services and settings that all node lists of the client share.
    pub env: Arc<Environment>,
    current: ArcSwap<NodeSet>,
    /// The previous list, for as long as a lease or a vote may still depend on it.
    previous: Mutex<Option<Arc<NodeSet>>>,
    /// The list that background tasks monitor. During a change this is the next list, before it becomes current.
    newest: watch::Sender<Arc<NodeSet>>,
}

impl Membership {
    /// Creates the membership of a client that starts with the list `first`.
    pub fn new(env: Arc<Environment>, first: NodeSet) -> Self {
        let first = Arc::new(first);
        Membership {
            env,
            current: ArcSwap::new(Arc::clone(&first)),
            previous: Mutex::default(),
            newest: watch::Sender::new(first),
        }
    }

    /// Returns the current list. An operation on several nodes must call this once and keep the result.
    pub fn current(&self) -> Arc<NodeSet> {
        self.current.load_full()
    }

    /// Returns the current list for an operation that counts votes.
    ///
    /// No list change completes while the returned token exists. Without it, a delayed thread could start a vote on a
    /// list that is already obsolete.
    pub fn current_for_vote(&self) -> (Arc<NodeSet>, TaskToken) {
        loop {
            let nodes = self.current();
            let voting = nodes.voting.token();
            if self.is_current(&nodes) {
                return (nodes, voting);
            }
        }
    }

    /// Returns true if `nodes` is the current list.
    pub fn is_current(&self, nodes: &Arc<NodeSet>) -> bool {
        Arc::ptr_eq(&self.current.load(), nodes)
    }

    /// Subscribes to the list that background tasks must monitor.
    pub fn newest(&self) -> watch::Receiver<Arc<NodeSet>> {
        self.newest.subscribe()
    }

    /// Makes background tasks monitor `nodes`, without using that list for votes.
    pub fn monitor(&self, nodes: Arc<NodeSet>) {
        self.newest.send_replace(nodes);
    }

    /// Makes `next` the current list. Running operations keep the list with which they started.
    pub fn switch_to(&self, next: Arc<NodeSet>) {
        self.monitor(Arc::clone(&next));
        let previous = self.current.swap(next);
        *self.lock_previous() = Some(previous);
    }

    /// Returns the previous list, if a lease or a vote may still depend on it.
    pub fn previous(&self) -> Option<Arc<NodeSet>> {
        self.lock_previous().clone()
    }

    /// Drops the previous list. Call this when no lease or vote depends on it any more.
    pub fn clear_previous(&self) {
        *self.lock_previous() = None;
    }

    /// Returns the nodes of the previous, current and next lists. A node may appear more than once.
    pub fn all_nodes(&self) -> Vec<Arc<dyn Node>> {
        let newest = Arc::clone(&self.newest.borrow());
        let lists = [Some(self.current()), Some(newest), self.previous()];
        let lists = lists.iter().flatten();
        lists.flat_map(|list| list.all.iter().cloned()).collect()
    }

    fn lock_previous(&self) -> MutexGuard<'_, Option<Arc<NodeSet>>> {
        self.previous.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
