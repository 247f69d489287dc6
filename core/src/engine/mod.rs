//! One client's engine in one process: its nodes, its leases, and what its callers share.

mod connector;
mod node_change;
mod wakeups;

pub(crate) use wakeups::WakeListener;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

#[cfg(feature = "testing")]
use crate::config::parse_nodes;
use crate::config::{NodeAddress, Settings};
#[cfg(feature = "testing")]
use crate::engine::connector::MakeNode;
use crate::engine::connector::{Connector, is_server, is_unshared};
use crate::engine::wakeups::WakeUps;
use crate::error::Result;
use crate::lease::{LeaseContext, LocalQueues, local_holders};
use crate::node::MarkerConfig;
#[cfg(feature = "testing")]
use crate::node::Node;
use crate::platform::{machine_name, process_number};
use crate::protocol::ClientId;
use crate::quorum::{
    ContentionCache, Environment, Loss, Membership, NodeSet, QueueDepartures, Spawn, TokenProposer,
    monitor_restarts,
};
use crate::report::{EventEmitter, InfoCache, Observer, warn_on_first_connect, watch_nodes};
use crate::runtime::{Calls, Executor, Pulse, SystemClock, SystemEntropy, notify_on_runtime_lost};
use crate::types::{Entropy, InjectedBugs, OwnerLabel, marker_key, random_hex};

/// A client's engine.
pub(crate) struct Engine {
    pub(crate) env: Arc<Environment>,
    pub(crate) membership: Arc<Membership>,
    connector: Connector,
    /// Whoever changes the list of nodes has it meanwhile.
    change_lock: Mutex<()>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) events: Arc<EventEmitter>,
    /// What its leases know of it.
    pub(crate) context: Arc<LeaseContext>,
    pub(crate) local_queues: Arc<LocalQueues>,
    pub(crate) wakeups: Arc<WakeUps>,
    /// What was won lately though the node that keeps its queue has another one's key.
    pub(crate) bypassed_queue_nodes: ContentionCache,
    /// The locks whose waiting flag this client has set recently.
    pub(crate) announced: ContentionCache,
    pub(crate) departures: Arc<QueueDepartures>,
    /// What the nodes told of themselves.
    pub(crate) info_cache: Arc<InfoCache>,
}

/// What the caller's side hangs on a client: who is told of its events, and the watchdog of its loop.
#[derive(Clone, Default)]
pub(crate) struct HostHooks {
    pub(crate) observer: Option<Observer>,
    /// The watchdog, and how long it may be silent.
    pub(crate) watchdog: Option<(Pulse, Duration)>,
    /// Other processes do the same work, as the caller says.
    pub(crate) pool_worker: bool,
}

impl fmt::Debug for HostHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("is_observed", &self.observer.is_some())
            .field("pulse", &self.watchdog)
            .field("pool_worker", &self.pool_worker)
            .finish()
    }
}

impl Engine {
    /// An engine over `nodes`, which publish wake-ups as numbers on `numbers`.
    pub(crate) fn start(
        nodes: NodeSet,
        connector: Connector,
        numbers: mpsc::UnboundedReceiver<u64>,
        host: HostHooks,
        closed: Arc<AtomicBool>,
    ) -> Arc<Self> {
        let nodes = Arc::new(Membership::new(Arc::clone(&connector.environment), nodes));
        let wakeups = Arc::new(WakeUps::default());
        nodes
            .env
            .spawner
            .spawn(Box::pin(Arc::clone(&wakeups).run(numbers)));
        let events = Arc::new(EventEmitter::new(host.observer));
        if let Some(terms) = nodes.env.markers.clone() {
            let told = Arc::clone(&events);
            let tell = move |of: &NodeSet, change| told.node_voting_changed(of, change);
            nodes
                .env
                .spawner
                .spawn(Box::pin(monitor_restarts(nodes.newest(), terms, tell)));
        }
        let calls = Arc::new(Calls::new(Arc::clone(&nodes), closed));
        let context = LeaseContext::start(&nodes, &events, &calls, host.watchdog, &connector.id);
        Arc::new(Engine {
            env: Arc::clone(&connector.environment),
            membership: nodes,
            connector,
            change_lock: Mutex::default(),
            calls,
            events,
            context,
            local_queues: Arc::default(),
            wakeups,
            bypassed_queue_nodes: ContentionCache::default(),
            announced: ContentionCache::default(),
            departures: Arc::default(),
            info_cache: Arc::default(),
        })
    }

