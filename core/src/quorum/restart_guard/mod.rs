//! The warden: it decides, over all nodes, when one that was found without its data votes again. Each
//! node keeps its own time; what is decided here is only what no single node can know.
//!
//! * All nodes are there and all are blank: the cluster is new, and nobody waits.
//! * Else a node waits for the longest ttl that any node knows of. They are asked for it once the node was seen: each
//!   forgets a ttl that is not used any more, and what was heard of them before may be too little.

mod decision;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::error::FaultClass;
use crate::node::{ConnectionState, Mailbox, MarkerConfig, Node};
use crate::protocol::{Command, Marker, MarkerOp, MarkerState, Reply};
use crate::quorum::node_set::NodeSet;
use crate::quorum::restart_guard::decision::{
    Decision, MarkerRequest, NodeView, Policy, decide, view,
};
use crate::types::InjectedBug;

/// How often a node that does not vote is looked at: others may have admitted it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Between two tries at what did not change anything.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A node stops voting, or votes again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VotingChange {
    /// Its answers do not count for so long.
    NotVoting(usize, Duration),
    /// They count again.
    Voting(usize),
}

/// Watches over the nodes of the newest list until the client is closed; tells what changes.
pub async fn monitor_restarts(
    newest: Receiver<Arc<NodeSet>>,
    terms: MarkerConfig,
    tell: impl Fn(&NodeSet, VotingChange) + Send,
) {
    let nodes = Arc::clone(&newest.borrow());
    let mut warden = RestartMonitor {
        reported: vec![false; nodes.size()],
        next_poll: vec![None; nodes.size()],
        refreshed_for: vec![None; nodes.size()],
        in_use: false,
        last_decision: Decision::Idle,
        nodes,
        newest,
        terms,
    };
    while warden.step(&tell).await {}
}

struct RestartMonitor {
    nodes: Arc<NodeSet>,
    newest: Receiver<Arc<NodeSet>>,
    terms: MarkerConfig,
    /// The nodes of which it was told that they do not vote.
    reported: Vec<bool>,
    /// When a node that does not vote is to be looked at, and as what it was seen.
    next_poll: Vec<Option<(Instant, NodeView)>>,
    /// As what each node that does not vote was seen when the others were asked.
    refreshed_for: Vec<Option<String>>,
    in_use: bool,
    /// What was done last: twice the same changes nothing.
    last_decision: Decision,
}

impl RestartMonitor {
    /// Looks at all nodes once and does what is to be done; false where the client is closed.
    async fn step(&mut self, tell: &(impl Fn(&NodeSet, VotingChange) + Send)) -> bool {
        let newest = Arc::clone(&self.newest.borrow());
        if !Arc::ptr_eq(&newest, &self.nodes) {
            self.switch_to(newest);
        }
        let mut links: Vec<_> = self
            .nodes
            .all
            .iter()
            .map(|node| node.connection_state())
            .collect();
        let seen: Vec<ConnectionState> = links
            .iter_mut()
            .map(|link| link.borrow_and_update().clone())
            .collect();
        let is_closed = |link: &ConnectionState| matches!(link, ConnectionState::Down(fault) if fault.class == FaultClass::Closed);
        if seen.iter().all(is_closed) {
            return false;
        }
        let views: Vec<NodeView> = seen.iter().map(view).collect();
        self.report_changes(&seen, tell);
        self.schedule_polls(&views);
        if self.refresh_markers(&views).await {
            return true;
        }
        let plan = self.decide(&views);
        let repeats = plan == self.last_decision;
        self.last_decision = plan.clone();
        let now = Instant::now();
        let again = match &plan {
            Decision::Idle => None,
            _ if repeats => Some(now + RETRY_DELAY),
            Decision::Bootstrap => {
                self.bootstrap(&views).await;
                return true;
            }
            Decision::Send(requests) => {
                self.send_all(requests).await;
                return true;
            }
        };
        let ends = self.next_poll.iter().flatten().map(|(end, _)| *end);
        let next = ends.chain(again).min();
        let changes = links.iter_mut().map(|link| Box::pin(link.changed()));
        tokio::select! {
            biased;
            (changed, _, _) = select_all(changes) => {
                // The node is gone without a word: with all of them, nobody is left to watch.
                if changed.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            }
            // What ends with the client is told by the nodes.
            Ok(()) = self.newest.changed() => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {
                self.last_decision = Decision::Idle;
                self.poll_due().await;
            }
        }
        true
    }

