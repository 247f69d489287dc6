//! The servers of a cluster, and which of them has which slot.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join;
use tokio::sync::mpsc;

use crate::config::{Endpoint, SLOTS, tag_of};
use crate::error::{Fault, FaultClass};
use crate::node::redis::cluster::driver::{Done, News};
use crate::node::redis::cluster::map::{Range, ask_slots};
use crate::node::redis::cluster::routed_command::RoutedCommand;
use crate::node::redis::dial::tcp;
use crate::node::redis::handshake::Grouping;
use crate::node::redis::owner::Plan;
use crate::node::redis::{RedisNode, RedisSettings, Shard};
use crate::node::{Link, Node, Submission};
use crate::protocol::Redirect;

/// So many servers are asked for the slots at a time.
const ASKED_MAX: usize = 4;

/// What the cluster is known to be.
pub(super) struct Shards {
    pub(super) plan: Plan,
    grouping: Grouping,
    is_closed: AtomicBool,
    news: mpsc::UnboundedSender<News>,
    known: Mutex<Known>,
}

struct Known {
    /// By slot the place of its server.
    routes: Vec<Option<usize>>,
    /// All servers that ever had slots.
    servers: Vec<Server>,
    /// Why nobody has told who has which, since somebody last did.
    fault: Option<Fault>,
}

struct Server {
    at: Endpoint,
    /// See [`Shard::tag`].
    tag: Arc<AtomicU32>,
    /// Nothing while it has no slots.
    node: Option<Arc<RedisNode>>,
}

impl Shards {
    pub(super) fn new(plan: Plan, grouping: Grouping, news: mpsc::UnboundedSender<News>) -> Self {
        let known = Known {
            routes: vec![None; usize::from(SLOTS)],
            servers: Vec::new(),
            fault: None,
        };
        Shards {
            plan,
            grouping,
            is_closed: AtomicBool::new(false),
            news,
            known: Mutex::new(known),
        }
    }

    /// Hands a command to the server that has its slot.
    pub(super) fn send(self: &Arc<Self>, submission: Submission, slot: u16) {
        let found = self.known().at(slot);
        match found {
            Some((place, node)) => {
                node.submit(RoutedCommand::new(self, submission, slot, place).submission());
            }
            None => submission.answer.give(Err(self.ignorance())),
        }
    }

    /// Why it is not known which server to ask.
    pub(super) fn ignorance(&self) -> Fault {
        let why = "no server of the cluster is known for the key's slot";
        let unknown = || Fault::refused(FaultClass::Unreachable, why);
        self.known().fault.clone().unwrap_or_else(unknown)
    }

    /// Nobody has told who has which slots.
    pub(super) fn miss(&self, fault: &Fault) {
        self.known().fault = Some(Fault {
            may_have_run: false,
            ..fault.clone()
        });
    }

    /// Hands a command on to the server that another one named. A claim whose release went there ahead of it
    /// was given up before, and is not said.
    pub(super) fn redirect(self: &Arc<Self>, routed: &RoutedCommand, to: Redirect) {
        let there = self.named_by(routed, to.at, to.once);
        let next = there.and_then(|(place, node)| Some((node, routed.next(place, to.once)?)));
        match next {
            Some((node, next)) => node.submit(next.submission()),
            None => {
                let why = "the key's slot is on its way to another server of the cluster";
                routed.give(Err(Fault::refused(FaultClass::Transient, why)));
            }
        }
    }

    /// The server at this address, which has the command's slot from now on or is to have it.
    fn named_by(
        self: &Arc<Self>,
        routed: &RoutedCommand,
        mut at: Endpoint,
        once: bool,
    ) -> Option<(usize, Arc<RedisNode>)> {
        let mut known = self.known();
        if at.host.is_empty() {
            at.host.clone_from(&known.servers[routed.server].at.host);
        }
        if at.host == "?" {
            // It is to have a name, and has none. Its address stands in the map, if only one can be meant.
            let _ = self.news.send(News::Moved);
            let meant = |(place, server): &(usize, &Server)| {
                server.node.is_some() && server.at.port == at.port && *place != routed.server
            };
            let mut others = known.servers.iter().enumerate().filter(meant);
            at = match (others.next(), others.next()) {
                (Some((_, server)), None) => server.at.clone(),
                _ => return None,
            };
        }
        let place = match known.find(&at) {
            Some(place) => place,
            // A server that has no slot of its own yet cannot complete the handshake.
            None if once => return None,
            None => self.add(&mut known, at, routed.slot),
        };
        if !once {
            known.routes[usize::from(routed.slot)] = Some(place);
            let _ = self.news.send(News::Moved);
        }
        known.server(place)
    }

    /// Who has which slots. Others are asked at each `turn`.
    pub(super) async fn ask(&self, turn: usize) -> Result<Vec<Range>, Fault> {
        match self.grouping {
            Grouping::Cluster => {
                let ranges = ask_slots(&self.plan, &self.endpoints(turn)).await?;
                Ok(self.as_asked(ranges).await)
            }
            Grouping::OneAddress => Ok(vec![Range {
                first: 0,
                last: SLOTS - 1,
                at: self.plan.address.itself(),
            }]),
        }
    }

