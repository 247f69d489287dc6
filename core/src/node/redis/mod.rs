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

/// How a node is reached and watched.
#[derive(Clone)]
pub struct RedisSettings {
    /// The most time for each phase of connecting: to reach the server, TLS, the login.
    pub connect_timeout: Duration,
    /// After so long without a reply to what was sent, nothing that leaves state is sent.
    pub stall_after: Duration,
    /// Whom to trust, and what to show, where the server speaks TLS.
    pub tls: TlsSettings,
    /// Logins and certificates that change.
    pub sources: SecretSources,
    /// The channel that wake-ups of this client's waiters come on.
    pub wake_channel: String,
    /// What every key of this client begins with.
    pub key_prefix: String,
    /// False puts every claim to a script, as users get it whose rights do not suffice for more.
    pub plain_claims: bool,
    /// What keeps this node from voting once it lost data; `None` lets it vote whatever happens.
    pub restart_guard: Option<MarkerConfig>,
    /// What is special about a server that is one of a cluster's.
    pub shard: Option<ShardSettings>,
    /// Where the jitter of reconnects comes from.
    pub entropy: Arc<dyn Entropy>,
}

/// One server of a cluster.
#[derive(Clone)]
pub struct ShardSettings {
    /// The tag of its own keys: a number whose digits are in one of its slots.
    tag: Arc<AtomicU32>,
    /// The hosts that the cluster's URL names. A server may be named by address elsewhere, and its certificate be for
    /// one of these.
    hosts: Arc<[String]>,
    /// True if the server's address comes from the cluster and is not in the URL.
    is_announced: bool,
}

impl RedisSettings {
    /// The tag that this server's own keys have now, if it has any.
    fn tag(&self) -> Option<u32> {
        let shard = self.shard.as_ref();
        shard.map(|shard| shard.tag.load(Ordering::Relaxed))
    }
}

/// The name of one of a server's own keys.
fn tagged_key(key: &str, tag: Option<u32>) -> String {
    match tag {
        Some(tag) => format!("{key}:{{{tag}}}"),
        None => key.to_owned(),
    }
}

/// How much is under way at a time.
#[derive(Debug, Clone, Copy)]
pub struct RedisPipeline {
    /// The most commands sent and not yet answered.
    pub commands_max: usize,
}

impl Default for RedisPipeline {
    fn default() -> Self {
        RedisPipeline { commands_max: 8192 }
    }
}

/// One Redis or Valkey server.
pub struct RedisNode {
    display_address: String,
    send_queue: Arc<SendQueue>,
    state: watch::Receiver<ConnectionState>,
    last_server_id: watch::Receiver<Option<Arc<str>>>,
}

impl RedisNode {
    /// A node and the future that drives it. Nothing happens until the driver is polled; it dials
    /// at once then, and ends after [`Node::close`] or when the node is dropped.
    ///
    /// The numbers of waiters that a server wakes go to `wake`.
    pub fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
    ) -> (RedisNode, impl Future<Output = ()> + Send + 'static) {
        Self::with_pipeline(address, settings, wake, RedisPipeline::default())
    }

    /// The same with another pipeline than the usual one.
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
