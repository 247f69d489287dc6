//! Going on to another list of nodes while locks are held and waited for.
//!
//! Lists that are in use at one time differ by one node, so any two majorities share a node. For that a client goes one
//! step at a time, and says that it is done once nothing of it counts on the list before.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::config::NodeAddress;
use crate::engine::Engine;
use crate::engine::renaming::{ListChange, resolve_identities};
use crate::error::{Error, ErrorKind, NodeStatus, Result};
use crate::node::{ConnectionState, Node};
use crate::quorum::NodeSet;
use crate::types::InjectedBug;

impl Engine {
    /// Goes on to the `wanted` list, within `wait`; `keep` is told once it is in use. Ends once every lock of this client
    /// stands on it.
    pub(crate) async fn change_nodes(
        &self,
        wanted: Vec<NodeAddress>,
        wait: Duration,
        keep: impl FnOnce(&[NodeAddress]),
    ) -> Result<()> {
        let limit = Instant::now() + wait;
        tokio::select! {
            biased;
            done = self.change_nodes_until(limit, wanted, keep) => done,
            closed = self.calls.closed() => Err(closed),
        }
    }

    async fn change_nodes_until(
        &self,
        limit: Instant,
        wanted: Vec<NodeAddress>,
        keep: impl FnOnce(&[NodeAddress]),
    ) -> Result<()> {
        let Ok(_turn) = timeout_at(limit, self.change_lock.lock()).await else {
            return Err(Error::new(
                ErrorKind::Timeout,
                "another call is still changing the list",
            ));
        };
        let step = self.validate_change(&wanted)?;
        if step.changes {
            let next = self
                .prepare_list(&self.membership.current(), &step, limit)
                .await?;
            keep(&next.addresses);
            self.membership.switch_to(next);
        }
        let Some(before) = self.membership.before() else {
            return Ok(());
        };
        if timeout_at(limit, self.wait_for_migration(&before))
            .await
            .is_err()
        {
            let message = "the new list is in use, but not every lock of this client stands on it yet. Wait for that with \
                           another call with the same list, before any process changes it again";
            return Err(Error::new(ErrorKind::Timeout, message));
        }
        self.membership.clear_previous();
        self.close_removed_nodes(before);
        Ok(())
    }

    /// Validates the change to the `wanted` list without I/O. Returns an error if this client cannot make it now.
    pub(crate) fn validate_change(&self, wanted: &[NodeAddress]) -> Result<ListChange> {
        let newest = Arc::clone(&self.membership.newest().borrow());
        let most = match self.env.bugs.has(InjectedBug::NodesChangedTogether) {
            true => usize::MAX,
            false => 1,
        };
        let mut step = ListChange::new(&newest, wanted, most)?;
        if step.changes
            && (!self.membership.is_current(&newest) || self.membership.before().is_some())
        {
            let message = "another change is under way: not every lock of this client stands on the list before this one yet";
            return Err(Error::config("nodes", message));
        }
        // What `auto` means was decided when the nodes were first connected.
        let size = step.wanted.len();
        if self.env.markers.is_none() && self.env.settings.restart_guard.is_on(size) {
            let message = "is auto, which is off with the nodes that this client began with and on with these: say on or \
                           off, and make a new client once";
            step.require_rename(Error::config("restart_guard", message))?;
        }
        Ok(step)
    }

