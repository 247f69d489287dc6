//! What claiming and adopting share: votes, the agreement on a fencing token, and the validity.

use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;

use crate::config::{Fencing, FencingToken, Keys, Moment, OwnerToken, PlantedBug, Terms, deadline};
use crate::error::Error;
use crate::node::Void;
use crate::protocol::{Claim, Command, Counted, Reply, Request, Spent};
use crate::quorum::fencing::{Agreement, agree};
use crate::quorum::tally::PerNode;
use crate::quorum::{Defeat, Held, Nodes, Round, Tally, Vote, Work};

/// A lock won.
#[derive(Debug)]
pub struct Won {
    /// What is held.
    pub held: Held,
    /// Until when, unless renewed.
    pub deadline: Moment,
    /// The nodes whose grants were counted, one bit for each.
    pub granted_by: u32,
    /// True if the caller had to wait for it, so other clients may want it as well.
    pub queued: bool,
    /// True where the node that keeps the queue has another one's key.
    pub past_home: bool,
    /// The list of nodes that it was won on.
    pub nodes: Arc<Nodes>,
    /// Until it is known to be held, which a change of the list waits for.
    pub voting: Work,
}

/// Why a lock was not won.
#[derive(Debug)]
pub enum Why {
    /// The votes.
    Defeat(Defeat),
    /// The home node could not serve; another may.
    HomeFaulted,
    /// A majority granted, but too late.
    Late,
    /// The servers contradict the configuration; trying again cannot help.
    Misconfigured(Error),
}

/// The error where two entries of the node list turn out to be one server, which would vote twice.
pub(crate) fn listed_twice(node: usize) -> Error {
    let message = "is the same server as another entry: it already held this attempt's own token";
    Error::config(format!("nodes[{node}]"), message)
}

/// The votes of one attempt, from the moment before the first byte is sent.
pub(crate) struct Ballot<'a> {
    pub(crate) nodes: &'a Arc<Nodes>,
    pub(crate) round: Round<'a>,
    pub(crate) tally: Tally,
    pub(crate) held: Held,
    counted: PerNode<Counted>,
    /// What was proposed as the fencing token.
    proposed: Option<FencingToken>,
    start: Moment,
    end: Moment,
    timeout: Duration,
    _voting: Work,
}

impl<'a> Ballot<'a> {
    /// No vote in; the validity begins now.
    pub(crate) fn new(
        nodes: &'a Arc<Nodes>,
        keys: &Keys,
        terms: &Terms,
        token: OwnerToken,
    ) -> Self {
        let timeout = nodes.settings.node_timeout(terms.ttl);
        let start = nodes.now();
        let no_drift = nodes.planted.has(PlantedBug::NoDrift);
        let end = if no_drift {
            start + terms.ttl.as_duration()
        } else {
            deadline(start, terms.ttl)
        };
        Ballot {
            nodes,
            // A split vote holds keys that block other clients, so it does not wait long for the deciding node.
            round: Round::watching(nodes, timeout, keys)
                .with_grace(nodes.settings.stall_timeout(terms.ttl)),
            tally: Tally::new(nodes.size(), nodes.quorum()),
            held: Held {
                keys: keys.clone(),
                ticket: terms.done_ms.map(|ms| Spent::once(token.clone(), ms)),
                token,
                ttl: terms.ttl,
                stance: None,
                fence: None,
                sent: Vec::new(),
                void: Void::never(),
                position: None,
            },
            counted: smallvec![Counted::No; nodes.size()],
            proposed: None,
            start,
            end,
            timeout,
            _voting: nodes.voting.begin(),
        }
    }

    /// The claim to put to the nodes.
    pub(crate) fn claim(&mut self) -> Claim {
        let proposal = self.nodes.proposal();
        self.proposed = proposal.and_then(FencingToken::new);
        Claim {
            keys: self.held.keys.clone(),
            token: self.held.token.clone(),
            ttl: self.held.ttl,
            proposal,
            heed_queue: false,
            queued_since: None,
            checks_flag: false,
        }
    }

    /// Counts a grant and what the fencing counter said.
    pub(crate) fn grant(&mut self, node: usize, counted: Counted) {
        self.tally.set(node, Vote::For);
        let unchanged = self.nodes.planted.has(PlantedBug::UnchangedCounterCounts);
        self.counted[node] = match counted {
            // The key and the counter are two plain commands. That the key was still ours at
            // the second is sure as long as clocks are; half the ttl leaves no doubt of even those.
            Counted::At(_) if self.nodes.now() > self.start + self.held.ttl.as_duration() / 2 => {
                Counted::Behind
            }
            Counted::Behind if unchanged => self.proposed.map_or(Counted::No, Counted::At),
            counted => counted,
        };
    }

    /// A grant at what was proposed, which only a planted bug makes up.
    pub(crate) fn proposal(&self) -> Counted {
        self.proposed.map_or(Counted::No, Counted::At)
    }

    /// Gives the round one more node timeout: a second step has begun.
    pub(crate) fn prolong(&mut self) {
        self.round.prolong(self.timeout);
    }

