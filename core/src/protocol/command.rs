//! What the engine asks of one node, as data.

use crate::protocol::marker::MarkerUpdate;
use crate::types::{FencingToken, Keys, OwnerToken, RwState, TicketId, Ttl};

/// One request to one node. Nodes run a connection's commands in the order they were submitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Take the lock if its key is free.
    Acquire(Claim),
    /// Join the queue or refresh the position there, and acquire the lock if the caller is first and the lock is free.
    /// The caller keeps its position until it leaves.
    Poll(Claim, QueuePosition),
    /// Leave the queue.
    Leave {
        /// The resource.
        keys: Keys,
        /// Who leaves.
        waiter: WaiterId,
    },
    /// Set the waiting flag.
    SetWaitingFlag {
        /// The resource.
        keys: Keys,
        /// When the flag expires.
        ms: u64,
    },
    /// Tell whether anybody stands in the queue.
    CheckQueue {
        /// The resource.
        keys: Keys,
    },
    /// Tell the first in the queue that a holder has given the lock back.
    NotifyNext {
        /// The resource.
        keys: Keys,
        /// Call even if the lock is taken here. Set when the release did not find its own key, because the key that is
        /// there may be stale. Otherwise it belongs to the next holder, and a called waiter could overtake that one.
        even_if_locked: bool,
    },
    /// Delete the key if it is still the caller's.
    Release(Release),
    /// Renew leases.
    Extend {
        /// Which, at least one; all behind the same prefix.
        leases: Vec<Renewal>,
        /// Set missing keys again, which only leases still valid may ask for, ahead of a hand-over
        /// with this ticket.
        restore_for: Option<TicketId>,
    },
    /// Write a fencing token back where the caller still owns the key.
    RaiseFence {
        /// The resource.
        keys: Keys,
        /// The owner.
        token: OwnerToken,
        /// What the counter must reach.
        to: u64,
        /// True where the key was set without being counted: the counter must also go past what it
        /// is.
        must_increase: bool,
    },
    /// Swap the old owner for the new one, and register the new one as the ticket's worker.
    Adopt {
        /// The new owner's claim.
        claim: Claim,
        /// The owner that handed over.
        from: OwnerToken,
        /// Which hand-over.
        ticket: TicketId,
        /// How long to remember that it was tried.
        retention_ms: u64,
        /// Also take the lock if it is free. Allowed only while the ticket's keys block every majority.
        takes_free: bool,
    },
    /// Swap back an adoption that found no majority.
    Unadopt {
        /// The resource.
        keys: Keys,
        /// The owner that handed over.
        from: OwnerToken,
        /// The adopter that failed.
        to: OwnerToken,
        /// Which hand-over.
        ticket: TicketId,
        /// How long to remember that the adoption was taken back, where it was not found; 0 = not.
        tomb_ms: u64,
    },
    /// The same about a read/write lock, for an owner that takes this stance in it: `Acquire`, `Poll`,
    /// `Leave`, `Release`, `Raise`, `Adopt` or `Unadopt`.
    RwLock(RwState, Box<Command>),
    /// Stand among the waiting writers of a read/write lock, and ask for nothing: no new reader comes in.
    WriteIntent {
        /// The resource.
        keys: Keys,
        /// Who intends to write.
        waiter: WaiterId,
        /// True where it has the lock as upgradeable.
        upgrades: bool,
        /// How long the intent counts; 0 takes it back.
        beat_ms: u64,
    },
    /// Become weaker at once: a writer reads on, or an upgrade that found no majority is taken back.
    Downgrade {
        /// The resource.
        keys: Keys,
        /// The owner.
        token: OwnerToken,
        /// What it is from now on.
        to: RwState,
        /// True where it takes an upgrade back, which was no writer's turn.
        undo: bool,
        /// What is to be done for those who wait.
        wake: Wake,
    },
    /// Show who holds a read/write lock.
    InspectRwLock {
        /// The resource.
        keys: Keys,
    },
    /// Show a resource.
    Inspect {
        /// The resource.
        keys: Keys,
    },
    /// Tell how long it is still remembered that the job of this resource is done.
    CheckDone {
        /// The resource.
        keys: Keys,
        /// If set, the node reports "not done" only if this owner has the lock there, and refuses otherwise.
        owner: Option<OwnerToken>,
    },
    /// Remember that the job of this resource is done, where that is not known.
    MarkDone {
        /// The resource.
        keys: Keys,
        /// For how long.
        ms: u64,
    },
    /// Tell about the server.
    Info,
    /// Tell what of that may have changed on the same connection: role, replicas and settings.
    RefreshInfo,
    /// Tell about the server's memory alone: whether it may evict locks.
    MemoryInfo,
    /// Acquire, renew and release a reserved key like a real lock.
    Trial {
        /// The key; in a cluster each server has its own, with its tag behind it.
        key: std::sync::Arc<str>,
        /// False where it is enough that the server would take a write, and nothing is written.
        writes: bool,
        /// True if the client uses fencing tokens.
        fencing: bool,
    },
    /// Answer, whatever it is: asked where nobody has asked anything for a while.
    Ping {
        /// A key that never exists, which every user may read who may have locks.
        key: std::sync::Arc<str>,
    },
    /// Keep the marker of the node.
    Marker(MarkerUpdate),
}

