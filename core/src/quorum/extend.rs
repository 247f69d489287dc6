//! Renewing leases, with one command per node for many of them; and setting the keys of a valid lease again on nodes that
//! lost them, so that a long lease outlives the restart of every node, one after another, and the nodes that were out of
//! reach when it was won.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::node::Response;
use crate::protocol::{Claim, Command, RenewStatus, Renewal, Reply, Request, SpentTicket};
use crate::quorum::worker::WorkerRenewals;
use crate::quorum::{Backing, ConnectionEpochs, HeldLock, LeaseVotes, NodeSet, Round, Sent};
use crate::types::{BootTime, InjectedBug, TicketId};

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

impl HeldLock {
    /// The ticket that it came by, if it did without a gap.
    pub fn adopted(&self) -> Option<&SpentTicket> {
        let spent = self.ticket.as_ref();
        spent.filter(|spent| spent.from != self.token)
    }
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
