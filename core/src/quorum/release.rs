//! Giving a lock back, and undoing what failed.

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

/// What became of a release.
///
/// Closed: programs match it without `_`, so it gets no further variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Released {
    /// It was given back: a majority deleted the key, or the next caller of the same client has the
    /// lock, and no node was asked (`local_handover`).
    Released,
    /// The lease was already gone on a majority; there was nothing to give back. Also where a lock of a job
    /// that is done once, or one that came by a ticket, was given up before: its work does not count as done.
    AlreadyExpired,
    /// Other guards of the lock are left, which was re-entered: it is held until the last is released.
    StillHeld,
    /// Too few nodes answered to tell. The engine goes on releasing on the nodes named here until
    /// they answer or the ttl has passed.
    Unknown(Vec<NodeOutcome>),
}

impl Released {
    words! {
        /// The result in one stable lower-case word, as logs and metrics show it.
        &self;
        Released::Released => "released",
        Released::AlreadyExpired => "already_expired",
        Released::StillHeld => "still_held",
        Released::Unknown(_) => "unknown",
    }
}

/// Starts giving `held` back on every node; what is not waited for goes on by itself.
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
    // A publisher's key may live as long as its job was to wait in the queue, and the mark of a job that is done
    // longer still. A node that was away is waited for, though not for hours.
    let matters = match held.ticket {
        Some(_) => held.ttl.max(Ttl::MINUTE),
        None => held.ttl,
    };
    Cleanup::start(nodes, &held.sent, matters, home, command)
}

/// What became of a release that was `started` just now, after one node timeout at most.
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

/// Undoes a claim on every node that may have received it. With `put_back`, the caller keeps that position in the queue
/// of `home`, and no waiter is notified.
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

/// Makes the owner of a place in a read/write lock weaker, on every node that may know it otherwise:
/// at once, or to `undo` an upgrade.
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
