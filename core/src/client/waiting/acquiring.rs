//! Acquiring: one round where the lock is free, a place in the queue where it is not.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::engine::Engine;
use crate::client::lease::Lease;
use crate::client::lease::local_queue::LocalWaiter;
use crate::client::lease::neighbours;
use crate::client::runtime::lending::return_to_engine;
use crate::client::waiting::guard::Guard;
use crate::client::waiting::intents::Intents;
use crate::client::waiting::taking_over::Got;
use crate::client::waiting::upgrading::try_upgrade;
use crate::client::waiting::waiter::Waiter;
use crate::config::{Keys, Mode, Moment, PlantedBug, Stance, Terms, TicketId};
use crate::error::{Error, ErrorKind, NodeOutcome, Result};
use crate::protocol::Spent;
use crate::quorum::{
    Approach, Bid, Defeat, Nodes, NotWon, SlowNodeRetry, Told, Why, Won, Work, claim, others_wait,
};

/// How many slots that its home takes for free are tried at most, where they are others' on the other nodes.
const SLOTS_TRIED: usize = 4;

/// How long a client expects a stale key on the queue node after it has acquired a lock without that node.
const STALE_KEY_SUSPECTED: Duration = Duration::from_secs(2);

/// Why nobody gets a lock where a majority of the nodes says no, as they do until somebody changes that.
pub(crate) const REFUSED: &str =
    "a majority of the nodes refuses for good: access rights, passwords or topology";

/// The lock that a caller asks for, and how it wants to hold it.
#[derive(Clone)]
pub(crate) struct LockRequest {
    pub(crate) keys: Keys,
    /// The mode wanted of a read/write lock; `None` for every other lock.
    pub(crate) stance: Option<Stance>,
    /// The ticket whose work is done under the lock, and how long to remember that.
    pub(crate) uses_up: Option<(TicketId, u64)>,
    /// A candidate in an election asks. It queues again while somebody else leads, which is no failure.
    pub(crate) campaigns: bool,
}

impl From<Keys> for LockRequest {
    fn from(keys: Keys) -> Self {
        LockRequest {
            keys,
            stance: None,
            uses_up: None,
            campaigns: false,
        }
    }
}

impl LockRequest {
    /// A request for a read/write lock in this stance.
    pub(crate) fn to_share(keys: Keys, stance: Option<Stance>) -> Self {
        LockRequest {
            stance,
            ..keys.into()
        }
    }

    /// True where others may have the same at the same time.
    fn is_to_read(&self) -> bool {
        self.stance.is_some_and(|stance| stance.mode == Mode::Read)
    }
}

/// One call that acquires a lock, from its start to the guard.
pub(crate) struct Acquisition {
    pub(super) engine: Arc<Engine>,
    /// The nodes that are asked.
    nodes: Arc<Nodes>,
    pub(super) request: LockRequest,
    /// The lease that is to be upgraded, where it is had already.
    had: Option<Arc<Lease>>,
    pub(super) terms: Terms,
    operation: &'static str,
    pub(super) started: Moment,
    pub(super) limit: Instant,
    pub(super) attempts: u32,
}

/// Takes the lock if it can be had in one round; `None` where somebody else has it.
pub(crate) async fn try_acquire(
    engine: Arc<Engine>,
    request: impl Into<LockRequest>,
    terms: Terms,
) -> Result<Option<Guard>> {
    let mut acquisition = Acquisition::new(engine, request.into(), terms, "try_acquire");
    let Ok(local_waiter) = acquisition.join_queue() else {
        return Ok(acquisition.contended());
    };
    // Readers need not stand behind each other.
    let reads = acquisition.request.is_to_read();
    let turn = local_waiter.turn_now().filter(|_| !reads);
    // Of a semaphore others may have a slot to spare while one is being asked for.
    if turn.is_none() && !reads && !acquisition.request.keys.is_undecided() {
        return Ok(acquisition.contended());
    }
    acquisition.connect().await?;
    let _voting = acquisition.follow();
    match acquisition.try_once().await {
        Ok(won) => acquisition.won(won, local_waiter).map(Some),
        Err(not_won) => match acquisition.fatal(not_won) {
            Ok(not_won) if matches!(not_won.why, Why::Defeat(Defeat::Contended)) => {
                Ok(acquisition.contended())
            }
            Ok(not_won) => Err(acquisition.gave_up(&not_won)),
            Err(error) => Err(error),
        },
    }
}

