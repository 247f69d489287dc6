//! The steps of breaking a lock, for the client that breaks it and for the holder.
//!
//! Breaking replaces the holder's token with a *placeholder* and keeps the key's expiry. The key is neither freed nor
//! shortened, so no other client can acquire the lock before the holder's deadline. The holder's next renewal fails.
//! When the holder then releases its guard, it also deletes the placeholder.
//!
//! A lock that was detached into a ticket has no holder that could notice a break. Its publisher therefore leaves a
//! *ticket note* on the nodes, with which another client can adopt the ticket and release the lock.
//!
//! See "Breaking a lock" in `docs/internals/proofs.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, NodeOutcome, NodeStatus, Result};
use crate::node::{CancelFlag, Mailbox};
use crate::protocol::{Command, Request};
use crate::quorum::adopt::adopt;
use crate::quorum::cleanup::Cleanup;
use crate::quorum::failure::no_quorum_message;
use crate::quorum::holders::{Holder, LockReading, ask_all, failures, read_lock};
use crate::quorum::lease::HeldLock;
use crate::quorum::node_set::{Membership, NodeSet};
use crate::quorum::queued::{clear_expiries, clear_forwarded, mark_displaced};
use crate::quorum::release::start_release;
use crate::quorum::round::Sent;
use crate::types::{
    BreakNotice, InjectedBug, Keys, OwnerToken, RwState, Ticket, Ttl, placeholder_id,
};

/// The maximum total size of the notes of one ticket. A larger ticket has a note only under its first name.
const NOTE_BYTES_MAX: usize = 256 * 1024;

/// Replaces the token of `holder` with a placeholder on every node where it has at most `remaining_max` left.
/// Returns the outcomes of the nodes that failed.
///
/// A node that has the holder's ticket note changes nothing. The caller may have missed that note, and the placeholder
/// would block the lock for the ticket's TTL.
pub async fn swap_owner(
    nodes: &NodeSet,
    holder: &Holder,
    notice: &BreakNotice,
    remaining_max: Duration,
) -> Vec<NodeOutcome> {
    let Some(owner) = holder.owner() else {
        return Vec::new();
    };
    let settings = &nodes.env.settings;
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let remaining = holder.remaining(nodes).unwrap_or_default();
    let command = Command::Break {
        keys: holder.keys.clone(),
        owner: owner.clone(),
        placeholder: notice.placeholder_for(owner),
        remaining_max_ms: millis(remaining_max),
        tombstone_ms: match nodes.env.bugs.has(InjectedBug::BreakByPttlAndSet) {
            // The injected bug also uses this argument as the placeholder's TTL.
            true => millis(remaining).max(1),
            // The holder can restore a key until its lease ends, and one more renewal may still succeed.
            false => millis(2 * remaining.min(remaining_max) + settings.ttl.as_duration()),
        },
    };
    let mut round = ask_all(nodes, command, settings.node_timeout(settings.ttl));
    let (started, mut failed) = (Instant::now(), Vec::new());
    while let Some(response) = round.next().await {
        if let Err(fault) = response.result {
            failed.push(nodes.outcome(
                response.node,
                NodeStatus::Faulted(fault),
                started.elapsed(),
            ));
        }
    }
    failed
}

/// Deletes the keys of `holder` like [`start_delete`], and waits up to one node timeout. Returns the outcomes of the
/// nodes that failed.
pub async fn delete_holder(
    nodes: &Arc<NodeSet>,
    holder: &Holder,
    sent: &[Sent],
) -> Vec<NodeOutcome> {
    let (started, mut failed) = (Instant::now(), BTreeMap::new());
    let replies = async {
        for mut cleanup in start_delete(nodes, holder, sent) {
            let mut deleted = 0;
            while deleted < nodes.quorum()
                && let Some((node, result)) = cleanup.next().await
            {
                match result {
                    Ok(_) => deleted += 1,
                    Err(fault) => {
                        let status = NodeStatus::Faulted(fault);
                        failed.insert(node, nodes.outcome(node, status, started.elapsed()));
                    }
                }
            }
        }
    };
    let settings = &nodes.env.settings;
    drop(timeout(settings.node_timeout(settings.ttl), replies).await);
    failed.into_values().collect()
}

/// Deletes the keys of `holder` from the nodes in `sent`, and notifies the next waiter. This is safe only if the holder
/// has stopped using the lock. The deletions continue if the result is dropped.
fn start_delete(nodes: &Arc<NodeSet>, holder: &Holder, sent: &[Sent]) -> Vec<Cleanup> {
    let mut tokens: Vec<&OwnerToken> = holder.tokens().collect();
    tokens.sort();
    tokens.dedup();
    let release = |token: &OwnerToken| {
        let held = HeldLock {
            keys: holder.keys.clone(),
            token: token.clone(),
            ttl: nodes.env.settings.ttl,
            rw_state: holder.mode.map(RwState::initial),
            fence: None,
            ticket: None,
            sent: sent.to_vec(),
            cancel: CancelFlag::never(),
            position: None,
        };
        start_release(nodes, &held)
    };
    tokens.into_iter().map(release).collect()
}

/// Adopts `ticket` and releases its lock without marking the job as done. If the adoption fails, changes nothing and
/// returns the nodes' outcomes.
pub async fn free_ticket(
    membership: &Membership,
    keys: &Keys,
    ticket: &Ticket,
    options: &LeaseOptions,
) -> Vec<NodeOutcome> {
    let (nodes, _voting) = membership.current_for_vote();
    let token = nodes.env.fresh_token();
    let mut acquired = match adopt(&nodes, keys, ticket, options, token).await {
        Ok(acquired) => acquired,
        Err(failure) => return failure.outcomes,
    };
    let held = &mut acquired.held;
    // The TTL limits how long the release is retried on an unreachable node.
    held.ttl = held.ttl.min(Ttl::FIVE_MINUTES);
    held.leave_job_undone();
    drop(start_release(&nodes, held));
    Vec::new()
}

