//! Creates a node for each configured address.
//!
//! A node is either a connection to Redis (a single server, a Sentinel group or a cluster) or an *embedded* node. An
//! embedded node (`memory://name`) stores its locks in this process. All clients of the process that use the same name
//! share it, but other processes do not.
//!
//! [`is_unshared`] detects an embedded node that the user probably expects other processes to share, so that the client
//! can warn about it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;

use crate::config::{NodeAddress, Target};
use crate::error::Result;
use crate::node::{ClusterNode, MarkerConfig, MemoryServer, Node, RedisNode, RedisSettings};
use crate::protocol::{ClientId, init_digests};
use crate::quorum::Environment;
use crate::runtime::{ProcessLocal, SystemClock, locked};
use crate::types::{tag_for_slot, wake_channel};

type MemoryServers = Arc<Mutex<BTreeMap<String, Arc<MemoryServer>>>>;

/// The embedded (`memory://`) servers of this process, by name. A forked child starts with none.
static MEMORY_SERVERS: ProcessLocal<MemoryServers> = ProcessLocal::empty();

/// The factory for the nodes of one client.
pub(crate) struct Connector {
    pub(crate) env: Arc<Environment>,
    pub(crate) id: ClientId,
    /// The channel on which nodes deliver the numbers of notified waiters.
    pub(crate) wake: mpsc::UnboundedSender<u64>,
    /// A test's replacement for connecting to an address.
    #[cfg(feature = "testing")]
    pub(crate) node_factory: Option<Box<MakeNode>>,
}

/// A test's factory that returns the node for an address.
#[cfg(feature = "testing")]
pub type MakeNode = dyn Fn(&str) -> Arc<dyn Node> + Send + Sync;

impl Connector {
    /// Creates the node for `address`. Returns immediately; the node connects in the background.
    pub(crate) fn connect(&self, address: &NodeAddress) -> Result<Arc<dyn Node>> {
        self.connect_as(address, &self.id, self.env.markers.clone())
    }

    /// Creates a second node for `address` that only reads. It receives no notifications, and leaves the restart guard
    /// to the first node.
    pub(crate) fn connect_reader(&self, address: &NodeAddress) -> Result<Arc<dyn Node>> {
        self.connect_as(
            address,
            &ClientId(format!("{}-reader", self.id.0).into()),
            None,
        )
    }

    fn connect_as(
        &self,
        address: &NodeAddress,
        id: &ClientId,
        restart_guard: Option<MarkerConfig>,
    ) -> Result<Arc<dyn Node>> {
        #[cfg(feature = "testing")]
        if let Some(make) = &self.node_factory {
            return Ok(make(&address.to_string()));
        }
        let Environment {
            settings,
            spawner,
            entropy,
            ..
        } = &*self.env;
        if let Target::Memory { name } = &address.target {
            let servers = MEMORY_SERVERS.get_or_try_init(|| Ok(MemoryServers::default()))?;
            let make = || MemoryServer::new(Arc::new(SystemClock));
            let server = Arc::clone(locked(&servers).entry(name.clone()).or_insert_with(make));
            let node = server.connect(address.to_string(), id.clone(), self.wake.clone());
            return Ok(Arc::new(node));
        }
        // Initialize the lazy statics on the caller's thread. If the engine's thread were initializing them while this
        // thread forks, they would stay half-initialized in the child.
        init_digests();
        let is_cluster = matches!(address.target, Target::Cluster { .. });
        if is_cluster {
            tag_for_slot(0);
        }
        let redis = RedisSettings {
            connect_timeout: settings.connect_timeout,
            stall_after: settings.stall_timeout(settings.ttl),
            tls: settings.tls(),
            sources: settings.sources.clone(),
            wake_channel: wake_channel(&settings.key_prefix, &id.0),
            key_prefix: settings.key_prefix.clone(),
            plain_claims: true,
            restart_guard,
            shard: None,
            entropy: Arc::clone(entropy),
            bugs: self.env.bugs.clone(),
            #[cfg(feature = "testing")]
            network: None,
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

/// Returns true if `address` is an embedded node that the user probably expects other processes to share.
///
/// Call this before creating the node. For a worker or a forked child, only the first client of the process should
/// warn, and that is detected by the absence of embedded servers.
pub(super) fn is_unshared(address: &NodeAddress, has_servers: bool, is_pool_worker: bool) -> bool {
    let (is_first, is_forked) = (
        MEMORY_SERVERS.get().is_none(),
        MEMORY_SERVERS.was_initialized(),
    );
    // In a list with real servers, an embedded node looks like one shared vote, but each process has a separate copy.
    let expects_sharing = has_servers || is_first && (is_pool_worker || is_forked);
    !is_server(address) && expects_sharing
}

/// Returns true unless `address` is an embedded node.
pub(super) fn is_server(address: &NodeAddress) -> bool {
    !matches!(address.target, Target::Memory { .. })
}
