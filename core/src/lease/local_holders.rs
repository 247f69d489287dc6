//! Finds out whether a contended lock is held inside this process, for use in error messages.
//!
//! Without this hint, users search for the holder on other machines. The registry of clients serves no other purpose
//! and has no effect on locking.

use std::sync::{Arc, Mutex, Weak};

use crate::lease::context::LeaseContext;
use crate::runtime::{ProcessLocal, locked};
use crate::types::Keys;

type Clients = Arc<Mutex<Vec<Weak<LeaseContext>>>>;

static CLIENTS: ProcessLocal<Clients> = ProcessLocal::empty();

/// Adds `client` to this process's registry.
pub(crate) fn register_client(client: &Arc<LeaseContext>) {
    // A failure only makes error messages less specific.
    if let Ok(clients) = CLIENTS.get_or_try_init(|| Ok(Clients::default())) {
        let mut clients = locked(&clients);
        clients.retain(|client| client.strong_count() > 0);
        clients.push(Arc::downgrade(client));
    }
}

/// Returns an explanation if a client in this process holds the lock that `client` wants, or else `None`. The lease
/// `own_lease` is ignored, because an upgrade does not conflict with itself.
pub(crate) fn describe_local_holder(
    client: &Arc<LeaseContext>,
    keys: &Keys,
    own_lease: Option<u64>,
) -> Option<&'static str> {
    if holds(client, keys, own_lease) {
        return Some(
            "the lock is held by another call on the same client. If that call is waiting for this one, \
             use guard.reenter() for nested locking, and always acquire multiple locks in the same order",
        );
    }
    let others: Vec<_> = {
        let clients = CLIENTS.get()?;
        let clients = locked(&clients);
        clients.iter().filter_map(Weak::upgrade).collect()
    };
    let conflicts =
        |other: &Arc<LeaseContext>| shares_nodes(client, other) && holds(other, keys, None);
    others
        .iter()
        .any(conflicts)
        .then_some("the lock is held by another client in this process")
}

/// Returns true if `client` holds a lease, other than `except`, on any of `keys`.
fn holds(client: &LeaseContext, keys: &Keys, except: Option<u64>) -> bool {
    let overlaps = |held: &Keys| {
        held.queue_key() == keys.queue_key()
            || held.parts().iter().any(|part| keys.parts().contains(part))
    };
    let leases = client.leases.all();
    leases
        .iter()
        .any(|lease| Some(lease.id) != except && lease.is_held() && overlaps(&lease.held.keys))
}

fn shares_nodes(one: &LeaseContext, other: &LeaseContext) -> bool {
    let others = other.nodes.current();
    let is_node_of_other = |address: &str| others.all.iter().any(|node| node.address() == address);
    let ours = one.nodes.current();
    ours.all.iter().any(|node| is_node_of_other(node.address()))
}
