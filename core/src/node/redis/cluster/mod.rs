//! Presents a Redis Cluster as one node with one vote.
//!
//! All keys of a lock are in one hash slot, so each lock is on one shard. Each shard is a separate `RedisNode` with its
//! own queue, connection and check for data loss (the *restart guard*). [`ClusterNode`] routes commands by slot, splits
//! commands that span slots, and broadcasts commands that concern the whole server. Its *driver* (background task)
//! keeps the slot map current.
//!
//! `slot_map` fetches the map, `shards` routes commands and follows redirects, and `merge` combines the results.
//!
//! This file also creates each [`RedisNode`]. A `redis://` URL may point to a single server, a cluster member, or a
//! proxy in front of several shards. Only the handshake can distinguish them, so every node starts with a single-server
//! [`Driver`]. If that driver finds a cluster, it returns, and the node forwards all commands to a cluster node from
//! then on. The switch is permanent.
//!
//! The constructors are here, and not next to the type, because a cluster's shards are `RedisNode`s too.

mod merge;
mod shards;
mod slot_map;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::config::NodeAddress;
use crate::error::{Fault, FaultClass};
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::cluster::merge::{
    FanIn, combine_states, marker_id, merge_info, merge_markers, merge_renewals, merge_trials,
    merge_values, op_for_shard,
};
use crate::node::redis::cluster::shards::{DriverEvent, Shards, Task, TaskOutput};
use crate::node::redis::dialer::Dialer;
use crate::node::redis::driver::{Driver, RedisNode};
use crate::node::redis::faults::closed;
use crate::node::redis::settings::{ClusterKind, NodeConfig, RedisPipeline, RedisSettings};
use crate::node::{ConnectionState, Node, Responder, Submission};
use crate::protocol::{Command, Renewal};
use crate::types::Keys;

/// A node that consists of all shards of a cluster.
pub struct ClusterNode {
    display_address: String,
    shards: Arc<Shards>,
    state: watch::Receiver<ConnectionState>,
}

