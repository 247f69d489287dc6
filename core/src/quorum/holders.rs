//! Reads one lock from all nodes, and groups the stored values by holder. Listing and breaking locks both start here.
//!
//! A holder whose lock is being broken has its own token on some nodes and a *placeholder* on others. Both count as
//! the same [`Holder`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{FaultClass, NodeOutcome, NodeStatus};
use crate::node::Mailbox;
use crate::protocol::{Command, Reply, Request};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::{Round, Sent};
use crate::types::{BreakNotice, Keys, Mode, OwnerToken, Ticket, TicketId, placeholder_id};

/// The maximum number of readers that `shared_inspect.lua` lists.
const LISTED_READERS_MAX: usize = 1000;

/// The state of one mutex, semaphore or read/write lock on all nodes.
pub struct LockReading {
    /// The holders, including those that only a minority of the nodes stores.
    pub holders: Vec<Holder>,
    /// Whether a node may have more readers than it listed.
    pub is_truncated: bool,
    /// The nodes that replied, one bit for each.
    pub replied: u32,
    /// The length of the longest wait queue, and the node that stores it.
    pub queue: (u64, usize),
    /// The outcome on each node.
    pub outcomes: Vec<NodeOutcome>,
    /// The nodes that were asked.
    pub sent: Vec<Sent>,
}

/// One holder of a mutex, a read/write lock or a semaphore permit.
#[derive(Clone)]
pub struct Holder {
    /// The lock. For a semaphore, exactly one slot is chosen.
    pub keys: Keys,
    /// The mode, if this is a read/write lock.
    pub mode: Option<Mode>,
    /// A value that is the same for an owner token and its placeholders. It may be a secret.
    pub identity: Vec<u8>,
    /// What each node stores. There is at least one entry.
    pub entries: Vec<Entry>,
}

/// The value that one node stores for a holder.
#[derive(Clone)]
pub struct Entry {
    /// The index of the node.
    pub node: usize,
    /// The value as a token, or `None` if another library or a newer version wrote it.
    pub token: Option<OwnerToken>,
    /// The remaining TTL, or `None` if the key never expires.
    pub remaining: Option<Duration>,
}

impl Holder {
    /// Returns the holder's own token, unless all its entries are placeholders or unreadable.
    pub fn owner(&self) -> Option<&OwnerToken> {
        self.tokens().find(|token| BreakNotice::of(token).is_none())
    }

    /// Reads the ticket into which the holder has detached its lock, if a node has a note of it.
    pub async fn ticket(&self, nodes: &NodeSet) -> Option<Ticket> {
        read_ticket_note(nodes, &self.keys, self.owner()?).await
    }

    /// Returns who broke the lock and why, if a node has a placeholder.
    pub fn notice(&self) -> Option<BreakNotice> {
        self.tokens().find_map(BreakNotice::of)
    }

    /// Returns the token of each entry that has one.
    pub fn tokens(&self) -> impl Iterator<Item = &OwnerToken> {
        self.entries.iter().filter_map(|entry| entry.token.as_ref())
    }

    /// Returns the nodes that have an entry, one bit for each.
    pub fn nodes(&self) -> u32 {
        self.entries
            .iter()
            .fold(0, |all, entry| all | 1 << entry.node)
    }

    /// Returns the number of nodes that have a placeholder.
    pub fn placeholder_count(&self) -> usize {
        self.tokens().filter_map(BreakNotice::of).count()
    }

    /// Returns the number of the semaphore permit.
    pub fn slot(&self) -> Option<u32> {
        self.keys.slots().first().copied()
    }

    /// Returns true if `other` is the same holder of the same lock or permit.
    pub fn is(&self, other: &Holder) -> bool {
        self.identity == other.identity && self.keys == other.keys
    }

    /// Returns a value that identifies this holder in every reading of the same lock.
    pub fn id(&self) -> (Option<u32>, Vec<u8>) {
        (self.slot(), self.identity.clone())
    }

