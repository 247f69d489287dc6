//! Taking a handed-over lock: the owner is swapped on a majority of the nodes, or not at all.
//!
//! Each try has a new owner token; a try that finds no majority is rolled back, so that another
//! adopter, or the next try, finds the old owner again. At most one adopter can win, and from then
//! on the old holder can neither extend nor release on a majority.

use std::sync::Arc;

use crate::config::LeaseOptions;
use crate::error::NodeOutcome;
use crate::protocol::{Claim, Command, Refusal, RefusalKind, Reply, Request, SpentTicket};
use crate::quorum::ballot::{
    Acquired, Ballot, FailReason, Tally, Verdict, Vote, duplicate_node_error,
};
use crate::quorum::cleanup::Cleanup;
use crate::quorum::lease::HeldLock;
use crate::quorum::node_set::NodeSet;
use crate::quorum::release::undo_claim;
use crate::quorum::round::{Round, Sent};
use crate::types::{InjectedBug, OwnerToken, RwState, Ticket};

/// An adoption not won; what it changed is being rolled back.
#[derive(Debug)]
pub struct AdoptFailure {
    /// Why.
    pub reason: AdoptFailReason,
    /// What each node said.
    pub outcomes: Vec<NodeOutcome>,
}

/// Why a ticket was not taken.
#[derive(Debug)]
pub enum AdoptFailReason {
    /// The ticket's work is done: a duplicate delivery should stop.
    Spent,
    /// One other adopter holds the lock: this is a redelivery while it works.
    Adopted,
    /// A newer version of Quorlock has marked the ticket, or holds the lock, in a way that this one cannot read.
    NewerFormat,
    /// The lease ran out before it was adopted, and somebody without this ticket holds the lock.
    Overtaken,
    /// The lease ran out before it was adopted, or was released.
    Expired,
    /// No majority came together, as for a claim that is not won.
    NoQuorum(FailReason),
}

/// Tries to adopt, once. Cancelled at any point, it is rolled back.
pub async fn adopt(
    nodes: &Arc<NodeSet>,
    keys: &crate::types::Keys,
    ticket: &Ticket,
    terms: &LeaseOptions,
    token: OwnerToken,
) -> Result<Acquired, AdoptFailure> {
    let mut ballot = Ballot::new(nodes, keys, terms, token);
    ballot.held.rw_state = ticket.mode().map(RwState::initial);
    // Rolled back, the ticket must not have less time than it had.
    ballot.held.ttl = terms.ttl.max(ticket.ttl);
    let used = SpentTicket {
        ticket: ticket.id.clone(),
        from: ticket.token.clone(),
        retention_ms: terms.ticket_retention_ms,
    };
    let first_only = nodes.env.bugs.has(InjectedBug::AdoptFirstOfMulti);
    let claim = Claim {
        keys: keys.first_only_if(first_only),
        ..ballot.new_claim()
    };
    let command = Arc::<Request>::from(ballot.held.wrap_command(Command::Adopt {
        claim,
        from: used.from.clone(),
        ticket: used.ticket.clone(),
        retention_ms: used.retention_ms,
        takes_free: false,
    }));
    ballot.held.ticket = Some(used.clone());
    let mut adoption = Adoption {
        ballot,
        ticket: used,
        refusals: AdoptRefusals::new(nodes),
        claimed: 0,
        won: false,
    };
    for node in 0..nodes.size() {
        adoption.ballot.round.send(node, &command);
    }
    adoption.collect_votes(&command).await
}

/// An adoption under way. Unless won, dropping it rolls it back.
struct Adoption<'a> {
    ballot: Ballot<'a>,
    ticket: SpentTicket,
    refusals: AdoptRefusals,
    /// The nodes that had no key and were asked to grant the free lock, one bit each.
    claimed: u32,
    won: bool,
}

