//! Creates a [`RedisNode`], and switches it to a [`ClusterNode`] if its address turns out to be a cluster.
//!
//! A `redis://` URL may point to a single server, a cluster member, or a proxy in front of several shards. Only the
//! handshake can distinguish them, so every node starts with a single-server [`Driver`]. If that driver finds a
//! cluster, it returns, and the node forwards all commands to a cluster node from then on. The switch is permanent.
//!
//! The constructors are here, and not next to the type, because a cluster's shards are `RedisNode`s too.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::config::NodeAddress;
use crate::node::ConnectionState;
use crate::node::redis::cluster::ClusterNode;
use crate::node::redis::driver::{Driver, RedisNode};
use crate::node::redis::settings::{ClusterKind, NodeConfig, RedisPipeline, RedisSettings};

impl RedisNode {
    /// Creates a node and the future that drives it.
    ///
    /// The node connects when the future is first polled. The future completes after [`crate::node::Node::close`], or
    /// when the node is dropped. When a server notifies a waiter, the waiter's number is sent to `wake`.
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
        let (driver, node) = Driver::with_node(NodeConfig::new(address, settings, wake, pipeline));
        (node, drive(driver))
    }
}

/// Drives a node as a single server, and then as a cluster if the driver finds one.
async fn drive(mut driver: Driver) {
    let Some(kind) = driver.run().await else {
        return;
    };
    let config = Arc::clone(&driver.dialer.config);
    let attempt = Box::pin(connect_cluster(&config, kind, driver.state.clone()));
    let Some((cluster, cluster_driver)) = driver.while_connecting(attempt).await else {
        return;
    };
    driver.send_queue.forward_to(Box::new(cluster));
    // Keep `driver` alive until the end: dropping it closes the send queue and publishes the closed state.
    cluster_driver.await;
}

/// Creates the cluster node and runs its driver until the cluster is up or has failed to connect. Returns the node and
/// its unfinished driver. The cluster publishes its connection state to `state`.
async fn connect_cluster(
    config: &NodeConfig,
    kind: ClusterKind,
    state: watch::Sender<ConnectionState>,
) -> (ClusterNode, Pin<Box<dyn Future<Output = ()> + Send>>) {
    tracing::info!(
        target: "quorlock::node", node = %config.display_address, grouping = ?kind,
        "detected a cluster"
    );
    state.send_replace(ConnectionState::Connecting);
    let mut changes = state.subscribe();
    let (address, settings) = (config.address.clone(), config.settings.clone());
    let (node, driver) =
        ClusterNode::discovered(address, kind, settings, config.wake.clone(), state);
    let mut driver = Box::pin(driver);
    tokio::select! {
        biased;
        () = &mut driver => {}
        _ = changes.wait_for(|state| *state != ConnectionState::Connecting) => {}
    }
    (node, driver)
}