/// Takes the lock, waiting for it as long as the terms allow, and no longer than the client is open.
pub(crate) async fn acquire(
    engine: Arc<Engine>,
    request: impl Into<LockRequest>,
    terms: Terms,
) -> Result<Guard> {
    let request = request.into();
    let operation = match request.uses_up {
        Some(_) => "adopt",
        None => "acquire",
    };
    let mut acquisition = Acquisition::new(engine, request, terms, operation);
    let full = |error| acquisition.sign(error, Vec::new());
    let mut local_waiter = acquisition.join_queue().map_err(full)?;
    if acquisition.may_be_handed() {
        local_waiter.expect_hand_over();
    }
    // Readers need not stand behind each other.
    let reads = acquisition.request.is_to_read();
    let turn = match local_waiter.turn_now().filter(|_| !reads) {
        Some(turn) => Some(turn),
        None if reads => None,
        None => Some(acquisition.turn(&local_waiter).await?),
    };
    acquisition.connect().await?;
    if local_waiter.is_held_here() && acquisition.may_be_handed() {
        let soon = Box::pin(acquisition.unless_closed(acquisition.handed_soon(&local_waiter)));
        if let Some(handed) = soon.await? {
            // The next local caller is there when this one passes the lock on.
            drop(turn);
            return Ok(acquisition.take_over(handed, local_waiter));
        }
    }
    let mut last = None;
    let wanted = acquisition
        .engine
        .nodes
        .crowd
        .wants(&acquisition.request.keys.subject());
    let many = acquisition.request.keys.is_undecided();
    // Slots are many: the next local caller need not wait to ask for another one.
    let turn = turn.filter(|_| !many || wanted);
    let in_vain = wanted || !many && local_waiter.is_held_here();
    if reads || !in_vain {
        let _voting = acquisition.follow();
        let first = match many && acquisition.terms.wait.is_zero() {
            true => Box::pin(acquisition.try_once()).await,
            false => acquisition.attempt(Approach::AllAtOnce).await,
        };
        match first {
            Ok(won) => return acquisition.won(won, local_waiter),
            Err(not_won) => last = Some(acquisition.fatal(not_won)?),
        }
    }
    let turn = match turn {
        None if !reads => Some(acquisition.turn(&local_waiter).await?),
        turn => turn,
    };
    let got = Box::pin(acquisition.wait_for_both(&local_waiter, last)).await;
    // The next local caller may stand in the queue while this one works.
    drop(turn);
    match got? {
        Got::Won(won) => acquisition.won(won, local_waiter),
        Got::HandedOver(handed) => Ok(acquisition.take_over(handed, local_waiter)),
    }
}

impl Acquisition {
    fn new(
        engine: Arc<Engine>,
        request: LockRequest,
        terms: Terms,
        operation: &'static str,
    ) -> Self {
        let started = engine.nodes.clock.now();
        let limit = Instant::now() + terms.wait;
        Acquisition {
            nodes: engine.nodes.list(),
            engine,
            request,
            had: None,
            terms,
            operation,
            started,
            limit,
            attempts: 0,
        }
    }

    /// An acquisition that makes `lease` a writer's.
    pub(super) fn upgrading(engine: Arc<Engine>, lease: Arc<Lease>, terms: Terms) -> Self {
        let request = LockRequest {
            keys: lease.held.keys.clone(),
            // As the queue knows it: behind the first operation it is an upgrade.
            stance: Some(Stance {
                mode: Mode::Write,
                op: u64::MAX,
            }),
            uses_up: None,
            campaigns: false,
        };
        let acquisition = Acquisition::new(engine, request, terms, "upgrade");
        Acquisition {
            had: Some(lease),
            ..acquisition
        }
    }

