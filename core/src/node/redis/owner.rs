//! The owner of one node's connection: it dials, hands over to serving, and waits between dials.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::NodeAddress;
use crate::error::Fault;
use crate::node::ConnectionState;
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::cluster::ClusterNode;
use crate::node::redis::dial::{Opened, Session, open_session};
use crate::node::redis::handshake::ClusterKind;
use crate::node::redis::identity::{Identity, LoginHistory};
use crate::node::redis::late_renewals::LateRenewals;
use crate::node::redis::pace::LatencyTracker;
use crate::node::redis::peer::ClientInfo;
use crate::node::redis::resolver::Resolver;
use crate::node::redis::scheme::TlsProbe;
use crate::node::redis::send_queue::{Completions, SendQueue};
use crate::node::redis::sentinel::{Sentinels, watch_sentinels};
use crate::node::redis::{RedisPipeline, RedisSettings, closed, tagged_key};

/// A connection that lasts this long resets the backoff, even if it carried no commands.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// Opens connections for one node, and holds the state that those connections share.
pub(super) struct Dialer {
    pub(super) address: NodeAddress,
    pub(super) display_address: String,
    pub(super) settings: RedisSettings,
    pub(super) pipeline: RedisPipeline,
    pub(super) identity: Result<Identity, Fault>,
    pub(super) logins: LoginHistory,
    pub(super) wake: mpsc::UnboundedSender<u64>,
    pub(super) resolver: Resolver,
    pub(super) tls_probe: TlsProbe,
    pub(super) sentinels: Sentinels,
    /// The id of the server process that the latest handshake reached. See [`crate::node::Node::last_server_id`].
    pub(super) last_server_id: watch::Sender<Option<Arc<str>>>,
}

impl Dialer {
    pub(super) fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
        pipeline: RedisPipeline,
    ) -> Self {
        let shown = address.to_string();
        let identity = Identity::fixed(&address, &settings);
        Dialer {
            sentinels: Sentinels::new(&address.target),
            address,
            display_address: shown,
            settings,
            pipeline,
            identity,
            logins: LoginHistory::default(),
            wake,
            resolver: Resolver::default(),
            tls_probe: TlsProbe::default(),
            last_server_id: watch::Sender::default(),
        }
    }

    /// Returns a key under the client's prefix that never exists. Probes use it to test commands without side effects.
    pub(super) fn probe_key(&self) -> String {
        let key = format!("{}quorlock:probe", self.settings.key_prefix);
        tagged_key(&key, self.settings.tag())
    }
}

/// The background task of one node. Holds the state that outlives a connection.
pub(super) struct Driver {
    pub(super) dialer: Arc<Dialer>,
    pub(super) send_queue: Arc<SendQueue>,
    pub(super) state: watch::Sender<ConnectionState>,
    /// The time by which the driver must stop. Set when the node is closed.
    pub(super) close_deadline: Option<Instant>,
    pub(super) backoff: Backoff,
    pub(super) latency: LatencyTracker,
    pub(super) epoch: u64,
    pub(super) late_renewals: LateRenewals,
    previous: Option<ClientInfo>,
}

impl Driver {
    pub(super) fn new(
        plan: Arc<Dialer>,
        send_queue: Arc<SendQueue>,
        link: watch::Sender<ConnectionState>,
    ) -> Self {
        let backoff = Backoff::new(Arc::clone(&plan.settings.entropy));
        let pace = LatencyTracker::new(plan.settings.stall_after);
        Driver {
            dialer: plan,
            send_queue,
            state: link,
            close_deadline: None,
            backoff,
            latency: pace,
            epoch: 0,
            late_renewals: LateRenewals::default(),
            previous: None,
        }
    }

    pub(super) async fn run(self) {
        let plan = Arc::clone(&self.dialer);
        tokio::select! {
            biased;
            () = watch_sentinels(&plan) => {}
            () = self.stay_connected() => {}
        }
    }

