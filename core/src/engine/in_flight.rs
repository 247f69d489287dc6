//! Limits the attempts and heartbeats that one client has in flight.
//!
//! Renewals and releases are not limited, so they never wait behind more requests than this limit allows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;

use crate::quorum::NodeSet;
use crate::runtime::locked;
use crate::types::Keys;

/// The maximum number of attempts and heartbeats in flight.
const IN_FLIGHT_MAX: usize = 512;

/// The number of per-shard limits above which unused limits are dropped.
const SHARD_LIMITS_KEPT: usize = 64;

/// The unused part of [`IN_FLIGHT_MAX`].
///
/// If the only node is a cluster, each shard has a separate limit, so that the requests to a hung shard cannot delay the
/// other shards. Several nodes share one limit, because every attempt goes to all nodes and ends with a majority.
pub(crate) struct InFlightLimits {
    shared: Arc<Semaphore>,
    by_shard: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl InFlightLimits {
    pub(super) fn new() -> Self {
        InFlightLimits {
            shared: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            by_shard: Mutex::default(),
        }
    }

    /// Returns the limit that applies to a request for `keys`.
    pub(crate) fn of(&self, nodes: &NodeSet, keys: &Keys) -> Arc<Semaphore> {
        let shard = match &nodes.all[..] {
            [node] => node.shard_of(keys),
            _ => None,
        };
        let Some(shard) = shard else {
            return Arc::clone(&self.shared);
        };
        let mut by_shard = locked(&self.by_shard);
        if let Some(limit) = by_shard.get(shard.address()) {
            return Arc::clone(limit);
        }
        // Shards can be replaced any number of times, so drop the limits that no request is using.
        if by_shard.len() >= SHARD_LIMITS_KEPT {
            by_shard.retain(|_, limit| Arc::strong_count(limit) > 1);
        }
        let limit = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        by_shard.insert(shard.address().to_owned(), Arc::clone(&limit));
        limit
    }
}