    /// Goes on with another list of nodes, and with what was told of those that it has in common with the last.
    fn switch_to(&mut self, next: Arc<NodeSet>) {
        let place_before = |node: &Arc<dyn Node>| self.nodes.index_of(&**node);
        let was_told = |node| place_before(node).is_some_and(|place| self.reported[place]);
        self.reported = next.all.iter().map(was_told).collect();
        self.next_poll = vec![None; next.size()];
        self.refreshed_for = vec![None; next.size()];
        self.last_decision = Decision::Idle;
        self.nodes = next;
    }

    /// Asks all nodes that were ever in use, where one that does not vote has come; false where there is nothing to ask.
    async fn refresh_markers(&mut self, views: &[NodeView]) -> bool {
        let marker = |view: &NodeView| match view {
            NodeView::Marked(marker) => Some(Arc::clone(marker)),
            _ => None,
        };
        let markers: Vec<_> = views.iter().map(marker).collect();
        let ids = markers.iter().map(|marker| {
            let marker = marker.as_ref()?;
            (marker.state != MarkerState::Open).then(|| marker.id.clone())
        });
        let ids: Vec<Option<String>> = ids.collect();
        let mut both = ids.iter().zip(&self.refreshed_for);
        let has_come = both.any(|(id, asked)| id.is_some() && id != asked);
        self.refreshed_for = ids;
        let is_used = |marker: &Option<Arc<Marker>>| {
            marker
                .as_ref()
                .is_some_and(|marker| !marker.state.is_blank())
        };
        let used = (0..views.len()).filter(|&node| is_used(&markers[node]));
        let looks: Vec<MarkerRequest> = used.map(|node| self.read_request(node)).collect();
        if !has_come || looks.is_empty() {
            return false;
        }
        let silent = looks.len() - self.send_all(&looks).await.len();
        // The marker of a silent node is from before the restart was seen, so it may lack the longest ttl.
        let current = markers.iter().flatten().count() - silent;
        if silent > 0 && current < self.nodes.quorum() {
            self.refreshed_for.fill(None);
            sleep(RETRY_DELAY).await;
        }
        true
    }

    fn read_request(&self, node: usize) -> MarkerRequest {
        MarkerRequest {
            node,
            op: MarkerOp::Refresh,
            ttl_max: self.terms.ttl_max(),
        }
    }

    fn decide(&self, views: &[NodeView]) -> Decision {
        let size = self.nodes.size();
        let planted = &self.nodes.env.bugs;
        let by_majority = planted.has(InjectedBug::BlankByMajority);
        let rules = Policy {
            quorum: self.nodes.quorum(),
            blank_needed: if by_majority {
                self.nodes.quorum()
            } else {
                size
            },
            assume_fresh: self.nodes.env.settings.assume_fresh,
            in_use: self.in_use && !by_majority,
            ttl_max: self.terms.ttl_max(),
            own_ttl_only: planted.has(InjectedBug::NotVotingForOwnTtl),
        };
        decide(views, rules)
    }

    fn report_changes(&mut self, seen: &[ConnectionState], tell: &impl Fn(&NodeSet, VotingChange)) {
        for (node, link) in seen.iter().enumerate() {
            let ConnectionState::Up {
                vote_status: standing,
                ..
            } = link
            else {
                continue;
            };
            let not_voting = standing
                .marker()
                .filter(|_| !standing.votes() && !standing.is_unsettled());
            if let Some(marker) = not_voting.filter(|_| !self.reported[node]) {
                self.reported[node] = true;
                let left = Duration::from_millis(marker.left_ms);
                tell(&self.nodes, VotingChange::NotVoting(node, left));
            } else if standing.votes() && self.reported[node] {
                self.reported[node] = false;
                tell(&self.nodes, VotingChange::Voting(node));
            }
            self.in_use |= standing
                .marker()
                .is_some_and(|marker| marker.state == MarkerState::Open);
        }
    }