    async fn stay_connected(mut self) {
        // The first attempt starts immediately, and uses up the backoff's short pause.
        let mut pause = Duration::ZERO;
        self.backoff.next();
        loop {
            let fault = match self.connect(pause).await {
                Connected::Session(session) => {
                    let since = Instant::now();
                    let fault = self.serve(*session).await;
                    if since.elapsed() >= STABLE_AFTER {
                        self.backoff.reset();
                    }
                    if let Some(fault) = &fault {
                        tracing::info!(
                            target: "quorlock::node", node = %self.dialer.display_address,
                            epoch = self.epoch, class = fault.class.name(), "disconnected"
                        );
                    }
                    fault
                }
                Connected::Failed(fault) => Some(fault),
                Connected::Group(group) => {
                    self.send_queue.forward_to(group.node);
                    return group.driver.await;
                }
                Connected::Closed => None,
            };
            // The queued commands were never sent, whatever happened to the connection.
            let fault = fault.map(|fault| Fault {
                may_have_run: false,
                ..fault
            });
            let Some(fault) = fault else { break };
            self.state
                .send_replace(ConnectionState::Down(fault.clone()));
            pause = match self.backoff.next() {
                Pause::Short(pause) => pause,
                Pause::Long(pause) => {
                    tracing::debug!(
                        target: "quorlock::node", node = %self.dialer.display_address,
                        class = fault.class.name(), delay = ?pause, "next dial"
                    );
                    self.wait_to_reconnect(pause, &fault).await;
                    Duration::ZERO
                }
            };
            if self.close_deadline.is_some() && self.send_queue.lock().queue.is_empty() {
                break;
            }
        }
    }

    /// Connects after `pause`. Queued commands wait, each until its own deadline.
    async fn connect(&mut self, pause: Duration) -> Connected {
        let (plan, previous) = (Arc::clone(&self.dialer), self.previous.clone());
        let link = self.state.clone();
        let mut dialling = Box::pin(async move {
            sleep(pause).await;
            Ok(match open_session(&plan, previous).await? {
                Opened::Server(session) => Connected::Session(session),
                Opened::Cluster(grouping) => {
                    let group = Group::connected(&plan, grouping, link).await;
                    Connected::Group(Box::new(group))
                }
            })
        });
        let mut earliest = self.reject_expired();
        loop {
            let limit = earliest.into_iter().chain(self.close_deadline).min();
            tokio::select! {
                biased;
                dialled = &mut dialling => {
                    return match dialled {
                        Ok(Connected::Session(session)) => self.on_connected(session),
                        Ok(group) => group,
                        Err(fault) => Connected::Failed(self.dialer.name_cluster_member(fault)),
                    };
                }
                () = sleep_until(limit.unwrap_or_else(Instant::now)), if limit.is_some() => {
                    if self.close_deadline.is_some_and(|end| end <= Instant::now()) {
                        return Connected::Closed;
                    }
                    earliest = self.reject_expired();
                }
                fresh = self.wait_for_submissions(), if self.close_deadline.is_none() => {
                    let send_queue = self.send_queue.lock();
                    let limits = send_queue.queue.iter().rev().take(fresh);
                    earliest = earliest.into_iter().chain(limits.map(|one| one.connect_by)).min();
                }
            }
            if self.close_deadline.is_some() && self.send_queue.lock().queue.is_empty() {
                return Connected::Closed;
            }
        }
    }

    fn on_connected(&mut self, session: Box<Session>) -> Connected {
        if session.handshake.killed_previous {
            self.late_renewals.connection_killed(self.epoch);
        }
        self.epoch += 1;
        self.previous.clone_from(&session.handshake.peer);
        let facts = &session.handshake.info;
        tracing::info!(
            target: "quorlock::node", node = %self.dialer.display_address, epoch = self.epoch,
            server = facts.server.as_deref().unwrap_or_default(),
            version = facts.version.as_deref().unwrap_or_default(), "connected"
        );
        self.publish_state(&session.handshake);
        Connected::Session(session)
    }

