//! Renewing leases, with one command per node for many of them; and setting the keys of a valid lease again on nodes that
//! lost them, so that a long lease outlives the restart of every node, one after another, and the nodes that were out of
//! reach when it was won.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::node::Response;
use crate::protocol::{Claim, Command, RenewStatus, Renewal, Reply, Request};
use crate::quorum::lease::{HeldLock, LeaseVotes};
use crate::quorum::node_set::NodeSet;
use crate::quorum::round::{Round, Sent};
use crate::types::{BootTime, FencingToken, InjectedBug, TicketId};

/// What the nodes said about each lease of a batch.
pub struct RenewalVotes {
    /// When the renewals were sent.
    pub sent_at: BootTime,
    /// Per lease, in the order asked.
    pub votes: Vec<LeaseVotes>,
    /// What each node said, for reports.
    pub outcomes: Vec<crate::error::NodeOutcome>,
}

/// What came of a batch once no node is waited for any more.
pub struct RenewalReport {
    /// Which lease has no key on which of all nodes, by their numbers, and whether another has it there.
    pub missing: Vec<(usize, usize, RenewStatus)>,
    /// Per lease the nodes that renewed it and have its token, one bit for each.
    pub confirmed: Vec<u32>,
    /// Per lease the nodes whose confirmation counts, including guarded nodes, one bit for each.
    pub renewed_by: Vec<u32>,
    /// Per lease: true if a node reported that the key expires later than requested.
    pub outlives_ttl: Vec<bool>,
    /// The connections that it went over.
    pub connections: Arc<ConnectionEpochs>,
}

/// A batch of renewals under way.
pub struct RenewalRound<'a> {
    nodes: &'a Arc<NodeSet>,
    round: Round<'a>,
    sent_at: BootTime,
    lease_count: usize,
    /// Set before a hand-over, which also waits this long for the nodes that the majority does not need.
    wait_for_all: Option<Duration>,
    /// Per lease, in the order asked. A guarded node does not count for a lease without an entry.
    backings: Vec<Backing>,
    report: RenewalReport,
    workers: Option<Box<WorkerRenewals<'a>>>,
}

impl<'a> RenewalRound<'a> {
    /// Sends the renewal of `leases` to every node and waits for answers for `timeout` at most. The nodes of the
    /// bits `unsure` may not have all of their keys and fencing tokens. Ahead of a hand-over with the ticket `fill_in` it
    /// sets missing keys again, which only a lease still valid may ask for.
    pub fn start(
        nodes: &'a Arc<NodeSet>,
        mut leases: Vec<Renewal>,
        unsure: u32,
        fill_in: Option<TicketId>,
        timeout: Duration,
    ) -> Self {
        let count = leases.len();
        let sent = nodes.env.now();
        let workers = WorkerRenewals::start(nodes, &leases, unsure, timeout);
        let mut round = Round::new(nodes, timeout);
        let heard = RenewalReport {
            missing: Vec::new(),
            confirmed: vec![0; count],
            renewed_by: vec![0; count],
            outlives_ttl: vec![false; count],
            connections: ConnectionEpochs::snapshot(nodes),
        };
        let handed_over = leases.first().filter(|_| fill_in.is_some());
        let wait_for_all = handed_over.map(|lease| nodes.env.settings.minority_timeout(lease.ttl));
        let mut ask = |nodes: Vec<usize>, leases| {
            let fill_in = fill_in.clone();
            let request = Arc::<Request>::from(Command::Extend {
                leases,
                restore_for: fill_in,
            });
            for node in nodes {
                round.send(node, &request);
            }
        };
        let (doubtful, sure): (Vec<_>, Vec<_>) =
            (0..nodes.size()).partition(|node| unsure & (1 << node) != 0);
        if !doubtful.is_empty() {
            let by_script = |lease: &Renewal| Renewal {
                needs_script: true,
                ..lease.clone()
            };
            ask(doubtful, leases.iter().map(by_script).collect());
        }
        if !sure.is_empty() {
            leases.iter_mut().for_each(|lease| lease.fence = None);
            ask(sure, leases);
        }
        RenewalRound {
            nodes,
            round,
            sent_at: sent,
            lease_count: count,
            wait_for_all,
            backings: Vec::new(),
            report: heard,
            workers,
        }
    }