    /// Returns the time until the entries no longer block a majority of `nodes`, or `None` if they never expire. For a
    /// holder on fewer nodes than that, returns the time until its first entry expires.
    pub fn remaining(&self, nodes: &NodeSet) -> Option<Duration> {
        let entries = self.entries.iter();
        let mut times: Vec<_> = entries
            .map(|entry| entry.remaining.unwrap_or(Duration::MAX))
            .collect();
        times.sort_unstable();
        let time = times.get(times.len().saturating_sub(nodes.blocking_count()))?;
        (*time != Duration::MAX).then_some(*time)
    }
}

/// Reads the lock `keys`, which must not be a multi-resource lock. Waits up to `timeout` for a majority, and then
/// briefly for the other nodes. For a semaphore, reads all slots below its limit.
pub async fn read_lock(nodes: &NodeSet, keys: &Keys, timeout: Duration) -> LockReading {
    let command = match keys.is_rwlock() {
        true => Command::InspectRwLock { keys: keys.clone() },
        false => Command::Inspect { keys: keys.clone() },
    };
    collect_holders(keys, ask_all(nodes, command, timeout)).await
}

/// Combines the replies of a `round` that inspects the lock `keys`.
pub(super) async fn collect_holders(keys: &Keys, mut round: Round<'_>) -> LockReading {
    let (mut holders, mut replied, mut queue) = (BTreeMap::new(), 0, (0, 0));
    let mut is_truncated = false;
    while let Some(response) = round.next().await {
        let node = response.node;
        let mut add = |slot: Option<u32>, mode, value: Vec<u8>, ttl_ms: Option<u64>| {
            let token = std::str::from_utf8(&value).ok().and_then(OwnerToken::parse);
            let identity = match &token {
                Some(token) if BreakNotice::of(token).is_some() => token.id().into(),
                Some(token) => placeholder_id(token).into_bytes(),
                None => value,
            };
            let holder = holders
                .entry((slot, identity.clone()))
                .or_insert_with(|| Holder {
                    keys: slot.map_or_else(|| keys.clone(), |slot| keys.with_slots(&[slot])),
                    mode,
                    identity,
                    entries: Vec::new(),
                });
            let remaining = ttl_ms.map(Duration::from_millis);
            holder.entries.push(Entry {
                node,
                token,
                remaining,
            });
        };
        let waiters = match response.result {
            Ok(Reply::Inspected(view)) => {
                if view.value.is_some() || view.other_type {
                    add(None, None, view.value.unwrap_or_default(), view.ttl_ms);
                }
                for slot in view.slots {
                    add(Some(slot.slot), None, slot.value, slot.ttl_ms);
                }
                view.waiters.unwrap_or(0)
            }
            Ok(Reply::RwLockHolders(view)) => {
                is_truncated |= view.holders.len() >= LISTED_READERS_MAX;
                for holder in view.holders {
                    add(None, Some(holder.mode), holder.owner, Some(holder.ttl_ms));
                }
                view.waiters
            }
            Err(fault) if fault.class == FaultClass::ForeignFormat => {
                add(None, None, Vec::new(), None);
                0
            }
            _ => continue,
        };
        replied |= 1 << node;
        queue = queue.max((waiters, node));
    }
    LockReading {
        holders: holders.into_values().collect(),
        is_truncated,
        replied,
        queue,
        outcomes: round.outcomes(),
        sent: round.sent(),
    }
}

/// Returns how long the first waiter in the queue of `keys` on `node` has waited.
pub async fn read_longest_wait(nodes: &NodeSet, keys: &Keys, node: usize) -> Option<Duration> {
    let settings = &nodes.env.settings;
    let mut round = Round::new(nodes, settings.node_timeout(settings.ttl));
    round.send(node, &Command::LongestWait { keys: keys.clone() }.into());
    match round.next().await?.result {
        Ok(Reply::Waited(waited)) => waited,
        _ => None,
    }
}

