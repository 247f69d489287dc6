//! Checks lock holders: mutual exclusion, the order of fencing tokens, and the reporting of lost leases.

use std::sync::{Arc, Weak};

use quorlock::testing::owner_of;
use quorlock::{Guard, Loss, Mode};

use crate::counts::Count;
use crate::judge::breaks::Promise;
use crate::judge::fencing::Issued;
use crate::judge::sharing::together;
use crate::judge::short_pauses::{Identity, Lease};
use crate::judge::{Judge, Oracle};

/// The time limit for signalling a loss after the deadline or the end of a freeze: 50 ms plus timer granularity.
const SIGNAL_MICROS: u64 = 55_000;

/// One guard that the oracles track.
pub(crate) struct Holder {
    pub(crate) number: u64,
    pub(crate) client: usize,
    /// The held resources, each with this holder's position among its holders. The position is `None` if the lease
    /// expired before the caller received the guard.
    pub(crate) resources: Vec<(usize, Option<u64>)>,
    pub(crate) guard: Weak<Guard>,
    pub(crate) token: Option<Issued>,
    /// The time at which the guard was first seen as not held, and its process's running time at that moment.
    ended: Option<(u64, u64)>,
    /// True if the holder has released the lock or is about to.
    pub(crate) is_given_up: bool,
    pub(crate) promise: Option<Promise>,
    signals: u32,
}

impl Holder {
    /// Returns the holder's lease, or `None` if its guard was dropped.
    pub(crate) fn lease(&self) -> Option<Lease<'static>> {
        let guard = self.guard.upgrade()?;
        Some(lease_of(self.client, &guard))
    }
}

fn lease_of(client: usize, guard: &Guard) -> Lease<'static> {
    let identity = Identity::Owner(owner_of(guard));
    Lease { client, identity }
}

impl Judge {
    /// Records a new guard. Returns the holder's number.
    pub(crate) fn acquired(
        &mut self,
        now: u64,
        (client, resources): (usize, &[usize]),
        guard: &Arc<Guard>,
    ) -> u64 {
        let number = self.number();
        self.handed_over(&owner_of(guard));
        self.causes.granted(now, owner_of(guard), resources);
        let is_held = guard.is_held();
        let mode = guard.mode();
        let token = self.fencing.issued(now, client, guard);
        let first = resources.first().copied().unwrap_or(0);
        let numbers = [
            client as u64,
            first as u64,
            number,
            token.unwrap_or_default().token,
        ];
        self.trace
            .note(now, "acquired", &numbers, || format!("{guard:?}"));
        let mut objection = None;
        let mut in_order = Vec::with_capacity(resources.len());
        for &resource in resources {
            if !is_held {
                in_order.push((resource, None));
                continue;
            }
            let log = &mut self.resources[resource];
            log.holders += 1;
            in_order.push((resource, Some(log.holders)));
            if log.last_client.replace(client) != Some(client) && log.holders > 1 {
                self.counts.add(Count::Passed);
            }
            match token {
                None if self.fenced => {
                    objection = Some("a lease without a fencing token".to_owned());
                }
                Some(token) => self.check_token(now, client, resource, token),
                None => {}
            }
        }
        if let Some(what) = objection {
            self.report_violation(now, Oracle::Fencing, what);
        }
        // A break can end the lease between the grant and the moment at which the caller's task runs.
        let is_broken = guard.loss() == Some(Loss::Broken);
        if !is_held && !is_broken && !self.closing.contains(&client) {
            let what = format!("client {client} received a lock that had already expired");
            self.report_violation(now, Oracle::Honesty, what);
        }
        self.holders.push(Holder {
            number,
            client,
            resources: in_order,
            guard: Arc::downgrade(guard),
            // With a read/write lock, only writers write to the store.
            token: token.filter(|_| mode.is_none_or(|mode| mode == Mode::Write)),
            ended: None,
            is_given_up: self.closing.contains(&client),
            promise: None,
            signals: 0,
        });
        self.check_holders(now);
        number
    }

    /// Records that a holder has upgraded to a writer.
    pub(crate) fn upgraded(&mut self, now: u64, number: u64) {
        let Some(holder) = self.holder(number) else {
            return;
        };
        let client = holder.client;
        let Some(&(resource, _)) = holder.resources.first() else {
            return;
        };
        let guard = holder.guard.upgrade().filter(|guard| guard.is_held());
        let Some(guard) = guard else { return };
        let token = self.fencing.issued(now, client, &guard);
        let log = &mut self.resources[resource];
        log.holders += 1;
        let order = log.holders;
        if let Some(holder) = self.holder(number) {
            holder.resources = vec![(resource, Some(order))];
            holder.token = token;
        }
        if let Some(token) = token {
            self.check_token(now, client, resource, token);
        }
    }