/// Makes the queued `ticket` expire now. A run-once job can then acquire the lock again even without `relock`. `lock`
/// is one of the ticket's locks. Returns false if the ticket no longer had that lock.
///
/// Only the ticket's own token is deleted, and no work runs under that token. Unlike with [`free_ticket`], the ticket's
/// worker never finds another adopter, which it could take for a reason to drop its job.
pub async fn expire_ticket(nodes: &Arc<NodeSet>, lock: &Keys, ticket: &Ticket) -> Result<bool> {
    let settings = &nodes.env.settings;
    let keys = ticket.keys(&settings.key_prefix)?;
    let read = || read_lock(nodes, lock, settings.node_timeout(settings.ttl));
    let frees_any_owner = nodes.env.bugs.has(InjectedBug::FreeDeletesAnyOwner);
    let holder_in = |reading: &LockReading| {
        let mut holders = reading.holders.iter();
        holders
            .find(|holder| holder.owner() == Some(&ticket.token) || frees_any_owner)
            .cloned()
    };
    let is_majority = |bits: u32| bits.count_ones() as usize >= nodes.quorum();
    let unavailable = |outcomes: Vec<NodeOutcome>| {
        let message = no_quorum_message("free the ticket", nodes.size(), &outcomes);
        Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(failures(outcomes))
    };
    let before = read().await;
    if !is_majority(before.replied) {
        return Err(unavailable(before.outcomes));
    }
    let Some(holder) = holder_in(&before) else {
        return Ok(false);
    };
    // The hints precede the deletion on each connection. A displaced ticket takes any holder for a worker of its job,
    // which is true only for a run-once lock.
    if ticket.is_once() {
        mark_displaced(nodes, &keys, ticket);
    }
    if ticket.excludes_copies() {
        clear_expiries(nodes, &keys);
        clear_forwarded(nodes, &keys);
    }
    let failed = delete_holder(nodes, &Holder { keys, ..holder }, &before.sent).await;
    let mut after = read().await;
    let remaining = holder_in(&after).map_or(0, |holder| holder.nodes());
    if is_majority(after.replied & !remaining) {
        return Ok(true);
    }
    for failure in failed {
        if let Some(outcome) = after
            .outcomes
            .iter_mut()
            .find(|one| one.node == failure.node)
        {
            *outcome = failure;
        }
    }
    Err(unavailable(after.outcomes))
}

/// Stores the note of `ticket` on all nodes. Call this only after the publisher's guard has ended. For a job that is
/// being published, the note also shows that the broker has the job.
///
/// Returns immediately. A node that is still connecting receives the note only if it connects by `connect_by`.
pub fn store_ticket_note(nodes: &NodeSet, keys: &Keys, ticket: &Ticket, connect_by: Instant) {
    let locks = keys.queue_keys();
    let encoded: Arc<str> = ticket.encode().into();
    let count = if encoded.len() * locks.len() > NOTE_BYTES_MAX {
        1
    } else {
        locks.len()
    };
    let mailbox = Mailbox::new();
    for keys in &locks[..count] {
        let request = Arc::<Request>::from(Command::StoreTicketNote {
            keys: keys.clone(),
            owner: ticket.token.clone(),
            ticket: Arc::clone(&encoded),
            ttl: ticket.ttl,
        });
        for node in 0..nodes.size() {
            nodes.submit(node, &request, connect_by, Arc::clone(&mailbox) as _);
        }
    }
    // The publisher does not wait for the replies, but closing its client does.
    let (replies, limit) = (
        count * nodes.size(),
        nodes.env.settings.minority_timeout(ticket.ttl),
    );
    nodes.env.spawn(async move {
        let all = async {
            for _ in 0..replies {
                mailbox.next().await;
            }
        };
        drop(timeout(limit, all).await);
    });
}

/// Returns who broke the lock `held` and why, if a node reports that within `limit`.
pub async fn find_break_notice(
    nodes: &Arc<NodeSet>,
    held: &HeldLock,
    limit: Duration,
) -> Option<BreakNotice> {
    let found = find_placeholders(nodes, held, limit).await;
    if nodes.env.bugs.has(InjectedBug::BreakFreedBeforeRelease) {
        for (holder, sent) in &found {
            start_delete(nodes, holder, sent);
        }
    }
    found.iter().find_map(|(holder, _)| holder.notice())
}

/// Deletes the placeholders that have replaced `held`. Call this only after all guards of the lock were released.
pub async fn release_placeholders(nodes: &Arc<NodeSet>, held: &HeldLock) {
    let limit = nodes.env.settings.node_timeout(held.ttl);
    for (holder, sent) in find_placeholders(nodes, held, limit).await {
        start_delete(nodes, &holder, &sent);
    }
}

/// Returns each key of `held` for which a node has a placeholder, with the nodes that were asked.
async fn find_placeholders(
    nodes: &NodeSet,
    held: &HeldLock,
    limit: Duration,
) -> Vec<(Holder, Vec<Sent>)> {
    let id = placeholder_id(&held.token);
    let locks = held.keys.queue_keys().iter();
    let mut found = Vec::new();
    for reading in join_all(locks.map(|keys| read_lock(nodes, keys, limit))).await {
        for holder in reading.holders {
            if holder.identity == id.as_bytes() && holder.notice().is_some() {
                found.push((holder, reading.sent.clone()));
            }
        }
    }
    found
}
