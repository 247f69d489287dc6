//! The warden: it decides, over all nodes, when one that was found without its data votes again. Each
//! node keeps its own time; what is decided here is only what no single node can know.
//!
//! * All nodes are there and all are blank: the cluster is new, and nobody waits.
//! * Else a node waits for the longest ttl that any node knows of. They are asked for it once the node was seen: each
//!   forgets a ttl that is not used any more, and what was heard of them before may be too little.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::config::PlantedBug;
use crate::error::FaultClass;
use crate::node::{Link, Mailbox, MarkerTerms, Node};
use crate::protocol::{Command, MarkWord, Marker, MarkerState, Reply};
use crate::quorum::Nodes;
use crate::quorum::admission::{MarkRequest, Plan, Rules, View, decide, view};

/// How often a node that does not vote is looked at: others may have admitted it.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Between two tries at what did not change anything.
const AGAIN: Duration = Duration::from_millis(250);

/// A node stops voting, or votes again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Its answers do not count for so long.
    NotVoting(usize, Duration),
    /// They count again.
    Votes(usize),
}

/// Watches over the nodes of the newest list until the client is closed; tells what changes.
pub async fn watch(
    newest: Receiver<Arc<Nodes>>,
    terms: MarkerTerms,
    tell: impl Fn(&Nodes, Change) + Send,
) {
    let nodes = Arc::clone(&newest.borrow());
    let mut warden = Warden {
        told: vec![false; nodes.size()],
        due: vec![None; nodes.size()],
        asked_for: vec![None; nodes.size()],
        in_use: false,
        last: Plan::Rest,
        nodes,
        newest,
        terms,
    };
    while warden.step(&tell).await {}
}

struct Warden {
    nodes: Arc<Nodes>,
    newest: Receiver<Arc<Nodes>>,
    terms: MarkerTerms,
    /// The nodes of which it was told that they do not vote.
    told: Vec<bool>,
    /// When a node that does not vote is to be looked at, and as what it was seen.
    due: Vec<Option<(Instant, View)>>,
    /// As what each node that does not vote was seen when the others were asked.
    asked_for: Vec<Option<String>>,
    in_use: bool,
    /// What was done last: twice the same changes nothing.
    last: Plan,
}

impl Warden {
    /// Looks at all nodes once and does what is to be done; false where the client is closed.
    async fn step(&mut self, tell: &(impl Fn(&Nodes, Change) + Send)) -> bool {
        let newest = Arc::clone(&self.newest.borrow());
        if !Arc::ptr_eq(&newest, &self.nodes) {
            self.follow(newest);
        }
        let mut links: Vec<_> = self.nodes.all.iter().map(|node| node.link()).collect();
        let seen: Vec<Link> = links
            .iter_mut()
            .map(|link| link.borrow_and_update().clone())
            .collect();
        let is_closed =
            |link: &Link| matches!(link, Link::Down(fault) if fault.class == FaultClass::Closed);
        if seen.iter().all(is_closed) {
            return false;
        }
        let views: Vec<View> = seen.iter().map(view).collect();
        self.tell_changes(&seen, tell);
        self.keep_time(&views);
        if self.ask_others(&views).await {
            return true;
        }
        let plan = self.plan(&views);
        let repeats = plan == self.last;
        self.last = plan.clone();
        let now = Instant::now();
        let again = match &plan {
            Plan::Rest => None,
            _ if repeats => Some(now + AGAIN),
            Plan::Begin => {
                self.begin(&views).await;
                return true;
            }
            Plan::Do(requests) => {
                self.carry_out(requests).await;
                return true;
            }
        };
        let ends = self.due.iter().flatten().map(|(end, _)| *end);
        let next = ends.chain(again).min();
        let changes = links.iter_mut().map(|link| Box::pin(link.changed()));
        tokio::select! {
            biased;
            (changed, _, _) = select_all(changes) => {
                // The node is gone without a word: with all of them, nobody is left to watch.
                if changed.is_err() {
                    sleep(AGAIN).await;
                }
            }
            // What ends with the client is told by the nodes.
            Ok(()) = self.newest.changed() => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {
                self.last = Plan::Rest;
                self.look_at_due().await;
            }
        }
        true
    }

    /// Goes on with another list of nodes, and with what was told of those that it has in common with the last.
    fn follow(&mut self, next: Arc<Nodes>) {
        let place_before = |node: &Arc<dyn Node>| self.nodes.place_of(&**node);
        let was_told = |node| place_before(node).is_some_and(|place| self.told[place]);
        self.told = next.all.iter().map(was_told).collect();
        self.due = vec![None; next.size()];
        self.asked_for = vec![None; next.size()];
        self.last = Plan::Rest;
        self.nodes = next;
    }

    /// Asks all nodes that were ever in use, where one that does not vote has come; false where there is nothing to ask.
    async fn ask_others(&mut self, views: &[View]) -> bool {
        let marker = |view: &View| match view {
            View::Marked(marker) => Some(Arc::clone(marker)),
            _ => None,
        };
        let markers: Vec<_> = views.iter().map(marker).collect();
        let ids = markers.iter().map(|marker| {
            let marker = marker.as_ref()?;
            (marker.state != MarkerState::Open).then(|| marker.id.clone())
        });
        let ids: Vec<Option<String>> = ids.collect();
        let mut both = ids.iter().zip(&self.asked_for);
        let has_come = both.any(|(id, asked)| id.is_some() && id != asked);
        self.asked_for = ids;
        let is_used = |marker: &Option<Arc<Marker>>| {
            marker
                .as_ref()
                .is_some_and(|marker| !marker.state.is_blank())
        };
        let used = (0..views.len()).filter(|&node| is_used(&markers[node]));
        let looks: Vec<MarkRequest> = used.map(|node| self.look(node)).collect();
        if !has_come || looks.is_empty() {
            return false;
        }
        let silent = looks.len() - self.carry_out(&looks).await.len();
        // The marker of a silent node is from before the restart was seen, so it may lack the longest ttl.
        let current = markers.iter().flatten().count() - silent;
        if silent > 0 && current < self.nodes.quorum() {
            self.asked_for.fill(None);
            sleep(AGAIN).await;
        }
        true
    }

