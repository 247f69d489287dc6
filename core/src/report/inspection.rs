//! Looking at a resource without changing it.

use std::sync::Arc;
use std::time::Duration;

use crate::error::{Fault, FaultClass, NodeOutcome, NodeStatus};
use crate::node::Node;
use crate::protocol::{Command, LockView, Reply, Request, RwLockHolder, RwLockView};
use crate::quorum::{NodeSet, Round};
use crate::types::{FencingToken, Keys, Mode, OwnerLabel, is_newer_format};

/// Who holds a resource, node by node.
///
/// Closed: programs make it and take it apart, so it gets no further field. What is new comes in a report of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The resource.
    pub resource: String,
    /// What each node shows, in the order of the configuration.
    pub nodes: Vec<NodeView>,
    /// The owner whose key a majority of the nodes shows, as it labelled itself:
    /// `host/pid/language/text`, or `foreign` where another library wrote the key, `newer` where a newer version of
    /// Quorlock did that this one cannot read.
    pub holder: Option<String>,
    /// Votes that make a majority.
    pub quorum: usize,
    /// The slots of a semaphore that a majority of the nodes shows as taken; empty for any other lock.
    pub slots: Vec<HeldSlot>,
}

/// A slot of a semaphore and who holds it.
///
/// Closed: programs make it and take it apart, so it gets no further field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldSlot {
    /// The slot's number.
    pub slot: u32,
    /// The owner, as it labelled itself.
    pub holder: String,
}

/// What one node shows of a resource.
///
/// Closed: programs make it and take it apart, so it gets no further field. What is new comes in a report of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// The node's address.
    pub node: String,
    /// The label of the owner; `foreign` where another library wrote the key, `newer` where a newer version of
    /// Quorlock did, `None` where there is no key.
    pub owner: Option<String>,
    /// How long the key still lives.
    pub remaining: Option<Duration>,
    /// The resource's fencing counter there.
    pub fencing_counter: Option<FencingToken>,
    /// Waiters in the queue there; `None` where the user may not ask.
    pub waiters: Option<u64>,
    /// How long its answers do not count, where it came back without its data: what it shows is no vote.
    pub guarded: Option<Duration>,
    /// Who holds the read/write lock of the name there: the strongest first, readers in the order in
    /// which their time ends.
    pub read_sharers: Vec<SharerView>,
    /// Waiters for the read/write lock; `None` where the user may not ask.
    pub sharers_waiting: Option<u64>,
    /// Why the node did not answer, if it did not.
    pub fault: Option<Fault>,
}

impl NodeView {
    /// How long its answers do not count, where it came back without its data: the better name of the field
    /// `guarded`.
    pub fn not_voting(&self) -> Option<Duration> {
        self.guarded
    }
}

/// One holder of a read/write lock, as one node shows it.
///
/// Closed: programs make it and take it apart, so it gets no further field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharerView {
    /// How it is held.
    pub mode: Mode,
    /// The owner's label.
    pub owner: String,
    /// How long its place still lives.
    pub remaining: Duration,
}

/// Asks every node. Waits one node timeout for the majority, and briefly for the other nodes after that.
pub(crate) async fn inspect(nodes: &Arc<NodeSet>, keys: &Keys) -> Inspection {
    inspect_with_type(nodes, keys).await.0
}