    /// Lets guarded nodes confirm the leases that they back. `backings` has one entry per lease, in the order asked.
    pub fn set_backings(&mut self, backings: Vec<Backing>) {
        if let Some(workers) = &mut self.workers {
            workers.set_backings(&backings);
        }
        self.backings = backings;
    }

    /// Counts the answers until every lease's fate is known, or the time is up.
    pub async fn finish(&mut self) -> RenewalVotes {
        let quorum = if self.nodes.env.bugs.has(InjectedBug::ExtendByOne) {
            1
        } else {
            self.nodes.quorum()
        };
        let blank = LeaseVotes {
            nodes: self.nodes.size(),
            quorum,
            renewed: 0,
            gone: 0,
            renewed_by: 0,
        };
        let mut votes = vec![blank; self.lease_count];
        while let Some(answered) = self.round.next().await {
            let words = self.record_reply(answered);
            for (votes, word) in votes.iter_mut().zip(words) {
                match word {
                    RenewStatus::Renewed
                    | RenewStatus::FenceNotRaised
                    | RenewStatus::ExpiresLater
                    | RenewStatus::RenewedWhileGuarded => {
                        votes.renewed += 1;
                    }
                    RenewStatus::OtherOwner
                        if self.nodes.env.bugs.has(InjectedBug::RenewalIgnoresOwner) =>
                    {
                        votes.renewed += 1;
                    }
                    RenewStatus::Missing | RenewStatus::OtherOwner => votes.gone += 1,
                    // Set again: it helps from now on, and is no vote that the lease held till now.
                    RenewStatus::Restored | RenewStatus::Unconfirmed => {}
                }
            }
            let settled = |votes: &LeaseVotes| {
                votes.renewed >= votes.quorum || votes.gone > votes.nodes - votes.quorum
            };
            if votes.iter().all(settled) {
                match self.wait_for_all {
                    Some(grace) => self.round.shorten(grace),
                    None => break,
                }
            }
        }
        for (votes, nodes) in votes.iter_mut().zip(&self.report.renewed_by) {
            votes.renewed_by = *nodes;
        }
        if let Some(workers) = &mut self.workers {
            Box::pin(workers.limit_votes(&mut votes)).await;
        }
        let late = self.nodes.env.bugs.has(InjectedBug::ExtendFromReply);
        let sent = if late {
            self.nodes.env.now()
        } else {
            self.sent_at
        };
        RenewalVotes {
            sent_at: sent,
            votes,
            outcomes: self.round.outcomes(),
        }
    }

    /// Listens to the nodes that were not needed, for `most` at most.
    pub async fn collect_remaining(mut self, most: Duration) -> RenewalReport {
        let by = Instant::now() + most;
        while let Ok(Some(answered)) = timeout_at(by, self.round.next()).await {
            self.record_reply(answered);
        }
        if let Some(workers) = self.workers {
            Box::pin(workers.add_to(&mut self.report, by)).await;
        }
        self.report
    }

    /// What a node said about each lease, if it did.
    fn record_reply(&mut self, answered: Response) -> Vec<RenewStatus> {
        let Ok(Reply::Extended(mut words)) = answered.result else {
            return Vec::new();
        };
        let (node, now) = (answered.node, self.nodes.env.now());
        for ((lease, word), renewed_by) in words
            .iter_mut()
            .enumerate()
            .zip(&mut self.report.renewed_by)
        {
            let backing = self.backings.get(lease);
            let is_backed = backing.is_some_and(|backing| backing.includes(node, now));
            match word {
                RenewStatus::RenewedWhileGuarded if !is_backed => *word = RenewStatus::Unconfirmed,
                RenewStatus::Renewed
                | RenewStatus::FenceNotRaised
                | RenewStatus::ExpiresLater
                | RenewStatus::RenewedWhileGuarded => *renewed_by |= 1 << node,
                _ => {}
            }
        }
        let missing = |(_, word): &(usize, &RenewStatus)| {
            matches!(word, RenewStatus::Missing | RenewStatus::OtherOwner)
        };
        let leases = words.iter().enumerate().filter(missing);
        let missing = leases.map(|(lease, word)| (lease, answered.node, *word));
        self.report.missing.extend(missing);
        for (confirmed, word) in self.report.confirmed.iter_mut().zip(&words) {
            *confirmed |= u32::from(*word == RenewStatus::Renewed) << answered.node;
        }
        for (outlives, word) in self.report.outlives_ttl.iter_mut().zip(&words) {
            *outlives |= *word == RenewStatus::ExpiresLater;
        }
        words
    }
}

