//! Makes one attempt to acquire a lock on a majority of the nodes.
//!
//! Each attempt uses a new owner token, so the late cleanup of one attempt cannot delete the key of the next. Only an
//! upgrade of a read/write lock keeps its owner. An attempt that fails or is cancelled is undone on every node that may
//! have received it.
//!
//! Only the majority decides who holds the lock. The queue logic here adds fairness. Each lock has a *queue node*,
//! which stores its wait queue. A *newcomer*, which is not in the queue, asks all nodes concurrently. It waits for the
//! queue node only if another node, a *witness*, reports the *waiting flag* that waiters set (see `queue_node.rs`). A
//! waiter needs the queue node to confirm that no other waiter is ahead. [`Strategy`] selects between these cases.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::LeaseOptions;
use crate::error::{Error, FaultClass};
use crate::node::{Batch, Response};
use crate::protocol::{
    Claim, ClientId, Command, Grant, QueuePosition, Refusal, RefusalKind, Reply, Request, WaiterId,
};
use crate::quorum::ballot::{
    Acquired, Ballot, FailReason, Verdict, Vote, VoteFailure, duplicate_node_error,
};
use crate::quorum::claim_failure::{ClaimFailure, Evidence, Refusals};
use crate::quorum::node_set::{NodeMask, NodeSet};
use crate::quorum::once::EarlyCheck;
use crate::quorum::queue_node::{queue_node_reply, queue_nodes, witnesses};
use crate::quorum::queued::{Count, CountCheck, Expiries, JobState};
use crate::quorum::release::{downgrade, undo_claim};
use crate::quorum::reservation::Reservation;
use crate::quorum::round::RoundEvent;
use crate::types::{InjectedBug, Keys, Mode, OwnerToken, RwState};

/// The lock that an attempt asks for.
#[derive(Debug, Clone)]
pub struct ClaimTarget<'a> {
    /// The keys to lock.
    pub keys: &'a Keys,
    /// The requested state in a read/write lock, or `None` for other lock types.
    pub rw_state: Option<RwState>,
    /// For an upgrade, the owner that already holds the lock, and the state to restore if the upgrade fails.
    pub upgrade: Option<(&'a OwnerToken, RwState)>,
}

/// The order in which an attempt asks the nodes. A waiter's strategy includes its queue node and its queue position.
#[derive(Debug, Clone)]
pub enum Strategy {
    /// Asks all nodes concurrently, as a newcomer that yields to every waiter.
    Newcomer,
    /// Asks all nodes concurrently and ignores the queue, in which another caller of this client has waited for it.
    Admitted,
    /// Polls the queue node, and asks the other nodes once it grants. Briefly retries on nodes that refuse.
    QueueFirst(usize, QueuePosition),
    /// Asks all nodes concurrently, as the first waiter after its notification.
    Notified(usize, QueuePosition),
    /// Asks all nodes concurrently, as a waiter that needs the queue node only to confirm its position.
    BypassQueueNode(usize, QueuePosition),
}

impl Strategy {
    /// Returns the node in whose queue the caller waits.
    pub fn queue_node(&self) -> Option<usize> {
        self.queue_entry().map(|(queue_node, _)| queue_node)
    }

    /// Returns true if the attempt only joins a semaphore's queue, and cannot acquire.
    pub fn omits_slots(&self) -> bool {
        self.queue_position()
            .is_some_and(|position| position.omits_slots)
    }

    fn queue_position(&self) -> Option<&QueuePosition> {
        self.queue_entry().map(|(_, position)| position)
    }

    fn queue_entry(&self) -> Option<(usize, &QueuePosition)> {
        match self {
            Strategy::Newcomer | Strategy::Admitted => None,
            Strategy::QueueFirst(queue_node, position)
            | Strategy::Notified(queue_node, position)
            | Strategy::BypassQueueNode(queue_node, position) => Some((*queue_node, position)),
        }
    }
}

/// How long a waiter keeps retrying on the other nodes after the queue node has granted the lock.
const RETRY_WINDOW: Duration = Duration::from_millis(30);

