//! One attempt to win a lock: votes, fencing token, validity; and its undoing if it is not won.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::{Keys, Mode, OwnerToken, PlantedBug, Stance, Terms};
use crate::error::{Error, FaultClass, NodeOutcome, NodeStatus};
use crate::node::Answered;
use crate::protocol::{
    Claim, ClientId, Command, Grant, Place, Refusal, RefusalKind, Reply, Request, WaiterId,
};
use crate::quorum::ballot::{Ballot, Why, Won, listed_twice};
use crate::quorum::queue_nodes::{NodeSet, queue_nodes, witnesses};
use crate::quorum::release::{shift, undo_claim};
use crate::quorum::{Defeat, Next, Nodes, Verdict, Vote};

/// What is claimed, and by whom.
#[derive(Debug, Clone)]
pub struct Bid<'a> {
    /// The resource.
    pub keys: &'a Keys,
    /// How the claimant is to stand in a read/write lock; `None` for every other lock.
    pub stance: Option<Stance>,
    /// Of an upgrade: the owner that has the lock already, and what it goes back to where it fails.
    pub upgrade: Option<(&'a OwnerToken, Stance)>,
}

/// How an attempt goes about it.
#[derive(Debug, Clone)]
pub enum Approach {
    /// Asks all nodes concurrently, as a newcomer that yields to every waiter.
    AllAtOnce,
    /// Polls the queue node, and asks the other nodes once it grants. Repeats briefly on nodes that reject.
    ThroughHome(usize, Place),
    /// Asks all nodes concurrently, as the first waiter after its notification.
    Called(usize, Place),
    /// Asks all nodes concurrently, as a waiter that suspects a stale key on the queue node.
    PastHome(usize, Place),
}

impl Approach {
    /// Returns the node in whose queue the caller waits.
    pub fn home(&self) -> Option<usize> {
        self.position().map(|(home, _)| home)
    }

    fn place(&self) -> Option<&Place> {
        self.position().map(|(_, place)| place)
    }

    fn position(&self) -> Option<(usize, &Place)> {
        match self {
            Approach::AllAtOnce => None,
            Approach::ThroughHome(home, place)
            | Approach::Called(home, place)
            | Approach::PastHome(home, place) => Some((*home, place)),
        }
    }
}

/// A lock not won; everything that was sent is being undone.
#[derive(Debug)]
pub struct NotWon {
    /// Why.
    pub why: Why,
    /// What the refusals told.
    pub told: Told,
    /// What each node said.
    pub outcomes: Vec<NodeOutcome>,
}

impl NotWon {
    /// If this attempt asked only the queue node, copies the other nodes' outcomes from the `earlier` attempt that
    /// found no majority. An error can then name the fault of every node.
    pub fn keep_outcomes_of(&mut self, earlier: &NotWon) {
        let lacked_majority = matches!(
            earlier.why,
            Why::Defeat(Defeat::Unavailable) | Why::HomeFaulted
        );
        if !matches!(self.why, Why::HomeFaulted) || !lacked_majority {
            return;
        }
        for (outcome, earlier) in self.outcomes.iter_mut().zip(&earlier.outcomes) {
            if outcome.status == NodeStatus::NotAsked && outcome.node == earlier.node {
                outcome.clone_from(earlier);
            }
        }
    }
}

/// What the refusals of an attempt told.
#[derive(Debug, Clone, Copy, Default)]
pub struct Told {
    /// The longest remaining time of the holder's key on any node that told.
    pub holder_left: Option<Duration>,
    /// True where a foreign library holds it, which wakes nobody.
    pub foreign: bool,
    /// Where the waiter stands in the queue.
    pub place: Option<u64>,
    /// What keeps its place there.
    pub score: Option<u64>,
    /// Which of several names it was that was not won, where a node told; of a semaphore the last slot that its
    /// home had picked.
    pub at: Option<usize>,
}

impl Told {
    /// A node refused.
    fn note(&mut self, refusal: &Refusal, is_home: bool) {
        self.foreign |= refusal.why == RefusalKind::Foreign;
        let left = refusal.ttl_ms.map(Duration::from_millis);
        self.holder_left = self.holder_left.max(left);
        if is_home || self.at.is_none() || refusal.why == RefusalKind::Queued {
            self.at = refusal.at.or(self.at);
        }
        if is_home {
            self.place = refusal.place;
            self.score = refusal.score.or(self.score);
        }
    }
}

/// How long a waiter that has the home insists on the other nodes.
const INSIST: Duration = Duration::from_millis(30);

