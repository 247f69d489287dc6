//! What claiming and adopting share: votes, the agreement on a fencing token, and the validity.

use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;

use crate::config::LeaseOptions;
use crate::error::Error;
use crate::node::CancelFlag;
use crate::protocol::{Claim, Command, FenceStatus, Reply, Request, SpentTicket};
use crate::quorum::environment::TaskToken;
use crate::quorum::fencing::{Agreement, agree};
use crate::quorum::lease::HeldLock;
use crate::quorum::node_set::{NodeSet, PerNode};
use crate::quorum::round::Round;
use crate::types::{BootTime, Fencing, FencingToken, InjectedBug, Keys, OwnerToken, deadline};

/// A lock won.
#[derive(Debug)]
pub struct Acquired {
    /// What is held.
    pub held: HeldLock,
    /// Until when, unless renewed.
    pub deadline: BootTime,
    /// The nodes whose grants were counted, one bit for each.
    pub granted_by: u32,
    /// True if the caller had to wait for it, so other clients may want it as well.
    pub queued: bool,
    /// True where the node that keeps the queue has another one's key.
    pub bypassed_queue_node: bool,
    /// The list of nodes that it was won on.
    pub nodes: Arc<NodeSet>,
    /// Until it is known to be held, which a change of the list waits for.
    pub voting: TaskToken,
}

/// Why a lock was not won.
#[derive(Debug)]
pub enum FailReason {
    /// The votes.
    Vote(VoteFailure),
    /// The home node could not serve; another may.
    QueueNodeFailed,
    /// A majority granted, but too late.
    ValidityExpired,
    /// The servers contradict the configuration; trying again cannot help.
    Misconfigured(Error),
}

/// The error where two entries of the node list turn out to be one server, which would vote twice.
pub(crate) fn duplicate_node_error(node: usize) -> Error {
    let message = "is the same server as another entry: it already held this attempt's own token";
    Error::config(format!("nodes[{node}]"), message)
}

/// The votes of one attempt, from the moment before the first byte is sent.
pub(crate) struct Ballot<'a> {
    pub(crate) nodes: &'a Arc<NodeSet>,
    pub(crate) round: Round<'a>,
    pub(crate) tally: Tally,
    pub(crate) held: HeldLock,
    counters: PerNode<FenceStatus>,
    /// What was proposed as the fencing token.
    proposed: Option<FencingToken>,
    start: BootTime,
    deadline: BootTime,
    timeout: Duration,
    _voting: TaskToken,
}

impl<'a> Ballot<'a> {
    /// No vote in; the validity begins now.
    pub(crate) fn new(
        nodes: &'a Arc<NodeSet>,
        keys: &Keys,
        terms: &LeaseOptions,
        token: OwnerToken,
    ) -> Self {
        let timeout = nodes.env.settings.node_timeout(terms.ttl);
        let start = nodes.env.now();
        let no_drift = nodes.env.bugs.has(InjectedBug::NoDrift);
        let end = if no_drift {
            start + terms.ttl.as_duration()
        } else {
            deadline(start, terms.ttl)
        };
        Ballot {
            nodes,
            // A split vote holds keys that block other clients, so it does not wait long for the deciding node.
            round: Round::tracking_contention(nodes, timeout, keys)
                .with_grace(nodes.env.settings.stall_timeout(terms.ttl)),
            tally: Tally::new(nodes.size(), nodes.quorum()),
            held: HeldLock {
                keys: keys.clone(),
                ticket: terms
                    .once_retention_ms
                    .map(|ms| SpentTicket::once(token.clone(), ms)),
                token,
                ttl: terms.ttl,
                rw_state: None,
                fence: None,
                sent: Vec::new(),
                cancel: CancelFlag::never(),
                position: None,
            },
            counters: smallvec![FenceStatus::Unused; nodes.size()],
            proposed: None,
            start,
            deadline: end,
            timeout,
            _voting: nodes.voting.token(),
        }
    }

    /// The claim to put to the nodes.
    pub(crate) fn new_claim(&mut self) -> Claim {
        let proposal = self.nodes.env.proposal();
        self.proposed = proposal.and_then(FencingToken::new);
        Claim {
            keys: self.held.keys.clone(),
            token: self.held.token.clone(),
            ttl: self.held.ttl,
            proposal,
            respects_queue: false,
            queued_since: None,
            checks_flag: false,
        }
    }