/// Makes one attempt to acquire `target`. Sends the first requests immediately, before the future is polled.
///
/// A failed or cancelled attempt is undone in the background.
pub fn claim(
    nodes: &Arc<NodeSet>,
    target: ClaimTarget<'_>,
    options: &LeaseOptions,
    strategy: Strategy,
) -> impl Future<Output = Result<Acquired, ClaimFailure>> {
    let mut attempt = Attempt::start(nodes, &target, options, strategy);
    // An `async fn` would also store the arguments, and make the future too large for the allocator's fast path.
    async move { attempt.collect_votes().await }
}

/// An attempt in progress. Dropping it undoes it, unless it succeeded.
struct Attempt<'a> {
    ballot: Ballot<'a>,
    /// The request for nodes that have no special role in the queue.
    claim: Arc<Request>,
    strategy: Strategy,
    /// The state to restore if this attempt is an upgrade and fails.
    rollback_state: Option<RwState>,
    queue_node_granted: bool,
    /// The nodes whose queues may hold waiters that are ahead of the caller.
    queue_nodes: NodeMask,
    /// True if a granting node reported the waiting flag.
    saw_flag: bool,
    /// The end of the [`RETRY_WINDOW`]. Set when the queue node grants.
    retry_until: Option<Instant>,
    /// The nodes that refused and have not been retried since.
    to_retry: Vec<usize>,
    /// The nodes that were retried. Each has refused at least once.
    retried: BTreeSet<usize>,
    retry_at: Option<Instant>,
    retry_delay: Duration,
    refusals: Refusals,
    /// The nodes that reported another owner's key, each with that owner if it is known.
    holders: Vec<(usize, Option<Vec<u8>>)>,
    reservations: Vec<Reservation>,
    /// Set if the caller publishes a run-once job.
    job_check: Option<Box<EarlyCheck<'a>>>,
    /// Set if the caller publishes another job.
    expiry_check: Option<Box<CountCheck<'a>>>,
    won: bool,
}

impl<'a> Attempt<'a> {
    fn start(
        nodes: &'a Arc<NodeSet>,
        target: &ClaimTarget<'_>,
        options: &LeaseOptions,
        strategy: Strategy,
    ) -> Self {
        let strategy = match strategy {
            // The other nodes cannot be asked until the queue node has picked the semaphore's slots.
            Strategy::Notified(queue_node, position)
            | Strategy::BypassQueueNode(queue_node, position)
                if target.keys.is_slot_choice_pending() =>
            {
                Strategy::QueueFirst(queue_node, position)
            }
            strategy => strategy,
        };
        let owner = target.upgrade.map(|(owner, _)| owner.clone());
        let token = owner.unwrap_or_else(|| nodes.env.token_for(options));
        let mut ballot = Ballot::new(nodes, target.keys, options, token);
        ballot.held.rw_state = target.rw_state;
        // A waiting writer registers its intent on every node, and newcomers yield to it on every node. A waiting
        // writer must skip that check, because its own intent would block it.
        let yields_to_writers = target.rw_state.is_some_and(|rw_state| match strategy {
            Strategy::Newcomer => true,
            Strategy::BypassQueueNode(..) => rw_state.mode != Mode::Write,
            Strategy::QueueFirst(..) | Strategy::Notified(..) | Strategy::Admitted => false,
        });
        // Each name of a multi-lock has its own queue. A waiter is in one, and yields to earlier waiters in the others.
        let checks_other_queues = target.keys.has_multiple_queues()
            && !(strategy.queue_node().is_some()
                && nodes.env.bugs.has(InjectedBug::OtherQueuesIgnored));
        let score = strategy
            .queue_position()
            .and_then(|position| position.score);
        let claim = Claim {
            respects_queue: yields_to_writers || checks_other_queues,
            queued_since: score.filter(|_| checks_other_queues),
            ..ballot.new_claim()
        };
        let mut attempt = Attempt {
            claim: ballot
                .held
                .wrap_command(Command::Acquire(claim.clone()))
                .into(),
            ballot,
            strategy,
            rollback_state: target.upgrade.map(|(_, rollback)| rollback),
            queue_node_granted: false,
            queue_nodes: NodeMask::default(),
            saw_flag: false,
            retry_until: None,
            to_retry: Vec::new(),
            retried: BTreeSet::new(),
            retry_at: None,
            retry_delay: Duration::ZERO,
            refusals: Refusals::default(),
            holders: Vec::new(),
            reservations: Vec::new(),
            job_check: None,
            expiry_check: None,
            won: false,
        };
        match options.is_publisher && !claim.keys.is_slot_choice_pending() {
            true => Batch::together(|| attempt.send_as_publisher(claim, options)),
            false => attempt.send_first_requests(claim),
        }
        attempt
    }

