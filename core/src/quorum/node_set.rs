//! One list of nodes, with what every operation on them needs.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use smallvec::SmallVec;
use tokio::time::{Instant, sleep, timeout_at};

use crate::config::NodeAddress;
use crate::error::{Fault, FaultClass, NodeOutcome, NodeStatus};
use crate::node::{CancelFlag, ConnectionState, Listener, Mailbox, Node, Responder, Submission};
use crate::protocol::Request;
use crate::quorum::aliases::Aliases;
use crate::quorum::backlog::Backlog;
use crate::quorum::environment::{Environment, TaskTracker};
use crate::types::{InjectedBug, Keys, fnv_1a, quorum};

/// How long a node that is about to vote is waited for where a majority does.
const SETTLE_MAX: Duration = Duration::from_millis(200);

/// One list of nodes. It never changes: a client goes on to another one, and whoever asks several nodes stays with
/// the list that it began with.
pub struct NodeSet {
    /// The services and settings that all node lists of the client share.
    pub env: Arc<Environment>,
    /// Every configured node, in the order of the configuration.
    pub all: Vec<Arc<dyn Node>>,
    /// Where they are, in the same order; nothing where a test made them.
    pub addresses: Vec<NodeAddress>,
    /// Which of them keeps whose queue.
    pub(super) ranking: NodeRanking,
    /// How much is still to be cleaned up on each.
    unclean: Vec<Arc<AtomicUsize>>,
    /// The marks that each node has missed.
    pub(super) backlogs: Vec<Arc<Backlog>>,
    /// Rounds under way in which this list's votes decide something.
    pub voting: Arc<TaskTracker>,
    /// Which addresses are, or may be, the same server.
    pub aliases: Aliases,
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.all.iter().map(|node| node.address());
        f.debug_list().entries(names).finish()
    }
}

impl NodeSet {
    /// The first list of a client.
    pub fn new(
        env: Arc<Environment>,
        all: Vec<Arc<dyn Node>>,
        addresses: Vec<NodeAddress>,
    ) -> Self {
        NodeSet {
            ranking: NodeRanking::new(all.iter().map(|node| node.address())),
            unclean: all.iter().map(|_| Arc::default()).collect(),
            backlogs: all.iter().map(|_| Arc::default()).collect(),
            voting: Arc::default(),
            aliases: Aliases::default(),
            env,
            all,
            addresses,
        }
    }

    /// Another list of the same client, in which some nodes are those of this one.
    pub fn successor(&self, all: Vec<Arc<dyn Node>>, addresses: Vec<NodeAddress>) -> Self {
        let mut changed = NodeSet::new(Arc::clone(&self.env), all, addresses);
        for (index, node) in changed.all.iter().enumerate() {
            if let Some(place) = self.index_of(&**node) {
                changed.unclean[index] = Arc::clone(&self.unclean[place]);
                changed.backlogs[index] = Arc::clone(&self.backlogs[place]);
            }
        }
        changed
    }

    /// Where `node` stands in this list.
    pub fn index_of(&self, node: &dyn Node) -> Option<usize> {
        let is_it = |one: &Arc<dyn Node>| std::ptr::addr_eq(Arc::as_ptr(one), node);
        self.all.iter().position(is_it)
    }

    /// How many nodes are configured.
    pub fn size(&self) -> usize {
        self.all.len()
    }

    /// The votes that make a majority of the configured nodes.
    pub fn quorum(&self) -> usize {
        if self.env.bugs.has(InjectedBug::HalfQuorum) {
            return (self.size() / 2).max(1);
        }
        quorum(self.size())
    }

    /// Sends `command` to the node at `index`. `listener` hears the answer.
    pub fn submit(
        &self,
        index: usize,
        command: &Arc<Request>,
        connect_by: Instant,
        listener: Arc<dyn Listener>,
    ) {
        self.all[index].submit(Submission {
            command: Arc::clone(command),
            connect_by,
            cancelled: CancelFlag::never(),
            responder: Responder::new(index, listener),
        });
    }

    /// Tells the node at `index` something, if it is connected. Nobody waits for the answer.
    pub fn send_and_forget(&self, index: usize, command: &Arc<Request>) {
        self.submit(index, command, Instant::now(), Mailbox::new());
    }

    /// True where a majority is connected and votes.
    pub fn can_vote(&self) -> bool {
        self.all.iter().filter(|node| node.votes()).count() >= self.quorum()
    }

    /// Returns true if the other nodes that are connected and vote are no majority.
    pub fn is_needed(&self, index: usize) -> bool {
        let others = (0..self.size()).filter(|&node| node != index && self.all[node].votes());
        others.count() < self.quorum()
    }

    /// True where a majority is connected and votes, and no node that is there is about to.
    pub fn is_connected(&self) -> bool {
        let votes = self.all.iter().filter(|node| node.votes()).count();
        votes == self.size()
            || votes >= self.quorum() && !self.all.iter().any(|node| node.is_unsettled())
    }

