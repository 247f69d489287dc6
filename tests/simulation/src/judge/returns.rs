//! What was released is free, unless another caller of the same client has it.

use quorlock::testing::types::OwnerToken;

use crate::judge::{Judge, Oracle};

/// Where nothing fails, whom a lock is passed on to has it so soon: it may need another fencing token first.
const HAND_OVER_MICROS: u64 = 100_000;

/// A lock that was said to be released while a majority still had its key.
pub(crate) struct Return {
    client: usize,
    owner: OwnerToken,
    since: u64,
}

impl Judge {
    /// A client was told that the lock of `owner` is released, and it is still there: somebody must have it.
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

    /// Somebody has the lock of `owner`.
    pub(crate) fn handed_over(&mut self, owner: &OwnerToken) {
        self.returns.retain(|one| one.owner != *owner);
    }

    /// A caller of `client` gave up: the lock may have been passed on to it.
    pub(crate) fn gave_up(&mut self, now: u64, client: usize) {
        self.cancelled_at.insert(client, now);
        self.returns.retain(|one| one.client != client);
    }

    pub(crate) fn look_at_returns(&mut self, now: u64) {
        let mut returns = self.returns.iter();
        let early = returns.find(|one| now > one.since + HAND_OVER_MICROS);
        if let Some(Return { client, since, .. }) = early {
            let what = format!(
                "client {client} heard at {since} µs that it had released a lock, and nobody had it"
            );
            self.object(now, Oracle::Return, what);
        }
    }
}