    /// True where another caller of this client may pass the lock on to this one.
    pub(super) fn may_be_handed(&self) -> bool {
        let request = &self.request;
        let is_plain = request.stance.is_none() && request.uses_up.is_none();
        self.terms.cohort && is_plain && !request.keys.is_multi()
    }

    fn contended<T>(&self) -> Option<T> {
        self.engine.events.contended(&self.request.keys);
        None
    }

    pub(super) fn join_queue(&self) -> Result<LocalWaiter> {
        let most = self.engine.nodes.settings.waiters_max;
        // Of a semaphore those that want as many permits stand behind each other: who wants few may pass who waits
        // for many, and whether it does is for the home to say.
        self.engine.local_queues.join(&self.request.keys, most)
    }

    /// Waits for the turn to talk to the servers.
    async fn turn(&self, local_waiter: &LocalWaiter) -> Result<OwnedSemaphorePermit> {
        // By itself in memory, as is every step that is seldom taken: what all callers share stays small, and is
        // copied and allocated for each call.
        let turn = Box::pin(self.unless_closed(timeout_at(self.limit, local_waiter.turn())));
        match turn.await? {
            Ok(Some(turn)) => Ok(turn),
            // Who is first waits for servers that are away.
            _ if !self.engine.nodes.list().can_vote() => {
                Err(self.sign(self.too_few_answered(), Vec::new()))
            }
            _ => {
                let why = "other callers of this client were first";
                Err(self.timed_out(Vec::new(), why))
            }
        }
    }

    /// Lets a first connection come about: it must not eat the time of a round.
    async fn connect(&mut self) -> Result<()> {
        self.nodes = self.engine.nodes.list();
        let nodes = &self.nodes;
        if nodes.is_connected() {
            return Ok(());
        }
        let by = Instant::now() + nodes.settings.connect_timeout;
        Box::pin(self.unless_closed(nodes.connected(by))).await
    }

    /// Goes on with the list of nodes that the client uses now, or that the lease to be upgraded stands on. What it
    /// returns is kept until the attempt on that list is over.
    #[must_use]
    fn follow(&mut self) -> Option<Work> {
        if let Some(lease) = &self.had {
            self.nodes = lease.nodes();
            return None;
        }
        let (nodes, voting) = self.engine.nodes.list_for_vote();
        self.nodes = nodes;
        Some(voting)
    }