    /// Returns true if the node at `address` votes by now, or if the restart guard has not decided about it yet.
    pub(super) fn may_vote_soon(&self, address: &str) -> bool {
        let mut nodes = self.all.iter();
        nodes.any(|node| node.address() == address && (node.is_unsettled() || node.votes()))
    }

    /// Waits until a majority is connected and votes, or can no longer, or `by`. A connection being made
    /// must not eat the time of a round; a node that cannot be reached, or may not vote for a while, must
    /// not delay the others.
    pub async fn wait_connected(&self, by: Instant) {
        if self.is_connected() {
            return;
        }
        // One that connected with the others is asked with them: it is settled at once, or not soon.
        let settled_by = by.min(Instant::now() + SETTLE_MAX);
        loop {
            let (mut up, mut unsettled) = (0, false);
            let mut connecting = Vec::new();
            for node in &self.all {
                if node.votes() {
                    up += 1;
                    continue;
                }
                let mut link = node.connection_state();
                match &*link.borrow_and_update() {
                    ConnectionState::Up {
                        vote_status: standing,
                        ..
                    } if standing.votes() => up += 1,
                    ConnectionState::Up {
                        vote_status: standing,
                        ..
                    } if standing.is_unsettled() => unsettled = true,
                    ConnectionState::Connecting => {}
                    ConnectionState::Up { .. } | ConnectionState::Down(_) => continue,
                }
                // Its driver is gone, and nothing will change: waiting for it would never wait.
                if link.has_changed().is_err() {
                    continue;
                }
                connecting.push(link);
            }
            let has_quorum = up >= self.quorum();
            if has_quorum && !unsettled || up + connecting.len() < self.quorum() {
                return;
            }
            let by = if has_quorum { settled_by } else { by };
            if connecting.is_empty() || Instant::now() >= by {
                return;
            }
            let changes = connecting.iter_mut().map(|link| Box::pin(link.changed()));
            if timeout_at(by, select_all(changes)).await.is_err() {
                return;
            }
        }
    }

    /// The node that keeps the queue for `keys`: the resource's own, or the next that is connected, able, and
    /// not `avoided`.
    pub fn queue_node(&self, keys: &Keys, avoided: impl Fn(usize) -> bool) -> Option<usize> {
        let is_home = |node| !avoided(node) && self.keeps_queues(node);
        self.ranking.first(keys.hash(), is_home)
    }

    /// Returns true if the node at `index` votes and its user may run the commands of a queue.
    pub(super) fn keeps_queues(&self, index: usize) -> bool {
        let node = &self.all[index];
        let votes = node.votes() && !self.aliases.suspends(&**node);
        node.capabilities().is_some_and(|can| can.queue) && votes
    }

    /// The number of the connection to the node at `index`, if it is up.
    pub fn epoch(&self, index: usize) -> Option<u64> {
        self.all[index].epoch()
    }

    /// An outcome of the node at `index`.
    pub fn outcome(&self, index: usize, status: NodeStatus, elapsed: Duration) -> NodeOutcome {
        NodeOutcome {
            node: self.all[index].address().to_owned(),
            status,
            elapsed,
        }
    }

    /// Ends once `is_so` says yes, which is asked whenever the way to a node changes.
    pub async fn wait_until(&self, is_so: impl Fn() -> bool) {
        loop {
            let mut links: Vec<_> = self
                .all
                .iter()
                .map(|node| node.connection_state())
                .collect();
            for link in &mut links {
                link.borrow_and_update();
            }
            if is_so() {
                return;
            }
            let changes = links.iter_mut().map(|link| Box::pin(link.changed()));
            let (changed, _, _) = select_all(changes).await;
            if changed.is_err() {
                // Its driver is gone, which the others must not be asked about without end.
                sleep(SETTLE_MAX).await;
            }
        }
    }

    /// Why the node at `index` does not vote, where that is so.
    pub fn voting_fault(&self, index: usize) -> Option<Fault> {
        match &*self.all[index].connection_state().borrow() {
            ConnectionState::Up {
                vote_status: standing,
                ..
            } => standing.fault(),
            ConnectionState::Connecting => {
                let why = "no connection yet";
                Some(Fault::refused(FaultClass::Timeout, why))
            }
            ConnectionState::Down(fault) => Some(fault.clone()),
        }
    }

    /// Returns one outcome per node without sending a request: its fault if it cannot vote, otherwise `NotAsked`.
    pub fn connection_outcomes(&self) -> Vec<NodeOutcome> {
        let outcome = |node: usize| {
            let status = self
                .voting_fault(node)
                .map_or(NodeStatus::NotAsked, NodeStatus::Faulted);
            self.outcome(node, status, Duration::ZERO)
        };
        (0..self.size()).map(outcome).collect()
    }

