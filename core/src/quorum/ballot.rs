//! What claiming and adopting share: votes, the agreement on a fencing token, and the validity.

use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;

use crate::config::LeaseOptions;
use crate::error::Error;
use crate::node::CancelFlag;
use crate::protocol::{Claim, Command, FenceStatus, Reply, Request, SpentTicket};
use crate::quorum::fencing::{Agreement, agree};
use crate::quorum::tally::PerNode;
use crate::quorum::{HeldLock, NodeSet, Round, Tally, TaskToken, Vote, VoteFailure};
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