    /// Counts a grant and what the fencing counter said.
    pub(crate) fn record_grant(&mut self, node: usize, counted: FenceStatus) {
        self.tally.set(node, Vote::For);
        let unchanged = self.nodes.env.bugs.has(InjectedBug::UnchangedCounterCounts);
        self.counters[node] = match counted {
            // The key and the counter are two plain commands. That the key was still ours at
            // the second is sure as long as clocks are; half the ttl leaves no doubt of even those.
            FenceStatus::Raised(_)
                if self.nodes.env.now() > self.start + self.held.ttl.as_duration() / 2 =>
            {
                FenceStatus::ProposalTooLow
            }
            FenceStatus::ProposalTooLow if unchanged => self
                .proposed
                .map_or(FenceStatus::Unused, FenceStatus::Raised),
            counted => counted,
        };
    }

    /// A grant at what was proposed, which only a planted bug makes up.
    pub(crate) fn counter_at_proposal(&self) -> FenceStatus {
        self.proposed
            .map_or(FenceStatus::Unused, FenceStatus::Raised)
    }

    /// Gives the round one more node timeout: a second step has begun.
    pub(crate) fn extend_timeout(&mut self) {
        self.round.extend_timeout(self.timeout);
    }

    /// The majority has granted: agrees on the fencing token and checks the validity.
    pub(crate) async fn finish(&mut self) -> Result<Acquired, FailReason> {
        self.held.fence = self.agree_on_token().await?;
        let now = self.nodes.env.now();
        if self.nodes.env.bugs.has(InjectedBug::StartAfterSend) {
            self.deadline = now + self.deadline.since(self.start);
        }
        if now >= self.deadline && !self.nodes.env.bugs.has(InjectedBug::NoValidityCheck) {
            return Err(FailReason::ValidityExpired);
        }
        let token = self.held.fence.map(FenceStatus::Raised);
        self.held.sent = self.round.sent();
        for sent in &mut self.held.sent {
            sent.raised = token.is_none_or(|token| token == self.counters[sent.node]);
        }
        self.held.cancel = self.round.void();
        let sent = std::mem::take(&mut self.held.sent);
        let granted = (0..self.nodes.size()).filter(|&node| self.tally.vote(node) == Vote::For);
        Ok(Acquired {
            held: HeldLock {
                sent,
                ..self.held.clone()
            },
            deadline: self.deadline,
            granted_by: granted.fold(0, |all, node| all | 1 << node),
            queued: false,
            bypassed_queue_node: false,
            nodes: Arc::clone(self.nodes),
            voting: self.nodes.voting.token(),
        })
    }

    /// The token a quorum of the granting nodes has, brought about first where they differ.
    async fn agree_on_token(&mut self) -> Result<Option<FencingToken>, FailReason> {
        let settings = &self.nodes.env.settings;
        if settings.fencing == Fencing::Off {
            return Ok(None);
        }
        let granted = (0..self.counters.len()).filter(|&node| self.tally.vote(node) == Vote::For);
        let granted = granted.map(|node| self.counters[node]);
        match agree(granted, self.nodes.quorum()) {
            Agreement::Token(token) => Ok(Some(token)),
            Agreement::WriteBack if self.nodes.env.bugs.has(InjectedBug::FenceWithoutWriteBack) => {
                Ok(self.highest_counter().or(self.proposed))
            }
            Agreement::WriteBack => {
                let token = Box::pin(self.write_back()).await?;
                self.nodes
                    .env
                    .proposals
                    .learn(token, self.nodes.env.clock.wall_micros());
                Ok(Some(token))
            }
            Agreement::Impossible if settings.fencing == Fencing::Required => {
                let message =
                    "no majority of the nodes can count: their users' rights do not suffice";
                Err(FailReason::Misconfigured(Error::config("fencing", message)))
            }
            Agreement::Impossible => Ok(None),
        }
    }

    /// The largest value a counter was seen to go up to.
    fn highest_counter(&self) -> Option<FencingToken> {
        let tokens = self.counters.iter().filter_map(|counted| match counted {
            FenceStatus::Raised(token) => Some(*token),
            FenceStatus::Unused | FenceStatus::ProposalTooLow => None,
        });
        tokens.max()
    }

