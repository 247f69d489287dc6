//! What a server can do with a client's words, and what it says back.

use std::collections::BTreeSet;

use crate::types::{FENCE_COUNTERS, FENCE_COUNTERS_PER_SLOT, FencingToken, Keys};

/// What a server and its user can do, found out at connect without any secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capabilities {
    /// Scripts may run.
    pub scripts: bool,
    /// The server's clock may be read, so a proposal of a fencing token can be bounded.
    pub time: bool,
    /// Fencing counters may be read and raised.
    pub fencing: bool,
    /// Sorted sets may be used: this node can keep a queue.
    pub queue: bool,
    /// Waiters that listen may be called: the user may publish on their channels.
    pub publish: bool,
    /// The client's wake-up channel is subscribed. Without it waiters ask.
    pub wake: bool,
    /// The server takes nothing else on a subscribed connection, so that the channel has one of its own.
    pub dedicated_subscriber: bool,
    /// Claims may go as plain commands, which cost the server a third of a script: it has the commands, a
    /// proposal can be bounded here, and what an earlier connection still holds can be ended.
    pub plain: bool,
    /// `SET … NX` can tell who has the key. Older servers are asked that behind it.
    pub set_nx_get: bool,
    /// Several keys can be set with one plain command, if all are free.
    pub msetex: bool,
    /// Leases may be renewed by plain commands, which cost the server half of a script: `PEXPIRE` can be told never to
    /// shorten a key's life, and several keys may be read at once.
    pub pexpire_gt: bool,
    /// Scripts may read several keys at once.
    pub mget_in_scripts: bool,
    /// A compare-and-delete command.
    pub compare_delete: Option<CompareDelete>,
    /// The server is one of a cluster: what is used together must be in one slot.
    pub sharded: bool,
    /// The server's sentinels do not let the client see a failover in progress.
    pub hides_failovers: bool,
}

impl Capabilities {
    /// Where the fencing counters of `keys` stand on this server.
    pub(super) fn fence_key(&self, keys: &Keys) -> String {
        match self.sharded {
            true => keys.fence_in_slot(),
            false => keys.fence(),
        }
    }

    /// How many counters stand there.
    pub(super) fn counter_count(&self) -> u64 {
        match self.sharded {
            true => FENCE_COUNTERS_PER_SLOT,
            false => FENCE_COUNTERS,
        }
    }

    /// Which of them `keys` have, each once: two resources may share one.
    pub(super) fn counters_of(&self, keys: &Keys) -> BTreeSet<u64> {
        let of = |part: &Keys| part.counter(self.counter_count());
        keys.parts().iter().map(of).collect()
    }

    /// What both can do.
    pub fn intersect(self, other: &Capabilities) -> Self {
        Capabilities {
            scripts: self.scripts && other.scripts,
            time: self.time && other.time,
            fencing: self.fencing && other.fencing,
            queue: self.queue && other.queue,
            publish: self.publish && other.publish,
            wake: self.wake && other.wake,
            dedicated_subscriber: self.dedicated_subscriber || other.dedicated_subscriber,
            plain: self.plain && other.plain,
            set_nx_get: self.set_nx_get && other.set_nx_get,
            msetex: self.msetex && other.msetex,
            pexpire_gt: self.pexpire_gt && other.pexpire_gt,
            mget_in_scripts: self.mget_in_scripts && other.mget_in_scripts,
            compare_delete: self.compare_delete.and(other.compare_delete),
            sharded: self.sharded,
            hides_failovers: self.hides_failovers || other.hides_failovers,
        }
    }
}

/// The largest proposal of a fencing token that may go as plain commands, `since` after a server's clock
/// said `micros`: a second ahead, as the scripts have it, and as much more as the clocks may have run
/// apart. A client whose wall clock is far off must not carry the counters off.
pub fn max_proposal(micros: u64, since: std::time::Duration) -> u64 {
    let since = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
    let apart = (since / 64).min(10_000_000);
    let ahead = since.saturating_add(apart + 1_000_000);
    micros.saturating_add(ahead).min(FencingToken::LIMIT - 1)
}

/// A compare-and-delete command of newer servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareDelete {
    /// Valkey 9.
    DelIfEq,
    /// Redis 8.4.
    DelEx,
}

/// One reply of a server, apart from any client library.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RespValue {
    /// Nothing.
    Nil,
    /// `+OK`.
    Okay,
    /// A number.
    Int(i64),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A list; a map is a list of keys and values in turn.
    List(Vec<RespValue>),
    /// An error reply: its first word and the rest.
    Error(String, String),
    /// A type no command of ours is answered with.
    Other,
}