/// Returns the ticket into which `owner` has detached the lock `keys`, if a node has a note of it.
pub async fn read_ticket_note(nodes: &NodeSet, keys: &Keys, owner: &OwnerToken) -> Option<Ticket> {
    let command = Command::ReadTicketNote {
        keys: keys.clone(),
        owner: owner.clone(),
    };
    let settings = &nodes.env.settings;
    let timeout = settings.node_timeout(settings.ttl);
    find_ticket_note(owner, ask_all(nodes, command, timeout)).await
}

/// Returns the first ticket of `owner` among the replies of a `round` that reads its note.
pub(super) async fn find_ticket_note(owner: &OwnerToken, mut round: Round<'_>) -> Option<Ticket> {
    while let Some(response) = round.next().await {
        if let Ok(Reply::TicketNote(Some(ticket))) = response.result
            && ticket.token == *owner
        {
            return Some(*ticket);
        }
    }
    None
}

/// Returns true if a node shows that a broker has received the job of `holder`, which has published the lock `keys`.
/// The evidence is the publisher's ticket note, or the mark that a worker leaves when it tries the ticket.
pub async fn has_sent_job(nodes: &NodeSet, keys: &Keys, holder: &Holder) -> bool {
    let Some(owner) = holder.owner() else {
        return false;
    };
    // The note is read first. A worker deletes it only after it has written the mark.
    holder.ticket(nodes).await.is_some()
        || nodes_with_mark(nodes, keys, TicketId::published_by(owner)).await != 0
}

/// Returns true if `holder` is a ticket that a worker has used without seeing the nodes that still store its key.
///
/// This happens while a server is added or removed: a worker with one node cannot delete the key on a publisher's
/// second node. The evidence is the worker's mark on a node that no longer has the key.
pub async fn is_used_ticket(nodes: &NodeSet, keys: &Keys, holder: &Holder) -> bool {
    if holder.entries.len() >= nodes.quorum() {
        return false;
    }
    let Some(ticket) = holder.ticket(nodes).await else {
        return false;
    };
    nodes_with_mark(nodes, keys, ticket.id).await & !holder.nodes() != 0
}

/// Returns the nodes that have `mark`, one bit for each. A ticket has a mark once a worker has tried it.
pub async fn nodes_with_mark(nodes: &NodeSet, keys: &Keys, mark: TicketId) -> u32 {
    let command = Command::CheckDone {
        keys: keys.clone(),
        mark,
        owner: None,
    };
    let settings = &nodes.env.settings;
    let mut round = ask_all(nodes, command, settings.node_timeout(settings.ttl));
    let mut found = 0;
    while let Some(response) = round.next().await {
        if let Ok(Reply::DoneFor(Some(_))) = response.result {
            found |= 1 << response.node;
        }
    }
    found
}

/// Removes the nodes that replied from the `outcomes` of a read. An error would describe them as having granted a lock.
pub fn failures(mut outcomes: Vec<NodeOutcome>) -> Vec<NodeOutcome> {
    outcomes.retain(|outcome| outcome.status != NodeStatus::Granted);
    outcomes
}

/// Sends `command` to every node. The round waits up to `timeout` for a majority, and then briefly for the rest.
pub fn ask_all(nodes: &NodeSet, command: Command, timeout: Duration) -> Round<'_> {
    let settings = &nodes.env.settings;
    let mut round = Round::new(nodes, timeout).with_grace(settings.minority_timeout(settings.ttl));
    let request = Arc::<Request>::from(command);
    for node in 0..nodes.size() {
        round.send(node, &request);
    }
    round
}

/// Sends `command` to every node. The round ends as soon as a majority has replied.
pub(super) fn ask_until_majority(nodes: &NodeSet, command: Command) -> Round<'_> {
    let settings = &nodes.env.settings;
    ask_all(nodes, command, settings.node_timeout(settings.ttl)).with_grace(Duration::ZERO)
}

/// Sends `command` to every node that is connected by `connect_by`, and discards the replies.
pub(super) fn submit_to_all(nodes: &NodeSet, command: Command, connect_by: Instant) {
    let (request, mailbox) = (Arc::<Request>::from(command), Mailbox::new());
    for node in 0..nodes.size() {
        nodes.submit(node, &request, connect_by, Arc::clone(&mailbox) as _);
    }
}