impl ClusterNode {
    /// Creates a node for a `redis+cluster://` address, and the future that drives all its connections. See
    /// [`crate::node::RedisNode::new`] for the future and `wake`.
    pub fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
    ) -> (ClusterNode, impl Future<Output = ()> + Send + 'static) {
        let (state, _) = watch::channel(ConnectionState::Connecting);
        ClusterNode::discovered(address, ClusterKind::Announced, settings, wake, state)
    }

    /// Creates a node for a cluster that was detected on connect. It publishes its connection state to `state_tx`.
    pub(super) fn discovered(
        address: NodeAddress,
        kind: ClusterKind,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
        state_tx: watch::Sender<ConnectionState>,
    ) -> (ClusterNode, impl Future<Output = ()> + Send + 'static) {
        let shown = address.to_string();
        let (events, inbox) = mpsc::unbounded_channel();
        let state = state_tx.subscribe();
        let dialer = Dialer::new(NodeConfig::new(
            address,
            settings,
            wake,
            RedisPipeline::default(),
        ));
        let shards = Arc::new(Shards::new(dialer, kind, events));
        let driver = drive(Arc::clone(&shards), inbox, state_tx);
        let node = ClusterNode {
            display_address: shown,
            shards,
            state,
        };
        (node, driver)
    }

    /// Sends a command to every shard and merges the replies.
    fn broadcast(&self, submission: Submission) {
        let servers = self.shards.in_use();
        if servers.is_empty() {
            return submission.responder.respond(Err(self.shards.no_route()));
        }
        let merge: fn(_) -> _ = match &**submission.command {
            Command::Marker(_) => merge_markers,
            Command::Trial { .. } => merge_trials,
            _ => merge_info,
        };
        let parts = FanIn::new(servers.len(), submission.responder, Box::new(merge));
        for (part, server) in servers.into_iter().enumerate() {
            let command = match &**submission.command {
                Command::Marker(mark) => {
                    let mut mark = mark.clone();
                    mark.op = op_for_shard(&mark.op, &marker_id(server.vote_status().as_ref()));
                    Command::Marker(mark).into()
                }
                _ => Arc::clone(&submission.command),
            };
            server.submit(Submission {
                command,
                connect_by: submission.connect_by,
                cancelled: submission.cancelled.clone(),
                responder: Responder::new(part, Arc::clone(&parts) as _),
            });
        }
    }

    /// Splits a renewal into one command for each slot, and merges the replies.
    fn extend(&self, submission: Submission, by_slot: BTreeMap<Option<u16>, Vec<usize>>) {
        let Command::Extend {
            leases,
            restore_for: fill_in,
        } = &**submission.command
        else {
            return;
        };
        let count = leases.len();
        let (slots, indexes): (Vec<_>, Vec<_>) = by_slot.into_iter().unzip();
        let commands: Vec<Command> = indexes
            .iter()
            .map(|indexes| Command::Extend {
                leases: indexes.iter().map(|&index| leases[index].clone()).collect(),
                restore_for: fill_in.clone(),
            })
            .collect();
        let merge = Box::new(move |results| merge_renewals(count, &indexes, results));
        let parts = FanIn::new(slots.len(), submission.responder, merge);
        for (part, (slot, command)) in slots.into_iter().zip(commands).enumerate() {
            let submission = Submission {
                command: command.into(),
                connect_by: submission.connect_by,
                cancelled: submission.cancelled.clone(),
                responder: Responder::new(part, Arc::clone(&parts) as _),
            };
            self.send(submission, slot);
        }
    }

    /// Splits a read into one command for each key, because the keys of a migrating slot can be on two shards.
    fn read_many(&self, submission: Submission, keys: &[(Keys, String)]) {
        let parts = FanIn::new(keys.len(), submission.responder, Box::new(merge_values));
        for (part, key) in keys.iter().enumerate() {
            let submission = Submission {
                command: Command::ReadMany(vec![key.clone()]).into(),
                connect_by: submission.connect_by,
                cancelled: submission.cancelled.clone(),
                responder: Responder::new(part, Arc::clone(&parts) as _),
            };
            self.send(submission, key.0.cluster_slot());
        }
    }

    fn send(&self, submission: Submission, slot: Option<u16>) {
        match slot {
            Some(slot) => self.shards.send(submission, slot),
            None => submission.responder.respond(Err(cross_slot())),
        }
    }
}

impl Node for ClusterNode {
    fn address(&self) -> &str {
        &self.display_address
    }

    fn submit(&self, submission: Submission) {
        if self.shards.is_closed() {
            submission.responder.respond(Err(closed()));
            return;
        }
        match &**Arc::clone(&submission.command) {
            Command::ReadMany(keys) => self.read_many(submission, keys),
            Command::Info
            | Command::RefreshInfo
            | Command::SafetyInfo
            | Command::Trial { .. }
            | Command::Marker(_) => self.broadcast(submission),
            Command::Extend { leases, .. } => {
                let by_slot = by_slot(leases);
                match by_slot.first_key_value() {
                    Some((&slot, _)) if by_slot.len() == 1 => self.send(submission, slot),
                    _ => self.extend(submission, by_slot),
                }
            }
            command => {
                let slot = command.keys().and_then(|keys| keys.cluster_slot());
                self.send(submission, slot);
            }
        }
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.state.clone()
    }

    /// Reads the shards directly, because the published state lags behind a reconnect.
    fn epoch(&self) -> Option<u64> {
        self.shards.epoch()
    }

    fn shards(&self) -> Vec<Arc<dyn Node>> {
        self.shards
            .in_use()
            .into_iter()
            .map(|shard| shard as _)
            .collect()
    }

    fn shard_of(&self, keys: &Keys) -> Option<Arc<dyn Node>> {
        Some(self.shards.owner(keys.cluster_slot()?)?)
    }

    fn close(&self) {
        self.shards.close();
    }
}

impl Drop for ClusterNode {
    fn drop(&mut self) {
        self.shards.close();
    }
}

