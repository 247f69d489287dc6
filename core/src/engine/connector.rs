//! Making a client's nodes from their addresses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;

use crate::config::{NodeAddress, Target};
use crate::error::Result;
use crate::node::{ClusterNode, MemoryServer, Node, RedisNode, RedisSettings};
use crate::protocol::{ClientId, init_digests};
use crate::quorum::Environment;
use crate::runtime::{ProcessLocal, SystemClock, locked};
use crate::types::{tag_for_slot, wake_channel};

type MemoryServers = Arc<Mutex<BTreeMap<String, Arc<MemoryServer>>>>;

/// The embedded nodes of this process, by name.
static MEMORY_SERVERS: ProcessLocal<MemoryServers> = ProcessLocal::empty();

/// Makes the nodes of one client.
pub(crate) struct Connector {
    pub(crate) environment: Arc<Environment>,
    pub(crate) id: ClientId,
    /// Where the numbers go of waiters that nodes call.
    pub(crate) wake: mpsc::UnboundedSender<u64>,
    /// Makes them in a test.
    #[cfg(feature = "testing")]
    pub(crate) node_factory: Option<Box<MakeNode>>,
}

/// Makes the node at an address.
#[cfg(feature = "testing")]
pub type MakeNode = dyn Fn(&str) -> Arc<dyn Node> + Send + Sync;

impl Connector {
    /// The node at `address`. It is connected in the background.
    pub(crate) fn connect(&self, address: &NodeAddress) -> Result<Arc<dyn Node>> {
        #[cfg(feature = "testing")]
        if let Some(make) = &self.node_factory {
            return Ok(make(&address.to_string()));
        }
        let Environment {
            settings,
            spawner,
            entropy,
            markers,
            ..
        } = &*self.environment;
        if let Target::Memory { name } = &address.target {
            let servers = MEMORY_SERVERS.get_or_try_init(|| Ok(MemoryServers::default()))?;
            let make = || MemoryServer::new(Arc::new(SystemClock));
            let server = Arc::clone(locked(&servers).entry(name.clone()).or_insert_with(make));
            let node = server.connect(address.to_string(), self.id.clone(), self.wake.clone());
            return Ok(Arc::new(node));
        }
        // Here and not on the engine's thread: what is made there while this one forks stays half made in
        // the child.
        init_digests();
        let is_cluster = matches!(address.target, Target::Cluster { .. });
        if is_cluster {
            tag_for_slot(0);
        }
        let redis = RedisSettings {
            connect_timeout: settings.connect_timeout,
            stall_after: settings.stall_timeout(settings.ttl),
            tls: settings.tls.clone(),
            sources: settings.sources.clone(),
            wake_channel: wake_channel(&settings.key_prefix, &self.id.0),
            key_prefix: settings.key_prefix.clone(),
            plain_claims: true,
            restart_guard: markers.clone(),
            shard: None,
            entropy: Arc::clone(entropy),
        };
        let (address, wake) = (address.clone(), self.wake.clone());
        if is_cluster {
            let (node, driver) = ClusterNode::new(address, redis, wake);
            spawner.spawn(Box::pin(driver));
            Ok(Arc::new(node))
        } else {
            let (node, driver) = RedisNode::new(address, redis, wake);
            spawner.spawn(Box::pin(driver));
            Ok(Arc::new(node))
        }
    }
}

/// True where the node at `address` is embedded, and each of several processes has it for itself. Asked before it is
/// made, as only the first client of a process has to say so.
pub(super) fn is_unshared(
    address: &NodeAddress,
    is_beside_servers: bool,
    is_one_of_several: bool,
) -> bool {
    let (is_first, is_forked) = (
        MEMORY_SERVERS.get().is_none(),
        MEMORY_SERVERS.was_initialized(),
    );
    // Beside real servers an embedded node looks like one vote of all processes, and votes in each for itself.
    let is_several = is_beside_servers || is_first && (is_one_of_several || is_forked);
    !is_server(address) && is_several
}

/// True for everything but an embedded node.
pub(super) fn is_server(address: &NodeAddress) -> bool {
    !matches!(address.target, Target::Memory { .. })
}
