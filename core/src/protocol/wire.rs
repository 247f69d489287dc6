//! What a server can do with a client's words, and what it says back.

use std::collections::BTreeSet;

use crate::config::{COUNTERS, FencingToken, Keys, SLOT_COUNTERS};

/// What a server and its user can do, found out at connect without any secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Abilities {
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
    pub apart: bool,
    /// Claims may go as plain commands, which cost the server a third of a script: it has the commands, a
    /// proposal can be bounded here, and what an earlier connection still holds can be ended.
    pub plain: bool,
    /// `SET … NX` can tell who has the key. Older servers are asked that behind it.
    pub tells_owner: bool,
    /// Several keys can be set with one plain command, if all are free.
    pub together: bool,
    /// Leases may be renewed by plain commands, which cost the server half of a script: `PEXPIRE` can be told never to
    /// shorten a key's life, and several keys may be read at once.
    pub lengthens: bool,
    /// Scripts may read several keys at once.
    pub reads_many: bool,
    /// A compare-and-delete command.
    pub compare_delete: Option<CompareDelete>,
    /// The server is one of a cluster: what is used together must be in one slot.
    pub sharded: bool,
    /// The server's sentinels do not let the client see a failover in progress.
    pub hides_failovers: bool,
}

impl Abilities {
    /// Where the fencing counters of `keys` stand on this server.
    pub(super) fn fence(&self, keys: &Keys) -> String {
        match self.sharded {
            true => keys.fence_in_slot(),
            false => keys.fence(),
        }
    }

    /// How many counters stand there.
    pub(super) fn counters(&self) -> u64 {
        match self.sharded {
            true => SLOT_COUNTERS,
            false => COUNTERS,
        }
    }

    /// Which of them `keys` have, each once: two resources may share one.
    pub(super) fn counters_of(&self, keys: &Keys) -> BTreeSet<u64> {
        let of = |part: &Keys| part.counter(self.counters());
        keys.parts().iter().map(of).collect()
    }

    /// What both can do.
    pub fn common(self, other: &Abilities) -> Self {
        Abilities {
            scripts: self.scripts && other.scripts,
            time: self.time && other.time,
            fencing: self.fencing && other.fencing,
            queue: self.queue && other.queue,
            publish: self.publish && other.publish,
            wake: self.wake && other.wake,
            apart: self.apart || other.apart,
            plain: self.plain && other.plain,
            tells_owner: self.tells_owner && other.tells_owner,
            together: self.together && other.together,
            lengthens: self.lengthens && other.lengthens,
            reads_many: self.reads_many && other.reads_many,
            compare_delete: self.compare_delete.and(other.compare_delete),
            sharded: self.sharded,
            hides_failovers: self.hides_failovers || other.hides_failovers,
        }
    }
}

/// The largest proposal of a fencing token that may go as plain commands, `since` after a server's clock
/// said `micros`: a second ahead, as the scripts have it, and as much more as the clocks may have run
/// apart. A client whose wall clock is far off must not carry the counters off.
pub fn proposals_max(micros: u64, since: std::time::Duration) -> u64 {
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
pub enum Raw {
    /// Nothing.
    Nil,
    /// `+OK`.
    Okay,
    /// A number.
    Int(i64),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A list; a map is a list of keys and values in turn.
    List(Vec<Raw>),
    /// An error reply: its first word and the rest.
    Error(String, String),
    /// A type no command of ours is answered with.
    Other,
}
