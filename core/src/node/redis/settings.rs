//! The configuration of a Redis node: plain data that every other file in `node::redis` may read.
//!
//! [`RedisSettings`] comes from the client's options and is the same for all nodes. [`NodeConfig`] adds one node's
//! address. Each shard of a cluster gets a copy of the cluster's settings, with [`ShardSettings`] filled in.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;

use crate::config::{NodeAddress, SecretSources, Target, TlsSettings};
use crate::node::MarkerConfig;
use crate::types::{Entropy, InjectedBugs};

/// The connection settings that all Redis nodes of a client share.
#[derive(Clone)]
pub struct RedisSettings {
    /// The time limit for each phase of connecting: DNS and TCP, TLS, and the login with the handshake.
    pub connect_timeout: Duration,
    /// How long a command may go unanswered before the connection counts as stalled. A stalled connection rejects new
    /// commands that would create state on the server.
    pub stall_after: Duration,
    /// The trusted CAs and the client certificate.
    pub tls: TlsSettings,
    /// The files and the callback that supply rotating credentials and certificates.
    pub sources: SecretSources,
    /// The client's private Pub/Sub channel, on which servers notify its waiters.
    pub wake_channel: String,
    /// The prefix of all keys that this client uses.
    pub key_prefix: String,
    /// Whether locks may be acquired with plain commands. If false, scripts are used, as for ACL users who lack the
    /// permissions for plain commands.
    pub plain_claims: bool,
    /// The restart guard, which keeps a node from voting after it has lost data. With `None`, the node always votes.
    pub restart_guard: Option<MarkerConfig>,
    /// Set if the server is one shard of a cluster.
    pub shard: Option<ShardSettings>,
    /// The source of randomness for reconnect jitter and marker ids.
    pub entropy: Arc<dyn Entropy>,
    /// The rule that the simulation breaks on purpose, if any.
    pub bugs: InjectedBugs,
    /// Replaces DNS, TCP and TLS in the simulation.
    #[cfg(feature = "testing")]
    pub network: Option<Arc<dyn simulated::SimulatedNetwork>>,
}

/// The interface through which the simulation supplies connections.
#[cfg(feature = "testing")]
pub(super) mod simulated {
    use std::io;
    use std::net::SocketAddr;

    use futures_util::future::BoxFuture;
    use tokio::io::{AsyncRead, AsyncWrite};

    use crate::config::Endpoint;

    /// Opens in-memory connections instead of TCP connections.
    pub trait SimulatedNetwork: Send + Sync {
        /// Connects to `to`. Dropping the future cancels the attempt.
        fn connect(
            &self,
            to: &Endpoint,
        ) -> BoxFuture<'static, io::Result<Box<dyn SimulatedStream>>>;
    }

    /// The client's end of an in-memory connection.
    pub trait SimulatedStream: AsyncRead + AsyncWrite + Send + Unpin {
        /// Returns the address of this end.
        fn local_addr(&self) -> SocketAddr;
    }
}

/// The additional settings of a server that is one shard of a cluster.
#[derive(Clone)]
pub struct ShardSettings {
    /// A number that, used as a hash tag, maps to one of this shard's slots. Per-server keys such as the restart marker
    /// carry this tag. It changes when slots move.
    pub(super) tag: Arc<AtomicU32>,
    /// The host names in the cluster's URL. A shard that is announced by IP address may present a certificate for one
    /// of these names.
    pub(super) hosts: Arc<[String]>,
    /// True if the server's address comes from the cluster and is not in the URL.
    pub(super) is_announced: bool,
}

impl RedisSettings {
    /// Returns the current hash tag for per-server keys, or `None` if the server is not a cluster shard.
    pub(super) fn tag(&self) -> Option<u32> {
        let shard = self.shard.as_ref();
        shard.map(|shard| shard.tag.load(Ordering::Relaxed))
    }
}

/// Appends the hash tag to a per-server key, so that the key maps to one of the shard's own slots.
pub(super) fn tagged_key(key: &str, tag: Option<u32>) -> String {
    match tag {
        Some(tag) => format!("{key}:{{{tag}}}"),
        None => key.to_owned(),
    }
}

/// The pipelining limit of a connection.
#[derive(Debug, Clone, Copy)]
pub struct RedisPipeline {
    /// The maximum number of commands that are sent but not yet answered.
    pub commands_max: usize,
}

impl Default for RedisPipeline {
    fn default() -> Self {
        RedisPipeline { commands_max: 8192 }
    }
}

/// The immutable configuration of one node, shared by all of its connections.
pub(super) struct NodeConfig {
    pub(super) address: NodeAddress,
    /// The address without credentials, for errors and logs.
    pub(super) display_address: String,
    pub(super) settings: RedisSettings,
    pub(super) pipeline: RedisPipeline,
    /// Receives the number of each waiter that a server notifies.
    pub(super) wake: mpsc::UnboundedSender<u64>,
}

impl NodeConfig {
    pub(super) fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
        pipeline: RedisPipeline,
    ) -> Self {
        NodeConfig {
            display_address: address.to_string(),
            address,
            settings,
            pipeline,
            wake,
        }
    }

    /// Returns a key under the client's prefix that never exists. Probes use it to test commands without side effects.
    pub(super) fn probe_key(&self) -> String {
        let key = format!("{}quorlock:probe", self.settings.key_prefix);
        tagged_key(&key, self.settings.tag())
    }
}

/// How the shards of a cluster are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterKind {
    /// Each shard has its own address, which `CLUSTER SLOTS` returns.
    Announced,
    /// All shards are reached through the node's address, for example through a proxy.
    SingleEndpoint,
}

impl ClusterKind {
    /// Returns how to reach the shards of a cluster that was found at `target`.
    pub(super) fn of_cluster(target: &Target) -> Self {
        match target {
            Target::Tcp { .. } => ClusterKind::Announced,
            // Behind a Unix socket or a sentinel, the announced addresses may not be reachable.
            _ => ClusterKind::SingleEndpoint,
        }
    }
}
