//! Ensures that a ticket has one worker at a time.
//!
//! A mutex excludes a second worker anyway. A semaphore or a read/write lock admits several holders, so its ticket has a
//! *worker lock*: a mutex that the worker acquires, renews and releases together with its lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::{Claim, Command, RefusalKind, Renewal, Reply, Request};
use crate::quorum::extend::RenewalReport;
use crate::quorum::refusals::AdoptRefusals;
use crate::quorum::{
    AdoptFailReason, AdoptFailure, Backing, FailReason, HeldLock, LeaseVotes, NodeSet,
    RenewalRound, Round, Tally, Verdict, Vote, undo_claim,
};
use crate::types::{InjectedBug, Keys};

impl HeldLock {
    /// Returns the worker lock of this lease's ticket, if the lock type needs one.
    pub fn worker_lock(&self) -> Option<Keys> {
        let spent = self.ticket.as_ref()?;
        let needs_one = self.keys.needs_worker_lock();
        needs_one.then(|| self.keys.worker_lock(&spent.ticket))
    }

    /// Returns the command that registers this owner as its ticket's worker, on nodes where the owner has the lock.
    pub(super) fn registration(&self) -> Option<Arc<Request>> {
        let spent = self.ticket.as_ref()?;
        let claim = Claim {
            keys: self.keys.clone(),
            token: self.token.clone(),
            ttl: self.ttl,
            proposal: None,
            respects_queue: false,
            queued_since: None,
            checks_flag: false,
        };
        Some(Arc::from(self.wrap_command(Command::Adopt {
            claim,
            from: self.token.clone(),
            ticket: spent.ticket.clone(),
            retention_ms: spent.retention_ms,
            takes_free: false,
        })))
    }
}

/// Registers the owner of a reacquired lock as the worker of its expired ticket.
///
/// Succeeds if a majority reports, each in one step, that the owner has the lock there, that the ticket is not spent and
/// that it has no other worker. After an error the caller must release the lock, which also undoes the registration.
pub async fn register_worker(nodes: &Arc<NodeSet>, held: &HeldLock) -> Result<(), AdoptFailure> {
    let Some(command) = held.registration() else {
        return Ok(());
    };
    let timeout = nodes.env.settings.node_timeout(held.ttl);
    let grace = nodes.env.settings.stall_timeout(held.ttl);
    let mut round = Round::new(nodes, timeout)
        .cancelled_by(&held.cancel)
        .with_grace(grace);
    for node in 0..nodes.size() {
        round.send(node, &command);
    }
    let mut tally = Tally::new(nodes.size(), nodes.quorum());
    let mut refusals = AdoptRefusals::new(nodes);
    let mut spent = None;
    while let Some(answered) = round.next().await {
        let vote = match answered.result {
            Ok(Reply::Granted(_)) => Vote::For,
            Ok(Reply::Refused(refusal)) if refusal.kind == RefusalKind::Spent => {
                spent = Some(AdoptFailReason::Spent);
                break;
            }
            Ok(Reply::Refused(_)) if nodes.env.bugs.has(InjectedBug::RelockAsksAnyMajority) => {
                Vote::For
            }
            Ok(Reply::Refused(refusal)) => {
                refusals.record(answered.node, refusal);
                Vote::Against
            }
            Err(fault) if fault.class.is_permanent() => Vote::Permanent,
            Ok(_) | Err(_) => Vote::Faulted,
        };
        tally.set(answered.node, vote);
        if tally.verdict() == Verdict::Won {
            return Ok(());
        }
    }
    tally.close(|_| false);
    let why = match spent.or_else(|| refusals.reason()) {
        // These refer to the reacquired lock, not to the ticket: its keys are already gone.
        Some(AdoptFailReason::Expired | AdoptFailReason::Overtaken) => {
            AdoptFailReason::NoQuorum(FailReason::ValidityExpired)
        }
        Some(why) => why,
        None => AdoptFailReason::NoQuorum(FailReason::Vote(tally.failure())),
    };
    let outcomes = round.outcomes();
    Err(AdoptFailure {
        reason: why,
        outcomes,
    })
}

/// Releases only the worker lock of `held`, whose other keys now belong to a new ticket.
pub fn release_worker_lock(nodes: &Arc<NodeSet>, held: &HeldLock) {
    if let Some(keys) = held.worker_lock() {
        let worker = HeldLock {
            keys,
            rw_state: None,
            ..held.clone()
        };
        undo_claim(nodes, &worker, None, None);
    }
}

/// The renewal of the worker locks that belong to a batch of leases. A lease is renewed only if its worker lock is.
pub(super) struct WorkerRenewals<'a> {
    /// For each worker lock, the index of its lease in the batch.
    leases: Vec<usize>,
    round: RenewalRound<'a>,
}

impl<'a> WorkerRenewals<'a> {
    /// Sends the renewals. Returns `None` if no lease has a worker lock.
    pub(super) fn start(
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
    pub(super) fn set_backings(&mut self, backings: &[Backing]) {
        let own = self.leases.iter().map(|&lease| backings[lease]);
        self.round.set_backings(own.collect());
    }

    /// Lowers the votes of each lease to those of its worker lock.
    pub(super) async fn limit_votes(&mut self, votes: &mut [LeaseVotes]) {
        let extended = self.round.finish().await;
        for (&lease, worker) in self.leases.iter().zip(extended.votes) {
            votes[lease].renewed = votes[lease].renewed.min(worker.renewed);
            votes[lease].renewed_by &= worker.renewed_by;
            votes[lease].gone = votes[lease].gone.max(worker.gone);
        }
    }

    /// Waits for the remaining nodes until `by`. Treats a node without the worker lock as a node without the lease.
    pub(super) async fn add_to(self, heard: &mut RenewalReport, by: Instant) {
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
