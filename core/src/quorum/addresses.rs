//! Detects clients that use different addresses for the same server.
//!
//! A lock's queue node is chosen by a hash of the addresses, so such clients wait in different queues and can starve
//! each other. The hash cannot change, because two versions must find the same queues. Waiting clients therefore
//! record their addresses on the servers, and the health check compares them.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Target;
use crate::protocol::{Command, Reply};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::Keys;

/// The minimum time between two records of one client. A server keeps a record for five minutes.
const RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// The time at which a client last recorded its addresses.
#[derive(Default)]
pub struct AddressRecorder(Mutex<Option<Instant>>);

impl AddressRecorder {
    /// Records on each server the address by which this client knows it, unless that was done recently.
    pub fn record(&self, nodes: &NodeSet) {
        let mut recorded_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recorded_at.is_some_and(|time| time.elapsed() < RECORD_INTERVAL) {
            return;
        }
        *recorded_at = Some(Instant::now());
        drop(recorded_at);
        let keys = Keys::addresses(&nodes.env.settings.key_prefix);
        for node in ranked_servers(nodes) {
            let (keys, address) = (keys.clone(), nodes.all[node].address().to_owned());
            nodes.send_and_forget(node, &Command::RecordAddress { keys, address }.into());
        }
    }
}

/// Returns the index of each node for which a waiting client has recorded another address, and one such address.
pub async fn find_other_addresses(nodes: &NodeSet, timeout: Duration) -> Vec<(usize, String)> {
    let keys = Keys::addresses(&nodes.env.settings.key_prefix);
    let read = Command::ReadAddresses { keys }.into();
    let mut round = Round::new(nodes, timeout);
    for node in ranked_servers(nodes) {
        round.send(node, &read);
    }
    let mut found = Vec::new();
    while let Some(response) = round.next().await {
        if let Ok(Reply::Addresses(addresses)) = response.result {
            // A server whose data was copied from another node has that node's address too.
            let is_own = |address: &String| nodes.all.iter().any(|node| node.address() == address);
            // The last address is the most recent one.
            let other = addresses.into_iter().rfind(|address| !is_own(address));
            found.extend(other.map(|other| (response.node, other)));
        }
    }
    found.sort();
    found
}

/// Returns the connected servers whose address affects the choice of queue nodes. A single node is always chosen.
fn ranked_servers(nodes: &NodeSet) -> impl Iterator<Item = usize> {
    (0..nodes.size()).filter(|&node| {
        let is_server = !matches!(nodes.addresses[node].target, Target::Memory { .. });
        let capabilities = nodes.all[node].capabilities();
        nodes.size() > 1 && is_server && capabilities.is_some_and(|allowed| allowed.queue)
    })
}