/// Groups the indexes of `leases` by slot. `None` collects the leases whose keys are not in a single slot.
fn by_slot(leases: &[Renewal]) -> BTreeMap<Option<u16>, Vec<usize>> {
    let mut by_slot = BTreeMap::<_, Vec<usize>>::new();
    for (index, lease) in leases.iter().enumerate() {
        by_slot
            .entry(lease.keys.cluster_slot())
            .or_default()
            .push(index);
    }
    by_slot
}

/// Returns the fault for a lock whose keys are in different slots.
fn cross_slot() -> Fault {
    Fault::refused(
        FaultClass::Topology,
        "CROSSSLOT: the lock's keys are in different cluster slots. Put the same {tag} in each of the lock's names. \
         A name without a hash tag must not contain the character }",
    )
}

/// Runs the shards' drivers, refreshes the slot map and publishes the combined connection state. Returns when the node
/// is closed and all shard drivers have stopped.
async fn drive(
    shards: Arc<Shards>,
    mut inbox: mpsc::UnboundedReceiver<DriverEvent>,
    state: watch::Sender<ConnectionState>,
) {
    let mut tasks: FuturesUnordered<Task> = FuturesUnordered::new();
    let mut backoff = Backoff::new(Arc::clone(&shards.dialer.config.settings.entropy));
    let (mut servers, mut is_querying, mut was_up) = (0_usize, false, false);
    let mut query_at = Some(Instant::now());
    let (mut query_error, mut turn) = (None, 0);
    while servers > 0 || !shards.is_closed() {
        let (mut is_moved, due) = (false, query_at.filter(|_| !is_querying));
        tokio::select! {
            biased;
            Some(done) = tasks.next(), if !tasks.is_empty() => match done {
                TaskOutput::ServerClosed => servers -= 1,
                TaskOutput::Slots(slots) => {
                    is_querying = false;
                    query_error = slots.map(|slots| shards.update_slots(slots)).err();
                    query_error.iter().for_each(|fault| shards.record_failure(fault));
                }
            },
            Some(events) = inbox.recv() => match events {
                DriverEvent::NewServer(task) => {
                    servers += 1;
                    tasks.push(task);
                }
                DriverEvent::Moved => is_moved = true,
                DriverEvent::StateChanged | DriverEvent::Closed => {}
            },
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                (query_at, is_querying) = (None, true);
                let (shards, this_turn) = (Arc::clone(&shards), turn);
                turn += 1;
                tasks.push(Box::pin(async move { TaskOutput::Slots(shards.query_slots(this_turn).await) }));
            }
        }
        let states = shards.states();
        let combined = match &query_error {
            Some(fault) if states.is_empty() => ConnectionState::Down(fault.clone()),
            _ => combine_states(&states, shards.epoch().unwrap_or(0), was_up),
        };
        was_up |= matches!(combined, ConnectionState::Up { .. });
        // If a shard is down, a replica may have taken over its slots. Keep refreshing the map, with backoff.
        // Do the same while a shard is guarded. It gets no new locks, so no redirect would show that its slots changed.
        let may_be_outdated = |state: &ConnectionState| match state {
            ConnectionState::Connecting => false,
            ConnectionState::Up { vote_status, .. } => {
                !vote_status.votes() && !vote_status.is_unsettled()
            }
            ConnectionState::Down(_) => true,
        };
        let is_healthy = query_error.is_none() && !states.iter().any(may_be_outdated);
        if query_at.is_none() && (is_moved || !is_healthy && !is_querying) {
            let (Pause::Short(pause) | Pause::Long(pause)) = backoff.next();
            query_at = Some(Instant::now() + pause);
        } else if is_healthy && query_at.is_none() && !is_querying {
            backoff.reset();
        }
        state.send_if_modified(|published| {
            let has_changed = *published != combined;
            *published = combined;
            has_changed
        });
    }
    state.send_replace(ConnectionState::Down(closed()));
}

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
        (node, drive_with_discovery(driver))
    }
}

/// Drives a node as a single server, and then as a cluster if the driver finds one.
async fn drive_with_discovery(mut driver: Driver) {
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