    /// Sends the claim together with the reads that a publisher needs.
    fn send_as_publisher(&mut self, claim: Claim, options: &LeaseOptions) {
        let nodes = self.ballot.nodes;
        if options.once_retention_ms.is_some() {
            self.send_first_requests(claim);
            self.job_check = Some(Box::new(EarlyCheck::start(nodes, &self.ballot.held)));
        } else {
            let check = CountCheck::start(nodes, &claim.keys, claim.keys.expiries());
            self.expiry_check = Some(Box::new(check));
            self.send_first_requests(claim);
        }
    }

    fn queue_node(&self) -> Option<usize> {
        self.strategy.queue_node()
    }

    /// Returns true if the caller is a waiter and its queue node has not replied yet.
    fn queue_node_is_pending(&self) -> bool {
        self.queue_node()
            .is_some_and(|queue_node| self.ballot.tally.vote(queue_node) == Vote::Pending)
    }

    /// Sends the requests with which the strategy starts.
    fn send_first_requests(&mut self, claim: Claim) {
        let Some((queue_node, position)) = self.strategy.queue_entry() else {
            return match self.strategy {
                Strategy::Admitted => self.send_to_all_except(None),
                _ => self.send_as_newcomer(&claim),
            };
        };
        let nodes = self.ballot.nodes;
        if claim.keys.has_multiple_queues() {
            self.queue_nodes = queue_nodes(nodes, &claim.keys);
        }
        let is_notified = matches!(self.strategy, Strategy::Notified(..));
        if is_notified && self.ballot.held.rw_state.is_none() && !claim.keys.is_multi() {
            // The notification shows that this waiter is first, and it stays first until it leaves the queue.
            self.ballot.round.send(queue_node, &self.claim);
            if self.has_bug(InjectedBug::PositionLeftEarly) {
                let (keys, waiter) = (claim.keys, position.waiter.clone());
                nodes.send_and_forget(queue_node, &Command::Leave { keys, waiter }.into());
            }
        } else {
            self.queue_nodes.insert(queue_node);
            let poll = self
                .ballot
                .held
                .wrap_command(Command::Poll(claim, position.clone()));
            self.ballot.round.send(queue_node, &poll.into());
        }
        if !matches!(self.strategy, Strategy::QueueFirst(..)) {
            self.send_to_all_except(Some(queue_node));
        }
    }

    /// Asks the queue nodes to check their queues, the other witnesses to check the waiting flag, and the remaining
    /// nodes only for the lock.
    fn send_as_newcomer(&mut self, claim: &Claim) {
        let nodes = self.ballot.nodes;
        self.queue_nodes = queue_nodes(nodes, &claim.keys);
        let witnesses = witnesses(nodes, &claim.keys);
        // With several queue nodes, each may be a witness for another.
        let has_several_queue_nodes = self.queue_nodes.iter().nth(1).is_some();
        let request = |respects_queue, checks_flag| {
            let claim = Claim {
                respects_queue,
                checks_flag,
                ..claim.clone()
            };
            Arc::<Request>::from(self.ballot.held.wrap_command(Command::Acquire(claim)))
        };
        let for_queue_nodes = request(true, has_several_queue_nodes);
        let is_witness = |node: &usize| witnesses.contains(*node);
        let is_other = |node: &usize| !self.queue_nodes.contains(*node);
        let has_witness = (0..nodes.size())
            .filter(is_other)
            .any(|node| is_witness(&node));
        let for_witnesses = has_witness.then(|| request(claim.respects_queue, true));
        if self.has_bug(InjectedBug::SlotsPickedPerNode) {
            self.claim = picked_per_node(&self.claim);
        }
        for node in self.queue_nodes.iter() {
            self.ballot.round.send(node, &for_queue_nodes);
        }
        for node in (0..nodes.size()).filter(is_other) {
            let witness = for_witnesses.as_ref().filter(|_| is_witness(&node));
            self.ballot.round.send(node, witness.unwrap_or(&self.claim));
        }
    }

