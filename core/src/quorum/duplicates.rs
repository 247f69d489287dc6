//! Finds the jobs that a publisher can drop without acquiring their locks, because they are queued, running or done.
//!
//! These reads write nothing, and never decide that a job is published. If the evidence is incomplete, the publisher
//! acquires the lock as usual. See "Publishing" in `docs/internals/proofs.md`.

use std::sync::Arc;

use crate::protocol::{Command, Reply, StoredValue};
use crate::quorum::holders::{Holder, ask_all, read_ticket_note};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::Round;
use crate::types::{InjectedBug, Keys, OwnerToken, Ticket, TicketId, Ttl, is_newer_format};

/// The reason why a job is not published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duplicate {
    /// The lock belongs to a queued or running job. Unless the job runs once, any other holder also counts.
    Held,
    /// The run-once job is done.
    Done,
}

/// What the value of a mutex shows about another job for that lock.
enum Evidence {
    /// The job is a duplicate.
    Duplicate,
    /// The job is a duplicate if this owner has a ticket note that [`is_same_work`].
    NeedsNote(OwnerToken),
    /// The value may not be a lock, so it needs a full read.
    Unknown,
}

/// Returns true if `holder`, the value of the mutex `keys` on a majority, is known to make another job a duplicate.
pub async fn is_duplicate_of(nodes: &NodeSet, keys: &Keys, holder: &[u8], is_once: bool) -> bool {
    match evidence(nodes, holder, is_once) {
        Evidence::Duplicate => true,
        Evidence::NeedsNote(owner) => {
            let note = read_ticket_note(nodes, keys, &owner).await;
            note.is_some_and(|ticket| is_same_work(&ticket, is_once))
        }
        Evidence::Unknown => false,
    }
}

/// Returns true if `holder` is the application's data. Another library can hold the lock during a migration, so a
/// random token that expires within a day counts as a lock.
pub fn is_data(nodes: &NodeSet, holder: &Holder) -> bool {
    let is_quorlock = holder.tokens().next().is_some() || is_newer_format(&holder.identity);
    // A node also reports no TTL if its ACL denies `PTTL`. The permissions for a queue include that command.
    let reports_ttls = holder.entries.iter().all(|entry| {
        let capabilities = nodes.server(entry.node, &holder.keys).capabilities();
        capabilities.is_some_and(|known| known.queue)
    });
    let remaining = holder.remaining(nodes);
    let may_expire = !reports_ttls || remaining.is_some_and(|left| left <= Ttl::MAX.as_duration());
    holder.keys.is_mutex() && !is_quorlock && !(may_expire && is_random_token(&holder.identity))
}

/// Returns for each job whether it is known to be a duplicate, or `None` if no majority responds. Takes two round
/// trips, or three if the fastest of several nodes lacks a ticket note.
///
/// Each job is given as its mutex, and whether it runs once.
pub async fn find_duplicates(
    nodes: &Arc<NodeSet>,
    jobs: &[(Keys, bool)],
) -> Option<Vec<Option<Duplicate>>> {
    let mark = TicketId::once();
    let mut names = Vec::with_capacity(2 * jobs.len());
    for (keys, is_once) in jobs {
        names.push((keys.clone(), keys.lock().to_owned()));
        names.extend(is_once.then(|| (keys.clone(), keys.ticket_mark(&mark))));
    }
    let (responders, replies): (Vec<_>, Vec<_>) =
        read(nodes, names, None).await.into_iter().unzip();
    if replies.len() < nodes.quorum() {
        return None;
    }
    let mut found = vec![None; jobs.len()];
    let (mut publishers, mut at) = (Vec::new(), 0);
    for (job, (_, is_once)) in jobs.iter().enumerate() {
        let holder = of_majority(nodes, &replies, at);
        let marks = if *is_once {
            present(&replies, at + 1).count()
        } else {
            0
        };
        at += 1 + usize::from(*is_once);
        // If only some nodes have the mark, the ordinary check must copy it to the others.
        if marks == replies.len() {
            found[job] = Some(Duplicate::Done);
        } else if let Some(holder) = holder {
            match evidence(nodes, holder, *is_once) {
                Evidence::Duplicate => found[job] = Some(Duplicate::Held),
                Evidence::NeedsNote(owner) => publishers.push((job, owner)),
                Evidence::Unknown => {}
            }
        }
    }
    // Notes are large, and one node's note is enough. So the other nodes get only the notes that the fastest one lacks.
    let fastest = responders.first().copied().filter(|_| nodes.size() > 1);
    for only in fastest.map(Some).into_iter().chain([None]) {
        let notes = publishers.iter().map(|(job, publisher)| {
            let keys = &jobs[*job].0;
            (keys.clone(), keys.ticket_note(publisher))
        });
        let replies = read(nodes, notes.collect(), only).await;
        let replies: Vec<_> = replies.into_iter().map(|(_, values)| values).collect();
        for (at, (job, publisher)) in publishers.iter().enumerate() {
            let is_note = |note: &[u8]| {
                Ticket::decode(&String::from_utf8_lossy(note)).is_ok_and(|ticket| {
                    ticket.token == *publisher && is_same_work(&ticket, jobs[*job].1)
                })
            };
            found[*job] = present(&replies, at)
                .any(is_note)
                .then_some(Duplicate::Held);
        }
        publishers.retain(|(job, _)| found[*job].is_none());
    }
    Some(found)
}