/// A request to own a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The resource.
    pub keys: Keys,
    /// The owner to be.
    pub token: OwnerToken,
    /// How long the key lives.
    pub ttl: Ttl,
    /// The fencing token this client proposes; `None` means no fencing.
    pub proposal: Option<u64>,
    /// True where waiters in the queue go first.
    pub respects_queue: bool,
    /// Limits `heed_queue` to waiters with a smaller score than this one.
    pub queued_since: Option<u64>,
    /// Whether a grant reports the waiting flag.
    pub checks_flag: bool,
}

/// A waiter's place in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuePosition {
    /// Who waits.
    pub waiter: WaiterId,
    /// How long it counts as alive without polling again.
    pub heartbeat_ms: u64,
    /// The score that was its place before it left the queue; `None` means the end.
    pub score: Option<u64>,
    /// Of several names the one whose queue it is; of a semaphore the slot to look at first; else 0.
    pub index: usize,
}

impl QueuePosition {
    /// Returns the value of [`Release::put_back`] that removes `waiter` from the queue.
    pub fn leaving(waiter: WaiterId) -> Self {
        QueuePosition {
            waiter,
            heartbeat_ms: 0,
            score: None,
            index: 0,
        }
    }

    /// Returns true if the waiter leaves the queue.
    pub fn is_leaving(&self) -> bool {
        self.heartbeat_ms == 0
    }
}

/// One waiter: its client's wake-up channel and a number within the client.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WaiterId {
    /// The client, as it names its channel.
    pub client: ClientId,
    /// The number.
    pub number: u64,
}

/// The name of one client in queues and channels: random, not a secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientId(pub std::sync::Arc<str>);

/// Giving a lock back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The resource.
    pub keys: Keys,
    /// The owner.
    pub token: OwnerToken,
    /// The lease's fencing token, which every node's counter is lifted to.
    pub fence: Option<FencingToken>,
    /// How long to remember this release where the key was not found; 0 = not.
    pub tombstone_ms: u64,
    /// The ticket whose work is done.
    pub spent: Option<SpentTicket>,
    /// What is to be done for those who wait.
    pub wake: Wake,
    /// The position of a waiter that found no majority and continues to wait, or [`Place::leaving`] for a holder that
    /// is still in the queue.
    pub requeue: Option<QueuePosition>,
}

