//! Which list of nodes a client uses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::node::Node;
use crate::quorum::environment::{Environment, TaskToken};
use crate::quorum::node_set::NodeSet;

/// The list of nodes that a client uses now, the one before, and the one that it is about to use.
pub struct Membership {
    /// The services and settings that all node lists of the client share.
    pub env: Arc<Environment>,
    current: ArcSwap<NodeSet>,
    /// The list before, for as long as something may stand on it.
    before: Mutex<Option<Arc<NodeSet>>>,
    /// The list whose nodes are looked after: the next one, from when its nodes are connected.
    newest: watch::Sender<Arc<NodeSet>>,
}

impl Membership {
    /// Of a client that begins with these nodes.
    pub fn new(env: Arc<Environment>, first: NodeSet) -> Self {
        let first = Arc::new(first);
        Membership {
            env,
            current: ArcSwap::new(Arc::clone(&first)),
            before: Mutex::default(),
            newest: watch::Sender::new(first),
        }
    }

    /// The list as it is now. Whoever asks several nodes takes it once.
    pub fn current(&self) -> Arc<NodeSet> {
        self.current.load_full()
    }

    /// The same for an attempt to win a lock: no change of the list is over while the [`Work`] lives. Without it, a thread
    /// that is held up could begin its attempt on a list that counts no more.
    pub fn current_for_vote(&self) -> (Arc<NodeSet>, TaskToken) {
        loop {
            let nodes = self.current();
            let voting = nodes.voting.token();
            if self.is_current(&nodes) {
                return (nodes, voting);
            }
        }
    }

    /// True where `nodes` is the list as it is now.
    pub fn is_current(&self, nodes: &Arc<NodeSet>) -> bool {
        Arc::ptr_eq(&self.current.load(), nodes)
    }

    /// The list whose nodes are to be looked after, and each one that follows.
    pub fn newest(&self) -> watch::Receiver<Arc<NodeSet>> {
        self.newest.subscribe()
    }

    /// From now on `nodes` are looked after.
    pub fn monitor(&self, nodes: Arc<NodeSet>) {
        self.newest.send_replace(nodes);
    }

    /// From now on `next` is used for all that begins.
    pub fn switch_to(&self, next: Arc<NodeSet>) {
        self.monitor(Arc::clone(&next));
        let before = self.current.swap(next);
        *self.lock_previous() = Some(before);
    }

    /// The list before, if something may still stand on it.
    pub fn before(&self) -> Option<Arc<NodeSet>> {
        self.lock_previous().clone()
    }

    /// Nothing stands on the list before any more.
    pub fn clear_previous(&self) {
        *self.lock_previous() = None;
    }

    /// Every node that this client may be connected to.
    pub fn all_nodes(&self) -> Vec<Arc<dyn Node>> {
        let newest = Arc::clone(&self.newest.borrow());
        let lists = [Some(self.current()), Some(newest), self.before()];
        let lists = lists.iter().flatten();
        lists.flat_map(|list| list.all.iter().cloned()).collect()
    }

    fn lock_previous(&self) -> MutexGuard<'_, Option<Arc<NodeSet>>> {
        self.before.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
