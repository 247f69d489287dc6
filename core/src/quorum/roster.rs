//! Which list of nodes a client uses.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::node::Node;
use crate::quorum::{Environment, Nodes, Work};

/// The list of nodes that a client uses now, the one before, and the one that it is about to use.
pub struct Roster {
    environment: Arc<Environment>,
    present: ArcSwap<Nodes>,
    /// The list before, for as long as something may stand on it.
    before: Mutex<Option<Arc<Nodes>>>,
    /// The list whose nodes are looked after: the next one, from when its nodes are connected.
    newest: watch::Sender<Arc<Nodes>>,
}

impl Deref for Roster {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.environment
    }
}

impl Roster {
    /// Of a client that begins with these nodes.
    pub fn new(environment: Arc<Environment>, first: Nodes) -> Self {
        let first = Arc::new(first);
        Roster {
            environment,
            present: ArcSwap::new(Arc::clone(&first)),
            before: Mutex::default(),
            newest: watch::Sender::new(first),
        }
    }

    /// The list as it is now. Whoever asks several nodes takes it once.
    pub fn list(&self) -> Arc<Nodes> {
        self.present.load_full()
    }

    /// The same for an attempt to win a lock: no change of the list is over while the [`Work`] lives. Without it, a thread
    /// that is held up could begin its attempt on a list that counts no more.
    pub fn list_for_vote(&self) -> (Arc<Nodes>, Work) {
        loop {
            let nodes = self.list();
            let voting = nodes.voting.begin();
            if self.is_present(&nodes) {
                return (nodes, voting);
            }
        }
    }

    /// True where `nodes` is the list as it is now.
    pub fn is_present(&self, nodes: &Arc<Nodes>) -> bool {
        Arc::ptr_eq(&self.present.load(), nodes)
    }

    /// The list whose nodes are to be looked after, and each one that follows.
    pub fn newest(&self) -> watch::Receiver<Arc<Nodes>> {
        self.newest.subscribe()
    }

    /// From now on `nodes` are looked after.
    pub fn look_after(&self, nodes: Arc<Nodes>) {
        self.newest.send_replace(nodes);
    }

    /// From now on `next` is used for all that begins.
    pub fn go_on_to(&self, next: Arc<Nodes>) {
        self.look_after(Arc::clone(&next));
        let before = self.present.swap(next);
        *self.locked_before() = Some(before);
    }

    /// The list before, if something may still stand on it.
    pub fn before(&self) -> Option<Arc<Nodes>> {
        self.locked_before().clone()
    }

    /// Nothing stands on the list before any more.
    pub fn has_settled(&self) {
        *self.locked_before() = None;
    }

    /// Every node that this client may be connected to.
    pub fn every_node(&self) -> Vec<Arc<dyn Node>> {
        let newest = Arc::clone(&self.newest.borrow());
        let lists = [Some(self.list()), Some(newest), self.before()];
        let lists = lists.iter().flatten();
        lists.flat_map(|list| list.all.iter().cloned()).collect()
    }

    fn locked_before(&self) -> MutexGuard<'_, Option<Arc<Nodes>>> {
        self.before.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
