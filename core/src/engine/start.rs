//! Starting an engine: nodes from addresses, and the parts that tests replace.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::runtime::Handle;
use tokio::sync::mpsc;

#[cfg(feature = "testing")]
use crate::config::parse_nodes;
use crate::config::{NodeAddress, Settings};
#[cfg(feature = "testing")]
use crate::engine::connector::MakeNode;
use crate::engine::connector::{Connector, is_server, is_unshared};
use crate::engine::{Engine, HostHooks};
use crate::error::Result;
use crate::lease::neighbours;
use crate::node::MarkerConfig;
#[cfg(feature = "testing")]
use crate::node::Node;
use crate::platform::{machine_name, process_number};
use crate::protocol::ClientId;
use crate::quorum::{ContentionCache, Environment, NodeSet, Spawn, TokenProposer};
use crate::report::presence;
use crate::runtime::{Executor, SystemClock, SystemEntropy, notify_on_runtime_lost};
use crate::types::{Entropy, InjectedBugs, OwnerLabel, marker_key, random_hex};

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
    let watching = presence::watch_nodes(
        engine.membership.newest(),
        Arc::clone(&engine.events),
        closed,
    );
    engine.env.spawner.spawn(Box::pin(watching));
    neighbours::register_client(&engine.context);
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