    fn look(&self, node: usize) -> MarkRequest {
        MarkRequest {
            node,
            word: MarkWord::Look,
            ttl_max: self.terms.ttl_max(),
        }
    }

    fn plan(&self, views: &[View]) -> Plan {
        let size = self.nodes.size();
        let planted = &self.nodes.planted;
        let by_majority = planted.has(PlantedBug::BlankByMajority);
        let rules = Rules {
            quorum: self.nodes.quorum(),
            fresh: if by_majority {
                self.nodes.quorum()
            } else {
                size
            },
            assume_fresh: self.nodes.settings.assume_fresh,
            in_use: self.in_use && !by_majority,
            ttl_max: self.terms.ttl_max(),
            own_ttl_only: planted.has(PlantedBug::NotVotingForOwnTtl),
        };
        decide(views, rules)
    }

    fn tell_changes(&mut self, seen: &[Link], tell: &impl Fn(&Nodes, Change)) {
        for (node, link) in seen.iter().enumerate() {
            let Link::Up { standing, .. } = link else {
                continue;
            };
            let not_voting = standing
                .marker()
                .filter(|_| !standing.votes() && !standing.is_unsettled());
            if let Some(marker) = not_voting.filter(|_| !self.told[node]) {
                self.told[node] = true;
                let left = Duration::from_millis(marker.left_ms);
                tell(&self.nodes, Change::NotVoting(node, left));
            } else if standing.votes() && self.told[node] {
                self.told[node] = false;
                tell(&self.nodes, Change::Votes(node));
            }
            self.in_use |= standing
                .marker()
                .is_some_and(|marker| marker.state == MarkerState::Open);
        }
    }

    /// Notes when nodes that do not vote are to be looked at. Each counts its time itself.
    fn keep_time(&mut self, views: &[View]) {
        let now = Instant::now();
        for (due, view) in self.due.iter_mut().zip(views) {
            let left = match view {
                View::Marked(marker) => match marker.state {
                    MarkerState::Blank | MarkerState::NotVoting => {
                        Some(Duration::from_millis(marker.left_ms + 1))
                    }
                    MarkerState::New | MarkerState::Lost | MarkerState::Open => None,
                },
                View::Unread => Some(LOOK_EVERY),
                View::Awaited | View::Away | View::Free => None,
            };
            let is_known = due.as_ref().is_some_and(|(_, known)| known == view);
            match left {
                None => *due = None,
                Some(left) if !is_known => {
                    *due = Some((now + left.min(LOOK_EVERY), view.clone()));
                }
                Some(_) => {}
            }
        }
    }

    /// Asks the nodes whose time should be over.
    async fn look_at_due(&mut self) {
        let now = Instant::now();
        let is_over =
            |due: &Option<(Instant, View)>| due.as_ref().is_some_and(|(end, _)| *end <= now);
        let over: Vec<usize> = (0..self.due.len())
            .filter(|&node| is_over(&self.due[node]))
            .collect();
        let requests: Vec<MarkRequest> = over.iter().map(|&node| self.look(node)).collect();
        self.carry_out(&requests).await;
        for node in over {
            // Where it was not over, or no answer came: again soon.
            if let Some((end, _)) = &mut self.due[node] {
                *end = Instant::now() + AGAIN;
            }
        }
    }

    /// Opens all nodes of a new cluster, once it was seen twice that all are blank: so there was a moment
    /// when all of them were, and not each at another.
    async fn begin(&self, views: &[View]) {
        let ids: Vec<(usize, &str)> = views
            .iter()
            .enumerate()
            .filter_map(|(node, view)| match view {
                View::Marked(marker) if marker.state.is_blank() => Some((node, marker.id.as_str())),
                _ => None,
            })
            .collect();
        let ttl_max = self.terms.ttl_max();
        let requests = |word: &dyn Fn(&str) -> MarkWord| -> Vec<MarkRequest> {
            let request = |&(node, id): &(usize, &str)| MarkRequest {
                node,
                word: word(id),
                ttl_max,
            };
            ids.iter().map(request).collect()
        };
        let again = self.carry_out(&requests(&|_| MarkWord::Look)).await;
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
        let open = |id: &str| MarkWord::Open {
            id: id.to_owned(),
            with: with.clone(),
        };
        self.carry_out(&requests(&open)).await;
    }

    /// Sends what is wanted and waits for the answers, for as long as a connection may take.
    async fn carry_out(&self, requests: &[MarkRequest]) -> Vec<(usize, Marker)> {
        let nodes = &self.nodes;
        let by = Instant::now() + nodes.settings.connect_timeout;
        let mailbox = Mailbox::new();
        for request in requests {
            let mut mark = self.terms.mark(request.word.clone(), &*nodes.entropy);
            mark.ttl_max = mark.ttl_max.max(request.ttl_max);
            let command = Command::Mark(mark).into();
            nodes.submit(request.node, &command, by, Arc::clone(&mailbox) as _);
        }
        let mut markers = Vec::new();
        let limit = nodes.settings.connect_timeout;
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