    /// Sleeps until the next connection attempt. Meanwhile, commands fail immediately with the last attempt's `fault`.
    async fn wait_to_reconnect(&mut self, pause: Duration, fault: &Fault) {
        let mut over = std::pin::pin!(sleep(pause));
        loop {
            self.reject_all(fault);
            if self.close_deadline.is_some() {
                return;
            }
            tokio::select! {
                biased;
                _ = self.wait_for_submissions() => {}
                () = &mut over => return,
            }
        }
    }

    /// Fails the queued commands whose connect deadline has passed. Returns the earliest remaining deadline.
    fn reject_expired(&mut self) -> Option<Instant> {
        let (now, mut told) = (Instant::now(), Completions::default());
        let late = || match &*self.state.borrow() {
            // The previous attempt's error is more useful than "still connecting".
            ConnectionState::Down(fault) => fault.clone(),
            _ => self.dialer.still_connecting(),
        };
        let mut send_queue = self.send_queue.lock();
        for submission in std::mem::take(&mut send_queue.queue) {
            if submission.connect_by <= now {
                told.add(submission.responder, Err(late()));
            } else {
                send_queue.queue.push_back(submission);
            }
        }
        let limits = send_queue
            .queue
            .iter()
            .map(|submission| submission.connect_by);
        limits.min()
    }

    /// Fails all queued commands with `fault`.
    fn reject_all(&self, fault: &Fault) {
        let mut told = Completions::default();
        for submission in self.send_queue.lock().queue.drain(..) {
            told.add(submission.responder, Err(fault.clone()));
        }
    }

    /// Waits until a command is submitted or the node is closed, and returns the number of new commands. Once the node
    /// is closed this returns immediately, so do not call it in a loop then.
    async fn wait_for_submissions(&mut self) -> usize {
        let fresh = poll_fn(|cx| self.send_queue.lock().poll_unseen(cx)).await;
        let is_closed = self.send_queue.lock().is_closed;
        self.begin_closing(is_closed);
        fresh
    }

    /// Sets the close deadline if the node has just been closed. Returns true if it set the deadline.
    pub(super) fn begin_closing(&mut self, is_closed: bool) -> bool {
        let is_news = is_closed && self.close_deadline.is_none();
        if is_news {
            self.close_deadline = Some(Instant::now() + self.dialer.settings.connect_timeout);
        }
        is_news
    }
}

impl Drop for Driver {
    /// Fails all remaining commands and publishes the closed state. This also runs if the runtime shuts down.
    fn drop(&mut self) {
        let mut told = Completions::default();
        let mut send_queue = self.send_queue.lock();
        send_queue.is_closed = true;
        send_queue.take_rejected(&mut told);
        send_queue.end_connection(&None, &mut told);
        drop(send_queue);
        self.reject_all(&closed());
        self.state.send_replace(ConnectionState::Down(closed()));
    }
}

enum Connected {
    Session(Box<Session>),
    Group(Box<Group>),
    Failed(Fault),
    Closed,
}

struct Group {
    node: ClusterNode,
    driver: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Group {
    async fn connected(
        plan: &Dialer,
        grouping: ClusterKind,
        link: watch::Sender<ConnectionState>,
    ) -> Self {
        tracing::info!(target: "quorlock::node", node = %plan.display_address, ?grouping, "several servers");
        link.send_replace(ConnectionState::Connecting);
        let mut known = link.subscribe();
        let (address, settings) = (plan.address.clone(), plan.settings.clone());
        let (node, driver) =
            ClusterNode::discovered(address, grouping, settings, plan.wake.clone(), link);
        let mut driver: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(driver);
        tokio::select! {
            biased;
            () = &mut driver => {}
            _ = known.wait_for(|link| *link != ConnectionState::Connecting) => {}
        }
        Group { node, driver }
    }
}