    /// Counts on the granting nodes that have not, and raises the others' counters, until a quorum
    /// of them says the same.
    async fn write_back(&mut self) -> Result<FencingToken, FailReason> {
        self.extend_timeout();
        let quorum = self.nodes.quorum();
        let uncounted = self.raise_request(self.nodes.env.proposal().unwrap_or(0), true);
        // What each node was asked to raise its counter to.
        let mut asked = vec![None; self.counters.len()];
        loop {
            let target = self.highest_counter();
            let raise = target.map(|target| self.raise_request(target.get(), false));
            for (node, asked) in asked.iter_mut().enumerate() {
                if self.tally.vote(node) != Vote::For {
                    continue;
                }
                match (self.counters[node], &raise) {
                    (FenceStatus::ProposalTooLow, _) if asked.is_none() => {
                        *asked = Some(None);
                        self.round.send(node, &uncounted);
                    }
                    (FenceStatus::Raised(token), Some(raise))
                        if Some(token) != target && *asked != Some(target) =>
                    {
                        *asked = Some(target);
                        self.round.send(node, raise);
                    }
                    _ => {}
                }
            }
            let Some(answered) = self.round.next().await else {
                return Err(FailReason::Vote(VoteFailure::Unavailable));
            };
            match answered.result {
                Ok(Reply::Raised(Some(counter))) => {
                    self.counters[answered.node] = FenceStatus::Raised(counter);
                }
                // A grant that came after the majority helps as well.
                Ok(Reply::Granted(grant)) => self.record_grant(answered.node, grant.fence),
                _ => {}
            }
            if let Some(target) = self.highest_counter() {
                let at_target = |&&counted: &&FenceStatus| counted == FenceStatus::Raised(target);
                if self.counters.iter().filter(at_target).count() >= quorum {
                    return Ok(target);
                }
            }
        }
    }

    fn raise_request(&self, to: u64, past: bool) -> Arc<Request> {
        let first_only = self.nodes.env.bugs.has(InjectedBug::RaiseFirstOfMulti);
        let keys = &self.held.keys;
        Arc::from(self.held.wrap_command(Command::RaiseFence {
            keys: keys.first_only_if(first_only),
            token: self.held.token.clone(),
            to,
            must_increase: past && !self.nodes.env.bugs.has(InjectedBug::RaiseWithoutCounting),
        }))
    }
}

/// Raises the fencing counters to `to` while the lock is still `held`: true once a majority did. From
/// then on the tokens up to `to` are the holder's to give away, because whoever wins the lock later shares a
/// node with that majority, and there its token goes past the counter.
pub async fn reserve_tokens(nodes: &NodeSet, held: &HeldLock, to: FencingToken) -> bool {
    let mut round = Round::new(nodes, nodes.env.settings.node_timeout(held.ttl));
    let command = Arc::<Request>::from(Command::RaiseFence {
        keys: held.keys.clone(),
        token: held.token.clone(),
        to: to.get(),
        must_increase: false,
    });
    for node in 0..nodes.size() {
        round.send(node, &command);
    }
    let mut raised = 0;
    while raised < nodes.quorum() {
        match round.next().await.map(|answered| answered.result) {
            Some(Ok(Reply::Raised(Some(counter)))) if counter >= to => raised += 1,
            Some(_) => {}
            None => return false,
        }
    }
    true
}

/// Where one node's vote stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vote {
    /// Not in yet.
    Pending,
    /// The node did what was asked.
    For,
    /// It definitely did not.
    Against,
    /// It could not say.
    Faulted,
    /// It could not say, and will not until somebody changes its configuration.
    Permanent,
}

/// What the votes amount to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A majority can still come together.
    Pending,
    /// A majority is for it.
    Won,
    /// A majority can no longer come together.
    Lost,
}

/// Why a round was not won, once it is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteFailure {
    /// Somebody else has it, or several contenders split the votes: a majority did answer.
    Contended,
    /// Too few nodes answered.
    Unavailable,
    /// So many nodes refuse for good that no majority can answer.
    Permanent,
}