    /// Begins a clean-up on the node at `index`, which [`Nodes::cleaned`] ends.
    pub(super) fn begin_cleanup(&self, index: usize) {
        self.unclean[index].fetch_add(1, Ordering::AcqRel);
    }

    /// A clean-up on the node at `index` has ended.
    pub(super) fn end_cleanup(&self, index: usize) {
        if self.unclean[index].fetch_sub(1, Ordering::AcqRel) == 1 {
            self.env.tasks.notify();
        }
    }

    /// The nodes that are still being cleaned up.
    pub fn unclean(&self) -> Vec<usize> {
        let is_open = |node: &usize| self.unclean[*node].load(Ordering::Acquire) > 0;
        (0..self.size()).filter(is_open).collect()
    }

    /// Ends once nothing is under way in the client but clean-up on `most` of these nodes.
    pub async fn wait_idle_except(&self, most: usize) {
        let is_over = || self.env.tasks.is_idle() && self.unclean().len() <= most;
        self.env.tasks.wait_until(is_over).await;
    }
}

/// A clean-up that takes longer than one answer. Dropped, it has ended.
pub(super) struct CleanupGuard {
    pub(super) nodes: Arc<NodeSet>,
    pub(super) index: usize,
}

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        self.nodes.end_cleanup(self.index);
    }
}

/// One value for each node. The usual lists need no allocation for it.
pub(super) type PerNode<T> = SmallVec<[T; 5]>;

/// A set of nodes, by their index in the list.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeMask(u32);

impl NodeMask {
    pub(super) fn insert(&mut self, node: usize) {
        self.0 |= 1 << node;
    }

    pub(super) fn contains(self, node: usize) -> bool {
        self.0 & (1 << node) != 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        let end = u32::BITS - self.0.leading_zeros();
        (0..end as usize).filter(move |node| self.contains(*node))
    }
}

/// What the nodes' scores are made of.
pub struct NodeRanking(Vec<u64>);

impl NodeRanking {
    /// For nodes at these addresses.
    pub fn new<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Self {
        NodeRanking(addresses.into_iter().map(fnv_1a).collect())
    }

    /// The first node by score that is `able`, for the resource with this hash.
    pub fn first(&self, hash: u64, able: impl Fn(usize) -> bool) -> Option<usize> {
        self.ranked(hash).find(|node| able(*node))
    }

    /// Returns all nodes by descending score for the resource with this hash.
    pub fn ranked(&self, hash: u64) -> impl Iterator<Item = usize> {
        let mut passed = None;
        std::iter::from_fn(move || {
            let scores = self.0.iter().enumerate();
            let scores = scores.map(|(node, seat)| (score(hash ^ seat), node));
            let best = scores
                .filter(|one| passed.is_none_or(|passed| *one < passed))
                .max()?;
            passed = Some(best);
            Some(best.1)
        })
    }
}

/// The last steps of SplitMix64 (Steele, Lea and Flood, 2014): neighbours end up far apart.
const fn score(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [&str; 4] = [
        "redis://a:6379",
        "redis://b:6379",
        "redis://c:6379",
        "redis://d:6379",
    ];

    fn home(nodes: &[&'static str], hash: u64) -> &'static str {
        let home = NodeRanking::new(nodes.iter().copied()).first(hash, |_| true);
        nodes[home.expect("somebody")]
    }

    #[test]
    fn the_order_of_the_nodes_does_not_matter() {
        for name in 0..1000 {
            let hash = fnv_1a(&format!("invoice:{name}"));
            let [a, b, c, _] = NODES;
            assert_eq!(home(&[a, b, c], hash), home(&[c, a, b], hash));
        }
    }

    #[test]
    fn one_more_node_takes_its_share_and_moves_nothing_else() {
        let (mut moved, mut each) = (0, [0; 3]);
        for name in 0..4000 {
            let hash = fnv_1a(&format!("invoice:{name}"));
            let (before, after) = (home(&NODES[..3], hash), home(&NODES, hash));
            assert!(after == before || after == NODES[3]);
            moved += usize::from(after != before);
            each[NODES
                .iter()
                .position(|node| *node == before)
                .expect("known")] += 1;
        }
        assert!((900..1100).contains(&moved), "{moved} of 4000");
        assert!(
            each.iter().all(|share| (1233..1433).contains(share)),
            "{each:?}"
        );
    }

    #[test]
    fn the_next_by_score_stands_in() {
        let homes = NodeRanking::new(NODES);
        let first = homes.first(7, |_| true).expect("somebody");
        let second = homes.first(7, |node| node != first).expect("somebody");
        assert_ne!(first, second);
        assert_eq!(homes.first(7, |node| node == second), Some(second));
        assert_eq!(homes.first(7, |_| false), None);
    }
}
