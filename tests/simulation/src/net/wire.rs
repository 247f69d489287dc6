//! One client's connection to one server, as that client knows it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorlock::testing::node::{
    ConnectionState, LastMarkerCheck, Responder, Submission, VoteStatus,
};
use quorlock::testing::protocol::{
    Capabilities, Claim, Command, RenewStatus, Reply, Request, RespValue, is_plausible_proposal,
    parse,
};
use quorlock::testing::types::InjectedBug;
use quorlock::{Fault, FaultClass};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::net::calendar::Arrival;
use crate::rng::Span;

/// Answers to be given once the network is not locked any more: whoever is told may send at once.
pub(crate) type Told = Vec<(Responder, Result<Reply, Fault>)>;

/// A command that was sent.
pub(crate) struct Unanswered {
    pub(crate) answer: Responder,
    pub(crate) command: Arc<Request>,
    pub(crate) sent: u64,
    /// The copy of it that ran first: others give no answer.
    pub(crate) ran: Option<u8>,
    /// True if a second copy has run, possibly between the commands of the first.
    pub(crate) has_other_copy_run: bool,
    /// The answers to the lines of a claim, by the place of each line.
    pub(crate) said: BTreeMap<usize, RespValue>,
}

impl Unanswered {
    /// Takes the answer to one line of a claim; gives the reply once all are there.
    pub(crate) fn hear(
        &mut self,
        arrival: &Arrival,
        (line, said): (usize, RespValue),
    ) -> Option<Result<Reply, Fault>> {
        self.said.insert(line, said);
        if self.said.len() < arrival.speech.frames().len() {
            return None;
        }
        let said = std::mem::take(&mut self.said).into_values();
        Some(parse(&arrival.command, &arrival.can, said))
    }
}

/// What a dead connection's commands that did not arrive come to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remains {
    /// The last request that is still delivered.
    pub(crate) last: u64,
    /// How much later than it would have been.
    pub(crate) delay: u64,
}

pub(crate) struct Wire {
    pub(crate) client: usize,
    pub(crate) node: usize,
    pub(crate) wake: UnboundedSender<u64>,
    pub(crate) abilities: Capabilities,
    /// How long one way takes.
    pub(crate) delay: Span,
    pub(crate) link: ConnectionState,
    /// Counts this client's connections; the engine sees it.
    pub(crate) epoch: u64,
    /// Unique over the run.
    pub(crate) connection: u64,
    /// Submitted, not sent: there is no connection, or the process is frozen.
    pub(crate) waiting: VecDeque<Submission>,
    pub(crate) unanswered: BTreeMap<u64, Unanswered>,
    /// When the last command will have arrived, and the last answer.
    pub(crate) arrives: u64,
    pub(crate) replies: u64,
    pub(crate) last_reply: u64,
    /// Nothing gets through before.
    pub(crate) blocked_until: u64,
    /// The server rejects this client's connections until this time.
    pub(crate) rejected_until: u64,
    /// The last time at which the restart guard had a cause to exclude the server.
    pub(crate) guarded_at: u64,
    /// Sent into a connection that is already cut.
    pub(crate) swallowed: Vec<Arrival>,
    pub(crate) is_cut: bool,
    /// It goes to another server than it did, and ends once all that was sent is answered.
    pub(crate) is_outdated: bool,
    pub(crate) is_watched: bool,
    pub(crate) is_closed: bool,
    /// What the server's clock said when the connection was made, and when that was.
    pub(crate) server_clock: (u64, Instant),
    /// Set while the client rests between dials: whoever comes is refused with it.
    pub(crate) resting: Option<Fault>,
    /// When the first connection attempt started, while it is in progress.
    pub(crate) connecting_since: Option<u64>,
    /// Whether the node's answers count.
    pub(crate) standing: VoteStatus,
    /// When the marker was looked at, where that is done ahead of claims.
    pub(crate) watch: Option<LastMarkerCheck>,
    /// The run of the server that the connection was made to.
    pub(crate) run: u64,
    /// A channel of its own for everyone who watches: one channel for all would wake them in an
    /// order that tokio draws from the operating system's randomness.
    watchers: Vec<watch::Sender<ConnectionState>>,
}