    fn send_to_all_except(&mut self, queue_node: Option<usize>) {
        let bugs = &self.ballot.nodes.env.bugs;
        if bugs.has(InjectedBug::SlotsPickedPerNode) {
            self.claim = picked_per_node(&self.claim);
        }
        for node in 0..self.ballot.nodes.size() {
            if Some(node) != queue_node {
                self.ballot.round.send(node, &self.claim);
            }
        }
    }

    /// Counts replies until the attempt is decided.
    async fn collect_votes(&mut self) -> Result<Acquired, ClaimFailure> {
        loop {
            let is_retrying = self.may_retry() && !self.to_retry.is_empty();
            let retry_at = self.retry_at.filter(|_| is_retrying);
            let Ballot {
                nodes, round, held, ..
            } = &mut self.ballot;
            let event = match self.strategy {
                Strategy::QueueFirst(node, _) if !self.queue_node_granted => {
                    Box::pin(queue_node_reply(round, nodes, node, &held.keys, held.ttl)).await
                }
                _ => round.next_or(retry_at).await,
            };
            match event {
                RoundEvent::Reply(reply) => {
                    if let Some(reason) = self.record_reply(reply) {
                        return Err(self.failure(reason));
                    }
                    match self.ballot.tally.verdict() {
                        Verdict::Won if self.awaits_queue_node() => {}
                        Verdict::Won => return self.finish().await,
                        Verdict::Lost if !self.may_retry() && !self.queue_node_is_pending() => {
                            let failure = self.ballot.tally.failure();
                            let evidence = self.evidence();
                            if failure != VoteFailure::Contended || !self.awaits_evidence(evidence)
                            {
                                self.refusals.evidence = evidence;
                                return Err(self.failure(FailReason::Vote(failure)));
                            }
                        }
                        _ => {}
                    }
                }
                RoundEvent::Timer => self.retry_refused(),
                RoundEvent::Finished => {
                    let is_pending = self.queue_node_is_pending();
                    // A queue node that does not respond cannot keep the order, and must not block the lock.
                    if self.ballot.tally.verdict() == Verdict::Won && !is_pending {
                        return self.finish().await;
                    }
                    self.ballot.tally.close(|node| self.retried.contains(&node));
                    let failure = self.ballot.tally.failure();
                    self.refusals.evidence = self.evidence();
                    let reason = if is_pending {
                        FailReason::QueueNodeFailed
                    } else {
                        FailReason::Vote(failure)
                    };
                    return Err(self.failure(reason));
                }
            }
        }
    }

    /// Returns what the refusals so far show.
    fn evidence(&self) -> Evidence {
        let (nodes, tally) = (self.ballot.nodes, &self.ballot.tally);
        let holders = self
            .holders
            .iter()
            .filter(|(node, _)| tally.vote(*node) != Vote::For);
        let has_majority = |(_, owner): &(usize, _)| {
            holders.clone().filter(|(_, other)| other == owner).count() >= nodes.quorum()
        };
        if holders.clone().any(has_majority) || self.has_bug(InjectedBug::AnyRefusalCountsAsHeld) {
            Evidence::Holder
        } else if holders.count() >= nodes.blocking_count() {
            Evidence::SplitVote
        } else {
            Evidence::Minority
        }
    }

    /// Returns true if the vote is lost, but the remaining replies may show whether the lock is held.
    fn awaits_evidence(&mut self, evidence: Evidence) -> bool {
        if evidence == Evidence::SplitVote {
            let settings = &self.ballot.nodes.env.settings;
            self.ballot
                .round
                .shorten(settings.minority_timeout(self.ballot.held.ttl));
        }
        evidence == Evidence::Minority
            || evidence == Evidence::SplitVote && self.queue_node().is_none()
    }

    /// Returns true if a majority is not enough yet, because a queue node may still report waiters that are ahead.
    fn awaits_queue_node(&self) -> bool {
        let may_overtake = match self.strategy {
            Strategy::Newcomer => self.saw_flag && !self.has_bug(InjectedBug::WaitingFlagIgnored),
            _ => true,
        };
        let is_pending = |node| self.ballot.tally.vote(node) == Vote::Pending;
        may_overtake && self.queue_nodes.iter().any(is_pending)
    }

