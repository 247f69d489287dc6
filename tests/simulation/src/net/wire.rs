//! The client-side state of one connection to one server.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorlock::testing::node::{
    ConnectionState, LastMarkerCheck, Responder, Submission, VoteStatus, Witness,
};
use quorlock::testing::protocol::{
    Capabilities, Claim, Command, Evidence, MarkerUpdate, PauseRule, RenewStatus, Reply, Request,
    RespValue, is_plausible_proposal, parse,
};
use quorlock::testing::types::InjectedBug;
use quorlock::{Fault, FaultClass};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::net::calendar::Arrival;
use crate::rng::Span;

/// Replies to deliver after the network's mutex is unlocked, because a receiver may send again immediately.
pub(crate) type PendingReplies = Vec<(Responder, Result<Reply, Fault>)>;

/// A command that was sent and has no reply yet.
pub(crate) struct Unanswered {
    pub(crate) answer: Responder,
    pub(crate) command: Arc<Request>,
    pub(crate) sent: u64,
    /// The copy of the command that ran first. Other copies produce no reply.
    pub(crate) ran: Option<u8>,
    /// True if a second copy has run, possibly between the commands of the first.
    pub(crate) has_other_copy_run: bool,
    /// The replies to the lines of an acquire, by line index.
    pub(crate) line_replies: BTreeMap<usize, RespValue>,
}

impl Unanswered {
    /// Stores the reply to one line of an acquire. Returns the combined reply once all lines have one.
    pub(crate) fn record_line_reply(
        &mut self,
        arrival: &Arrival,
        (line, reply): (usize, RespValue),
    ) -> Option<Result<Reply, Fault>> {
        self.line_replies.insert(line, reply);
        if self.line_replies.len() < arrival.encoded.frames().len() {
            return None;
        }
        let line_replies = std::mem::take(&mut self.line_replies).into_values();
        Some(parse(&arrival.command, &arrival.can, line_replies))
    }
}

/// Describes which in-flight commands of a dead connection are still delivered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remains {
    /// The last request that is still delivered.
    pub(crate) last: u64,
    /// The additional delay of the delivered commands.
    pub(crate) delay: u64,
}