/// Claims what is held once more on `nodes`, which said that they have no key of it. Only for a lease that is
/// valid; and ahead of its release, which must go to where this went.
///
/// A node that missed the adoption of a lease has its publisher's key still: there it is adopted first.
///
/// It is as if the first claim arrived there now, so all that is true of a late claim is true of this. The answer is no
/// vote: a node counts again once it has renewed the key.
pub fn restore_keys(nodes: &NodeSet, held: &HeldLock, missing: &[usize]) -> Vec<Sent> {
    let claim = Claim {
        keys: held.keys.clone(),
        token: held.token.clone(),
        ttl: held.ttl,
        // The counter gets the lease's own token with the next renewal.
        proposal: None,
        respects_queue: false,
        queued_since: None,
        checks_flag: false,
    };
    let adoption = held.adopted().map(|spent| {
        let adopt = Command::Adopt {
            claim: claim.clone(),
            from: spent.from.clone(),
            ticket: spent.ticket.clone(),
            retention_ms: spent.retention_ms,
            takes_free: false,
        };
        Arc::<Request>::from(held.wrap_command(adopt))
    });
    let request = Arc::<Request>::from(held.wrap_command(Command::Acquire(claim)));
    let registration = held.worker_lock().and_then(|_| held.registration());
    let timeout = nodes.env.settings.minority_timeout(held.ttl);
    let mut round = Round::new(nodes, timeout).cancelled_by(&held.cancel);
    for &node in missing {
        if let Some(adoption) = &adoption {
            round.send(node, adoption);
        }
        round.send(node, &request);
        if let Some(registration) = &registration {
            round.send(node, registration);
        }
    }
    let mut sent = round.sent();
    for sent in &mut sent {
        sent.raised = false;
    }
    sent
}

/// Notes in `sent`, which says where a lock's keys may be, where they were set again.
pub fn record_restored(sent: &mut Vec<Sent>, nodes: &NodeSet, refilled: &[Sent]) {
    for new in refilled {
        match sent.iter_mut().find(|old| old.node == new.node) {
            // What may still arrive decides how carefully it is released there.
            Some(old) if old.may_arrive_late(nodes) => {
                old.raised = false;
                old.require_cleanup();
            }
            Some(old) => *old = new.clone(),
            None => sent.push(new.clone()),
        }
    }
}

/// A set of nodes that grant the lock to no other client before a deadline. The default is the empty set.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backing {
    /// One bit for each node of the list that the lease uses.
    nodes: u32,
    until: BootTime,
}

impl Backing {
    /// Creates the backing of a lease whose deadline `until` was confirmed by `nodes`, given as one bit for each node.
    pub fn new(nodes: u32, until: BootTime) -> Self {
        Backing { nodes, until }
    }

    /// Returns true if the last confirmation of `node` is still valid at `now`.
    pub fn includes(&self, node: usize, now: BootTime) -> bool {
        self.nodes & (1 << node) != 0 && now < self.until
    }
}

/// The connections over which leases were renewed.
pub struct ConnectionEpochs {
    nodes: Weak<NodeSet>,
    epochs: Vec<Option<u64>>,
}

impl ConnectionEpochs {
    /// The present ones.
    pub fn snapshot(nodes: &Arc<NodeSet>) -> Arc<Self> {
        Arc::new(ConnectionEpochs {
            nodes: Arc::downgrade(nodes),
            epochs: (0..nodes.size()).map(|node| nodes.epoch(node)).collect(),
        })
    }

    /// True where this is the list, and the connection to `node` is still the same.
    fn is_current(&self, nodes: &Arc<NodeSet>, node: usize) -> bool {
        self.nodes.as_ptr() == Arc::as_ptr(nodes)
            && self.epochs[node].is_some()
            && self.epochs[node] == nodes.epoch(node)
    }
}