/// The votes of one round.
#[derive(Debug, Clone)]
pub struct Tally {
    quorum: usize,
    votes: PerNode<Vote>,
    /// Votes counted beside the table; only a planted bug adds any.
    surplus: usize,
}

impl Tally {
    /// No vote in, of `nodes` configured nodes.
    pub fn new(nodes: usize, quorum: usize) -> Self {
        Tally {
            quorum,
            votes: smallvec![Vote::Pending; nodes],
            surplus: 0,
        }
    }

    /// A node's vote, which replaces an earlier one of the same node.
    pub fn set(&mut self, node: usize, vote: Vote) {
        self.votes[node] = vote;
    }

    /// The planted bug: a second grant of one node is one more vote.
    pub fn count_again(&mut self) {
        self.surplus += 1;
    }

    /// Where one node's vote stands.
    pub fn vote(&self, node: usize) -> Vote {
        self.votes[node]
    }

    /// How many votes stand so.
    pub fn count(&self, vote: Vote) -> usize {
        let counted = self.votes.iter().filter(|&&one| one == vote).count();
        if vote == Vote::For {
            counted + self.surplus
        } else {
            counted
        }
    }

    /// What the votes amount to so far.
    pub fn verdict(&self) -> Verdict {
        let granted = self.count(Vote::For);
        if granted >= self.quorum {
            Verdict::Won
        } else if granted + self.count(Vote::Pending) < self.quorum {
            Verdict::Lost
        } else {
            Verdict::Pending
        }
    }

    /// The time is up: votes still open are faults. `refused` says of which nodes it is known that
    /// they answered before they were asked again.
    pub fn close(&mut self, refused: impl Fn(usize) -> bool) {
        for (node, vote) in self.votes.iter_mut().enumerate() {
            if *vote == Vote::Pending {
                *vote = if refused(node) {
                    Vote::Against
                } else {
                    Vote::Faulted
                };
            }
        }
    }

    /// Why the round is lost. A vote still open, where the rest decided without it, is no fault.
    pub fn failure(&self) -> VoteFailure {
        if self.count(Vote::Permanent) > self.votes.len() - self.quorum.min(self.votes.len()) {
            VoteFailure::Permanent
        } else if self.votes.len() - self.count(Vote::Faulted) - self.count(Vote::Permanent)
            >= self.quorum
        {
            VoteFailure::Contended
        } else {
            VoteFailure::Unavailable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::quorum;

    /// Every combination of votes up to five nodes, against the definition written a second way.
    #[test]
    fn every_vote_table() {
        const KINDS: [Vote; 5] = [
            Vote::Pending,
            Vote::For,
            Vote::Against,
            Vote::Faulted,
            Vote::Permanent,
        ];
        for nodes in 1..=5usize {
            for code in 0..KINDS.len().pow(nodes as u32) {
                let mut tally = Tally::new(nodes, quorum(nodes));
                let mut counts = [0usize; 5];
                let mut rest = code;
                for node in 0..nodes {
                    counts[rest % 5] += 1;
                    tally.set(node, KINDS[rest % 5]);
                    rest /= 5;
                }
                let [open, granted, against, _, permanent] = counts;
                // Twice the votes against all nodes: the majority without the quorum function.
                let won = 2 * granted > nodes;
                let possible = 2 * (granted + open) > nodes;
                let expected = match (won, possible) {
                    (true, _) => Verdict::Won,
                    (false, true) => Verdict::Pending,
                    (false, false) => Verdict::Lost,
                };
                assert_eq!(tally.verdict(), expected, "{nodes} nodes, votes {counts:?}");
                if !won {
                    let defeat = if 2 * (nodes - permanent) <= nodes {
                        VoteFailure::Permanent
                    } else if 2 * (granted + against + open) > nodes {
                        VoteFailure::Contended
                    } else {
                        VoteFailure::Unavailable
                    };
                    assert_eq!(tally.failure(), defeat, "{nodes} nodes, votes {counts:?}");
                }
            }
        }
    }

    #[test]
    fn a_node_votes_once() {
        let mut tally = Tally::new(3, 2);
        tally.set(0, Vote::For);
        tally.set(0, Vote::For);
        assert_eq!(tally.verdict(), Verdict::Pending);
    }
}
