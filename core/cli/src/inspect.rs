//! `quorlock inspect`: who holds a lock, node by node.

use quorlock::{Fault, FencingToken, FullInspection, Inspection, NodeView, SharerView};
use serde::Serialize;

use crate::arguments::Inspect;
use crate::exit;
use crate::failure::Failure;
use crate::output;
use crate::span::{short, whole_ms};
use crate::summary::{all_waiters, sharers, state, summary, voters, waiters};
use crate::table::{row, table};

/// Prints the inspection. Exits with 69 if fewer than a quorum of nodes responded.
pub(crate) async fn run(arguments: Inspect) -> Result<u8, Failure> {
    let client = arguments.nodes.connect(|builder| builder)?;
    let all = client.inspect_all(&arguments.key).await?;
    if arguments.json {
        output::write_json(&View::from(&all), false)?;
    } else {
        output::write(&shown(&all))?;
    }
    Ok(if voters(&all.lock) < all.lock.quorum {
        exit::NO_QUORUM
    } else {
        exit::OK
    })
}

/// The current holder's fencing token.
pub(crate) fn fencing_token(inspection: &Inspection) -> Option<u64> {
    inspection.holder.as_ref()?;
    let counters = inspection
        .nodes
        .iter()
        .filter_map(|node| node.fencing_counter);
    counters.map(FencingToken::get).max()
}

fn shown(all: &FullInspection) -> String {
    let inspection = &all.lock;
    let mut rows = vec![row(["node", "owner", "left", "fencing counter", "waiters"])];
    let dash = || "-".to_owned();
    for node in &inspection.nodes {
        let owner = match (&node.owner, &node.fault) {
            _ if node.not_voting().is_some() => "! does not vote".to_owned(),
            (Some(owner), _) => owner.clone(),
            (None, Some(fault)) => format!("! {fault}"),
            (None, None) => node.sharers.first().map_or_else(dash, |first| {
                let mode = first.mode.name();
                match node.sharers.len() - 1 {
                    0 => format!("{} ({mode})", first.owner),
                    more => format!("{} ({mode}) and {more} more", first.owner),
                }
            }),
        };
        rows.push(vec![
            node.node.clone(),
            owner,
            node.remaining.map_or_else(dash, short),
            node.fencing_counter
                .map_or_else(dash, |counter| counter.get().to_string()),
            node.waiters
                .map_or_else(dash, |waiters| waiters.to_string()),
        ]);
    }
    format!(
        "{}: {}, {} waiting\n\n{}",
        inspection.resource,
        summary(all),
        all_waiters(all),
        table(&rows)
    )
}

/// An inspection as JSON.
#[derive(Serialize)]
pub(crate) struct View<'a> {
    resource: &'a str,
    state: &'static str,
    holder: Option<&'a str>,
    fencing_token: Option<u64>,
    sharers: Vec<Sharer<'a>>,
    waiters: u64,
    quorum: usize,
    nodes: Vec<NodeJson<'a>>,
    slots: Vec<Slot<'a>>,
    semaphore_waiters: u64,
    done_for_ms: Option<u64>,
}

/// A held permit of the semaphore.
#[derive(Serialize)]
struct Slot<'a> {
    slot: u32,
    holder: &'a str,
}

/// A holder of the read/write lock of the name.
#[derive(Serialize)]
struct Sharer<'a> {
    owner: &'a str,
    mode: &'static str,
}

#[derive(Serialize)]
struct NodeJson<'a> {
    node: &'a str,
    owner: Option<&'a str>,
    remaining_ms: Option<u64>,
    fencing_counter: Option<u64>,
    waiters: Option<u64>,
    not_voting_ms: Option<u64>,
    /// The older name of `not_voting_ms`.
    guarded_ms: Option<u64>,
    fault: Option<FaultJson<'a>>,
}

/// A fault as JSON.
#[derive(Serialize)]
pub(crate) struct FaultJson<'a> {
    class: &'static str,
    detail: &'a str,
}

impl<'a> From<&'a SharerView> for Sharer<'a> {
    fn from(sharer: &'a SharerView) -> Sharer<'a> {
        Sharer {
            owner: &sharer.owner,
            mode: sharer.mode.name(),
        }
    }
}

impl<'a> From<&'a FullInspection> for View<'a> {
    fn from(all: &'a FullInspection) -> View<'a> {
        let inspection = &all.lock;
        let slots = all.semaphore.slots.iter().map(|held| Slot {
            slot: held.slot,
            holder: &held.holder,
        });
        View {
            state: state(all),
            slots: slots.collect(),
            semaphore_waiters: waiters(&all.semaphore),
            done_for_ms: all.done_for.map(whole_ms),
            resource: &inspection.resource,
            holder: inspection.holder.as_deref(),
            fencing_token: fencing_token(inspection),
            sharers: sharers(inspection).into_iter().map(Sharer::from).collect(),
            waiters: waiters(inspection),
            quorum: inspection.quorum,
            nodes: inspection.nodes.iter().map(NodeJson::from).collect(),
        }
    }
}

impl<'a> From<&'a NodeView> for NodeJson<'a> {
    fn from(node: &'a NodeView) -> NodeJson<'a> {
        NodeJson {
            node: &node.node,
            owner: node.owner.as_deref(),
            remaining_ms: node.remaining.map(whole_ms),
            fencing_counter: node.fencing_counter.map(FencingToken::get),
            waiters: node.waiters,
            not_voting_ms: node.not_voting().map(whole_ms),
            guarded_ms: node.not_voting().map(whole_ms),
            fault: node.fault.as_ref().map(FaultJson::from),
        }
    }
}

impl<'a> From<&'a Fault> for FaultJson<'a> {
    fn from(fault: &'a Fault) -> FaultJson<'a> {
        FaultJson {
            class: fault.class.name(),
            detail: &fault.detail,
        }
    }
}