    /// Returns true if a newcomer asked for semaphore slots that a waiter may be acquiring. Such a waiter has the slots
    /// on the queue node, and is no longer in the queue itself.
    fn may_take_slots_of_waiter(&self) -> bool {
        let is_taken = |node| self.ballot.tally.vote(node) == Vote::Against;
        self.saw_flag
            && self.ballot.held.keys.is_semaphore()
            && self.queue_nodes.iter().any(is_taken)
    }

    /// Records one reply. Returns a reason if this reply alone fails the attempt.
    fn record_reply(&mut self, reply: Response) -> Option<FailReason> {
        let node = reply.node;
        let (is_queue_node, keys) = (self.queue_node() == Some(node), &self.ballot.held.keys);
        match reply.result {
            Ok(Reply::Granted(grant)) if is_queue_node && !are_valid_slots(keys, &grant.slots) => {
                self.ballot.tally.set(node, Vote::Faulted);
            }
            Ok(Reply::Granted(grant)) => {
                return self
                    .record_grant(node, grant)
                    .err()
                    .map(FailReason::Misconfigured);
            }
            Ok(Reply::Refused(refusal)) => {
                return self
                    .record_refusal(node, refusal)
                    .then_some(FailReason::Vote(VoteFailure::Contended));
            }
            Ok(_) => self.ballot.tally.set(node, Vote::Faulted),
            Err(fault) if fault.class == FaultClass::ForeignFormat => {
                self.ballot.tally.set(node, Vote::Against);
                self.refusals.foreign = true;
                self.holders.push((node, None));
            }
            Err(fault) => {
                let permanent = fault.class.is_permanent();
                self.ballot.tally.set(
                    node,
                    if permanent {
                        Vote::Permanent
                    } else {
                        Vote::Faulted
                    },
                );
                if self.has_bug(InjectedBug::FaultCountsAsGrant) {
                    self.ballot.tally.set(node, Vote::For);
                }
                // The server may have run the command before the connection broke. Repeating the request on a new
                // connection shows whether the key is ours.
                let lost_reply = fault.may_have_run && fault.class == FaultClass::Disconnected;
                if lost_reply && !is_queue_node && self.ballot.round.request_count(node) == 1 {
                    self.ballot.tally.set(node, Vote::Pending);
                    self.ballot.round.send(node, &self.claim);
                }
            }
        }
        is_queue_node.then_some(FailReason::QueueNodeFailed)
    }

    /// Retries on the nodes that refused, because the previous holder's release may not have reached them yet.
    fn retry_refused(&mut self) {
        self.retry_delay = (self.retry_delay * 2).max(Duration::from_millis(1));
        self.retry_at = Some(Instant::now() + self.retry_delay);
        for node in std::mem::take(&mut self.to_retry) {
            self.retried.insert(node);
            self.ballot.tally.set(node, Vote::Pending);
            self.ballot.round.send(node, &self.claim);
        }
    }

