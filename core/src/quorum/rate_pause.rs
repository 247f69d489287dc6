//! Pauses a rate on all nodes, finds the rates with a name, and ends their pauses.
//!
//! A paused node grants no slot, so a pause on a majority prevents every start. A pause on one node can also reject a
//! start, so ending a pause needs every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::error::{Error, ErrorKind, NodeOutcome, NodeStatus, Result};
use crate::protocol::{Command, RateAction, RateReply, RateTerms, Reply, Request};
use crate::quorum::failure::{is_permanent_failure, no_quorum_message};
use crate::quorum::holders::ask_all;
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::Keys;

/// The replies to an action that was sent to every node.
pub struct RateReplies {
    /// One reply for each node that responded.
    pub replies: Vec<RateReply>,
    /// The outcomes of the other nodes.
    failures: Vec<NodeOutcome>,
}

/// The rates with one name that have a recent start or a pause.
pub struct NamedRates {
    /// The rates, ordered by period. Each has the largest limit that any node reports.
    pub rates: Vec<RateTerms>,
    /// The outcomes of the nodes that did not respond.
    failures: Vec<NodeOutcome>,
}

/// Pauses `rate` on every node. Unless a majority confirms, returns the outcomes of the nodes that failed.
pub async fn pause_rate(
    nodes: &NodeSet,
    rate: &RateTerms,
    ms: u64,
) -> Result<(), Vec<NodeOutcome>> {
    let stored = ask_rate(nodes, rate.clone(), RateAction::Pause(ms)).await;
    match stored.replies.len() >= nodes.quorum() {
        true => Ok(()),
        false => Err(stored.failures),
    }
}

/// Returns the rates with the name of `keys`.
pub async fn find_rates(nodes: &NodeSet, keys: &Keys) -> NamedRates {
    let terms = |(per_ms, limit)| RateTerms {
        keys: keys.clone(),
        per_ms,
        limit,
    };
    let listed = ask_rate(nodes, terms((0, 0)), RateAction::ListPeriods).await;
    let mut limits = BTreeMap::<u64, u32>::new();
    for reply in listed.replies {
        let RateReply::Periods(periods) = reply else {
            continue;
        };
        for [per_ms, limit] in periods {
            let largest = limits.entry(per_ms).or_default();
            *largest = u32::try_from(limit).unwrap_or(u32::MAX).max(*largest);
        }
    }
    NamedRates {
        rates: limits.into_iter().map(terms).collect(),
        failures: listed.failures,
    }
}

/// Ends the pauses of `named` on every node. Returns true if there was a pause, and an error if a pause may remain.
pub async fn resume_rates(nodes: &NodeSet, named: NamedRates) -> Result<bool> {
    let resume = async |rate| {
        let settings = &nodes.env.settings;
        let request = Arc::<Request>::from(Command::Rate(rate, Box::new(RateAction::Resume)));
        let mut round = Round::new(nodes, settings.node_timeout(settings.ttl));
        for node in 0..nodes.size() {
            round.send(node, &request);
        }
        collect(round).await
    };
    let results = join_all(named.rates.into_iter().map(resume)).await;
    let had_pause = |reply: &RateReply| matches!(reply, RateReply::Delay(left) if !left.is_zero());
    let mut has_ended = false;
    for RateReplies { replies, failures } in results {
        let was_paused = replies.iter().any(had_pause);
        if was_paused && replies.len() < nodes.size() {
            let message = format!(
                "the rate's pause has ended on only {} of {} nodes, and the other nodes can still reject starts. Any \
                 holders of the lock were broken. Try again when all nodes respond",
                replies.len(),
                nodes.size()
            );
            return Err(Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(failures));
        }
        check_no_pause_is_hidden(nodes, failures)?;
        has_ended |= was_paused;
    }
    check_no_pause_is_hidden(nodes, named.failures)?;
    Ok(has_ended)
}

/// Sends an `action` that grants nothing to every node. Waits for a majority, and then briefly for the other nodes.
pub async fn ask_rate(nodes: &NodeSet, rate: RateTerms, action: RateAction) -> RateReplies {
    let settings = &nodes.env.settings;
    let command = Command::Rate(rate, Box::new(action));
    collect(ask_all(nodes, command, settings.node_timeout(settings.ttl))).await
}

async fn collect(mut round: Round<'_>) -> RateReplies {
    let mut replies = Vec::new();
    while let Some(response) = round.next().await {
        if let Ok(Reply::Rate(reply)) = response.result {
            replies.push(reply);
        }
    }
    let mut failures = round.outcomes();
    failures.retain(|outcome| matches!(outcome.status, NodeStatus::Faulted(_)));
    RateReplies { replies, failures }
}

/// Fails if the nodes that did not respond are enough to store a confirmed pause. Nodes that always reject the script,
/// for example because of their ACL, must not prevent breaking a lock.
fn check_no_pause_is_hidden(nodes: &NodeSet, failures: Vec<NodeOutcome>) -> Result<()> {
    if failures.len() < nodes.quorum() || is_permanent_failure(nodes.size(), &failures) {
        return Ok(());
    }
    let cause = no_quorum_message("check for a paused rate", nodes.size(), &failures);
    let message = format!("{cause}. Any holders of the lock were broken. It is safe to try again");
    Err(Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(failures))
}