/// What was found out when one lease was renewed last; by itself that it never was.
#[derive(Default)]
pub struct LastRenewal {
    token: Option<FencingToken>,
    /// One bit for each node.
    confirmed_by: u32,
    connections: Option<Arc<ConnectionEpochs>>,
}

impl LastRenewal {
    /// The nodes of the bits `by` renewed a lease, and have `token`, if it has one.
    pub fn new(token: Option<FencingToken>, by: u32, over: Arc<ConnectionEpochs>) -> Self {
        LastRenewal {
            token,
            confirmed_by: by,
            connections: Some(over),
        }
    }

    /// The other nodes, one bit for each: another may have the keys there, and they may not have `token`.
    pub fn unconfirmed(&self, nodes: &Arc<NodeSet>, token: Option<FencingToken>) -> u32 {
        let is_sure = |node: usize| {
            let over = self.connections.as_ref().filter(|_| self.token == token);
            self.confirmed_by & (1 << node) != 0
                && over.is_some_and(|over| over.is_current(nodes, node))
        };
        let unsure = (0..nodes.size()).filter(|node| !is_sure(*node));
        unsure.fold(0, |all, node| all | 1 << node)
    }
}

/// The renewal of the worker locks that belong to a batch of leases. A lease is renewed only if its worker lock is.
struct WorkerRenewals<'a> {
    /// For each worker lock, the index of its lease in the batch.
    leases: Vec<usize>,
    round: RenewalRound<'a>,
}

impl<'a> WorkerRenewals<'a> {
    /// Sends the renewals. Returns `None` if no lease has a worker lock.
    fn start(
        nodes: &'a Arc<NodeSet>,
        leases: &[Renewal],
        unsure: u32,
        timeout: Duration,
    ) -> Option<Box<Self>> {
        let renewal = |(index, lease): (usize, &Renewal)| {
            let worker = Renewal {
                keys: lease.worker_lock.clone()?,
                fence: None,
                rw_state: None,
                worker_lock: None,
                ..lease.clone()
            };
            Some((index, worker))
        };
        let (leases, renewals): (Vec<_>, Vec<_>) =
            leases.iter().enumerate().filter_map(renewal).unzip();
        if leases.is_empty() || nodes.env.bugs.has(InjectedBug::WorkerLockNotRenewed) {
            return None;
        }
        let extension = RenewalRound::start(nodes, renewals, unsure, None, timeout);
        Some(Box::new(WorkerRenewals {
            leases,
            round: extension,
        }))
    }

    /// Gives each worker lock the backing of its lease. `backings` has one entry per lease of the batch.
    fn set_backings(&mut self, backings: &[Backing]) {
        let own = self.leases.iter().map(|&lease| backings[lease]);
        self.round.set_backings(own.collect());
    }

    /// Lowers the votes of each lease to those of its worker lock.
    async fn limit_votes(&mut self, votes: &mut [LeaseVotes]) {
        let extended = self.round.finish().await;
        for (&lease, worker) in self.leases.iter().zip(extended.votes) {
            votes[lease].renewed = votes[lease].renewed.min(worker.renewed);
            votes[lease].renewed_by &= worker.renewed_by;
            votes[lease].gone = votes[lease].gone.max(worker.gone);
        }
    }

    /// Waits for the remaining nodes until `by`. Treats a node without the worker lock as a node without the lease.
    async fn add_to(self, heard: &mut RenewalReport, by: Instant) {
        let left = by.saturating_duration_since(Instant::now());
        let workers = self.round.collect_remaining(left).await;
        for (worker, &lease) in self.leases.iter().enumerate() {
            heard.confirmed[lease] &= workers.confirmed[worker];
            heard.renewed_by[lease] &= workers.renewed_by[worker];
            heard.outlives_ttl[lease] |= workers.outlives_ttl[worker];
        }
        for (worker, node, word) in workers.missing {
            let lease = self.leases[worker];
            let is_listed = |&(of, on, _): &(usize, usize, _)| (of, on) == (lease, node);
            if !heard.missing.iter().any(is_listed) {
                heard.missing.push((lease, node, word));
            }
        }
    }
}