/// Like [`inspect`]. Also returns true if so many nodes have a key of another Redis type that no quorum is left.
pub(super) async fn inspect_with_type(nodes: &Arc<NodeSet>, keys: &Keys) -> (Inspection, bool) {
    let timeout = nodes.env.settings.node_timeout(nodes.env.settings.ttl);
    nodes
        .wait_connected(tokio::time::Instant::now() + nodes.env.settings.connect_timeout)
        .await;
    let grace = nodes.env.settings.minority_timeout(nodes.env.settings.ttl);
    let mut round = Round::new(nodes, timeout).with_grace(grace);
    let command = Arc::<Request>::from(Command::Inspect { keys: keys.clone() });
    for node in 0..nodes.size() {
        round.send(node, &command);
    }
    let mut views: Vec<Option<LockView>> = vec![None; nodes.size()];
    while let Some(answered) = round.next().await {
        views[answered.node] = match answered.result {
            Ok(Reply::Inspected(view)) => Some(view),
            Err(fault) if fault.class == FaultClass::ForeignFormat => Some(LockView {
                other_type: true,
                ..LockView::default()
            }),
            _ => None,
        };
    }
    let not_voting = |node: &Arc<dyn Node>| node.vote_status()?.not_voting_for();
    let not_voting: Vec<Option<Duration>> = nodes.all.iter().map(not_voting).collect();
    let votes = views.iter().zip(&not_voting);
    let votes: Vec<Option<&LockView>> = votes
        .map(|(view, not_voting)| view.as_ref().filter(|_| not_voting.is_none()))
        .collect();
    let values = votes
        .iter()
        .filter_map(|view| view.as_ref()?.value.as_ref());
    let most = values
        .clone()
        .max_by_key(|value| values.clone().filter(|other| other == value).count());
    let count = most.map_or(0, |value| {
        values.clone().filter(|other| *other == value).count()
    });
    let holder = most
        .filter(|_| count >= nodes.quorum())
        .map(|value| label(value));
    let slots = held_slots(keys, &votes, nodes.quorum());
    let other_types = views.iter().flatten().filter(|view| view.other_type);
    let is_other_type = other_types.count() > nodes.size() - nodes.quorum();
    let sharers = read_sharers(nodes, keys, timeout).await.into_iter();
    let seen = views.into_iter().zip(sharers).zip(round.outcomes());
    let seen = seen
        .zip(not_voting)
        .map(|(((view, sharers), outcome), guarded)| NodeView {
            guarded,
            ..node_view(view, sharers, outcome)
        });
    let inspection = Inspection {
        resource: keys.name().to_owned(),
        nodes: seen.collect(),
        holder,
        quorum: nodes.quorum(),
        slots,
    };
    (inspection, is_other_type)
}

/// The slots that so many nodes show in the same hands.
fn held_slots(keys: &Keys, views: &[Option<&LockView>], quorum: usize) -> Vec<HeldSlot> {
    let mut held = Vec::new();
    for slot in 0..keys.total_permits() {
        let shown = views.iter().flatten().flat_map(|view| &view.slots);
        let values = shown
            .filter(|shown| shown.slot == slot)
            .map(|shown| &shown.value);
        let in_hands = |value: &&Vec<u8>| values.clone().filter(|other| other == value).count();
        if let Some(value) = values.clone().find(|value| in_hands(value) >= quorum) {
            let holder = label(value);
            held.push(HeldSlot { slot, holder });
        }
    }
    held
}

/// What the nodes show of the read/write lock of the name, where they can.
async fn read_sharers(
    nodes: &Arc<NodeSet>,
    keys: &Keys,
    timeout: Duration,
) -> Vec<Option<RwLockView>> {
    let grace = nodes.env.settings.minority_timeout(nodes.env.settings.ttl);
    let mut round = Round::new(nodes, timeout).with_grace(grace);
    let command = Arc::<Request>::from(Command::InspectRwLock { keys: keys.clone() });
    for node in 0..nodes.size() {
        round.send(node, &command);
    }
    let mut sharers = vec![None; nodes.size()];
    while let Some(answered) = round.next().await {
        if let Ok(Reply::RwLockHolders(said)) = answered.result {
            sharers[answered.node] = Some(said);
        }
    }
    sharers
}

fn sharer_view(sharer: &RwLockHolder) -> SharerView {
    SharerView {
        mode: sharer.mode,
        // Nobody but Quorlock writes there.
        owner: label_of(&sharer.owner).unwrap_or_else(|| NEWER.to_owned()),
        remaining: Duration::from_millis(sharer.ttl_ms),
    }
}

fn node_view(
    view: Option<LockView>,
    sharers: Option<RwLockView>,
    outcome: NodeOutcome,
) -> NodeView {
    let fault = match outcome.status {
        NodeStatus::Faulted(fault) => Some(fault),
        _ => None,
    };
    let known = view.unwrap_or_default();
    let foreign = known.other_type.then(|| "foreign".to_owned());
    NodeView {
        node: outcome.node,
        owner: known.value.as_deref().map(label).or(foreign),
        remaining: known.ttl_ms.map(Duration::from_millis),
        fencing_counter: known.counter,
        waiters: known.waiters,
        guarded: None,
        sharers_waiting: sharers.as_ref().map(|sharers| sharers.waiters),
        read_sharers: sharers.map_or_else(Vec::new, |sharers| {
            sharers.holders.iter().map(sharer_view).collect()
        }),
        fault,
    }
}

/// What stands for an owner that only a newer version can read.
const NEWER: &str = "newer";

/// The owner's label; nothing of a foreign value is shown, because it is that library's secret.
fn label(value: &[u8]) -> String {
    let unread = match is_newer_format(value) {
        true => NEWER,
        false => "foreign",
    };
    label_of(value).unwrap_or_else(|| unread.to_owned())
}

fn label_of(value: &[u8]) -> Option<String> {
    OwnerLabel::from_lock_value(value).map(|label| label.as_str().to_owned())
}