/// What a release does for those who wait, where the queue is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wake {
    /// Nothing: the queue is elsewhere.
    Skip,
    /// Tells the first waiter where the lock is free here: a claim is undone.
    IfFree,
    /// Tells the first waiter, whoever has the lock here: a holder gives it back, who may have won without this node,
    /// and a key that is there may have been left behind.
    Always,
    /// Tells the caller whether somebody waits, which is cheaper with plain commands where nobody does;
    /// in a script the same as `Next`.
    CheckQueue,
    /// Of a read/write lock: a writer is done, whether this node knew of it or not. Tells the readers
    /// that it kept out.
    ReadersTurn,
}

impl Wake {
    /// True where the first waiter is to be told, the lock being free here or not.
    pub fn should_notify(self, is_free: bool) -> bool {
        match self {
            Wake::Skip => false,
            Wake::IfFree | Wake::ReadersTurn => is_free,
            Wake::Always | Wake::CheckQueue => true,
        }
    }
}

/// A ticket whose work is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpentTicket {
    /// Which.
    pub ticket: TicketId,
    /// Who handed over with it; a try that was taken back may have left its key.
    pub from: OwnerToken,
    /// How long to remember that.
    pub retention_ms: u64,
}

impl SpentTicket {
    /// The mark of a job that runs once, done by this owner.
    pub fn once(owner: OwnerToken, retention_ms: u64) -> Self {
        SpentTicket {
            ticket: TicketId::once(),
            from: owner,
            retention_ms,
        }
    }
}

/// One lease to renew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    /// The resource.
    pub keys: Keys,
    /// The owner.
    pub token: OwnerToken,
    /// How long the key lives from now.
    pub ttl: Ttl,
    /// True where plain commands do not do: the key may be another's.
    pub needs_script: bool,
    /// The position of this renewal among the renewals of its lease, starting at 1.
    pub sequence: u64,
    /// True if the key gets exactly `ttl`, even if that shortens its expiry. The server then stores `sequence` and
    /// ignores earlier renewals. Once a lease has sent an exact renewal, all its later renewals must be exact.
    pub is_exact: bool,
    /// The lease's fencing token, where a node may not have it.
    pub fence: Option<FencingToken>,
    /// How its owner stands in a read/write lock; `None` for every other lock. All leases of one command
    /// are of one kind.
    pub rw_state: Option<RwState>,
    /// The worker lock of the lease's ticket. It is renewed by a separate command.
    pub worker_lock: Option<Keys>,
}

/// What may be asked of every command.
struct Properties<'a> {
    /// One resource, or several held as one.
    keys: Option<&'a Keys>,
    /// The longest time that a key may live which it sets or renews.
    ttl_max: Option<Ttl>,
    leaves_state: bool,
    votes: bool,
}