    /// Records a grant. Returns an error if it shows that two entries of the node list are the same server.
    fn record_grant(&mut self, node: usize, grant: Grant) -> Result<(), Error> {
        if grant.already_owned
            && self.ballot.round.request_count(node) == 1
            && !self.has_bug(InjectedBug::CountVotesTwice)
        {
            return Err(duplicate_node_error(node));
        }
        if self.has_bug(InjectedBug::CountVotesTwice) && grant.already_owned {
            self.ballot.tally.count_again();
        }
        self.ballot.record_grant(node, grant.fence);
        self.saw_flag |= grant.waiting_flag;
        if self.queue_node() == Some(node) {
            self.queue_node_granted = true;
            if self.ballot.held.keys.is_slot_choice_pending() {
                let Ballot { nodes, held, .. } = &self.ballot;
                let groups = grant.slots.chunks(held.keys.requested_permits() as usize);
                let mut groups = groups.map(|slots| held.keys.with_slots(slots));
                let keys = groups.next().unwrap_or_else(|| held.keys.clone());
                self.reservations = groups
                    .map(|keys| Reservation::new(nodes, node, keys, &held.token))
                    .collect();
                self.claim = amended(&self.claim, |claim| claim.keys = keys.clone());
                self.refusals.blocked_index = keys.slots().last().map(|slot| *slot as usize);
                self.ballot.held.keys = keys;
            }
            self.refusals.score = grant.score.or(self.refusals.score);
            if matches!(self.strategy, Strategy::QueueFirst(..)) {
                if self.ballot.held.keys.has_multiple_queues() {
                    self.claim = amended(&self.claim, |claim| {
                        claim.queued_since = self.refusals.score
                    });
                }
                self.ballot.extend_timeout();
                self.send_to_all_except(Some(node));
            }
            let end = Instant::now() + RETRY_WINDOW.min(self.ballot.held.ttl.as_duration() / 4);
            self.retry_until = Some(end);
            self.retry_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Records a refusal. Returns true if this refusal alone fails the attempt.
    fn record_refusal(&mut self, node: usize, mut refusal: Refusal) -> bool {
        let counts_partial_grant = self.has_bug(InjectedBug::SomeOfMultiCount);
        if counts_partial_grant && refusal.key_index > Some(0) && refusal.kind == RefusalKind::Held
        {
            self.ballot
                .record_grant(node, self.ballot.counter_at_proposal());
            return false;
        }
        self.ballot.tally.set(node, Vote::Against);
        let is_queue_node = self.queue_node() == Some(node);
        self.refusals.record(&refusal, is_queue_node);
        self.holders.retain(|(other, _)| *other != node);
        if !matches!(refusal.kind, RefusalKind::Missing | RefusalKind::Tombstoned) {
            self.holders.push((node, refusal.owner.take()));
        }
        if is_queue_node {
            // The queue node decides the order of waiters. But its key may be stale, so the majority decides whether
            // the lock is held, if the other nodes were asked too. A notified waiter of a read/write lock is an
            // exception: a refusal means that it missed its turn.
            let queue_node_decides = match self.strategy {
                Strategy::QueueFirst(..) => true,
                Strategy::Notified(..) => self.ballot.held.rw_state.is_some(),
                Strategy::Newcomer | Strategy::Admitted | Strategy::BypassQueueNode(..) => false,
            };
            let trusts_queue_node = self.has_bug(InjectedBug::QueueNodeTrustedAlone);
            return queue_node_decides || trusts_queue_node || refusal.has_waiters_ahead();
        }
        self.to_retry.push(node);
        // Waiters of a read/write lock are ordered by their queue node alone.
        let yields = self.queue_node().is_none() || self.ballot.held.rw_state.is_none();
        yields && refusal.has_waiters_ahead()
    }

    fn has_bug(&self, bug: InjectedBug) -> bool {
        self.ballot.nodes.env.bugs.has(bug)
    }

    fn may_retry(&self) -> bool {
        self.retry_until.is_some_and(|until| Instant::now() < until)
    }

    /// Completes an attempt that a majority has granted: agrees on the fencing token and checks the validity.
    async fn finish(&mut self) -> Result<Acquired, ClaimFailure> {
        if self.may_take_slots_of_waiter() {
            return Err(self.failure(FailReason::Vote(VoteFailure::Contended)));
        }
        match self.ballot.finish().await {
            Ok(mut won) => {
                if let Some(check) = self.job_check.take() {
                    won.job = Box::pin(check.finish(self.ballot.nodes, &won.held)).await;
                }
                if self.expiry_check.take().map(|check| check.finish()) == Some(Count::Missing) {
                    won.job = Some(JobState::Due(Some(Expiries::default())));
                }
                self.won = true;
                let vote = self.queue_node().map(|node| self.ballot.tally.vote(node));
                Ok(Acquired {
                    bypassed_queue_node: vote == Some(Vote::Against),
                    reservations: std::mem::take(&mut self.reservations),
                    ..won
                })
            }
            Err(reason) => Err(self.failure(reason)),
        }
    }

    fn failure(&mut self, reason: FailReason) -> ClaimFailure {
        if self.refusals.evidence == Evidence::Minority {
            let owners: BTreeSet<_> = self.holders.iter().collect();
            self.refusals.blocked_by = BuildHasherDefault::<DefaultHasher>::new().hash_one(owners);
        }
        ClaimFailure {
            reason,
            refusals: self.refusals,
            outcomes: self.ballot.round.outcomes(),
            holder: self.majority_holder(),
        }
    }

    fn majority_holder(&self) -> Option<Vec<u8>> {
        let holders = self.holders.iter().filter_map(|(_, owner)| owner.as_ref());
        let count = |owner: &Vec<u8>| holders.clone().filter(|other| *other == owner).count();
        let needed = self.ballot.nodes.quorum();
        holders
            .clone()
            .find(|owner| count(owner) >= needed)
            .cloned()
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.won || self.has_bug(InjectedBug::NoCleanUp) {
            return;
        }
        let skips_rollback = self.has_bug(InjectedBug::MultiWithoutRollBack);
        if skips_rollback && self.ballot.held.keys.is_multi() {
            return;
        }
        // A notification would make this waiter retry without its backoff.
        for reservation in self.reservations.drain(..) {
            drop(reservation.redeem());
        }
        self.ballot.round.cancel_flag().set();
        self.ballot.held.sent = self.ballot.round.sent();
        let asked_one = self.ballot.held.sent.len() == 1;
        if asked_one
            && self.queue_node().is_some_and(|queue_node| {
                self.ballot.tally.vote(queue_node) == Vote::Against || self.strategy.omits_slots()
            })
        {
            // Only the queue node was asked, and it refused or could not grant. There is nothing to undo.
            return;
        }
        if self.has_bug(InjectedBug::ReleaseOnlyWhereGranted) {
            let tally = &self.ballot.tally;
            self.ballot
                .held
                .sent
                .retain(|sent| tally.vote(sent.node) == Vote::For);
        }
        if let Some(rollback) = self.rollback_state {
            if self.has_bug(InjectedBug::UpgradeUndoneByRelease) {
                undo_claim(self.ballot.nodes, &self.ballot.held, None, None);
            } else {
                downgrade(self.ballot.nodes, &self.ballot.held, rollback, true);
            }
            return;
        }
        let position = self
            .strategy
            .queue_position()
            .filter(|_| self.queue_node_granted);
        let requeue = position.map(|position| QueuePosition {
            score: self.refusals.score.or(position.score),
            ..position.clone()
        });
        let queue_node = self.queue_node().or_else(|| {
            self.ballot
                .nodes
                .queue_node(&self.ballot.held.keys, |_| false)
        });
        undo_claim(self.ballot.nodes, &self.ballot.held, queue_node, requeue);
    }
}

/// Returns `request` with a change to its claim, for details that only the response of the queue node provides.
fn amended(request: &Arc<Request>, change: impl FnOnce(&mut Claim)) -> Arc<Request> {
    let Command::Acquire(claim) = &***request else {
        return Arc::clone(request);
    };
    let mut claim = claim.clone();
    change(&mut claim);
    Command::Acquire(claim).into()
}

/// Returns true if the queue node picked the requested number of distinct slots for each caller, all within the
/// semaphore's limit. Also returns true if there were no slots to pick.
fn are_valid_slots(keys: &Keys, slots: &[u32]) -> bool {
    let distinct: BTreeSet<&u32> = slots.iter().collect();
    let wanted = usize::try_from(keys.requested_permits())
        .is_ok_and(|wanted| !slots.is_empty() && slots.len().is_multiple_of(wanted));
    let possible =
        distinct.len() == slots.len() && slots.iter().all(|slot| *slot < keys.total_permits());
    !keys.is_slot_choice_pending() || wanted && possible
}

/// Injected bug: lets each node pick its own slots, like a separate counting semaphore on each node.
fn picked_per_node(claim: &Arc<Request>) -> Arc<Request> {
    let claim = match &***claim {
        Command::Acquire(claim) if claim.keys.is_semaphore() => claim,
        _ => return Arc::clone(claim),
    };
    let id = &claim.token.id()[..12];
    let position = QueuePosition {
        waiter: WaiterId {
            client: ClientId("planted".into()),
            number: u64::from_str_radix(id, 16).unwrap_or(0),
        },
        heartbeat_ms: 0,
        score: None,
        index: 0,
        followers: 0,
        omits_slots: false,
    };
    let keys = claim.keys.with_slots(&[]);
    let any = Claim {
        keys,
        ..claim.clone()
    };
    Command::Poll(any, position).into()
}