    /// The next list, once its nodes can serve; those that it has in common with the present one are the same. Until then
    /// everything goes on with the present one, and where it takes too long nothing has changed.
    async fn prepare_list(
        &self,
        present: &Arc<NodeSet>,
        step: &ListChange,
        limit: Instant,
    ) -> Result<Arc<NodeSet>> {
        let mut joining = PendingList {
            engine: self,
            current: present,
            added: Vec::new(),
            is_ready: false,
        };
        let mut all: Vec<Arc<dyn Node>> = Vec::with_capacity(step.wanted.len());
        for (address, place) in step.wanted.iter().zip(&step.indices) {
            let node = match place {
                Some(place) => Arc::clone(&present.all[*place]),
                None => self.connector.connect(address)?,
            };
            joining
                .added
                .extend(place.is_none().then(|| Arc::clone(&node)));
            all.push(node);
        }
        let added_to = |list: &NodeSet| -> Vec<usize> {
            let added = joining.added.iter();
            added.filter_map(|node| list.index_of(&**node)).collect()
        };
        let added_vote = || joining.added.iter().all(|node| node.votes());
        if let Some(added) = step.added_server() {
            // The new address can be compared with the others only after it is connected.
            let listed = Arc::new(present.successor(all.clone(), step.wanted.clone()));
            if step.unless_renamed.is_some() {
                let has_tried =
                    || *all[added].connection_state().borrow() != ConnectionState::Connecting;
                let _ = timeout_at(limit, listed.wait_until(has_tried)).await;
            } else {
                self.membership.monitor(Arc::clone(&listed));
                if timeout_at(limit, listed.wait_until(added_vote))
                    .await
                    .is_err()
                {
                    return Err(not_ready_error(&listed, &[added]));
                }
            }
        }
        let next = Arc::new(resolve_identities(present, step, all, limit).await?);
        let added = added_to(&next);
        self.membership.monitor(Arc::clone(&next));
        for node in &added {
            self.report_node_warnings(&next, *node);
        }
        let can_serve = || next.can_vote() && added_vote();
        if timeout_at(limit, next.wait_until(can_serve)).await.is_err() {
            return Err(not_ready_error(&next, &added));
        }
        joining.is_ready = true;
        Ok(next)
    }

    /// Ends once nothing stands on the list `before` any more.
    async fn wait_for_migration(&self, before: &NodeSet) {
        let planted = &self.env.bugs;
        let leases = || self.context.leases.all();
        for lease in leases() {
            lease.schedule_migration();
        }
        before.voting.wait_until(|| before.voting.is_idle()).await;
        if planted.has(InjectedBug::ChangedBeforeMigration) {
            return;
        }
        // Also those that were being won, on another thread even between the change and the look above.
        for lease in leases() {
            lease.schedule_migration();
        }
        for lease in leases() {
            lease.migrated().await;
        }
    }

    /// Ends the connections to nodes that are on the list no more, once they have heard what was still to be said.
    fn close_removed_nodes(&self, before: Arc<NodeSet>) {
        let present = self.membership.current();
        let is_left = |node: &usize| present.index_of(&*before.all[*node]).is_none();
        let left: Vec<usize> = (0..before.size()).filter(is_left).collect();
        if left.is_empty() {
            return;
        }
        self.env.spawner.spawn(Box::pin(async move {
            let is_clean = || before.unclean().iter().all(|node| !left.contains(node));
            let cleaning = before.env.tasks.wait_until(is_clean);
            // What is left there after that ends with its ttl, and is in nobody's way.
            let _ = timeout(before.env.settings.connect_timeout, cleaning).await;
            for node in &left {
                before.all[*node].close();
            }
        }));
    }
}

/// The next list while its nodes are being connected. Dropped before they have joined, it comes to nothing.
struct PendingList<'a> {
    engine: &'a Engine,
    current: &'a Arc<NodeSet>,
    added: Vec<Arc<dyn Node>>,
    is_ready: bool,
}

impl Drop for PendingList<'_> {
    fn drop(&mut self) {
        if self.is_ready {
            return;
        }
        self.engine.membership.monitor(Arc::clone(self.current));
        for node in &self.added {
            node.close();
        }
    }
}

/// The next list cannot be used yet, and the present one stays.
fn not_ready_error(next: &NodeSet, added: &[usize]) -> Error {
    let outcome = |node: usize| {
        let status = next
            .voting_fault(node)
            .map_or(NodeStatus::NotAsked, NodeStatus::Faulted);
        next.outcome(node, status, Duration::ZERO)
    };
    let waits_for = added.iter().find(|node| !next.all[**node].votes());
    let message = match waits_for {
        Some(node) => format!(
            "{} does not vote yet, so the list is as it was; call again, or with a longer wait",
            next.all[*node].address()
        ),
        None => format!(
            "fewer than {} of the {} nodes of the new list can vote, so the list is as it was",
            next.quorum(),
            next.size()
        ),
    };
    Error::new(ErrorKind::QuorumUnavailable, message)
        .with_outcomes((0..next.size()).map(outcome).collect())
}
