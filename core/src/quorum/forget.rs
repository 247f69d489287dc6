//! Reads and removes the completion mark of a run-once job on every node.
//!
//! A majority is not enough here, because a client that finds the mark on one node copies it to the others. See
//! "Forgetting a job" in `docs/internals/proofs.md`.

use std::sync::Arc;
use std::time::Duration;

use crate::error::{NodeOutcome, NodeStatus};
use crate::node::CancelFlag;
use crate::protocol::{Command, EVICTED_RECORDS, Reply, Request};
use crate::quorum::failure::retry_on_slow_nodes;
use crate::quorum::lease::HeldLock;
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::{InjectedBug, TicketId};

/// Returns true if any node has the completion mark of `held`. Fails with each node's outcome unless all respond.
pub async fn has_mark_anywhere(nodes: &NodeSet, held: &HeldLock) -> Result<bool, Vec<NodeOutcome>> {
    let command = Command::CheckDone {
        keys: held.keys.clone(),
        mark: TicketId::once(),
        owner: None,
    };
    let replies = ask_each(nodes, &Vec::from_iter(0..nodes.size()), command).await?;
    let has_mark = |(_, reply): &(usize, Reply)| *reply != Reply::DoneFor(None);
    Ok(replies.iter().any(has_mark))
}

/// Gives the completion mark of `held` a TTL of `ttl` on all nodes, including the nodes that lack it. A zero `ttl`
/// deletes the mark. Returns false if too few nodes still have the lock. Fails unless all nodes respond.
pub async fn expire_mark(
    nodes: &NodeSet,
    held: &HeldLock,
    ttl: Duration,
) -> Result<bool, Vec<NodeOutcome>> {
    let command = |owner| Command::ExpireMark {
        keys: held.keys.clone(),
        owner,
        ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
    };
    // The owner check keeps a delayed request from removing the mark of a later run.
    let owner = Some(held.token.clone());
    let owner = owner.filter(|_| !nodes.env.bugs.has(InjectedBug::ForgetWithoutLock));
    let replies = ask_each(nodes, &Vec::from_iter(0..nodes.size()), command(owner)).await?;
    let refused = replies.iter().filter(|(_, reply)| *reply != Reply::Stored);
    let without_lock: Vec<usize> = refused.map(|(node, _)| *node).collect();
    if nodes.size() - without_lock.len() < nodes.quorum() {
        return Ok(false);
    }
    // A minority can have a stale key for hours, such as a ticket whose release never arrived.
    ask_each(nodes, &without_lock, command(None)).await?;
    Ok(true)
}

/// Sends `command` to the nodes in `targets`, and returns their replies. Fails unless all of them respond.
async fn ask_each(
    nodes: &NodeSet,
    targets: &[usize],
    command: Command,
) -> Result<Vec<(usize, Reply)>, Vec<NodeOutcome>> {
    let (settings, request) = (&nodes.env.settings, Arc::<Request>::from(command));
    let tolerated = match nodes.env.bugs.has(InjectedBug::ForgetOnMajority) {
        true => nodes.size() - nodes.quorum(),
        false => 0,
    };
    let ask = || async {
        let mut round = Round::new(nodes, settings.node_timeout(settings.ttl));
        let _unsent = CancelOnDrop(round.cancel_flag());
        for node in targets {
            round.send(*node, &request);
        }
        let mut replies = Vec::new();
        while let Some(response) = round.next().await {
            let result = match response.result {
                // The node has no mark. That it may have evicted one does not matter for a removal.
                Err(fault) if fault.detail == EVICTED_RECORDS => Ok(Reply::DoneFor(None)),
                result => result,
            };
            replies.extend(result.map(|reply| (response.node, reply)));
        }
        if replies.len() + tolerated >= targets.len() {
            return Ok(replies);
        }
        // A node that was not asked has confirmed the previous step, and a refusal is a valid response.
        let mut outcomes = round.outcomes();
        for outcome in &mut outcomes {
            if matches!(outcome.status, NodeStatus::NotAsked | NodeStatus::Missing) {
                outcome.status = NodeStatus::Granted;
            }
        }
        Err(outcomes)
    };
    retry_on_slow_nodes(nodes, settings.ttl, ask, |outcomes| Some(outcomes)).await
}

/// Keeps the requests of a round from being sent after the round has ended.
struct CancelOnDrop(CancelFlag);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}
