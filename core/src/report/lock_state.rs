//! Decides from an inspection whether a lock is free, held or unknown.

use crate::error::words;
use crate::report::inspection::{Inspection, NodeView};

/// What the responses of the nodes prove about a lock. See [`Inspection::state`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockState {
    /// A quorum of nodes has no holder.
    Free,
    /// A quorum of nodes has a holder, or a key that blocks the lock.
    Held,
    /// Too few nodes responded, or the result depends on a node that did not respond or does not vote.
    Unknown,
}

impl LockState {
    words! {
        /// Returns the state as one stable lower-case word.
        self;
        LockState::Free => "free",
        LockState::Held => "held",
        LockState::Unknown => "unknown",
    }
}

impl Inspection {
    /// Returns whether the lock is free, held or unknown. `holder` alone is `None` both for a free lock and during an
    /// outage.
    ///
    /// For [`Client::inspect`](crate::Client::inspect), the state covers the mutex and the read/write lock of the name.
    /// For [`Semaphore::inspect`](crate::Semaphore::inspect), `Held` means that at least one permit is held.
    pub fn state(&self) -> LockState {
        if self.holder.is_some() || !self.slots.is_empty() {
            return LockState::Held;
        }
        let mutex = self.vote(|node| node.owner.is_some());
        let rwlock = self.vote(|node| !node.read_sharers.is_empty());
        match (mutex, rwlock) {
            (LockState::Held, _) | (_, LockState::Held) => LockState::Held,
            (LockState::Free, LockState::Free) => LockState::Free,
            _ => LockState::Unknown,
        }
    }

    fn vote(&self, is_taken: impl Fn(&NodeView) -> bool) -> LockState {
        let voters = self.nodes.iter().filter(|node| node.votes());
        let (taken, free): (Vec<_>, Vec<_>) = voters.partition(|node| is_taken(node));
        if taken.len() >= self.quorum {
            LockState::Held
        } else if free.len() >= self.quorum {
            LockState::Free
        } else {
            LockState::Unknown
        }
    }
}

impl NodeView {
    /// Returns true if the node responded and its response counts towards the quorum.
    pub fn votes(&self) -> bool {
        // Without scripts, a key of another type is reported as both a fault and an owner.
        self.guarded.is_none() && (self.fault.is_none() || self.owner.is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::error::{Fault, FaultClass};
    use crate::report::inspection::SharerView;
    use crate::types::Mode;

    /// `-` is empty, `k` has the key, `r` has a reader, `x` is unreachable and `g` is guarded.
    fn node(letter: char) -> NodeView {
        let reader = SharerView {
            mode: Mode::Read,
            owner: "reader".to_owned(),
            remaining: Duration::from_secs(1),
        };
        NodeView {
            node: String::new(),
            owner: (letter == 'k').then(|| "owner".to_owned()),
            remaining: None,
            fencing_counter: None,
            waiters: None,
            guarded: (letter == 'g').then_some(Duration::from_secs(1)),
            read_sharers: (letter == 'r').then_some(reader).into_iter().collect(),
            sharers_waiting: None,
            fault: (letter == 'x').then(|| Fault::refused(FaultClass::Unreachable, "down")),
        }
    }

    #[test]
    fn free_and_held_each_need_a_quorum() {
        for (expected, rows) in [
            (LockState::Free, ["---", "--x", "k--", "kr-", "--g-x"]),
            (LockState::Held, ["kk-", "kkx", "rr-", "rrx", "kkkxg"]),
            (LockState::Unknown, ["xxx", "-xg", "k-x", "r-g", "kk--x"]),
        ] {
            for row in rows {
                let inspection = Inspection {
                    resource: "a".to_owned(),
                    nodes: row.chars().map(node).collect(),
                    holder: None,
                    quorum: row.len() / 2 + 1,
                    slots: Vec::new(),
                };
                assert_eq!(inspection.state(), expected, "{row}");
            }
        }
    }
}