/// Tries to win what `bid` says on `terms`, once: the nodes are asked now. Cancelled at any point, it
/// undoes what it did.
pub fn claim(
    nodes: &Arc<Nodes>,
    bid: Bid<'_>,
    terms: &Terms,
    approach: Approach,
) -> impl Future<Output = Result<Won, NotWon>> {
    let mut attempt = Attempt::begin(nodes, &bid, terms, approach);
    // Without the arguments beside it, it is small enough for the allocator's quick way.
    async move { attempt.gather().await }
}

/// An attempt under way. Unless won, dropping it undoes it.
struct Attempt<'a> {
    ballot: Ballot<'a>,
    /// What the nodes are asked that heed no queue.
    claim: Arc<Request>,
    approach: Approach,
    /// What a failed upgrade goes back to.
    back: Option<Stance>,
    home_granted: bool,
    /// The nodes whose queues may hold waiters that are ahead of the caller.
    queue_nodes: NodeSet,
    /// A node that granted has the waiting flag.
    saw_flag: bool,
    insist_until: Option<Instant>,
    /// Nodes that refused and are asked again, and when.
    refusing: Vec<usize>,
    /// Nodes that were asked again: each has answered at least once.
    insisted: BTreeSet<usize>,
    again_at: Option<Instant>,
    again_after: Duration,
    told: Told,
    won: bool,
}

impl<'a> Attempt<'a> {
    fn begin(nodes: &'a Arc<Nodes>, bid: &Bid<'_>, terms: &Terms, approach: Approach) -> Self {
        let approach = match approach {
            // Which slots the others are asked for is known once the home has picked them.
            Approach::Called(home, place) | Approach::PastHome(home, place)
                if bid.keys.is_undecided() =>
            {
                Approach::ThroughHome(home, place)
            }
            approach => approach,
        };
        let owner = bid.upgrade.map(|(owner, _)| owner.clone());
        let token = owner.unwrap_or_else(|| nodes.fresh_token());
        let mut ballot = Ballot::new(nodes, bid.keys, terms, token);
        ballot.held.stance = bid.stance;
        // Writers make their intent known on every node, and on every node newcomers heed it. Of those who wait, the
        // writers would find themselves before them there.
        let heeds_writers = bid.stance.is_some_and(|stance| match approach {
            Approach::AllAtOnce => true,
            Approach::PastHome(..) => stance.mode != Mode::Write,
            Approach::ThroughHome(..) | Approach::Called(..) => false,
        });
        // Each name of a multi-lock has its own queue. A waiter is in one, and yields to earlier waiters in the others.
        let heeds_names = bid.keys.has_many_homes()
            && !(approach.home().is_some() && nodes.planted.has(PlantedBug::OtherQueuesIgnored));
        let score = approach.place().and_then(|place| place.score);
        let claim = Claim {
            heed_queue: heeds_writers || heeds_names,
            queued_since: score.filter(|_| heeds_names),
            ..ballot.claim()
        };
        let mut attempt = Attempt {
            claim: ballot.held.say(Command::Acquire(claim.clone())).into(),
            ballot,
            approach,
            back: bid.upgrade.map(|(_, back)| back),
            home_granted: false,
            queue_nodes: NodeSet::default(),
            saw_flag: false,
            insist_until: None,
            refusing: Vec::new(),
            insisted: BTreeSet::new(),
            again_at: None,
            again_after: Duration::ZERO,
            told: Told::default(),
            won: false,
        };
        attempt.ask_first(claim);
        attempt
    }

    fn home(&self) -> Option<usize> {
        self.approach.home()
    }

    /// True while the home has not answered, or is not there to answer.
    fn home_is_open(&self) -> bool {
        self.home()
            .is_some_and(|home| self.ballot.tally.vote(home) == Vote::Open)
    }

    fn ask_first(&mut self, claim: Claim) {
        let Some((home, place)) = self.approach.position() else {
            return self.ask_as_newcomer(&claim);
        };
        let nodes = self.ballot.nodes;
        if claim.keys.has_many_homes() {
            self.queue_nodes = queue_nodes(nodes, &claim.keys);
        }
        let is_called = matches!(self.approach, Approach::Called(..));
        if is_called && self.ballot.held.stance.is_none() && !claim.keys.is_multi() {
            // The notification shows that this waiter is first, and it stays first until it leaves the queue.
            self.ballot.round.ask(home, &self.claim);
            if self.planted(PlantedBug::PositionLeftEarly) {
                let (keys, waiter) = (claim.keys, place.waiter.clone());
                nodes.tell(home, &Command::Leave { keys, waiter }.into());
            }
        } else {
            self.queue_nodes.insert(home);
            let poll = self.ballot.held.say(Command::Poll(claim, place.clone()));
            self.ballot.round.ask(home, &poll.into());
        }
        match self.approach {
            Approach::ThroughHome(..) if nodes.is_needed(home) => {}
            Approach::ThroughHome(..) => {
                let timeout = nodes.settings.stall_timeout(self.ballot.held.ttl);
                self.ballot.round.shorten(timeout);
            }
            _ => self.ask_all_but(Some(home)),
        }
    }

