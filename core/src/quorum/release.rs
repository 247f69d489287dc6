//! Releases a held lock, downgrades it, or undoes a failed acquire.
//!
//! Each function here builds a command and passes it to a [`Cleanup`], which delivers it in the background. A node
//! deletes a key only if it still has the caller's owner token, so a late release cannot affect the next holder. The
//! *queue node*, which stores the lock's wait queue, also notifies the next waiter.

use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;
use tokio::time::sleep;

use crate::error::{Fault, NodeOutcome, NodeStatus, words};
use crate::protocol::{Command, QueuePosition, Release, ReleaseStatus, Wake};
use crate::quorum::cleanup::Cleanup;
use crate::quorum::lease::HeldLock;
use crate::quorum::node_set::{NodeSet, PerNode};
use crate::types::{BootTime, InjectedBug, Mode, RwState, Ttl};

/// The result of releasing a lock.
///
/// This enum is exhaustive: no variants will be added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Released {
    /// The lock was released. Either a majority of the nodes deleted the key, or the lock passed directly to the next
    /// caller of the same client (`local_handover`).
    Released,
    /// The lease had already expired on a majority of the nodes, so there was nothing to release.
    ///
    /// Also returned if the lock of a run-once job or an adopted ticket was abandoned earlier. The job then does not
    /// count as done.
    AlreadyExpired,
    /// The lock was re-entered and other guards remain. It is held until the last guard is released.
    StillHeld,
    /// Too few nodes responded to determine the result. The client keeps retrying on the listed nodes in the
    /// background, until they respond or the key has expired.
    Unknown(Vec<NodeOutcome>),
}

impl Released {
    words! {
        /// Returns the stable lowercase name that logs and metrics use, such as `already_expired`.
        &self;
        Released::Released => "released",
        Released::AlreadyExpired => "already_expired",
        Released::StillHeld => "still_held",
        Released::Unknown(_) => "unknown",
    }
}

/// Sends the release of `held` to every node that may have its keys. The release continues in the background if the
/// result is dropped.
pub fn start_release(nodes: &Arc<NodeSet>, held: &HeldLock) -> Cleanup {
    let forgotten = nodes.env.bugs.has(InjectedBug::FenceFromGrantsOnly);
    held.cancel.set();
    let home = nodes.queue_node(&held.keys, |_| false);
    let first_only = nodes.env.bugs.has(InjectedBug::ReleaseFirstOfMulti);
    let wanted = nodes.env.contention.contains(&held.keys.queue_key())
        || held.keys.is_multi() && held.keys.is_semaphore();
    let position = held.position.as_ref();
    let release = Release {
        requeue: position.and_then(|position| position.leave_with_release(nodes, home)),
        keys: held.keys.first_only_if(first_only),
        fence: held.fence.filter(|_| !forgotten),
        spent: held.ticket.clone(),
        wake: match held.rw_state {
            Some(stance) if stance.mode == Mode::Write => Wake::ReadersTurn,
            _ if wanted => Wake::Always,
            _ => Wake::CheckQueue,
        },
        ..held.plain_release()
    };
    let command = held.wrap_command(Command::Release(release));
    // Retry for at least a minute if there is a mark to write. The publisher's key may live as long as the job could
    // wait in its queue, and the mark lives longer still. Retrying for that long could take hours.
    let matters = match held.ticket {
        Some(_) => held.ttl.max(Ttl::MINUTE),
        None => held.ttl,
    };
    Cleanup::start(nodes, &held.sent, matters, home, command)
}

/// Waits at most `timeout` for the result of a release that was sent at `started`.
pub async fn release_outcome(
    nodes: &Arc<NodeSet>,
    held: &HeldLock,
    mut sweep: Cleanup,
    started: BootTime,
    timeout: Duration,
) -> Released {
    let mut late = std::pin::pin!(sleep(timeout));
    let mut words: PerNode<Option<Result<ReleaseStatus, Fault>>> = smallvec![None; nodes.size()];
    loop {
        let (node, word) = tokio::select! {
            biased;
            word = sweep.next() => match word {
                Some(word) => word,
                None => break,
            },
            () = &mut late => break,
        };
        words[node] = Some(word);
        let count = |word: ReleaseStatus| {
            words
                .iter()
                .flatten()
                .filter(|one| **one == Ok(word))
                .count()
        };
        if count(ReleaseStatus::Done) >= nodes.quorum() {
            return Released::Released;
        }
        if count(ReleaseStatus::Missing) + count(ReleaseStatus::OtherOwner)
            > nodes.size() - nodes.quorum()
        {
            return Released::AlreadyExpired;
        }
    }
    let elapsed = nodes.env.clock.now().since(started);
    let kept = held.sent.iter().filter(|sent| sent.was_never_sent(nodes));
    let kept: Vec<usize> = kept.map(|sent| sent.node).collect();
    let open = words.into_iter().enumerate().filter_map(|(node, word)| {
        if word.is_none() && kept.contains(&node) {
            return None;
        }
        let fault = match word {
            Some(Ok(_)) => return None,
            Some(Err(fault)) => fault,
            None => Fault::unresolved(crate::error::FaultClass::Timeout, "no answer in time"),
        };
        Some(nodes.outcome(node, NodeStatus::Faulted(fault), elapsed))
    });
    Released::Unknown(open.collect())
}

/// Undoes an acquire on every node that may have received it. With `put_back`, the caller keeps that position in the
/// queue on `queue_node`, and no waiter is notified.
pub fn undo_claim(
    nodes: &Arc<NodeSet>,
    held: &HeldLock,
    home: Option<usize>,
    put_back: Option<QueuePosition>,
) {
    let release = Release {
        requeue: put_back,
        ..held.plain_release()
    };
    let command = held.wrap_command(Command::Release(release));
    drop(Cleanup::start(nodes, &held.sent, held.ttl, home, command));
}

/// Moves the owner of a read/write lock to the weaker state `to`, without waiting for replies. Set `undo` if this rolls
/// back a failed upgrade.
pub fn downgrade(nodes: &Arc<NodeSet>, held: &HeldLock, to: RwState, undo: bool) {
    let home = nodes.queue_node(&held.keys, |_| false);
    let command = Command::Downgrade {
        keys: held.keys.clone(),
        token: held.token.clone(),
        to,
        undo,
        wake: match held.rw_state {
            Some(stance) if stance.mode == Mode::Write && !undo => Wake::ReadersTurn,
            _ => Wake::IfFree,
        },
    };
    drop(Cleanup::start(nodes, &held.sent, held.ttl, home, command));
}
