//! The oracles of `break_lock`.
//!
//! Exclusion ignores a holder as soon as its guard reports a loss. A broken holder may still be working then, so the
//! Deadline oracle keeps other holders out until the deadline that the guard last showed, or until its release.

use std::collections::BTreeMap;

use quorlock::Mode;
use quorlock::testing::protocol::{Command, ReleaseStatus, RenewStatus, Reply};
use quorlock::testing::types::OwnerToken;

use crate::judge::holders::Holder;
use crate::judge::sharing::together;
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// What a guard last showed while it was held.
#[derive(Clone, Copy)]
pub(crate) struct Promise {
    /// The deadline, in microseconds of true time.
    until: u64,
    mode: Option<Mode>,
}

impl Holder {
    fn is_held(&self) -> bool {
        self.guard.upgrade().is_some_and(|guard| guard.is_held())
    }

    fn places(&self) -> impl Iterator<Item = usize> {
        self.resources.iter().map(|(place, _)| *place)
    }

    /// Records the deadline that the guard shows now. A holder that has started its release has no promise.
    fn update_promise(&mut self, now: u64) {
        match self.guard.upgrade().filter(|_| !self.is_given_up) {
            None => self.promise = None,
            Some(guard) if guard.is_held() => {
                // The client's clock may run fast.
                let until = now + micros(guard.remaining()) * 99 / 100;
                let mode = guard.mode();
                self.promise = Some(Promise { until, mode });
            }
            // The holder may have downgraded between the last sample and the loss.
            Some(guard) => {
                if let Some(promise) = &mut self.promise {
                    promise.mode = guard.mode();
                }
            }
        }
    }
}

impl Judge {
    /// Checks that no guard is held while a lost guard of the same lock still has time left.
    pub(crate) fn check_deadlines(&mut self, now: u64) {
        if !self.checks_deadlines {
            return;
        }
        for holder in &mut self.holders {
            holder.update_promise(now);
        }
        let objection = self.holders.iter().find_map(|lost| {
            let promise = lost.promise.filter(|promise| now < promise.until)?;
            let conflicts = |other: &&Holder| {
                let mode = other.guard.upgrade().and_then(|guard| guard.mode());
                let shares = mode.zip(promise.mode).is_some_and(|(a, b)| together(a, b));
                let mut places = other.places();
                other.is_held() && !shares && places.any(|a| lost.places().any(|b| a == b))
            };
            let mut others = self.holders.iter().filter(|_| !lost.is_held());
            let other = others.find(conflicts)?;
            let is_at_limit = self.misses.explain(now, &self.causes.plan, &lost.lease()?, other.client);
            Some((is_at_limit, format!(
                "client {} holds a lock {} µs before the deadline of client {}, which lost the lock but has not \
                 released it",
                other.client,
                promise.until - now,
                lost.client
            )))
        });
        match objection {
            Some((true, _)) => self.end_at_limit(now),
            Some((false, what)) => self.report_violation(now, Oracle::Deadline, what),
            None => {}
        }
    }

    /// Returns the numbers of the guards that hold any of `places` now.
    pub(crate) fn holders_of(&self, places: &[usize]) -> Vec<u64> {
        let holds = |holder: &&Holder| holder.places().any(|place| places.contains(&place));
        let holders = self.holders.iter().filter(|holder| holder.is_held());
        holders.filter(holds).map(|holder| holder.number).collect()
    }

    /// `break_lock` has reported `freed` or `not_held`. None of the guards that were held before the call may remain.
    pub(crate) fn reported_free(&mut self, now: u64, name: &str, before: &[u64]) {
        let mut holders = self.holders.iter();
        let survivor = holders.find(|holder| before.contains(&holder.number) && holder.is_held());
        if let Some(lease) = survivor.and_then(Holder::lease) {
            let client = lease.client;
            if self.misses.explain(now, &self.causes.plan, &lease, client) {
                return self.end_at_limit(now);
            }
            let what = format!("{name}: client {client} still holds the lock after it was broken");
            self.report_violation(now, Oracle::Break, what);
        }
    }
}

/// The holders of read/write locks that each node has replaced with a placeholder.
#[derive(Default)]
pub(crate) struct BrokenOwners {
    /// Until when each node must reject each owner.
    rejected_until: BTreeMap<(usize, OwnerToken), u64>,
    /// Set if a node has renewed such an owner.
    pub(crate) objection: Option<String>,
}

impl BrokenOwners {
    /// Checks a command that `node` has run. A broken reader must not restore itself next to its placeholder.
    pub(crate) fn see(&mut self, now: u64, node: usize, command: &Command, reply: &Reply) {
        match (command, reply) {
            (
                Command::Break {
                    keys,
                    owner,
                    tombstone_ms,
                    ..
                },
                Reply::Released(ReleaseStatus::Done),
            ) if keys.is_rwlock() => {
                // Half of the tombstone's TTL is longer than the time that the holder had left.
                let until = now + tombstone_ms * 500;
                self.rejected_until.insert((node, owner.clone()), until);
            }
            // A release may replace the tombstone with a shorter one.
            (Command::Release(release), _) => {
                self.rejected_until.remove(&(node, release.token.clone()));
            }
            (Command::Extend { leases, .. }, Reply::Extended(statuses)) => {
                for (lease, status) in leases.iter().zip(statuses) {
                    let until = self.rejected_until.get(&(node, lease.token.clone()));
                    let is_renewed = *status == RenewStatus::Renewed && lease.keys.is_rwlock();
                    if is_renewed && until.is_some_and(|until| now < *until) {
                        self.objection =
                            Some(format!("node {node} renewed a holder after breaking it"));
                    }
                }
            }
            _ => {}
        }
    }
}