impl Command {
    fn properties(&self) -> Properties<'_> {
        let of = |keys| Properties {
            keys,
            ttl_max: None,
            leaves_state: false,
            votes: false,
        };
        match self {
            Command::RwLock(_, inner) => inner.properties(),
            Command::Acquire(claim) | Command::Poll(claim, _) | Command::Adopt { claim, .. } => {
                Properties {
                    keys: Some(&claim.keys),
                    ttl_max: Some(claim.ttl),
                    leaves_state: true,
                    votes: true,
                }
            }
            Command::Extend { leases, .. } => Properties {
                keys: None,
                ttl_max: leases.iter().map(|lease| lease.ttl).max(),
                leaves_state: true,
                votes: true,
            },
            Command::MarkDone { keys, .. } => Properties {
                leaves_state: true,
                votes: true,
                ..of(Some(keys))
            },
            Command::RaiseFence { keys, .. } | Command::CheckDone { keys, .. } => Properties {
                votes: true,
                ..of(Some(keys))
            },
            Command::WriteIntent { keys, beat_ms, .. } => Properties {
                leaves_state: *beat_ms > 0,
                ..of(Some(keys))
            },
            Command::SetWaitingFlag { keys, .. } => Properties {
                leaves_state: true,
                ..of(Some(keys))
            },
            Command::Release(release) => of(Some(&release.keys)),
            Command::Leave { keys, .. }
            | Command::NotifyNext { keys, .. }
            | Command::CheckQueue { keys }
            | Command::Unadopt { keys, .. }
            | Command::Downgrade { keys, .. }
            | Command::InspectRwLock { keys }
            | Command::Inspect { keys } => of(Some(keys)),
            Command::Info
            | Command::RefreshInfo
            | Command::MemoryInfo
            | Command::Trial { .. }
            | Command::Ping { .. }
            | Command::Marker(_) => of(None),
        }
    }

    /// What it is about, where that is one resource or several held as one.
    pub fn keys(&self) -> Option<&Keys> {
        self.properties().keys
    }

    /// True where running it late, after its clean-up, would leave something behind. Such a
    /// command is not sent to a node that hangs, and not sent again once it is void.
    pub fn leaves_state(&self) -> bool {
        self.properties().leaves_state
    }

    /// True where the answer is counted by a majority: a node that lost data gives none that counts.
    pub fn votes(&self) -> bool {
        self.properties().votes
    }

    /// The longest time that a key may live which this command sets or renews.
    pub fn ttl_max(&self) -> Option<Ttl> {
        self.properties().ttl_max
    }

    /// The command itself, whether it is about a read/write lock or any other.
    pub fn inner(&self) -> &Command {
        match self {
            Command::RwLock(_, inner) => inner,
            command => command,
        }
    }

    /// The same as [`Command::bare`], for changing the command.
    pub fn inner_mut(&mut self) -> &mut Command {
        match self {
            Command::RwLock(_, inner) => inner,
            command => command,
        }
    }

    /// True where it is about a read/write lock.
    pub fn is_rwlock(&self) -> bool {
        match self {
            Command::RwLock(..)
            | Command::WriteIntent { .. }
            | Command::Downgrade { .. }
            | Command::InspectRwLock { .. } => true,
            Command::Extend { leases, .. } => leases.iter().any(|lease| lease.rw_state.is_some()),
            _ => false,
        }
    }

    /// True where it says that the work of a ticket, or of a job that runs once, is done.
    pub fn marks_done(&self) -> bool {
        let spent = match self.inner() {
            Command::Release(release) => release.spent.as_ref(),
            _ => None,
        };
        spent.is_some_and(|spent| spent.retention_ms > 0)
    }

    /// The same command for a node that keeps the queue or not, and whose fencing counter was raised
    /// already or not.
    pub fn for_node(&self, is_home: bool, raised: bool) -> Command {
        let mut command = self.clone();
        match command.inner_mut() {
            Command::Downgrade { wake, .. } if !is_home => *wake = Wake::Skip,
            Command::Release(release) => {
                if !is_home {
                    if !release.keys.has_multiple_queues() {
                        release.wake = Wake::Skip;
                    }
                    release.requeue = None;
                }
                release.fence = release.fence.filter(|_| !raised);
            }
            _ => {}
        }
        command
    }

    /// True where it is the same for a node that keeps the queue and for one that does not.
    pub fn is_same_for_all_nodes(&self) -> bool {
        match self {
            Command::Release(release) => {
                release.keys.has_multiple_queues() && release.requeue.is_none()
            }
            _ => false,
        }
    }

    /// The same clean-up where an earlier command may still arrive behind it: it remembers itself
    /// for `ms`, and puts no waiter back, who stands there again by itself. Other commands stay as they are.
    pub fn with_tombstone(&self, ms: u64) -> Command {
        let mut command = self.clone();
        match command.inner_mut() {
            Command::Release(release) => {
                release.tombstone_ms = ms;
                release.requeue.take_if(|place| !place.is_leaving());
            }
            Command::Unadopt { tomb_ms, .. } => *tomb_ms = ms,
            _ => {}
        }
        command
    }
}