    /// The majority has granted: agrees on the fencing token and checks the validity.
    pub(crate) async fn settle(&mut self) -> Result<Won, Why> {
        self.held.fence = self.agree_on_token().await?;
        let now = self.nodes.now();
        if self.nodes.planted.has(PlantedBug::StartAfterSend) {
            self.end = now + self.end.since(self.start);
        }
        if now >= self.end && !self.nodes.planted.has(PlantedBug::NoValidityCheck) {
            return Err(Why::Late);
        }
        let token = self.held.fence.map(Counted::At);
        self.held.sent = self.round.sent();
        for sent in &mut self.held.sent {
            sent.raised = token.is_none_or(|token| token == self.counted[sent.node]);
        }
        self.held.void = self.round.void();
        let sent = std::mem::take(&mut self.held.sent);
        let granted = (0..self.nodes.size()).filter(|&node| self.tally.vote(node) == Vote::For);
        Ok(Won {
            held: Held {
                sent,
                ..self.held.clone()
            },
            deadline: self.end,
            granted_by: granted.fold(0, |all, node| all | 1 << node),
            queued: false,
            past_home: false,
            nodes: Arc::clone(self.nodes),
            voting: self.nodes.voting.begin(),
        })
    }

    /// The token a quorum of the granting nodes has, brought about first where they differ.
    async fn agree_on_token(&mut self) -> Result<Option<FencingToken>, Why> {
        let settings = &self.nodes.settings;
        if settings.fencing == Fencing::Off {
            return Ok(None);
        }
        let granted = (0..self.counted.len()).filter(|&node| self.tally.vote(node) == Vote::For);
        let granted = granted.map(|node| self.counted[node]);
        match agree(granted, self.nodes.quorum()) {
            Agreement::Token(token) => Ok(Some(token)),
            Agreement::WriteBack if self.nodes.planted.has(PlantedBug::FenceWithoutWriteBack) => {
                Ok(self.largest().or(self.proposed))
            }
            Agreement::WriteBack => {
                let token = Box::pin(self.write_back()).await?;
                self.nodes
                    .proposals
                    .learn(token, self.nodes.clock.wall_micros());
                Ok(Some(token))
            }
            Agreement::Impossible if settings.fencing == Fencing::Required => {
                let message =
                    "no majority of the nodes can count: their users' rights do not suffice";
                Err(Why::Misconfigured(Error::config("fencing", message)))
            }
            Agreement::Impossible => Ok(None),
        }
    }

    /// The largest value a counter was seen to go up to.
    fn largest(&self) -> Option<FencingToken> {
        let tokens = self.counted.iter().filter_map(|counted| match counted {
            Counted::At(token) => Some(*token),
            Counted::No | Counted::Behind => None,
        });
        tokens.max()
    }

    /// Counts on the granting nodes that have not, and raises the others' counters, until a quorum
    /// of them says the same.
    async fn write_back(&mut self) -> Result<FencingToken, Why> {
        self.prolong();
        let quorum = self.nodes.quorum();
        let uncounted = self.raise(self.nodes.proposal().unwrap_or(0), true);
        // What each node was asked to raise its counter to.
        let mut asked = vec![None; self.counted.len()];
        loop {
            let target = self.largest();
            let raise = target.map(|target| self.raise(target.get(), false));
            for (node, asked) in asked.iter_mut().enumerate() {
                if self.tally.vote(node) != Vote::For {
                    continue;
                }
                match (self.counted[node], &raise) {
                    (Counted::Behind, _) if asked.is_none() => {
                        *asked = Some(None);
                        self.round.ask(node, &uncounted);
                    }
                    (Counted::At(token), Some(raise))
                        if Some(token) != target && *asked != Some(target) =>
                    {
                        *asked = Some(target);
                        self.round.ask(node, raise);
                    }
                    _ => {}
                }
            }
            let Some(answered) = self.round.next().await else {
                return Err(Why::Defeat(Defeat::Unavailable));
            };
            match answered.result {
                Ok(Reply::Raised(Some(counter))) => {
                    self.counted[answered.node] = Counted::At(counter);
                }
                // A grant that came after the majority helps as well.
                Ok(Reply::Granted(grant)) => self.grant(answered.node, grant.counted),
                _ => {}
            }
            if let Some(target) = self.largest() {
                let at_target = |&&counted: &&Counted| counted == Counted::At(target);
                if self.counted.iter().filter(at_target).count() >= quorum {
                    return Ok(target);
                }
            }
        }
    }

    fn raise(&self, to: u64, past: bool) -> Arc<Request> {
        let first_only = self.nodes.planted.has(PlantedBug::RaiseFirstOfMulti);
        let keys = &self.held.keys;
        Arc::from(self.held.say(Command::Raise {
            keys: keys.first_if(first_only),
            token: self.held.token.clone(),
            to,
            past: past && !self.nodes.planted.has(PlantedBug::RaiseWithoutCounting),
        }))
    }
}