    /// Asks the queue nodes to check their queues, the other witnesses to check the waiting flag, and the remaining
    /// nodes only for the lock.
    fn ask_as_newcomer(&mut self, claim: &Claim) {
        let nodes = self.ballot.nodes;
        self.queue_nodes = queue_nodes(nodes, &claim.keys);
        let witnesses = witnesses(nodes, &claim.keys);
        // With several queue nodes, each may be a witness for another.
        let is_both = self.queue_nodes.iter().nth(1).is_some();
        let request = |heed_queue, checks_flag| {
            let claim = Claim {
                heed_queue,
                checks_flag,
                ..claim.clone()
            };
            Arc::<Request>::from(self.ballot.held.say(Command::Acquire(claim)))
        };
        let for_queue_nodes = request(true, is_both);
        let is_witness = |node: &usize| witnesses.contains(*node);
        let is_other = |node: &usize| !self.queue_nodes.contains(*node);
        let has_witness = (0..nodes.size())
            .filter(is_other)
            .any(|node| is_witness(&node));
        let for_witnesses = has_witness.then(|| request(claim.heed_queue, true));
        if self.planted(PlantedBug::SlotsPickedPerNode) {
            self.claim = picked_per_node(&self.claim);
        }
        for node in self.queue_nodes.iter() {
            self.ballot.round.ask(node, &for_queue_nodes);
        }
        for node in (0..nodes.size()).filter(is_other) {
            let witness = for_witnesses.as_ref().filter(|_| is_witness(&node));
            self.ballot.round.ask(node, witness.unwrap_or(&self.claim));
        }
    }

    fn ask_all_but(&mut self, home: Option<usize>) {
        let planted = &self.ballot.nodes.planted;
        if planted.has(PlantedBug::SlotsPickedPerNode) {
            self.claim = picked_per_node(&self.claim);
        }
        for node in 0..self.ballot.nodes.size() {
            if Some(node) != home {
                self.ballot.round.ask(node, &self.claim);
            }
        }
    }

    /// Counts answers until the attempt is decided.
    async fn gather(&mut self) -> Result<Won, NotWon> {
        loop {
            let insisting = self.may_insist() && !self.refusing.is_empty();
            let pause = self.again_at.filter(|_| insisting);
            match self.ballot.round.next_or(pause).await {
                Next::Answer(answered) => {
                    if let Some(why) = self.count(answered) {
                        return Err(self.lost(why));
                    }
                    match self.ballot.tally.verdict() {
                        Verdict::Won if self.awaits_queue_node() => {}
                        Verdict::Won => return self.settle().await,
                        Verdict::Lost if !self.may_insist() && !self.home_is_open() => {
                            let defeat = self.ballot.tally.defeat();
                            return Err(self.lost(Why::Defeat(defeat)));
                        }
                        _ => {}
                    }
                }
                Next::Pause => self.insist(),
                Next::Over => {
                    let home_is_open = self.home_is_open();
                    // A queue node that does not respond cannot keep the order, and must not block the lock.
                    if self.ballot.tally.verdict() == Verdict::Won && !home_is_open {
                        return self.settle().await;
                    }
                    self.ballot
                        .tally
                        .close(|node| self.insisted.contains(&node));
                    let defeat = self.ballot.tally.defeat();
                    let why = if home_is_open {
                        Why::HomeFaulted
                    } else {
                        Why::Defeat(defeat)
                    };
                    return Err(self.lost(why));
                }
            }
        }
    }

    /// Returns true if a majority is not enough yet, because a queue node may still report waiters that are ahead.
    fn awaits_queue_node(&self) -> bool {
        let may_overtake = match self.approach {
            Approach::AllAtOnce => self.saw_flag && !self.planted(PlantedBug::WaitingFlagIgnored),
            _ => true,
        };
        let is_open = |node| self.ballot.tally.vote(node) == Vote::Open;
        may_overtake && self.queue_nodes.iter().any(is_open)
    }