    /// Who it is in the queues of its nodes.
    pub(crate) fn id(&self) -> &ClientId {
        &self.connector.id
    }

    /// Tells of the node at `index` what weakens its locks: now where that is known, and once when it is connected.
    fn report_node_warnings(&self, nodes: &Arc<NodeSet>, index: usize) {
        let address = &nodes.addresses[index];
        if address.target.is_tls() && !nodes.env.settings.tls.verify {
            self.events.unverified(address.to_string());
        }
        if is_server(address) {
            let telling = warn_on_first_connect(Arc::clone(nodes), Arc::clone(&self.events), index);
            nodes.env.spawner.spawn(Box::pin(telling));
        }
    }

    /// Closes: nothing new begins, nobody waits for a lock any more, every lease is released, and what
    /// else is under way may end within `limit`. True where all of it did.
    ///
    /// Where a majority of the nodes has answered, the others are not waited for: what is left there is in
    /// nobody's way and ends with its ttl. Until `limit` the engine goes on cleaning up.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) -> bool {
        let by = Instant::now().checked_add(limit);
        if self.calls.close() {
            for lease in self.context.leases.all() {
                // Whoever still works under it must hear of that.
                lease.lose_now(Loss::Closed);
                lease.abandon_in_background();
            }
        }
        let is_over = timeout(limit, self.drain()).await.is_ok();
        let nodes = self.membership.current();
        let unclean = nodes.unclean();
        for node in &unclean {
            self.events.left_behind(&nodes, *node);
        }
        let drained = is_over && unclean.is_empty();
        if drained || !is_over {
            self.calls.disconnect();
            return drained;
        }
        let engine = Arc::clone(self);
        self.env.spawner.spawn(Box::pin(async move {
            let cleaned = nodes.wait_idle_except(0);
            match by {
                Some(by) => drop(timeout_at(by, cleaned).await),
                None => cleaned.await,
            }
            engine.calls.disconnect();
        }));
        false
    }

    /// Ends once nothing is under way, or nothing but clean-up on a minority of the nodes that has had time to
    /// answer.
    async fn drain(&self) {
        let nodes = self.membership.current();
        let minority = nodes.size() - nodes.quorum();
        loop {
            nodes.wait_idle_except(minority).await;
            let patience = nodes.env.settings.minority_timeout(nodes.env.settings.ttl);
            let is_clean = timeout(patience, nodes.wait_idle_except(0)).await.is_ok();
            if is_clean || nodes.env.tasks.is_idle() && nodes.unclean().len() <= minority {
                return;
            }
        }
    }
}

