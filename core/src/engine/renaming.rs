//! Recognizes a list change that renames a server, so that the server keeps its locks and has one vote.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::config::{NodeAddress, map_node_change};
use crate::engine::connector::is_server;
use crate::error::{Error, Result};
use crate::node::Node;
use crate::quorum::{Alias, Aliases, Identity, NodeSet, UnverifiedPair, compare_servers};

/// A validated change of the node list.
pub(crate) struct ListChange {
    /// The addresses that get a connection.
    pub(super) wanted: Vec<NodeAddress>,
    /// The index of each wanted address in the present list, or `None` for a new address.
    pub(super) indices: Vec<Option<usize>>,
    /// False if the client already uses this list.
    pub(super) changes: bool,
    /// If set, the change is valid only as a rename. Otherwise it fails with this error.
    pub(super) unless_renamed: Option<Error>,
}

impl ListChange {
    /// Validates the change from `present` to `wanted`, which may differ by `most` nodes. Does no I/O.
    pub(super) fn new(
        present: &NodeSet,
        wanted: &[NodeAddress],
        most: usize,
    ) -> Result<ListChange> {
        let alias = present.aliases.alias.as_ref();
        if let Some(Alias { old, new }) = alias {
            let mut listed = present.addresses.clone();
            listed.push(old.clone());
            let places = map_node_change(&listed, wanted, most)?;
            if wanted.contains(old) && wanted.contains(new) {
                if places.len() != listed.len() {
                    let message = format!(
                        "{old} and {new} are the same server. Remove one of the two addresses before any other change"
                    );
                    return Err(Error::config("nodes", message));
                }
                return Ok(ListChange {
                    wanted: present.addresses.clone(),
                    indices: (0..present.size()).map(Some).collect(),
                    changes: false,
                    unless_renamed: None,
                });
            }
        }
        let (places, unless_renamed) = match map_node_change(&present.addresses, wanted, most) {
            Ok(places) => (places, None),
            Err(error) => match map_node_change(&present.addresses, wanted, 2) {
                Ok(places) if places.len() == present.size() => (places, Some(error)),
                _ => return Err(error),
            },
        };
        let mut step = ListChange {
            wanted: wanted.to_vec(),
            changes: alias.is_some() || places.len() != present.size() || places.contains(&None),
            indices: places,
            unless_renamed: None,
        };
        if let Some(error) = unless_renamed {
            step.require_rename(error)?;
        }
        Ok(step)
    }

    /// Makes the change fail with `error` unless it renames a server.
    pub(super) fn require_rename(&mut self, error: Error) -> Result<()> {
        if self.added_server().is_none() {
            return Err(error);
        }
        self.unless_renamed.get_or_insert(error);
        Ok(())
    }

    /// Returns the index of the new address. An embedded node is identified by its name, so it is never compared.
    pub(super) fn added_server(&self) -> Option<usize> {
        let added = self.indices.iter().position(Option::is_none);
        added.filter(|added| is_server(&self.wanted[*added]))
    }

    /// Returns the index in `present` of the address that is removed.
    fn removed(&self, present: &NodeSet) -> Option<usize> {
        (0..present.size()).find(|place| !self.indices.contains(&Some(*place)))
    }
}

/// Compares the added or removed server with the other nodes, and returns the list to use. `all` has a node for each
/// wanted address.
pub(super) async fn resolve_identities(
    present: &NodeSet,
    step: &ListChange,
    mut all: Vec<Arc<dyn Node>>,
    limit: Instant,
) -> Result<NodeSet> {
    // Leave half of the time for the leases to move to the new list.
    let now = Instant::now();
    let limit = now + limit.saturating_duration_since(now) / 2;
    let (mut wanted, removed) = (step.wanted.clone(), step.removed(present));
    let mut naming = Aliases {
        added: step.added_server(),
        ..Aliases::default()
    };
    if let Some(added) = naming.added {
        let (node, address) = (Arc::clone(&all[added]), &step.wanted[added]);
        let found = compare_with_list(present, &*node, address, limit).await;
        let same = same_server(present, &*node, address, &found, removed)?;
        match (same, &step.unless_renamed) {
            (None, Some(error)) => return Err(not_a_rename(error, address)),
            (None, None) => {
                let unknown = present.all.iter().zip(found);
                let unknown = unknown.filter(|(_, found)| *found == Identity::Unknown);
                let pair = |(old, _)| UnverifiedPair::new(Arc::clone(old), Arc::clone(&node));
                naming.unverified = unknown.map(pair).collect();
            }
            (Some(same), _) => {
                naming.keeps_removed_keys = true;
                if let Some(old) = step.indices.iter().position(|place| *place == Some(same)) {
                    all.remove(old);
                    naming.added = Some(added - usize::from(old < added));
                    naming.alias = Some(Alias {
                        old: wanted.remove(old),
                        new: address.clone(),
                    });
                }
            }
        }
    } else if let Some(removed) = removed {
        let (node, address) = (&*present.all[removed], &present.addresses[removed]);
        let found = compare_with_list(present, node, address, limit).await;
        naming.keeps_removed_keys = found.iter().any(|found| *found != Identity::Distinct);
    }
    for pair in &naming.unverified {
        let verifying = Arc::clone(pair).verify(Arc::clone(&present.env));
        present.env.spawner.spawn(Box::pin(verifying));
    }
    let inherited = present.aliases.unverified_among(&all);
    naming.unverified.extend(inherited);
    let mut next = present.successor(all, wanted);
    next.aliases = naming;
    Ok(next)
}

/// Compares `node` with each node of `list`, concurrently. A node counts as distinct from itself.
async fn compare_with_list(
    list: &NodeSet,
    node: &dyn Node,
    address: &NodeAddress,
    limit: Instant,
) -> Vec<Identity> {
    let own = list.index_of(node);
    let with = |other: usize| async move {
        if own == Some(other) || !is_server(address) || !is_server(&list.addresses[other]) {
            return Identity::Distinct;
        }
        compare_servers(&list.env, &*list.all[other], node, limit).await
    };
    join_all((0..list.size()).map(with)).await
}

/// Returns the index of the entry of `present` that is the same server as the added `node`. If the change also removes
/// an entry, only that entry is considered.
fn same_server(
    present: &NodeSet,
    node: &dyn Node,
    address: &NodeAddress,
    found: &[Identity],
    removed: Option<usize>,
) -> Result<Option<usize>> {
    let run = node.last_server_id();
    let mut same = None;
    for (place, old) in present.addresses.iter().enumerate() {
        // An unreachable node is identified by the run id of its last connection.
        let is_same_run = run.is_some() && run == present.all[place].last_server_id();
        let is_same = match found[place] {
            Identity::Same => true,
            _ if is_same_run && old.db != address.db => {
                let message = format!(
                    "{address} is another database of the same server as {old}. A server has only one vote, and its locks \
                     cannot move to another database"
                );
                return Err(Error::config("nodes", message));
            }
            Identity::Distinct => false,
            Identity::Unknown => is_same_run,
        };
        if is_same && removed.is_none_or(|removed| removed == place) {
            same = same.or(Some(place));
        }
    }
    Ok(same)
}

/// Adds to `error` why the change was not accepted as a rename.
fn not_a_rename(error: &Error, address: &NodeAddress) -> Error {
    let message = format!(
        "{}. ({address} could not be confirmed as a new address of the same server.)",
        error.message()
    );
    Error::config(error.field().unwrap_or("nodes"), message)
}
