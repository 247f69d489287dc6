//! The results of listing and breaking locks.
//!
//! They show an owner's label and never the stored value, because the value is the secret that releases the lock.

use std::time::Duration;

use crate::error::{Fault, words};
use crate::quorum::{Holder, NodeSet};
use crate::report::inspection::owner_label;
use crate::report::schema::{Kind, Value, field_types, report};
use crate::types::Mode;

report! {
    /// The locks that are held or waited for.
    ///
    /// Returned by [`Client::locks`](crate::Client::locks).
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Listing {
        /// The locks, sorted by the number of waiters, then by the longest wait, then by the time held.
        pub locks: Vec<ListedLock>,
        /// The nodes that were scanned, in the configured order.
        pub nodes: Vec<ListedNode>,
        /// The number of locks that the filter on the time held has omitted because that time is unknown.
        pub omitted_without_age: usize,
        /// A different key prefix under which the scan found Quorlock's data. If locks seem to be missing, the
        /// application may use that prefix. `None` if the scan found none.
        pub other_key_prefix: Option<String>,
    }
}

report! {
    /// A node that was scanned for locks.
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct ListedNode {
        /// The node's address, without credentials.
        pub node: String,
        /// The error that prevented a complete scan of this node. `None` if no error occurred.
        pub fault: Option<Fault>,
    }
}

report! {
    /// A lock that is held or waited for.
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct ListedLock {
        /// The name of the lock.
        pub resource: String,
        /// The type of the lock. Elections, run-once jobs and schedules use a `mutex`. Each name of a multi-resource
        /// lock is listed separately, as `multi` if the scan found another of its names.
        pub kind: LockKind,
        /// The holders. A semaphore has one entry for each held permit.
        pub holders: Vec<ListedHolder>,
        /// The number of waiters in the lock's queue. Calls of one client that wait for the same mutex count as one.
        pub waiters: u64,
        /// How long the first waiter has waited. `None` if there is no waiter.
        pub longest_wait: Option<Duration>,
        /// True if a holder was missing on some of the voting nodes in two consecutive reads.
        pub nodes_disagree: bool,
        /// The estimated number of jobs that a job queue adapter has requeued because this lock was held. Jobs that
        /// were deleted from their queue can be counted for five more minutes.
        pub backlog: u64,
        /// The rest of the pause of a run-once job whose worker has died twice in a row. `None` if the job is not paused.
        pub job_pause: Option<Duration>,
    }
    computed {
        /// The longest time for which one of the holders has held the lock. `None` if unknown.
        held_for: Option<Duration>,
    }
}

report! {
    /// One holder of a lock.
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct ListedHolder {
        /// The owner, as `host/pid/language/label`. The value is `foreign` if another library wrote the key, and
        /// `newer` if only a newer version of Quorlock can read it.
        pub owner: String,
        /// The owner's host name. Empty if unknown.
        pub host: String,
        /// The owner's process ID. `None` if unknown.
        pub pid: Option<u64>,
        /// The owner's language, such as `python`. Empty if unknown.
        pub language: String,
        /// The label of the owner's client. Empty if it has none.
        pub label: String,
        /// The holder's state:
        ///
        /// - `held`: a majority of nodes confirms the holder.
        /// - `ticket`: the owner detached the lock into a ticket, which no worker has adopted yet. Tickets of Quorlock
        ///   versions that cannot list locks are shown as `held`.
        /// - `broken`: the lock was broken and is not free yet. The owner is the client that broke it.
        /// - `unconfirmed`: fewer than a majority of nodes confirm the holder.
        pub state: HolderState,
        /// The mode in which a read/write lock is held. `None` for other locks.
        pub mode: Option<Mode>,
        /// The number of the semaphore permit. `None` for other locks.
        pub slot: Option<u64>,
        /// The time since the owner acquired or adopted the lock. It compares the clocks of two machines. `None` for a
        /// broken lock, and if the owner runs a Quorlock version that cannot list locks.
        pub held_for: Option<Duration>,
        /// The time until the lock expires unless it is renewed. `None` if the key never expires.
        pub remaining: Option<Duration>,
        /// The number of voting nodes that store this holder.
        pub node_count: usize,
        /// Why the lock was broken. `None` unless the state is `broken`.
        pub reason: Option<String>,
    }
}