/// An engine over real or embedded nodes, on the process's own runtime or the caller's.
pub(crate) fn start_engine(
    addresses: &[NodeAddress],
    settings: &Settings,
    runtime: Option<&Handle>,
    host: HostHooks,
    closed: Arc<AtomicBool>,
) -> Result<Arc<Engine>> {
    let executor = match runtime {
        Some(handle) => Executor::External(handle.clone()),
        None => Executor::own()?,
    };
    let spawner: Arc<dyn Spawn> = Arc::new(executor);
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy);
    let id = client_id(&*entropy);
    let machine = machine_name().unwrap_or_else(|| "unknown-host".to_owned());
    let label = OwnerLabel::new(
        &machine,
        process_number(),
        &settings.language,
        &settings.label,
    );
    let environment = Arc::new(Environment {
        clock: Arc::new(SystemClock),
        entropy,
        spawner,
        tasks: Arc::default(),
        contention: ContentionCache::default(),
        proposals: TokenProposer::default(),
        markers: marker_config(settings, addresses.len()),
        settings: settings.clone(),
        label,
        bugs: InjectedBugs::default(),
    });
    let (wake, numbers) = mpsc::unbounded_channel();
    let connector = Connector {
        environment: Arc::clone(&environment),
        id,
        wake,
        #[cfg(feature = "testing")]
        node_factory: None,
    };
    let is_beside_servers = addresses.iter().any(is_server);
    let (mut all, mut unshared) = (Vec::with_capacity(addresses.len()), None);
    for address in addresses {
        if is_unshared(address, is_beside_servers, host.pool_worker) {
            unshared = Some(address.to_string());
        }
        all.push(connector.connect(address)?);
    }
    let nodes = NodeSet::new(environment, all, addresses.to_vec());
    let engine = Engine::start(nodes, connector, numbers, host, Arc::clone(&closed));
    if runtime.is_none() {
        let context = Arc::downgrade(&engine.context);
        notify_on_runtime_lost(context);
    }
    let nodes = engine.membership.current();
    for index in 0..nodes.size() {
        engine.report_node_warnings(&nodes, index);
    }
    let watching = watch_nodes(
        engine.membership.newest(),
        Arc::clone(&engine.events),
        closed,
    );
    engine.env.spawner.spawn(Box::pin(watching));
    local_holders::register_client(&engine.context);
    if let Some(node) = unshared {
        engine.events.unshared(node);
    }
    Ok(engine)
}

/// How nodes that lost data are kept from voting, where they are.
fn marker_config(settings: &Settings, nodes: usize) -> Option<MarkerConfig> {
    let key = marker_key(&settings.key_prefix);
    let is_on = settings.restart_guard.is_on(nodes);
    is_on.then(|| MarkerConfig::new(key, settings.ttl))
}

fn client_id(entropy: &dyn Entropy) -> ClientId {
    ClientId(random_hex(entropy)[..16].into())
}

/// Makes a client's nodes, given its id and where wake-ups go.
#[cfg(feature = "testing")]
pub type MakeNodes = dyn FnOnce(ClientId, mpsc::UnboundedSender<u64>) -> Vec<Arc<dyn Node>>;

/// What a test puts in place of the real world.
#[cfg(feature = "testing")]
pub struct Parts {
    /// The client's options.
    pub settings: Settings,
    /// Makes the nodes, which the list calls `memory://node-0` and so on.
    pub nodes: Box<MakeNodes>,
    /// Makes one that is added to the list later; `None` makes it as usual.
    pub more: Option<Box<MakeNode>>,
    /// The client's clock.
    pub clock: Arc<dyn crate::types::Clock>,
    /// Its randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Runs its tasks: a test can stop them all for a while, as if the process were paused.
    pub spawner: Arc<dyn Spawn>,
    /// The planted bug, if any.
    pub planted: InjectedBugs,
}

#[cfg(feature = "testing")]
impl Engine {
    /// An engine made of `parts`.
    pub(crate) fn from_parts(parts: Parts, closed: Arc<AtomicBool>) -> Arc<Self> {
        let id = client_id(&*parts.entropy);
        let (wake, numbers) = mpsc::unbounded_channel();
        let all = (parts.nodes)(id.clone(), wake.clone());
        let environment = Arc::new(Environment {
            markers: marker_config(&parts.settings, all.len()),
            clock: parts.clock,
            entropy: parts.entropy,
            spawner: parts.spawner,
            tasks: Arc::default(),
            contention: ContentionCache::default(),
            proposals: TokenProposer::default(),
            label: OwnerLabel::new("test", 0, &parts.settings.language, &id.0),
            settings: parts.settings,
            bugs: parts.planted,
        });
        let addresses = parse_nodes((0..all.len()).map(|node| format!("memory://node-{node}")));
        let addresses = addresses.expect("as many as there may be");
        let nodes = NodeSet::new(Arc::clone(&environment), all, addresses);
        let connector = Connector {
            environment,
            id,
            wake,
            node_factory: parts.more,
        };
        Engine::start(nodes, connector, numbers, HostHooks::default(), closed)
    }
}