    /// Where one server has all slots and is not to be reached by what it calls itself, as behind a port that is
    /// mapped or forwarded, it is reached as it was asked.
    async fn as_asked(&self, mut ranges: Vec<Range>) -> Vec<Range> {
        let [asked] = self.plan.address.target.seeds() else {
            return ranges;
        };
        let named = ranges.first().map(|range| range.at.clone());
        let Some(named) = named.filter(|at| at != asked) else {
            return ranges;
        };
        if ranges.iter().all(|range| range.at == named) && tcp(&self.plan, &named).await.is_err() {
            for range in &mut ranges {
                range.at = asked.clone();
            }
        }
        ranges
    }

    /// Takes in who has which slots. Servers left without any are let go.
    pub(super) fn learn(self: &Arc<Self>, ranges: Vec<Range>) {
        let mut known = self.known();
        let mut routes = vec![None; usize::from(SLOTS)];
        for range in ranges {
            let place = known.find(&range.at);
            let place = place.unwrap_or_else(|| self.add(&mut known, range.at, range.first));
            if let Some(slots) = routes.get_mut(usize::from(range.first)..=usize::from(range.last))
            {
                slots.fill(Some(place));
            }
        }
        // By the smallest of its tags, every client names a server's own keys alike.
        let mut tags = vec![u32::MAX; known.servers.len()];
        for (slot, place) in (0..SLOTS).zip(&routes) {
            if let Some(place) = place {
                tags[*place] = tags[*place].min(tag_of(slot));
            }
        }
        (known.routes, known.fault) = (routes, None);
        for (server, tag) in known.servers.iter_mut().zip(tags) {
            if tag != u32::MAX {
                server.tag.store(tag, Ordering::Relaxed);
            } else if let Some(node) = server.node.take() {
                node.close();
            }
        }
    }

    /// A connection to a server that is to have `slot`; its place.
    fn add(self: &Arc<Self>, known: &mut Known, at: Endpoint, slot: u16) -> usize {
        let plan = &self.plan;
        let tag = Arc::new(AtomicU32::new(tag_of(slot)));
        let settings = RedisSettings {
            shard: Some(Shard {
                tag: Arc::clone(&tag),
                hosts: plan.address.target.hosts().into(),
                is_announced: self.grouping == Grouping::Cluster
                    && !plan.address.target.seeds().contains(&at),
            }),
            ..plan.settings.clone()
        };
        let address = plan.address.server(at.clone());
        let (node, driver) = RedisNode::new(address, settings, plan.wake.clone());
        let (mut link, news) = (node.link(), self.news.clone());
        let watch = async move {
            while link.changed().await.is_ok() {
                let _ = news.send(News::Link);
            }
        };
        let both = async move {
            join(driver, watch).await;
            Done::Server
        };
        // The driver of the cluster ends after all its servers' are closed.
        let _ = self.news.send(News::Server(Box::pin(both)));
        if self.is_closed() {
            node.close();
        }
        let node = Some(Arc::new(node));
        let old = known.servers.iter().position(|server| server.at == at);
        match old {
            Some(place) => {
                known.servers[place].tag = tag;
                known.servers[place].node = node;
                place
            }
            None => {
                known.servers.push(Server { at, tag, node });
                known.servers.len() - 1
            }
        }
    }

    /// The servers that have slots.
    pub(super) fn in_use(&self) -> Vec<Arc<RedisNode>> {
        let known = self.known();
        known
            .servers
            .iter()
            .filter_map(|server| server.node.clone())
            .collect()
    }

    /// The ways to them.
    pub(super) fn links(&self) -> Vec<Link> {
        let servers = self.in_use();
        servers
            .iter()
            .map(|node| node.link().borrow().clone())
            .collect()
    }

    /// Whom to ask for the slots: a few of those that the address names or that have some, others at each `turn`.
    fn endpoints(&self, turn: usize) -> Vec<Endpoint> {
        let known = self.known();
        let in_use = known.servers.iter().filter(|server| server.node.is_some());
        let mut all: Vec<Endpoint> = self.plan.address.target.seeds().to_vec();
        for server in in_use {
            if !all.contains(&server.at) {
                all.push(server.at.clone());
            }
        }
        let first = turn.wrapping_mul(ASKED_MAX) % all.len().max(1);
        all.rotate_left(first);
        all.truncate(ASKED_MAX);
        all
    }

    /// A number that is another one once any connection is.
    pub(super) fn epoch(&self) -> Option<u64> {
        let known = self.known();
        let epochs = known
            .servers
            .iter()
            .map(|server| server.node.as_ref()?.epoch());
        epochs.fold(None, |all: Option<u64>, epoch| match (all, epoch) {
            (None, None) => None,
            (all, epoch) => {
                let mixed = all.unwrap_or(7).wrapping_mul(0x0000_0100_0000_01b3);
                Some(mixed ^ epoch.map_or(0, |epoch| epoch + 1))
            }
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        for node in self.in_use() {
            node.close();
        }
        // A driver that has ended needs no telling.
        let _ = self.news.send(News::Closed);
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    /// The server that has a slot, and its place.
    fn at(&self, slot: u16) -> Option<(usize, Arc<RedisNode>)> {
        self.server(self.routes[usize::from(slot)]?)
    }

    fn server(&self, place: usize) -> Option<(usize, Arc<RedisNode>)> {
        Some((place, Arc::clone(self.servers[place].node.as_ref()?)))
    }

    /// The place of a server that has slots.
    fn find(&self, at: &Endpoint) -> Option<usize> {
        let here = |server: &Server| server.node.is_some() && server.at == *at;
        self.servers.iter().position(here)
    }
}
