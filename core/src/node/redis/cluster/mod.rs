//! Presents a Redis Cluster as one node with one vote.
//!
//! All keys of a lock are in one hash slot, so each lock is on one shard. Each shard is a separate [`RedisNode`] with
//! its own queue, connection and restart guard. [`ClusterNode`] routes commands by slot, splits renewals that span
//! slots, and broadcasts commands that concern the whole server. Its driver keeps the slot map current.
//!
//! `slot_map` fetches the map, `shards` routes commands and follows redirects, and `merge` combines the results.

mod driver;
mod gathering;
mod map;
mod routed_command;
mod shards;
mod standing;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::config::NodeAddress;
use crate::error::{Fault, FaultClass};
use crate::node::redis::handshake::ClusterKind;
use crate::node::redis::owner::Dialer;
use crate::node::redis::{RedisPipeline, RedisSettings, closed};
use crate::node::{ConnectionState, Node, Responder, Submission};
use crate::protocol::{Command, Renewal};

use gathering::{FanIn, merge_info, merge_markers, merge_renewals, merge_trials};
use shards::Shards;
use standing::{marker_id, op_for_shard};

/// A node that consists of all shards of a cluster.
pub struct ClusterNode {
    display_address: String,
    shards: Arc<Shards>,
    state: watch::Receiver<ConnectionState>,
}

impl ClusterNode {
    /// Creates a node for a `redis+cluster://` address, and the future that drives all its connections. See
    /// [`RedisNode::new`] for the future and `wake`.
    pub fn new(
        address: NodeAddress,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
    ) -> (ClusterNode, impl Future<Output = ()> + Send + 'static) {
        let (link, _) = watch::channel(ConnectionState::Connecting);
        ClusterNode::discovered(address, ClusterKind::Announced, settings, wake, link)
    }

    /// Creates a node for a cluster that was detected on connect. It publishes its connection state to `state_tx`.
    pub(super) fn discovered(
        address: NodeAddress,
        grouping: ClusterKind,
        settings: RedisSettings,
        wake: mpsc::UnboundedSender<u64>,
        link_tx: watch::Sender<ConnectionState>,
    ) -> (ClusterNode, impl Future<Output = ()> + Send + 'static) {
        let shown = address.to_string();
        let (news, inbox) = mpsc::unbounded_channel();
        let link = link_tx.subscribe();
        let plan = Dialer::new(address, settings, wake, RedisPipeline::default());
        let shards = Arc::new(Shards::new(plan, grouping, news));
        let driver = driver::run(Arc::clone(&shards), inbox, link_tx);
        let node = ClusterNode {
            display_address: shown,
            shards,
            state: link,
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
        let (slots, places): (Vec<_>, Vec<_>) = by_slot.into_iter().unzip();
        let commands: Vec<Command> = places
            .iter()
            .map(|places| Command::Extend {
                leases: places.iter().map(|&place| leases[place].clone()).collect(),
                restore_for: fill_in.clone(),
            })
            .collect();
        let merge = Box::new(move |answers| merge_renewals(count, &places, answers));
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
        match &**submission.command {
            Command::Info
            | Command::RefreshInfo
            | Command::MemoryInfo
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
    for (place, lease) in leases.iter().enumerate() {
        by_slot
            .entry(lease.keys.cluster_slot())
            .or_default()
            .push(place);
    }
    by_slot
}

/// Returns the fault for a lock whose keys are in different slots.
fn cross_slot() -> Fault {
    Fault::refused(
        FaultClass::Topology,
        "CROSSSLOT: in a cluster, several names need a common {tag}, and one name may have no } without a tag",
    )
}
