//! Checks that a released lock is free, unless it was passed to another caller of the same client.

use quorlock::testing::types::OwnerToken;

use crate::judge::{Judge, Oracle};

/// In a run without faults, the next caller receives a passed lock within this time. It may need a new fencing token
/// first.
const HAND_OVER_MICROS: u64 = 100_000;

/// A lock that was reported as released while a majority still had its key.
pub(crate) struct Return {
    client: usize,
    owner: OwnerToken,
    since: u64,
}

impl Judge {
    /// Records that `owner`'s key still exists after its release, so another caller must receive the lock.
    pub(crate) fn still_there(&mut self, now: u64, client: usize, owner: OwnerToken) {
        // The engine has not seen a cancellation from this same instant yet, and may hand the lock to that caller.
        if self.cancelled_at.get(&client) == Some(&now) {
            return;
        }
        self.returns.push(Return {
            client,
            owner,
            since: now,
        });
    }

    /// Records that a caller received the lock of `owner`.
    pub(crate) fn handed_over(&mut self, owner: &OwnerToken) {
        self.returns.retain(|one| one.owner != *owner);
    }

    /// Records that a caller of `client` cancelled its call. The lock may have been passed to that caller.
    pub(crate) fn caller_cancelled(&mut self, now: u64, client: usize) {
        self.cancelled_at.insert(client, now);
        self.returns.retain(|one| one.client != client);
    }

    pub(crate) fn check_returns(&mut self, now: u64) {
        let mut returns = self.returns.iter();
        let early = returns.find(|one| now > one.since + HAND_OVER_MICROS);
        if let Some(Return { client, since, .. }) = early {
            let what = format!(
                "client {client} released a lock at {since} µs, but its key remained with no holder"
            );
            self.report_violation(now, Oracle::Return, what);
        }
    }
}