    /// What may take long runs in the engine, and ends when the client is closed.
    async fn unless_closed<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        return_to_engine();
        tokio::select! {
            biased;
            done = waiting => Ok(done),
            closed = self.engine.calls.closed() => Err(self.sign(closed, Vec::new())),
        }
    }

    /// Runs one attempt, and repeats it within the node timeout while only slow nodes prevent a majority.
    pub(super) async fn attempt(&mut self, approach: Approach) -> Result<Won, NotWon> {
        let retry = SlowNodeRetry::start(&self.nodes.settings, self.terms.ttl);
        match self.attempt_once(approach.clone()).await {
            Err(not_won) if self.lacked_responses(&approach, &not_won) => {
                Box::pin(self.retry_for_slow_nodes(approach, not_won, retry)).await
            }
            result => result,
        }
    }

    /// Returns true if an attempt failed because nodes that it cannot do without did not respond.
    fn lacked_responses(&self, approach: &Approach, not_won: &NotWon) -> bool {
        match not_won.why {
            Why::Defeat(Defeat::Unavailable) => true,
            Why::HomeFaulted => approach
                .home()
                .is_some_and(|home| self.nodes.is_needed(home)),
            _ => false,
        }
    }

    /// Returns true if a call that is about to give up must first ask the other nodes, because only the queue node `home`
    /// has failed. An explicit node timeout allows no further attempt.
    fn can_do_without_queue_node(&self, home: Option<usize>, not_won: &NotWon) -> bool {
        let has_failed = matches!(not_won.why, Why::HomeFaulted) && !not_won.told.foreign;
        let is_spare = home.is_some_and(|home| !self.nodes.is_needed(home));
        has_failed && is_spare && self.nodes.settings.node_timeout.is_none()
    }

    async fn retry_for_slow_nodes(
        &mut self,
        approach: Approach,
        mut last: NotWon,
        mut retry: SlowNodeRetry,
    ) -> Result<Won, NotWon> {
        while let Some(pause) = retry.next_pause(&self.nodes, &last.outcomes) {
            return_to_engine();
            sleep(pause).await;
            if self.engine.calls.usable().is_err() {
                break;
            }
            match timeout_at(retry.deadline(), self.attempt_once(approach.clone())).await {
                Ok(Err(not_won)) if self.lacked_responses(&approach, &not_won) => last = not_won,
                Ok(result) => return result,
                Err(_) => break,
            }
        }
        Err(last)
    }

    async fn attempt_once(&mut self, approach: Approach) -> Result<Won, NotWon> {
        self.attempts += 1;
        if let Some(lease) = &self.had {
            return Box::pin(try_upgrade(lease, &self.nodes, &self.terms, approach)).await;
        }
        let keys = &self.request.keys;
        let picked = (keys.is_undecided() && matches!(approach, Approach::AllAtOnce))
            .then(|| keys.with_slots(&self.engine.context.hints.take(keys)));
        let bid = Bid {
            keys: picked.as_ref().unwrap_or(keys),
            stance: self.request.stance,
            upgrade: None,
        };
        Box::pin(claim(&self.nodes, bid, &self.terms, approach)).await
    }

    fn waiter(&self) -> Waiter {
        let request = &self.request;
        Waiter::new(&self.engine, &self.nodes, &request.keys, request.stance)
    }

    /// None yet; `None` of whoever does not want to write.
    fn intents(&self) -> Option<Intents> {
        let request = &self.request;
        let writes = request
            .stance
            .is_some_and(|stance| stance.mode == Mode::Write);
        writes.then(|| Intents::new(&self.nodes, &request.keys, self.had.is_some()))
    }

    /// Returns true if a lock that was contended a moment ago still has waiters. An attempt would fail then, and would
    /// hold keys that the first waiter needs, so a loop of attempts could starve that waiter.
    async fn yields_to_waiters(&self) -> bool {
        let (crowd, keys) = (&self.engine.nodes.crowd, &self.request.keys);
        // This check would hide the two injected bugs from most newcomers.
        let bugs = [
            PlantedBug::WaitingFlagIgnored,
            PlantedBug::PositionLeftEarly,
        ];
        let is_injected = bugs.into_iter().any(|bug| self.nodes.planted.has(bug));
        if is_injected || self.request.is_to_read() || !crowd.wants(&keys.subject()) {
            return false;
        }
        // A semaphore may have slots to spare, which its queue node decides in the next step.
        keys.is_undecided() && self.nodes.home(keys, |_| false).is_some()
            || Box::pin(others_wait(&self.nodes, keys)).await == Some(true)
    }

    /// One try at all nodes; of a semaphore, where the slots asked for are taken, one more by its home.
    async fn try_once(&mut self) -> Result<Won, NotWon> {
        let first = match self.yields_to_waiters().await {
            true => Err(NotWon {
                why: Why::Defeat(Defeat::Contended),
                told: Told::default(),
                outcomes: Vec::new(),
            }),
            false => self.attempt(Approach::AllAtOnce).await,
        };
        if !self.request.keys.is_undecided() {
            return first;
        }
        match first {
            Err(not_won) if matches!(not_won.why, Why::Defeat(Defeat::Contended)) => {
                let mut waiter = self.waiter();
                let (mut last, mut all_taken_at) = (not_won, None);
                for _ in 0..SLOTS_TRIED {
                    let home = match all_taken_at {
                        Some(home) => Some(waiter.instead_of(home)),
                        None => waiter.home(),
                    };
                    let Some(home) = home else { break };
                    let place = waiter.stand(home);
                    last = match self.attempt(Approach::ThroughHome(home, place)).await {
                        Ok(won) => return Ok(won),
                        Err(not_won) => not_won,
                    };
                    if self.can_do_without_queue_node(Some(home), &last) {
                        waiter.step_aside();
                        return self.attempt(Approach::AllAtOnce).await;
                    }
                    let is_contended = matches!(last.why, Why::Defeat(Defeat::Contended));
                    if !is_contended {
                        break;
                    }
                    // The home alone took the slot for free; another may be. Or all are taken there, of which some may
                    // have been left behind: one more node is asked.
                    let nodes = &self.nodes;
                    let is_last = all_taken_at.is_some() || nodes.size() == nodes.quorum();
                    if let Some(place) = last.told.place {
                        // With waiters ahead, a slot that is free on the other nodes is theirs.
                        if is_last || place > 0 {
                            break;
                        }
                        all_taken_at = Some(home);
                    }
                    waiter.learn(Some(home), &last);
                }
                Err(last)
            }
            first => first,
        }
    }

    fn won(&self, mut won: Won, local_waiter: LocalWaiter) -> Result<Guard> {
        if let Some((ticket, retention_ms)) = &self.request.uses_up {
            won.held.ticket = Some(Spent {
                ticket: ticket.clone(),
                from: won.held.token.clone(),
                retention_ms: *retention_ms,
            });
        }
        let lease = Lease::begin(&self.engine.context, won, self.terms, Some(local_waiter));
        let share = lease.map_err(|closed| self.sign(closed, Vec::new()))?;
        let waited = self.engine.nodes.clock.now().since(self.started);
        self.engine
            .events
            .acquired(&self.request.keys, waited, self.attempts);
        Ok(Guard::new(&self.engine, share))
    }

    /// Waits in the queue, or by jittered retry where no node can keep one.
    pub(super) async fn wait(
        &mut self,
        local_waiter: &LocalWaiter,
        mut last: Option<NotWon>,
    ) -> Result<Won> {
        let mut waiter = self.waiter();
        let mut intents = self.intents();
        let (mut tries, mut seen) = (0, local_waiter.releases());
        loop {
            let mut called = false;
            if let Some(not_won) = &last {
                if Instant::now() >= self.limit {
                    return Err(self.gave_up(not_won));
                }
                tries += 1;
                let pause = waiter.pause(not_won, tries);
                if !pause.is_zero() {
                    let until = waiter.poll_by(Instant::now() + pause).min(self.limit);
                    called = self
                        .unless_closed(waiter.rest(until, local_waiter, seen))
                        .await?;
                    if !called && Instant::now() >= self.limit {
                        return Err(self.gave_up(not_won));
                    }
                }
                let open = self.engine.calls.usable();
                open.map_err(|closed| self.sign(closed, not_won.outcomes.clone()))?;
            }
            let _voting = self.follow();
            if waiter.follow(&self.nodes) {
                // It was called to a queue that it has left.
                called = false;
                intents = self.intents();
            }
            called &= waiter.may_skip_poll();
            let (home, doubts) = (waiter.home(), !called && waiter.doubts());
            if let Some(home) = home {
                waiter.announce(home, called);
            }
            let picks = self.request.keys.is_undecided();
            // Which slot is free the others cannot be asked at once: one of them is asked to pick.
            let home = home.map(|home| match doubts && picks {
                true => waiter.instead_of(home),
                false => home,
            });
            let place = home.map(|home| (home, waiter.stand(home)));
            if let (Some(intents), Some((home, place))) = (&mut intents, &place) {
                intents.renew(*home, place);
            }
            let approach = match place {
                Some((home, place)) if called => Approach::Called(home, place),
                Some((home, place)) if doubts => Approach::PastHome(home, place),
                Some((home, place)) => Approach::ThroughHome(home, place),
                None => {
                    waiter.step_aside();
                    Approach::AllAtOnce
                }
            };
            seen = local_waiter.releases();
            match self.attempt(approach).await {
                Ok(mut won) => {
                    won.queued = home.is_some() && last.is_some();
                    won.held.position = home.and_then(|home| waiter.depart(home));
                    if won.past_home || doubts && picks {
                        let subject = self.request.keys.subject();
                        self.engine
                            .past_home
                            .note_for(&subject, STALE_KEY_SUSPECTED);
                    }
                    return Ok(won);
                }
                Err(not_won) => {
                    let mut not_won = self.fatal(not_won)?;
                    if Instant::now() >= self.limit
                        && self.can_do_without_queue_node(home, &not_won)
                    {
                        waiter.step_aside();
                        drop(intents);
                        return match self.attempt(Approach::AllAtOnce).await {
                            Ok(won) => Ok(won),
                            Err(not_won) => Err(self.gave_up(&self.fatal(not_won)?)),
                        };
                    }
                    waiter.learn(home, &not_won);
                    // The waiter may have moved to the front.
                    if let Some(home) = home.filter(|_| not_won.told.place.is_some()) {
                        waiter.announce(home, false);
                    }
                    waiter.doubt(home, &not_won, (called, doubts));
                    if doubts && picks {
                        waiter.require_poll();
                    }
                    if let Some(earlier) = &last {
                        not_won.keep_outcomes_of(earlier);
                    }
                    last = Some(not_won);
                }
            }
        }
    }

    /// An error where trying again cannot help; else the attempt's result as it is.
    pub(super) fn fatal(&self, not_won: NotWon) -> Result<NotWon> {
        match not_won.why {
            Why::Misconfigured(error) => Err(self.sign(error, not_won.outcomes)),
            Why::Defeat(Defeat::Permanent) => Err(self.sign(
                Error::new(ErrorKind::QuorumUnavailable, REFUSED),
                not_won.outcomes,
            )),
            _ => Ok(not_won),
        }
    }

    pub(super) fn gave_up(&self, not_won: &NotWon) -> Error {
        let outcomes = not_won.outcomes.clone();
        match &not_won.why {
            Why::Defeat(Defeat::Contended) => self.timed_out(outcomes, "somebody else has it"),
            // A key of another type: the one node that was asked cannot keep a queue beside it.
            Why::HomeFaulted if not_won.told.foreign => {
                self.timed_out(outcomes, "somebody else has it")
            }
            Why::Late => {
                let message = "a majority granted, but later than the ttl allows";
                self.sign(Error::new(ErrorKind::QuorumUnavailable, message), outcomes)
            }
            _ => self.sign(self.too_few_answered(), outcomes),
        }
    }

    fn too_few_answered(&self) -> Error {
        let (size, quorum) = (self.nodes.size(), self.nodes.quorum());
        let message = format!("too few nodes answered: it takes {quorum} of {size}");
        Error::new(ErrorKind::QuorumUnavailable, message)
    }

    fn timed_out(&self, outcomes: Vec<NodeOutcome>, why: &'static str) -> Error {
        let own = self.had.as_ref().map(|had| had.number);
        let why =
            neighbours::holder_of(&self.engine.context, &self.request.keys, own).unwrap_or(why);
        if self.terms.wait.is_zero() {
            return self.sign(Error::new(ErrorKind::Contended, why), outcomes);
        }
        let message = format!(
            "not acquired within {} ms: {why}",
            self.terms.wait.as_millis()
        );
        self.sign(Error::new(ErrorKind::Timeout, message), outcomes)
    }

    pub(super) fn sign(&self, error: Error, outcomes: Vec<NodeOutcome>) -> Error {
        let elapsed = self.engine.nodes.clock.now().since(self.started);
        let error = error
            .with_operation(self.operation)
            .with_resource(self.request.keys.name())
            .with_effort(self.attempts, elapsed)
            .with_outcomes(outcomes);
        if !self.request.campaigns || error.kind() != ErrorKind::Timeout {
            self.engine.events.failed(&self.request.keys, &error);
        }
        error
    }
}