impl Wire {
    pub(crate) fn new(
        (client, node): (usize, usize),
        wake: UnboundedSender<u64>,
        abilities: Capabilities,
        delay: Span,
    ) -> Self {
        Wire {
            client,
            node,
            wake,
            abilities,
            delay,
            link: ConnectionState::Connecting,
            epoch: 0,
            connection: 0,
            waiting: VecDeque::new(),
            unanswered: BTreeMap::new(),
            arrives: 0,
            replies: 0,
            last_reply: 0,
            blocked_until: 0,
            rejected_until: 0,
            guarded_at: 0,
            swallowed: Vec::new(),
            is_cut: false,
            is_outdated: false,
            is_watched: false,
            is_closed: false,
            server_clock: (0, Instant::now()),
            resting: None,
            connecting_since: None,
            standing: VoteStatus::Unguarded,
            watch: None,
            run: 0,
            watchers: Vec::new(),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(self.link, ConnectionState::Up { .. })
    }

    /// A receiver of its own for the state of the link.
    pub(crate) fn watch(&mut self) -> watch::Receiver<ConnectionState> {
        let (sender, receiver) = watch::channel(self.link.clone());
        self.watchers.retain(|watcher| !watcher.is_closed());
        self.watchers.push(sender);
        receiver
    }

    /// Its client connects once more, which had closed it.
    pub(crate) fn reopen(&mut self) {
        self.is_closed = false;
        self.resting = None;
        if !self.is_up() {
            self.set_link(ConnectionState::Connecting);
        }
    }

    pub(crate) fn set_link(&mut self, link: ConnectionState) {
        self.watchers.retain(|watcher| !watcher.is_closed());
        for watcher in &self.watchers {
            watcher.send_replace(link.clone());
        }
        self.link = link;
        self.connecting_since = None;
    }

    /// The connection is made.
    pub(crate) fn connect(
        &mut self,
        now: u64,
        connection: u64,
        server_micros: u64,
        (run, standing): (u64, VoteStatus),
    ) {
        self.epoch += 1;
        (self.run, self.standing) = (run, standing);
        self.server_clock = (server_micros, Instant::now());
        self.connection = connection;
        self.arrives = now;
        self.replies = now;
        self.last_reply = now;
        (self.is_cut, self.is_outdated) = (false, false);
        self.is_watched = false;
        self.resting = None;
        self.set_link(ConnectionState::Up {
            epoch: self.epoch,
            capabilities: self.abilities,
            vote_status: self.standing.clone(),
            degradation: None,
        });
    }

    /// The node's marker was told.
    pub(crate) fn stand(&mut self, standing: VoteStatus) {
        if self.standing != standing {
            self.standing = standing.clone();
            self.set_link(ConnectionState::Up {
                epoch: self.epoch,
                capabilities: self.abilities,
                vote_status: standing,
                degradation: None,
            });
        }
    }

    /// What the server can do with `command`: a proposal far ahead of its clock is capped by a script.
    pub(crate) fn abilities_for(&self, command: &Command) -> Capabilities {
        let mut can = self.abilities;
        if let Command::Acquire(Claim {
            proposal: Some(proposal),
            ..
        }) = command
        {
            let (micros, since) = self.server_clock;
            can.plain &= is_plausible_proposal(*proposal, micros, since.elapsed());
        }
        can
    }

    /// True where an older command has been unanswered for `after` or longer.
    pub(crate) fn is_stalled(&self, now: u64, after: u64) -> bool {
        let quiet_since = |first: &Unanswered| first.sent.max(self.last_reply);
        let first = self.unanswered.values().next();
        first.is_some_and(|first| now >= quiet_since(first) + after)
    }

    /// Applies the restart guard to the reply to a renewal, as the real node does.
    pub(crate) fn counted(
        &self,
        request: u64,
        mut result: Result<Reply, Fault>,
        bug: Option<InjectedBug>,
    ) -> Result<Reply, Fault> {
        let (Some(sent), Ok(Reply::Extended(words))) = (self.unanswered.get(&request), &mut result)
        else {
            return result;
        };
        if self.standing.votes() || bug == Some(InjectedBug::NotVotingAnswersCount) {
            return result;
        }
        if bug == Some(InjectedBug::GuardedNodeRenewsMissingKey) {
            words.fill(RenewStatus::Renewed);
        }
        self.standing.filter_result(&sent.command, result)
    }

    /// Answers a command that was sent.
    pub(crate) fn answer(
        &mut self,
        now: u64,
        request: u64,
        result: Result<Reply, Fault>,
        out: &mut Told,
    ) {
        if let Some(unanswered) = self.unanswered.remove(&request) {
            self.last_reply = now;
            out.push((unanswered.answer, result));
        }
    }

    /// Tells everybody whose command was sent that its answer will not come.
    pub(crate) fn fail_unanswered(&mut self, class: FaultClass, out: &mut Told) {
        for (_, unanswered) in std::mem::take(&mut self.unanswered) {
            let fault = Fault::unresolved(class, "the connection ended before the reply");
            out.push((unanswered.answer, Err(fault)));
        }
    }

    /// Tells everybody whose command was not sent why.
    pub(crate) fn refuse_waiting(&mut self, fault: &Fault, out: &mut Told) {
        let waiting = self.waiting.drain(..);
        out.extend(waiting.map(|submission| (submission.responder, Err(fault.clone()))));
    }
}

/// True where the caller has given up, so that the command must not be sent any more.
pub(crate) fn is_given_up(submission: &Submission) -> bool {
    submission.cancelled.is_set() && submission.command.leaves_state()
}