    /// Returns true if a newcomer asked for semaphore slots that a waiter may be acquiring. Such a waiter has the slots
    /// on the queue node, and is no longer in the queue itself.
    fn may_take_slots_of_waiter(&self) -> bool {
        let is_taken = |node| self.ballot.tally.vote(node) == Vote::Against;
        self.saw_flag
            && self.ballot.held.keys.is_semaphore()
            && self.queue_nodes.iter().any(is_taken)
    }

    /// Counts one answer; a reason where it decides the attempt by itself.
    fn count(&mut self, answered: Answered) -> Option<Why> {
        let node = answered.node;
        let (is_home, keys) = (self.home() == Some(node), &self.ballot.held.keys);
        match answered.result {
            Ok(Reply::Granted(grant)) if is_home && !are_wanted(keys, &grant.slots) => {
                self.ballot.tally.set(node, Vote::Faulted);
            }
            Ok(Reply::Granted(grant)) => {
                return self.granted(node, grant).err().map(Why::Misconfigured);
            }
            Ok(Reply::Refused(refusal)) => {
                return self
                    .refused(node, refusal)
                    .then_some(Why::Defeat(Defeat::Contended));
            }
            Ok(_) => self.ballot.tally.set(node, Vote::Faulted),
            Err(fault) if fault.class == FaultClass::ForeignFormat => {
                self.ballot.tally.set(node, Vote::Against);
                self.told.foreign = true;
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
                if self.planted(PlantedBug::FaultCountsAsGrant) {
                    self.ballot.tally.set(node, Vote::For);
                }
                // The reply may have been lost after the server ran the command: on a new
                // connection it tells whether the key there is ours.
                let lost_reply = fault.may_have_run && fault.class == FaultClass::Disconnected;
                if lost_reply && !is_home && self.ballot.round.times(node) == 1 {
                    self.ballot.tally.set(node, Vote::Open);
                    self.ballot.round.ask(node, &self.claim);
                }
            }
        }
        is_home.then_some(Why::HomeFaulted)
    }

    /// Asks the nodes that refused again: their holder's release may be on its way to them.
    fn insist(&mut self) {
        self.again_after = (self.again_after * 2).max(Duration::from_millis(1));
        self.again_at = Some(Instant::now() + self.again_after);
        for node in std::mem::take(&mut self.refusing) {
            self.insisted.insert(node);
            self.ballot.tally.set(node, Vote::Open);
            self.ballot.round.ask(node, &self.claim);
        }
    }