report! {
    /// The result of breaking a lock.
    ///
    /// Returned by [`Client::break_lock`](crate::Client::break_lock).
    #[derive(Debug, Clone, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct BreakReport {
        /// The name of the lock.
        pub resource: String,
        /// What happened:
        ///
        /// - `freed`: the holders no longer block the lock, or a pause has ended. A waiter may already have acquired it.
        /// - `expiring`: the holders have lost the lock, but it was not free when the wait ended.
        /// - `not_held`: no holder matched, and nothing was changed.
        pub outcome: BreakOutcome,
        /// The holders that were broken, as they were before the call.
        pub holders: Vec<ListedHolder>,
        /// The time until the lock is free at the latest. `None` unless the outcome is `expiring`.
        pub remaining: Option<Duration>,
        /// A warning that the lock may now have two holders. `None` unless keys were deleted by force.
        pub warning: Option<String>,
        /// True if the call has ended the pause of a rate, or of a run-once job whose worker had died twice in a row.
        pub pause_ended: bool,
    }
}

/// The type of a [`ListedLock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockKind {
    /// A mutex, an election, a run-once job or a schedule.
    Mutex,
    /// One name of a multi-resource lock.
    Multi,
    /// A semaphore.
    Semaphore,
    /// A read/write lock.
    RwLock,
}

impl LockKind {
    words! {
        /// Returns the type as a stable lower-case name.
        self;
        LockKind::Mutex => "mutex",
        LockKind::Multi => "multi",
        LockKind::Semaphore => "semaphore",
        LockKind::RwLock => "rwlock",
    }
}

/// The state of a [`ListedHolder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum HolderState {
    /// A majority of nodes confirms the holder.
    Held,
    /// The lock was detached into a ticket, which no worker has adopted yet.
    Ticket,
    /// The lock was broken and is not free yet.
    Broken,
    /// Fewer than a majority of nodes confirm the holder.
    Unconfirmed,
}

impl HolderState {
    words! {
        /// Returns the state as a stable lower-case name.
        self;
        HolderState::Held => "held",
        HolderState::Ticket => "ticket",
        HolderState::Broken => "broken",
        HolderState::Unconfirmed => "unconfirmed",
    }
}

/// The outcome in a [`BreakReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BreakOutcome {
    /// The holders no longer block the lock.
    Freed,
    /// The holders have lost the lock, but it is not free yet.
    Expiring,
    /// No holder matched, and nothing was changed.
    NotHeld,
}

impl BreakOutcome {
    words! {
        /// Returns the outcome as a stable lower-case name.
        self;
        BreakOutcome::Freed => "freed",
        BreakOutcome::Expiring => "expiring",
        BreakOutcome::NotHeld => "not_held",
    }
}

field_types! {
    LockKind: Kind::Enum(LockKind::NAMES), |kind| Value::Text(kind.name().into());
    HolderState: Kind::Enum(HolderState::NAMES), |state| Value::Text(state.name().into());
    BreakOutcome: Kind::Enum(BreakOutcome::NAMES), |outcome| Value::Text(outcome.name().into());
}

impl ListedLock {
    /// Returns the longest time for which one of the holders has held the lock, or `None` if that is unknown.
    pub fn held_for(&self) -> Option<Duration> {
        self.holders
            .iter()
            .filter_map(|holder| holder.held_for)
            .max()
    }
}

impl ListedHolder {
    /// Describes `holder` at the Unix time `wall_micros`. `voters` has one bit for each of the `nodes` whose entry counts.
    pub(crate) fn new(
        nodes: &NodeSet,
        voters: u32,
        holder: &Holder,
        is_ticket: bool,
        wall_micros: u64,
    ) -> Self {
        let node_count = (holder.nodes() & voters).count_ones() as usize;
        let is_broken =
            holder.owner().is_none() || holder.placeholder_count() >= nodes.blocking_count();
        let notice = holder.notice().filter(|_| is_broken);
        let token = holder.owner().filter(|_| notice.is_none());
        let owner = match (&notice, token) {
            (Some(notice), _) => notice.by.clone(),
            (None, Some(token)) => token.label().to_owned(),
            // The identity of an unreadable value is the value itself.
            (None, None) => owner_label(&holder.identity),
        };
        let mut fields = owner.splitn(4, '/').filter(|_| owner.contains('/'));
        let mut field = || fields.next().unwrap_or_default().to_owned();
        ListedHolder {
            host: field(),
            pid: field().parse().ok(),
            language: field(),
            label: field(),
            state: match notice {
                Some(_) => HolderState::Broken,
                None if node_count < nodes.quorum() => HolderState::Unconfirmed,
                None if is_ticket => HolderState::Ticket,
                None => HolderState::Held,
            },
            mode: holder.mode,
            slot: holder.slot().map(u64::from),
            held_for: token.and_then(|token| token.age(wall_micros)),
            remaining: holder.remaining(nodes),
            node_count,
            reason: notice.map(|notice| notice.reason),
            owner,
        }
    }
}