    /// Notes when nodes that do not vote are to be looked at. Each counts its time itself.
    fn schedule_polls(&mut self, views: &[NodeView]) {
        let now = Instant::now();
        for (due, view) in self.next_poll.iter_mut().zip(views) {
            let left = match view {
                NodeView::Marked(marker) => match marker.state {
                    MarkerState::Blank | MarkerState::NotVoting => {
                        Some(Duration::from_millis(marker.left_ms + 1))
                    }
                    MarkerState::New | MarkerState::Lost | MarkerState::Open => None,
                },
                NodeView::Unreadable => Some(POLL_INTERVAL),
                NodeView::Connecting | NodeView::Unreachable | NodeView::Unguarded => None,
            };
            let is_known = due.as_ref().is_some_and(|(_, known)| known == view);
            match left {
                None => *due = None,
                Some(left) if !is_known => {
                    *due = Some((now + left.min(POLL_INTERVAL), view.clone()));
                }
                Some(_) => {}
            }
        }
    }

    /// Asks the nodes whose time should be over.
    async fn poll_due(&mut self) {
        let now = Instant::now();
        let is_over =
            |due: &Option<(Instant, NodeView)>| due.as_ref().is_some_and(|(end, _)| *end <= now);
        let over: Vec<usize> = (0..self.next_poll.len())
            .filter(|&node| is_over(&self.next_poll[node]))
            .collect();
        let requests: Vec<MarkerRequest> =
            over.iter().map(|&node| self.read_request(node)).collect();
        self.send_all(&requests).await;
        for node in over {
            // Where it was not over, or no answer came: again soon.
            if let Some((end, _)) = &mut self.next_poll[node] {
                *end = Instant::now() + RETRY_DELAY;
            }
        }
    }

    /// Opens all nodes of a new cluster, once it was seen twice that all are blank: so there was a moment
    /// when all of them were, and not each at another.
    async fn bootstrap(&self, views: &[NodeView]) {
        let ids: Vec<(usize, &str)> = views
            .iter()
            .enumerate()
            .filter_map(|(node, view)| match view {
                NodeView::Marked(marker) if marker.state.is_blank() => {
                    Some((node, marker.id.as_str()))
                }
                _ => None,
            })
            .collect();
        let ttl_max = self.terms.ttl_max();
        let requests = |word: &dyn Fn(&str) -> MarkerOp| -> Vec<MarkerRequest> {
            let request = |&(node, id): &(usize, &str)| MarkerRequest {
                node,
                op: word(id),
                ttl_max,
            };
            ids.iter().map(request).collect()
        };
        let again = self.send_all(&requests(&|_| MarkerOp::Refresh)).await;
        let still = |&(node, id): &(usize, &str)| {
            let same = |marker: &Marker| {
                marker.id == id && (marker.state.is_blank() || marker.state == MarkerState::Open)
            };
            again
                .iter()
                .any(|(other, marker)| *other == node && same(marker))
        };
        if !ids.iter().all(still) {
            return;
        }
        let with: Vec<String> = ids.iter().map(|(_, id)| (*id).to_owned()).collect();
        let open = |id: &str| MarkerOp::Open {
            id: id.to_owned(),
            with: with.clone(),
        };
        self.send_all(&requests(&open)).await;
    }

    /// Sends what is wanted and waits for the answers, for as long as a connection may take.
    async fn send_all(&self, requests: &[MarkerRequest]) -> Vec<(usize, Marker)> {
        let nodes = &self.nodes;
        let by = Instant::now() + nodes.env.settings.connect_timeout;
        let mailbox = Mailbox::new();
        for request in requests {
            let mut mark = self.terms.mark(request.op.clone(), &*nodes.env.entropy);
            mark.ttl_max = mark.ttl_max.max(request.ttl_max);
            let command = Command::Marker(mark).into();
            nodes.submit(request.node, &command, by, Arc::clone(&mailbox) as _);
        }
        let mut markers = Vec::new();
        let limit = nodes.env.settings.connect_timeout;
        let gather = async {
            for _ in requests {
                let answered = mailbox.next().await;
                if let Ok(Reply::Marker(marker)) = answered.result {
                    markers.push((answered.node, *marker));
                }
            }
        };
        // Who has not answered by then is asked again when its link changes.
        let _ = timeout(limit, gather).await;
        markers
    }
}