fn evidence(nodes: &NodeSet, value: &[u8], is_once: bool) -> Evidence {
    let Some(owner) = std::str::from_utf8(value).ok().and_then(OwnerToken::parse) else {
        return Evidence::Unknown;
    };
    let needs_note = match owner.is_publisher() {
        // A publisher may never send its job.
        true => !nodes.env.bugs.has(InjectedBug::DuplicateWithoutNote),
        // A failed job that is kept queued has the token of an ordinary holder.
        false => {
            is_once && !owner.runs_once_job() && !nodes.env.bugs.has(InjectedBug::MutexIsDuplicate)
        }
    };
    match needs_note {
        true => Evidence::NeedsNote(owner),
        false => Evidence::Duplicate,
    }
}

/// Returns true if the `queued` job makes another job a duplicate. Only a run-once ticket records a run-once job as done.
fn is_same_work(queued: &Ticket, is_once: bool) -> bool {
    queued.is_once() || !is_once
}

/// Returns true if `value` resembles a UUID, or random bytes in hex or Base64, possibly with a prefix or a suffix.
fn is_random_token(value: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_+/=:.".contains(byte);
    let is_random = |part: &[u8]| {
        let has = |is_kind: fn(&u8) -> bool| part.iter().any(is_kind);
        let is_hex = (part.iter()).all(|byte| byte.is_ascii_hexdigit() || *byte == b'-');
        // Random Base64 changes between capital and other characters far more often than words do.
        let is_change = |pair: &&[u8]| pair[0].is_ascii_uppercase() != pair[1].is_ascii_uppercase();
        let is_base64 = part.len() >= 16 && part.windows(2).filter(is_change).count() >= 4;
        let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
        let is_dense = part.len() >= 20 && (is_mixed || part.iter().all(u8::is_ascii_alphanumeric));
        let has_digit = has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic);
        has_digit && (is_hex && part.len() >= 16 || is_dense) || is_base64
    };
    let is_url = value.windows(3).any(|three| three == b"://");
    let mut parts = value.split(|byte| b":.".contains(byte));
    value.len() <= 128 && value.iter().all(is_allowed) && !is_url && parts.any(is_random)
}

/// Reads `names` on all nodes, or on `only` one. Returns each node that has responded with its values, fastest first.
async fn read(
    nodes: &NodeSet,
    names: Vec<(Keys, String)>,
    only: Option<usize>,
) -> Vec<(usize, Vec<StoredValue>)> {
    let mut replies = Vec::new();
    if names.is_empty() {
        return replies;
    }
    let settings = &nodes.env.settings;
    let command = Command::ReadMany(names);
    let mut round = match only {
        None => ask_all(nodes, command, settings.node_timeout(settings.ttl)),
        Some(node) => {
            let mut round = Round::new(nodes, settings.stall_timeout(settings.ttl));
            round.send(node, &command.into());
            round
        }
    };
    while let Some(response) = round.next().await {
        if let Ok(Reply::Values(values)) = response.result {
            replies.push((response.node, values));
        }
    }
    replies
}

/// Returns the values that the nodes have for the key at position `at`.
fn present(replies: &[Vec<StoredValue>], at: usize) -> impl Iterator<Item = &[u8]> {
    replies.iter().filter_map(move |values| match &values[at] {
        StoredValue::Present(value) => Some(&**value),
        StoredValue::Missing | StoredValue::Unreadable => None,
    })
}

/// Returns the value that a majority has for the key at position `at`.
fn of_majority<'a>(
    nodes: &NodeSet,
    replies: &'a [Vec<StoredValue>],
    at: usize,
) -> Option<&'a [u8]> {
    let needed = match nodes.env.bugs.has(InjectedBug::MinorityKeyIsDuplicate) {
        true => 1,
        false => nodes.quorum(),
    };
    present(replies, at)
        .find(|value| present(replies, at).filter(|other| other == value).count() >= needed)
}