    /// Records that a holder is about to release its guard, or that the attempt failed.
    pub(crate) fn set_releasing(&mut self, number: u64, is_given_up: bool) {
        let closing = self.closing.clone();
        if let Some(holder) = self.holder(number) {
            holder.is_given_up = is_given_up || closing.contains(&holder.client);
            holder.ended = None;
            holder.promise = None;
        }
    }

    /// Records that a client is closing, which ends all its guards.
    pub(crate) fn closing(&mut self, client: usize) {
        self.closing.insert(client);
        for holder in &mut self.holders {
            holder.is_given_up |= holder.client == client;
        }
    }

    /// Records that a lease's loss was signalled.
    pub(crate) fn lost(&mut self, now: u64, number: u64, loss: Loss) {
        self.count(Count::Lost);
        self.trace
            .note(now, "lost", &[number], || format!("{loss:?}"));
        let Some(holder) = self.holder(number) else {
            return;
        };
        holder.signals += 1;
        let (client, signals) = (holder.client, holder.signals);
        let is_held = holder.guard.upgrade().is_some_and(|guard| guard.is_held());
        self.causes.lost(now, (number, client), loss);
        if signals > 1 {
            let what = format!("client {client} received {signals} signals for one loss");
            self.report_violation(now, Oracle::Loss, what);
        }
        if is_held {
            let what = format!("client {client} still holds a lock after its loss was signalled");
            self.report_violation(now, Oracle::Loss, what);
        }
    }

    /// Checks mutual exclusion and loss signals at the current time.
    pub(crate) fn check_holders(&mut self, now: u64) {
        let mut objections = Vec::new();
        let mut holding: Vec<Vec<(Lease<'_>, Option<Mode>)>> =
            vec![Vec::new(); self.resources.len()];
        let (misses, plan, mut is_at_limit) = (&self.misses, &self.causes.plan, false);
        let mut overlap = |one: &Lease<'_>, other: &Lease<'_>| {
            is_at_limit |= misses.explain(now, plan, one, other.client)
                || misses.explain(now, plan, other, one.client);
        };
        let processes = &self.processes;
        let resources = &self.resources;
        self.holders.retain_mut(|holder| {
            let Some(guard) = holder.guard.upgrade() else {
                return false;
            };
            let client = holder.client;
            let name = |resource: usize| &resources[resource].name;
            let first = holder.resources.first().map_or(0, |(first, _)| *first);
            if guard.is_held() {
                if holder.ended.is_some() {
                    let what = format!("{}: client {client} holds a lost lock again", name(first));
                    objections.push((Oracle::Loss, what));
                }
                let (lease, mode) = (lease_of(client, &guard), guard.mode());
                let may = |other: Option<Mode>| {
                    let both = mode.zip(other);
                    both.is_some_and(|(mode, other)| together(mode, other))
                };
                for &(resource, _) in &holder.resources {
                    let there = &mut holding[resource];
                    if let Some((other, how)) = there.iter().find(|(_, other)| !may(*other)) {
                        overlap(other, &lease);
                        let (name, other) = (name(resource), other.client);
                        let what = format!(
                            "{name}: clients {other} and {client} both hold it ({how:?}, {mode:?})"
                        );
                        objections.push((Oracle::Exclusion, what));
                    }
                    there.push((lease.clone(), mode));
                }
                return true;
            }
            let run = processes[client].run_micros();
            let (ended, ended_run) = *holder.ended.get_or_insert((now, run));
            if !holder.is_given_up && holder.signals == 0 && run > ended_run + SIGNAL_MICROS {
                let what = format!(
                    "{}: client {client} received no signal for a loss at {ended} µs, {} µs later",
                    name(first),
                    now - ended
                );
                objections.push((Oracle::Loss, what));
                return false;
            }
            true
        });
        let mut leading: Vec<Option<Lease<'_>>> = vec![None; self.resources.len()];
        self.elections.retain(|(client, resource, election)| {
            let Some(election) = election.upgrade() else {
                return false;
            };
            if election.is_leader() {
                let name = &resources[*resource].name;
                let held = || holding[*resource].iter().map(|(lease, _)| lease);
                // The holders include the leader's guard as soon as its caller has received that guard.
                let own = held().find(|lease| lease.client == *client).cloned();
                let lease = own.unwrap_or(Lease {
                    client: *client,
                    identity: Identity::Name(name),
                });
                let leader = leading[*resource].replace(lease.clone());
                let holder = held().next().filter(|lease| lease.client != *client);
                if let Some(other) = leader.as_ref().or(holder) {
                    overlap(other, &lease);
                    let other = other.client;
                    let what = format!("{name}: client {client} leads and so does client {other}");
                    objections.push((Oracle::Exclusion, what));
                }
            }
            true
        });
        if is_at_limit {
            self.end_at_limit(now);
        }
        for (oracle, what) in objections {
            self.report_violation(now, oracle, what);
        }
        self.check_deadlines(now);
    }

    pub(crate) fn holder(&mut self, number: u64) -> Option<&mut Holder> {
        self.holders
            .iter_mut()
            .find(|holder| holder.number == number)
    }
}