    /// Counts a grant; an error where two entries of the node list turn out to be one server.
    fn granted(&mut self, node: usize, grant: Grant) -> Result<(), Error> {
        if grant.again
            && self.ballot.round.times(node) == 1
            && !self.planted(PlantedBug::CountVotesTwice)
        {
            return Err(listed_twice(node));
        }
        if self.planted(PlantedBug::CountVotesTwice) && grant.again {
            self.ballot.tally.count_again();
        }
        self.ballot.grant(node, grant.counted);
        self.saw_flag |= grant.flag;
        if self.home() == Some(node) {
            self.home_granted = true;
            if self.ballot.held.keys.is_undecided() {
                let keys = self.ballot.held.keys.with_slots(&grant.slots);
                self.claim = amended(&self.claim, |claim| claim.keys = keys.clone());
                self.told.at = grant.slots.last().map(|slot| *slot as usize);
                self.ballot.held.keys = keys;
            }
            self.told.score = grant.score.or(self.told.score);
            if matches!(self.approach, Approach::ThroughHome(..)) {
                if self.ballot.held.keys.has_many_homes() {
                    self.claim = amended(&self.claim, |claim| claim.queued_since = self.told.score);
                }
                self.ballot.prolong();
                self.ask_all_but(Some(node));
            }
            let end = Instant::now() + INSIST.min(self.ballot.held.ttl.as_duration() / 4);
            self.insist_until = Some(end);
            self.again_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Counts a refusal; true where it decides the attempt.
    fn refused(&mut self, node: usize, refusal: Refusal) -> bool {
        let some_count = self.planted(PlantedBug::SomeOfMultiCount);
        if some_count && refusal.at > Some(0) && refusal.why == RefusalKind::Held {
            self.ballot.grant(node, self.ballot.proposal());
            return false;
        }
        self.ballot.tally.set(node, Vote::Against);
        let is_home = self.home() == Some(node);
        self.told.note(&refusal, is_home);
        if is_home {
            // Where it says that others go first, they do. That somebody has the lock is for the majority to say, where
            // the others were asked as well. Whom the home of a read/write lock calls in vain is late for its turn.
            let asks_home_only = match self.approach {
                Approach::ThroughHome(..) => true,
                Approach::Called(..) => self.ballot.held.stance.is_some(),
                Approach::AllAtOnce | Approach::PastHome(..) => false,
            };
            let is_believed = self.planted(PlantedBug::HomeIsBelieved);
            return asks_home_only || is_believed || refusal.has_waiters_ahead();
        }
        self.refusing.push(node);
        // Waiters of a read/write lock are ordered by their queue node alone.
        let yields = self.home().is_none() || self.ballot.held.stance.is_none();
        yields && refusal.has_waiters_ahead()
    }

    fn planted(&self, bug: PlantedBug) -> bool {
        self.ballot.nodes.planted.has(bug)
    }

    fn may_insist(&self) -> bool {
        self.insist_until
            .is_some_and(|until| Instant::now() < until)
    }

    /// The majority has granted: agrees on the fencing token and checks the validity.
    async fn settle(&mut self) -> Result<Won, NotWon> {
        if self.may_take_slots_of_waiter() {
            return Err(self.lost(Why::Defeat(Defeat::Contended)));
        }
        match self.ballot.settle().await {
            Ok(won) => {
                self.won = true;
                let home = self.home().map(|home| self.ballot.tally.vote(home));
                Ok(Won {
                    past_home: home == Some(Vote::Against),
                    ..won
                })
            }
            Err(why) => Err(self.lost(why)),
        }
    }

    fn lost(&mut self, why: Why) -> NotWon {
        NotWon {
            why,
            told: self.told,
            outcomes: self.ballot.round.outcomes(),
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.won || self.planted(PlantedBug::NoCleanUp) {
            return;
        }
        let not_undone = self.planted(PlantedBug::MultiWithoutRollBack);
        if not_undone && self.ballot.held.keys.is_multi() {
            return;
        }
        self.ballot.round.void().set();
        self.ballot.held.sent = self.ballot.round.sent();
        let asked_one = self.ballot.held.sent.len() == 1;
        if asked_one
            && self
                .home()
                .is_some_and(|home| self.ballot.tally.vote(home) == Vote::Against)
        {
            // The home alone was asked, and said no: there is nothing to undo.
            return;
        }
        if self.planted(PlantedBug::ReleaseOnlyWhereGranted) {
            let tally = &self.ballot.tally;
            self.ballot
                .held
                .sent
                .retain(|sent| tally.vote(sent.node) == Vote::For);
        }
        if let Some(back) = self.back {
            if self.planted(PlantedBug::UpgradeUndoneByRelease) {
                undo_claim(self.ballot.nodes, &self.ballot.held, None, None);
            } else {
                shift(self.ballot.nodes, &self.ballot.held, back, true);
            }
            return;
        }
        let place = self.approach.place().filter(|_| self.home_granted);
        let put_back = place.map(|place| Place {
            score: self.told.score.or(place.score),
            ..place.clone()
        });
        let home = self
            .home()
            .or_else(|| self.ballot.nodes.home(&self.ballot.held.keys, |_| false));
        undo_claim(self.ballot.nodes, &self.ballot.held, home, put_back);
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

/// True where the home picked what `keys` want; of other locks there is nothing to pick.
fn are_wanted(keys: &Keys, slots: &[u32]) -> bool {
    let different: BTreeSet<&u32> = slots.iter().collect();
    let wanted = usize::try_from(keys.wanted()).is_ok_and(|wanted| wanted == slots.len());
    let possible = different.len() == slots.len() && slots.iter().all(|slot| *slot < keys.limit());
    !keys.is_undecided() || wanted && possible
}

/// The planted bug: each node is asked for any slots, as a counting semaphore per node would be.
fn picked_per_node(claim: &Arc<Request>) -> Arc<Request> {
    let claim = match &***claim {
        Command::Acquire(claim) if claim.keys.is_semaphore() => claim,
        _ => return Arc::clone(claim),
    };
    let id = &claim.token.id()[..12];
    let place = Place {
        waiter: WaiterId {
            client: ClientId("planted".into()),
            number: u64::from_str_radix(id, 16).unwrap_or(0),
        },
        beat_ms: 0,
        score: None,
        at: 0,
    };
    let keys = claim.keys.with_slots(&[]);
    let any = Claim {
        keys,
        ..claim.clone()
    };
    Command::Poll(any, place).into()
}