impl Adoption<'_> {
    async fn collect_votes(&mut self, command: &Arc<Request>) -> Result<Acquired, AdoptFailure> {
        while let Some(answered) = self.ballot.round.next().await {
            let node = answered.node;
            match answered.result {
                Ok(Reply::Granted(grant)) if grant.already_owned && self.is_first_reply(node) => {
                    return Err(self.failure(AdoptFailReason::NoQuorum(
                        FailReason::Misconfigured(duplicate_node_error(node)),
                    )));
                }
                Ok(Reply::Granted(grant)) => self.ballot.record_grant(node, grant.fence),
                Ok(Reply::Refused(refusal)) => {
                    self.ballot.tally.set(node, Vote::Against);
                    if refusal.kind == RefusalKind::Spent {
                        return Err(self.failure(AdoptFailReason::Spent));
                    }
                    self.refusals.record(node, refusal);
                }
                Ok(_) => self.ballot.tally.set(node, Vote::Faulted),
                Err(fault) => {
                    let vote = if fault.class.is_permanent() {
                        Vote::Permanent
                    } else {
                        Vote::Faulted
                    };
                    self.ballot.tally.set(node, vote);
                    // The reply may be lost though the swap was made: ask again who owns the key.
                    if fault.may_have_run && self.ballot.round.request_count(node) == 1 {
                        self.ballot.tally.set(node, Vote::Pending);
                        self.ballot.round.send(node, command);
                    }
                }
            }
            if self.ballot.tally.verdict() == Verdict::Won {
                return self.finish().await;
            }
            self.claim_missing(command);
            // A spent ticket is told from an expired one by any node that knows, so a lost round
            // listens until every node has answered or the time is up.
        }
        self.ballot.tally.close(|_| false);
        let defeat = AdoptFailReason::NoQuorum(FailReason::Vote(self.ballot.tally.failure()));
        let why = self.refusals.reason().unwrap_or(defeat);
        Err(self.failure(why))
    }

    /// True where the node was asked once, and so cannot have this try's token from before.
    fn is_first_reply(&self, node: usize) -> bool {
        let planted = &self.ballot.nodes.env.bugs;
        self.ballot.round.request_count(node) == 1 && !planted.has(InjectedBug::AdoptWithOneToken)
    }

    /// Claims the nodes that have no key, once the ticket's keys are known to block every majority.
    ///
    /// After one change of the node list, a ticket may be on exactly half of the nodes. No other client can have
    /// acquired the lock then, but the adopter still needs a majority.
    fn claim_missing(&mut self, command: &Request) {
        let ballot = &mut self.ballot;
        if ballot.tally.count(Vote::For) < self.refusals.blocking_count() {
            return;
        }
        let mut claim = Command::clone(command);
        if let Command::Adopt { takes_free, .. } = claim.inner_mut() {
            *takes_free = true;
        }
        let claim = Arc::<Request>::from(claim);
        for node in 0..ballot.nodes.size() {
            if self.claimed & (1 << node) == 0 && self.refusals.take_missing(node) {
                self.claimed |= 1 << node;
                ballot.tally.set(node, Vote::Pending);
                ballot.extend_timeout();
                ballot.round.send(node, &claim);
            }
        }
    }

    async fn finish(&mut self) -> Result<Acquired, AdoptFailure> {
        match self.ballot.finish().await {
            Ok(mut won) => {
                self.won = true;
                // The publisher's key is still on nodes that did not hear of this.
                won.held.sent.iter_mut().for_each(Sent::require_cleanup);
                Ok(won)
            }
            Err(why) => Err(self.failure(AdoptFailReason::NoQuorum(why))),
        }
    }

    fn failure(&mut self, why: AdoptFailReason) -> AdoptFailure {
        AdoptFailure {
            reason: why,
            outcomes: self.ballot.round.outcomes(),
        }
    }
}

impl Drop for Adoption<'_> {
    fn drop(&mut self) {
        if self.won
            || self
                .ballot
                .nodes
                .env
                .bugs
                .has(InjectedBug::AdoptWithoutRollBack)
        {
            return;
        }
        self.ballot.round.void().set();
        let held = &self.ballot.held;
        drop(Cleanup::start(
            self.ballot.nodes,
            &self.ballot.round.sent(),
            held.ttl,
            None,
            held.wrap_command(Command::Unadopt {
                keys: held.keys.clone(),
                from: self.ticket.from.clone(),
                to: held.token.clone(),
                ticket: self.ticket.ticket.clone(),
                tomb_ms: 0,
            }),
        ));
    }
}

/// The latest refusal of each node in one round.
struct AdoptRefusals {
    by_node: Vec<Option<Refusal>>,
    quorum: usize,
}

impl AdoptRefusals {
    fn new(nodes: &NodeSet) -> Self {
        AdoptRefusals {
            by_node: vec![None; nodes.size()],
            quorum: nodes.quorum(),
        }
    }

    fn record(&mut self, node: usize, refusal: Refusal) {
        self.by_node[node] = Some(refusal);
    }

    /// Removes the refusal of `node` if the node had no key, and returns true if it did so.
    fn take_missing(&mut self, node: usize) -> bool {
        let is_missing = |refusal: &mut Refusal| refusal.kind == RefusalKind::Missing;
        self.by_node[node].take_if(is_missing).is_some()
    }

    /// Returns the smallest number of nodes that every majority overlaps.
    fn blocking_count(&self) -> usize {
        self.by_node.len() - self.quorum + 1
    }

    /// Returns the ticket's state, or `None` if the refusals do not determine it.
    fn reason(&self) -> Option<AdoptFailReason> {
        let all = || self.by_node.iter().flatten();
        // A node that missed the adoption does not know the adopter, so one node that does is enough.
        let is_adopter = |one: &Refusal| {
            all().any(|other| other.waiters_ahead.is_some() && other.owner == one.owner)
        };
        let has_majority = |one: &&Refusal| {
            let same = all().filter(|other| other.owner == one.owner);
            one.owner.is_some() && same.count() >= self.quorum
        };
        if let Some(holder) = all().find(has_majority) {
            return Some(match is_adopter(holder) {
                true => AdoptFailReason::Adopted,
                false => AdoptFailReason::Overtaken,
            });
        }
        // Another adopter may still roll back. Any other owner has replaced the ticket's key permanently.
        let is_gone = |one: &&Refusal| match one.kind {
            RefusalKind::Missing | RefusalKind::Newer => true,
            RefusalKind::Held | RefusalKind::Foreign => !is_adopter(one),
            RefusalKind::Queued | RefusalKind::Tombstoned | RefusalKind::Spent => false,
        };
        if all().filter(is_gone).count() < self.blocking_count() {
            return None;
        }
        Some(match all().any(|one| one.kind == RefusalKind::Newer) {
            true => AdoptFailReason::NewerFormat,
            false => AdoptFailReason::Expired,
        })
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
