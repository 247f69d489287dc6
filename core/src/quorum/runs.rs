//! Reads and changes the run history of a schedule on a majority of the nodes.

use std::sync::Arc;

use crate::error::FaultClass;
use crate::protocol::{Command, HistoryChange, Reply};
use crate::quorum::failure::retry_on_slow_nodes;
use crate::quorum::holders::ask_all;
use crate::quorum::node_set::NodeSet;
use crate::quorum::once::DoneCheckFailure;
use crate::types::{Keys, RunHistory};

/// Applies `change` on all nodes, and returns the merged history. Fails unless a majority responds.
pub async fn exchange_history(
    nodes: &NodeSet,
    keys: &Keys,
    change: &HistoryChange,
) -> Result<RunHistory, DoneCheckFailure> {
    let round = || exchange_once(nodes, keys, change);
    let ttl = nodes.env.settings.ttl;
    retry_on_slow_nodes(nodes, ttl, round, |failure| Some(&failure.outcomes)).await
}

/// Like [`exchange_history`], for a caller that can continue without the history. If the nodes that deny the history
/// and the nodes that replied form a majority, fails without retrying on slow nodes.
pub async fn exchange_optional_history(
    nodes: &NodeSet,
    keys: &Keys,
    change: &HistoryChange,
) -> Result<RunHistory, DoneCheckFailure> {
    let round = || exchange_once(nodes, keys, change);
    retry_on_slow_nodes(nodes, nodes.env.settings.ttl, round, |failure| {
        (!failure.permanent).then_some(&failure.outcomes)
    })
    .await
}

async fn exchange_once(
    nodes: &NodeSet,
    keys: &Keys,
    change: &HistoryChange,
) -> Result<RunHistory, DoneCheckFailure> {
    let settings = &nodes.env.settings;
    let command = command(keys, change.clone());
    let mut round = ask_all(nodes, command, settings.node_timeout(settings.ttl));
    let (mut history, mut replied, mut denied) = (RunHistory::default(), 0, 0);
    while let Some(response) = round.next().await {
        match response.result {
            Ok(Reply::Runs(entries)) => {
                history.merge(entries);
                replied += 1;
            }
            Err(fault)
                if fault.class.is_permanent() || fault.class == FaultClass::ForeignFormat =>
            {
                denied += 1;
            }
            _ => {}
        }
    }
    if replied >= nodes.quorum() {
        return Ok(history);
    }
    Err(DoneCheckFailure {
        // Locks can work with a node that denies the history, so a schedule must not wait for the absent nodes.
        permanent: replied + denied >= nodes.quorum() || denied > nodes.size() - nodes.quorum(),
        outcomes: round.outcomes(),
    })
}

/// Sends `change` to all nodes without waiting for their replies.
pub fn send_history_change(nodes: &NodeSet, keys: &Keys, change: HistoryChange) {
    let request = Arc::new(command(keys, change).into());
    for node in 0..nodes.size() {
        nodes.send_and_forget(node, &request);
    }
}

fn command(keys: &Keys, change: HistoryChange) -> Command {
    Command::Runs {
        keys: keys.clone(),
        change: Box::new(change),
    }
}