pub(crate) struct Wire {
    pub(crate) client: usize,
    pub(crate) node: usize,
    pub(crate) wake: UnboundedSender<u64>,
    pub(crate) abilities: Capabilities,
    /// The one-way latency.
    pub(crate) delay: Span,
    pub(crate) link: ConnectionState,
    /// Counts this client's connections. The engine can read this number.
    pub(crate) epoch: u64,
    /// The connection's id, which is unique within the run.
    pub(crate) connection: u64,
    /// Commands that are not sent yet, because there is no connection or the process is frozen.
    pub(crate) waiting: VecDeque<Submission>,
    pub(crate) unanswered: BTreeMap<u64, Unanswered>,
    /// The arrival times of the last command and of the last reply.
    pub(crate) arrives: u64,
    pub(crate) replies: u64,
    pub(crate) last_reply: u64,
    /// No message is delivered before this time.
    pub(crate) blocked_until: u64,
    /// The server rejects this client's connections until this time.
    pub(crate) rejected_until: u64,
    /// The last time at which the restart guard had a cause to exclude the server.
    pub(crate) guarded_at: u64,
    /// Commands that were sent on a connection that was already cut.
    pub(crate) swallowed: Vec<Arrival>,
    pub(crate) is_cut: bool,
    /// True if the connection now leads to a different server. It closes once all sent commands have a reply.
    pub(crate) is_outdated: bool,
    pub(crate) is_watched: bool,
    pub(crate) is_closed: bool,
    /// The server's clock at the time of connecting, and the client's time at that moment.
    pub(crate) server_clock: (u64, Instant),
    /// Set during the backoff between connection attempts. New commands fail with this fault.
    pub(crate) resting: Option<Fault>,
    /// When the first connection attempt started, while it is in progress.
    pub(crate) connecting_since: Option<u64>,
    /// Whether the node may vote.
    pub(crate) standing: VoteStatus,
    /// The last check of the marker, if the client checks the marker before acquires.
    pub(crate) watch: Option<LastMarkerCheck>,
    /// The run of the server that accepted the connection.
    pub(crate) run: u64,
    /// The replication ID of that run, if it was promoted from a replica.
    pub(crate) promotion: Option<Arc<str>>,
    /// What the connection knows about locks that its server may have lost.
    pub(crate) evidence: Evidence,
    /// What the previous connection knew about its server.
    pub(crate) witness: Witness,
    /// The state of the real node, in the socket mode.
    pub(crate) real_link: Option<watch::Receiver<ConnectionState>>,
    /// One channel per watcher. With a shared channel, Tokio would wake the watchers in an order that depends on the
    /// operating system's randomness.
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
            promotion: None,
            evidence: Evidence::default(),
            witness: Witness::default(),
            real_link: None,
            watchers: Vec::new(),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(self.link, ConnectionState::Up { .. })
    }

    /// Returns true if the client is connected and counts the server's votes, in either mode.
    pub(crate) fn votes(&self) -> bool {
        match &self.real_link {
            Some(link) => link.borrow().votes(),
            None => self.link.votes(),
        }
    }

    /// Adds what the connection knows about its server to a marker update, as the real node does.
    pub(crate) fn with_evidence(&self, mark: MarkerUpdate) -> MarkerUpdate {
        MarkerUpdate {
            promotion: self.promotion.clone(),
            rule: match mark.rule {
                PauseRule::Short(_) => PauseRule::Short(self.evidence),
                full => full,
            },
            ..mark
        }
    }

    /// Updates the evidence after a marker was read. A marker that is missing after this point was flushed.
    fn marker_read(&mut self) {
        self.evidence.witnessed_ttl = None;
        self.evidence.skips_grace |= self.standing.votes();
    }

    /// Returns a new receiver for the connection state.
    pub(crate) fn watch(&mut self) -> watch::Receiver<ConnectionState> {
        let (sender, receiver) = watch::channel(self.link.clone());
        self.watchers.retain(|watcher| !watcher.is_closed());
        self.watchers.push(sender);
        receiver
    }

    /// Reopens a connection that its client had closed.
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

    /// Marks the connection as established.
    pub(crate) fn connect(
        &mut self,
        now: u64,
        connection: u64,
        server_micros: u64,
        (run, standing): (u64, VoteStatus),
    ) {
        self.epoch += 1;
        (self.run, self.standing) = (run, standing);
        self.marker_read();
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

    /// Updates the node's vote status after a reply with its marker.
    pub(crate) fn set_vote_status(&mut self, standing: VoteStatus) {
        if self.standing != standing {
            self.standing = standing.clone();
            self.marker_read();
            self.set_link(ConnectionState::Up {
                epoch: self.epoch,
                capabilities: self.abilities,
                vote_status: standing,
                degradation: None,
            });
        }
    }

    /// Returns the capabilities to use for `command`. A proposed token far ahead of the server's clock needs a script,
    /// which caps the token.
    pub(crate) fn capabilities_for(&self, command: &Command) -> Capabilities {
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

    /// Returns true if an earlier command has had no reply for at least `after`.
    pub(crate) fn is_stalled(&self, now: u64, after: u64) -> bool {
        let quiet_since = |first: &Unanswered| first.sent.max(self.last_reply);
        let first = self.unanswered.values().next();
        first.is_some_and(|first| now >= quiet_since(first) + after)
    }

    /// Applies the restart guard to the reply to a renewal or to a check of a completion mark, as the real node does.
    pub(crate) fn counted(
        &self,
        request: u64,
        mut result: Result<Reply, Fault>,
        bug: Option<InjectedBug>,
    ) -> Result<Reply, Fault> {
        let counts = self.standing.votes() || bug == Some(InjectedBug::NotVotingAnswersCount);
        let Some(sent) = self.unanswered.get(&request).filter(|_| !counts) else {
            return result;
        };
        match &mut result {
            Ok(Reply::Extended(words)) if bug == Some(InjectedBug::GuardedNodeRenewsMissingKey) => {
                words.fill(RenewStatus::Renewed);
            }
            Ok(Reply::Extended(_) | Reply::DoneFor(_)) => {}
            _ => return result,
        }
        self.standing.filter_result(&sent.command, result)
    }

    /// Completes a sent command with its result.
    pub(crate) fn answer(
        &mut self,
        now: u64,
        request: u64,
        result: Result<Reply, Fault>,
        out: &mut PendingReplies,
    ) {
        if let Some(unanswered) = self.unanswered.remove(&request) {
            self.last_reply = now;
            out.push((unanswered.answer, result));
        }
    }

    /// Fails every command that was sent and has no reply.
    pub(crate) fn fail_unanswered(&mut self, class: FaultClass, out: &mut PendingReplies) {
        for (_, unanswered) in std::mem::take(&mut self.unanswered) {
            let fault = Fault::unresolved(class, "the connection ended before the reply");
            out.push((unanswered.answer, Err(fault)));
        }
    }

    /// Fails every unsent command with `fault`.
    pub(crate) fn refuse_waiting(&mut self, fault: &Fault, out: &mut PendingReplies) {
        let waiting = self.waiting.drain(..);
        out.extend(waiting.map(|submission| (submission.responder, Err(fault.clone()))));
    }
}

/// Returns true if the caller has cancelled the command, which must then not be sent.
pub(crate) fn is_given_up(submission: &Submission) -> bool {
    submission.cancelled.is_set() && submission.command.leaves_state()
}
