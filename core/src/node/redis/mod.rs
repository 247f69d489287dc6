//! A Redis or Valkey server as a node.
//!
//! One driver per node keeps it connected, and reads what it says. The driver and whoever submits a command
//! share a send queue, which has the submissions and the connection. The driver is a plain future;
//! whoever makes the node decides where it runs.

mod backoff;
mod batch;
mod cluster;
mod connect_failure;
mod connection;
mod dial;
mod ear;
mod faults;
mod guard;
mod handshake;
mod identity;
mod late_renewals;
mod limited_read;
#[cfg(not(target_family = "wasm"))]
mod machine_cas;
mod owner;
mod pace;
mod peer;
mod pem;
mod pipe;
mod promises;
mod relogin;
#[cfg_attr(target_family = "wasm", path = "hosted/resolver.rs")]
mod resolver;
mod routing;
mod run;
mod scheme;
mod secret_file;
mod send_queue;
mod sentinel;
mod serve;
#[cfg_attr(target_family = "wasm", path = "hosted/tcp.rs")]
mod tcp;
#[cfg_attr(target_family = "wasm", path = "hosted/tls.rs")]
mod tls;
mod tls_failure;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use crate::config::{NodeAddress, SecretSources, TlsSettings};
use crate::error::{Fault, FaultClass};
use crate::node::{ConnectionState, MarkerConfig, Node, Submission};
use crate::protocol::Capabilities;
use crate::types::Entropy;

pub use batch::Batch;
pub use cluster::ClusterNode;
pub use identity::{check_identity, check_urls};
use owner::{Dialer, Driver};
use send_queue::SendQueue;
#[cfg(target_family = "wasm")]
pub use tls_failure::TlsFailure;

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
}

/// The additional settings of a server that is one shard of a cluster.
#[derive(Clone)]
pub struct ShardSettings {
    /// A number that, used as a hash tag, maps to one of this shard's slots. Per-server keys such as the restart marker
    /// carry this tag. It changes when slots move.
    tag: Arc<AtomicU32>,
    /// The host names in the cluster's URL. A shard that is announced by IP address may present a certificate for one
    /// of these names.
    hosts: Arc<[String]>,
    /// True if the server's address comes from the cluster and is not in the URL.
    is_announced: bool,
}

impl RedisSettings {
    /// Returns the current hash tag for per-server keys, or `None` if the server is not a cluster shard.
    fn tag(&self) -> Option<u32> {
        let shard = self.shard.as_ref();
        shard.map(|shard| shard.tag.load(Ordering::Relaxed))
    }
}

/// Appends the hash tag to a per-server key, so that the key maps to one of the shard's own slots.
fn tagged_key(key: &str, tag: Option<u32>) -> String {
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

/// A node at a Redis or Valkey address: a single server, a Sentinel group, or a cluster that is detected on connect.
pub struct RedisNode {
    display_address: String,
    send_queue: Arc<SendQueue>,
    state: watch::Receiver<ConnectionState>,
    last_server_id: watch::Receiver<Option<Arc<str>>>,
}

impl RedisNode {
    /// Creates a node and the future that drives it.
    ///
    /// The node connects when the future is first polled. The future completes after [`Node::close`], or when the node
    /// is dropped. When a server notifies a waiter, the waiter's number is sent to `wake`.
    pub fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
    ) -> (RedisNode, impl Future<Output = ()> + Send + 'static) {
        Self::with_pipeline(address, settings, wake, RedisPipeline::default())
    }

    /// Creates a node like [`RedisNode::new`], with a custom pipelining limit.
    pub fn with_pipeline(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
        pipeline: RedisPipeline,
    ) -> (RedisNode, impl Future<Output = ()> + Send + 'static) {
        let shown = address.to_string();
        let (link_tx, link) = watch::channel(ConnectionState::Connecting);
        let plan = Arc::new(Dialer::new(address, settings, wake, pipeline));
        let send_queue = Arc::new(SendQueue::new(Arc::clone(&plan)));
        let last_run = plan.last_server_id.subscribe();
        let driver = Driver::new(plan, Arc::clone(&send_queue), link_tx).run();
        (
            RedisNode {
                display_address: shown,
                send_queue,
                state: link,
                last_server_id: last_run,
            },
            driver,
        )
    }
}

impl Node for RedisNode {
    fn address(&self) -> &str {
        &self.display_address
    }

    fn submit(&self, submission: Submission) {
        self.send_queue.submit(submission);
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.state.clone()
    }

    fn epoch(&self) -> Option<u64> {
        match self.send_queue.group() {
            Some(group) => group.epoch(),
            None => self.state.borrow().epoch(),
        }
    }

    fn capabilities(&self) -> Option<Capabilities> {
        self.state.borrow().capabilities()
    }

    fn votes(&self) -> bool {
        self.state.borrow().votes()
    }

    fn last_server_id(&self) -> Option<Arc<str>> {
        self.last_server_id.borrow().clone()
    }

    fn close(&self) {
        self.send_queue.close();
    }
}

impl Drop for RedisNode {
    fn drop(&mut self) {
        self.send_queue.close();
    }
}

fn closed() -> Fault {
    Fault::refused(FaultClass::Closed, "the client was closed")
}
