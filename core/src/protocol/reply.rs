//! What one node answers, as data.

use crate::protocol::marker::Marker;
use crate::protocol::redirect::Redirect;
use crate::types::{FencingToken, Mode};

/// A node's answer to a [`crate::protocol::Command`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The key is the caller's.
    Granted(Grant),
    /// The key is not the caller's.
    Refused(Refusal),
    /// What became of each lease, in the order asked.
    Extended(Vec<RenewStatus>),
    /// What a release or a roll-back found.
    Released(ReleaseStatus),
    /// The same, and somebody waits here and was not called.
    ReleasedWithWaiters(ReleaseStatus),
    /// The counter after a write-back; `None` where the key is not the caller's.
    Raised(Option<FencingToken>),
    /// Whether the waiter was in the queue.
    Left(bool),
    /// Whether anybody stands in the queue.
    HasWaiters(bool),
    /// A resource on this node.
    Inspected(LockView),
    /// For how many milliseconds more it is remembered that the job is done; `None` where it is not.
    DoneFor(Option<u64>),
    /// The mark of a completed job, or the waiting flag, is stored.
    Stored,
    /// The server takes what a lock needs.
    Ok,
    /// Who holds a read/write lock on this node.
    RwLockHolders(RwLockView),
    /// The server.
    Info(Box<ServerInfo>),
    /// The node's marker.
    Marker(Box<Marker>),
    /// Another server of the cluster has the keys.
    Redirected(Redirect),
}

/// A key won.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// What the node's fencing counter says of it.
    pub fence: FenceStatus,
    /// True where the key was already the caller's: an earlier reply was lost, or two entries of
    /// the node list are one server.
    pub already_owned: bool,
    /// The place the waiter had, if it came from the queue.
    pub score: Option<u64>,
    /// The slots that a semaphore's home picked.
    pub slots: Vec<u32>,
    /// True if the claim checked the waiting flag and found it set.
    pub waiting_flag: bool,
}

/// What a fencing counter says of a key won.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceStatus {
    /// It was not asked, or cannot count.
    Unused,
    /// It went up to exactly this while the key was the caller's.
    Raised(FencingToken),
    /// It was at the proposal or past it already: the key is not counted yet.
    ProposalTooLow,
}

/// A key not won.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Why.
    pub kind: RefusalKind,
    /// How long the holder's key still lives, if known.
    pub ttl_ms: Option<u64>,
    /// Waiters before this one in the queue, and 1 for any number ahead of a newcomer; 1 where a ticket was refused that somebody had adopted.
    pub waiters_ahead: Option<u64>,
    /// This waiter's score, to keep its place by.
    pub score: Option<u64>,
    /// The owner's token, where an adopter needs to know whether one other adopter has a majority.
    pub owner: Option<Vec<u8>>,
    /// Which of several names it is that was not won, where that was told.
    pub key_index: Option<usize>,
}

impl Refusal {
    /// Returns true if waiters are ahead of the caller on this node, whether the lock is free there or not.
    pub fn has_waiters_ahead(&self) -> bool {
        self.kind == RefusalKind::Queued || self.waiters_ahead > Some(0)
    }

    /// A refusal with nothing known but the reason.
    pub fn new(why: RefusalKind) -> Self {
        Refusal {
            kind: why,
            ttl_ms: None,
            waiters_ahead: None,
            score: None,
            owner: None,
            key_index: None,
        }
    }
}

/// Why a key was not won.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RefusalKind {
    /// Another Quorlock owner holds it.
    Held,
    /// What stands there was written by a newer version of Quorlock, and only that can read it.
    Newer,
    /// A foreign library holds it.
    Foreign,
    /// It is free, but others wait for it.
    Queued,
    /// This attempt's own release came first.
    Tombstoned,
    /// There is no key to adopt.
    Missing,
    /// The ticket's work is done.
    Spent,
}

/// What became of one lease in an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewStatus {
    /// Its key lives on.
    Renewed,
    /// Its key lives on, and its fencing counter could not be raised.
    FenceNotRaised,
    /// Its key lives on, for longer than it was to: the server's clock may have been set back.
    ExpiresLater,
    /// Its key lives on, on a node that the restart guard keeps from voting. This counts only if the node also confirmed
    /// the current deadline: see [`crate::quorum::Backing`].
    RenewedWhileGuarded,
    /// There is no key.
    Missing,
    /// Another owns it.
    OtherOwner,
    /// It was missing and was set again.
    Restored,
    /// There is no answer that counts: for example, its server in a cluster did not reply, or a later renewal ran first.
    Unconfirmed,
}

impl RenewStatus {
    /// What becomes of a lease with two keys: the word that counts less.
    pub fn worst(self, other: RenewStatus) -> RenewStatus {
        let weight = |word| match word {
            RenewStatus::Renewed => 0,
            RenewStatus::FenceNotRaised => 1,
            RenewStatus::ExpiresLater => 2,
            RenewStatus::RenewedWhileGuarded | RenewStatus::Restored => 3,
            RenewStatus::Unconfirmed => 4,
            RenewStatus::Missing => 5,
            RenewStatus::OtherOwner => 6,
        };
        if weight(other) > weight(self) {
            other
        } else {
            self
        }
    }
}

/// What a release found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseStatus {
    /// The caller's key, now deleted (or swapped back).
    Done,
    /// No key.
    Missing,
    /// Another owner's key, left alone.
    OtherOwner,
}

/// A resource on one node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LockView {
    /// The key's value, if it is a string; a secret.
    pub value: Option<Vec<u8>>,
    /// True where the key holds another type.
    pub other_type: bool,
    /// How long the key still lives; `None` for ever or no key.
    pub ttl_ms: Option<u64>,
    /// The resource's fencing counter.
    pub counter: Option<FencingToken>,
    /// Waiters in the queue here; `None` where the user may not ask.
    pub waiters: Option<u64>,
    /// The slots of a semaphore that are taken.
    pub slots: Vec<SlotView>,
}

/// A slot of a semaphore that is taken on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotView {
    /// Its number.
    pub slot: u32,
    /// Its key's value; a secret.
    pub value: Vec<u8>,
    /// How long the key still lives; `None` for ever.
    pub ttl_ms: Option<u64>,
}

/// A read/write lock on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RwLockView {
    /// Who holds it: the strongest first, readers in the order in which their time ends.
    pub holders: Vec<RwLockHolder>,
    /// Waiters in its queues here.
    pub waiters: u64,
}

/// One holder of a read/write lock on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RwLockHolder {
    /// How it holds it.
    pub mode: Mode,
    /// Its token; a secret.
    pub owner: Vec<u8>,
    /// How long its place still lives.
    pub ttl_ms: u64,
}

/// What a server says of itself; each part only where it may be asked.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerInfo {
    /// `redis` or `valkey`, `memory` for the embedded node.
    pub server: Option<String>,
    /// Its version.
    pub version: Option<String>,
    /// `standalone`, `cluster` or `sentinel`.
    pub mode: Option<String>,
    /// `master` or `slave`.
    pub role: Option<String>,
    /// The id of this run of the server, by which a server listed twice shows.
    pub run_id: Option<String>,
    /// Whether an append-only file is on.
    pub append_only: Option<bool>,
    /// `maxmemory-policy`.
    pub eviction: Option<String>,
    /// `maxmemory` in bytes, 0 for none.
    pub memory_max: Option<u64>,
    /// Connected replicas.
    pub replicas: Option<u64>,
}
