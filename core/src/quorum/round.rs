//! One round: commands out to several nodes at once, answers in as they come.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::error::{Fault, FaultClass, NodeOutcome, NodeStatus};
use crate::node::{
    CancelFlag, ConnectionState, Listener, Mailbox, Responder, Response, Submission,
};
use crate::protocol::{RefusalKind, Reply, Request};
use crate::quorum::node_set::NodeSet;
use crate::types::{BootTime, Keys};

/// A round under way. Dropping it leaves the commands to run to their ends unheard.
pub struct Round<'a> {
    nodes: &'a NodeSet,
    deadline: Instant,
    /// However many steps it takes, it ends here.
    hard_deadline: Instant,
    /// How long it continues once a majority has responded; see [`Round::with_grace`].
    grace: Option<Duration>,
    timer: Pin<Box<Sleep>>,
    void: CancelFlag,
    replies: Arc<ReplyListener>,
    progress: Vec<NodeProgress>,
    pending: u32,
}

/// Where a round's answers arrive; also those that come when it is over.
#[derive(Default)]
struct ReplyListener {
    mailbox: Mailbox,
    contention: Option<(Arc<NodeSet>, Keys)>,
    /// See [`Sent`]: also by answers that come when the round is over.
    not_run: Arc<AtomicU32>,
}

impl Listener for ReplyListener {
    fn on_response(&self, answered: Response) {
        if let (Some((nodes, keys)), Ok(Reply::Refused(refusal))) =
            (&self.contention, &answered.result)
        {
            // The majority may have won without the home, which alone knows that others wait. Next
            // time they go first.
            if refusal.has_waiters_ahead() {
                nodes.env.contention.insert(keys);
            }
        }
        match &answered.result {
            Err(fault) if !fault.may_have_run => {
                self.not_run.fetch_or(bit(answered.node), Ordering::AcqRel);
            }
            _ => {}
        }
        self.mailbox.on_response(answered);
    }
}

/// What comes next in a round.
pub enum RoundEvent {
    /// A node's answer.
    Reply(Response),
    /// The pause asked for is over.
    Timer,
    /// The time is up, or nothing more can come.
    Finished,
}

/// Where a command went: enough to tell later whether it may still arrive.
#[derive(Debug, Clone)]
pub struct Sent {
    /// The node.
    pub node: usize,
    /// The connection that was up when it was sent.
    epoch: Option<u64>,
    /// True once the node answered it.
    answered: bool,
    /// True where an earlier copy of it was lost with its connection, whatever became of this one.
    lost: bool,
    /// Which nodes have certainly not run what they were asked, one bit each.
    not_run: Arc<AtomicU32>,
    /// This node's bit.
    bit: u32,
    /// True where the node's fencing counter need not be raised any more.
    pub raised: bool,
}

impl Sent {
    /// Describes a node that may have a key that was written through another address of its server. A command on that
    /// other connection may still arrive.
    pub fn inherited(node: usize) -> Self {
        Sent {
            node,
            epoch: None,
            answered: false,
            lost: true,
            not_run: Arc::default(),
            bit: bit(node),
            raised: false,
        }
    }

    /// An earlier owner's key may be there, or one that was set again: whether this command ran says nothing
    /// of what is to be cleaned up.
    pub fn require_cleanup(&mut self) {
        self.not_run = Arc::default();
    }

    /// A hand-over that came to nothing went there behind it. It sets a missing key again, and may do so late.
    pub fn record_failed_detach(&mut self) {
        self.require_cleanup();
        self.lost = true;
    }

    /// True where the node certainly did not run it: there is nothing to clean up.
    pub fn did_not_run(&self) -> bool {
        self.not_run.load(Ordering::Acquire) & self.bit != 0
    }

    /// True where it certainly never left this process: its node was out of reach before and is so now.
    pub fn was_never_sent(&self, nodes: &NodeSet) -> bool {
        self.did_not_run() && self.epoch.is_none() && nodes.epoch(self.node).is_none()
    }

    /// The same as another list has it; `None` where its node is not in that.
    pub fn reindexed(&self, from: &NodeSet, to: &NodeSet) -> Option<Sent> {
        let node = to.index_of(&*from.all[self.node])?;
        Some(Sent {
            node,
            ..self.clone()
        })
    }

    /// True where the command was never answered and its connection is not the present one: it
    /// may still arrive, behind whatever is sent now.
    pub fn may_arrive_late(&self, nodes: &NodeSet) -> bool {
        self.lost
            || !self.answered && (self.epoch.is_none() || self.epoch != nodes.epoch(self.node))
    }
}

/// What one node was asked, and what it said last.
#[derive(Clone)]
struct NodeProgress {
    epoch: Option<u64>,
    answered: bool,
    lost: bool,
    sent_at: Option<BootTime>,
    requests: u32,
    /// Answers still to come.
    pending: u32,
    last: Option<(NodeStatus, Duration)>,
}

impl<'a> Round<'a> {
    /// A round that waits for answers for `timeout` at most.
    pub fn new(nodes: &'a NodeSet, timeout: Duration) -> Self {
        Round::with_listener(ReplyListener::default(), nodes, timeout)
    }

    /// A round that also notices, however late, that others wait for `keys`.
    pub fn tracking_contention(nodes: &'a Arc<NodeSet>, timeout: Duration, keys: &Keys) -> Self {
        let answers = ReplyListener {
            contention: Some((Arc::clone(nodes), keys.queue_key())),
            ..ReplyListener::default()
        };
        Round::with_listener(answers, nodes, timeout)
    }

    fn with_listener(answers: ReplyListener, nodes: &'a NodeSet, timeout: Duration) -> Self {
        let now = Instant::now();
        let by = now + timeout;
        let blank = NodeProgress {
            epoch: None,
            answered: false,
            lost: false,
            sent_at: None,
            requests: 0,
            pending: 0,
            last: None,
        };
        Round {
            nodes,
            deadline: by,
            // The default timeout is a share of the validity, so it covers all steps together.
            hard_deadline: match nodes.env.settings.node_timeout {
                Some(_) => by + timeout,
                None => by,
            },
            grace: None,
            timer: Box::pin(sleep_until(by)),
            void: CancelFlag::default(),
            replies: Arc::new(answers),
            progress: vec![blank; nodes.size()],
            pending: 0,
        }
    }

    /// The same, given up when `void` is.
    pub fn cancelled_by(mut self, void: &CancelFlag) -> Self {
        self.void = void.clone();
        self
    }

    /// Ends the step that asks all nodes at most `grace` after a majority of the nodes has responded without a fault.
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// The mark that tells the nodes that this round was given up.
    pub fn void(&self) -> CancelFlag {
        self.void.clone()
    }

    /// Sends `command` to `node`.
    pub fn send(&mut self, node: usize, command: &Arc<Request>) {
        let epoch = self.nodes.epoch(node);
        let asked = &mut self.progress[node];
        asked.epoch = epoch;
        asked.answered = false;
        asked.sent_at = Some(self.nodes.env.clock.now());
        asked.requests += 1;
        asked.pending += 1;
        self.pending += 1;
        let answer = Responder::new(node, Arc::clone(&self.replies) as Arc<dyn Listener>);
        if self.nodes.aliases.suspends(&*self.nodes.all[node]) && command.votes() {
            let why =
                "has no vote, because it may be the same server as a node that was added later";
            return answer.respond(Err(Fault::refused(FaultClass::Transient, why)));
        }
        self.nodes.all[node].submit(Submission {
            command: Arc::clone(command),
            connect_by: self.deadline,
            cancelled: self.void.clone(),
            responder: answer,
        });
    }

    /// How often `node` was asked.
    pub fn request_count(&self, node: usize) -> u32 {
        self.progress[node].requests
    }

    /// Where commands went so far.
    pub fn sent(&self) -> Vec<Sent> {
        let asked = self
            .progress
            .iter()
            .enumerate()
            .filter(|(_, asked)| asked.requests > 0);
        asked
            .map(|(node, asked)| Sent {
                node,
                epoch: asked.epoch,
                answered: asked.answered,
                lost: asked.lost,
                not_run: if asked.requests == 1 {
                    Arc::clone(&self.replies.not_run)
                } else {
                    // One of several answers says nothing of the others.
                    Arc::default()
                },
                bit: bit(node),
                raised: true,
            })
            .collect()
    }

    /// Ends the current step after `timeout` at the latest.
    pub fn shorten(&mut self, timeout: Duration) {
        let by = Instant::now() + timeout;
        if by < self.deadline {
            self.deadline = by;
            self.timer.as_mut().reset(by);
        }
    }

    /// Starts the grace period if a majority has responded.
    fn start_grace(&mut self) {
        let Some(grace) = self.grace else { return };
        let responded = self.progress.iter().filter(|asked| {
            let faulted = matches!(asked.last, None | Some((NodeStatus::Faulted(_), _)));
            asked.pending == 0 && !faulted
        });
        if responded.count() >= self.nodes.quorum() {
            self.grace = None;
            self.shorten(grace);
        }
    }

    /// Allows more time for a second step. The whole round never takes longer than twice an explicit node timeout, or
    /// longer than the default one.
    pub fn extend_timeout(&mut self, timeout: Duration) {
        // Responses to the first step must not shorten the second.
        self.start_grace();
        self.deadline = self
            .deadline
            .max(Instant::now() + timeout)
            .min(self.hard_deadline);
        self.timer.as_mut().reset(self.deadline);
    }

    /// The next answer; `None` once the time is up or every node has answered.
    pub async fn next(&mut self) -> Option<Response> {
        match self.next_or(None).await {
            RoundEvent::Reply(answered) => Some(answered),
            RoundEvent::Timer | RoundEvent::Finished => None,
        }
    }

    /// The next answer, or that `pause` has come first.
    pub async fn next_or(&mut self, pause: Option<Instant>) -> RoundEvent {
        if self.pending == 0 && pause.is_none_or(|pause| pause >= self.deadline) {
            return RoundEvent::Finished;
        }
        self.start_grace();
        let answered = tokio::select! {
            biased;
            answered = self.replies.mailbox.next(), if self.pending > 0 => answered,
            () = self.timer.as_mut() => return RoundEvent::Finished,
            Some(()) = OptionFuture::from(pause.map(sleep_until)) => return RoundEvent::Timer,
        };
        let asked = &mut self.progress[answered.node];
        asked.pending -= 1;
        asked.answered = !matches!(&answered.result, Err(fault) if fault.may_have_run);
        asked.lost |= !asked.answered;
        self.pending -= 1;
        let elapsed = asked.sent_at.map_or(Duration::ZERO, |sent| {
            self.nodes.env.clock.now().since(sent)
        });
        asked.last = Some((status_of(&answered.result), elapsed));
        RoundEvent::Reply(answered)
    }

    /// One outcome per configured node.
    pub fn outcomes(&self) -> Vec<NodeOutcome> {
        let now = self.nodes.env.clock.now();
        let is_strict = self.nodes.env.settings.node_timeout.is_some();
        let of = |(node, asked): (usize, &NodeProgress)| {
            let (status, elapsed) = match (&asked.last, asked.sent_at) {
                (Some((status, elapsed)), _) if asked.pending == 0 => (status.clone(), *elapsed),
                // Settled before its time was up: it was in no way late.
                (_, Some(sent)) if Instant::now() < self.deadline => {
                    (NodeStatus::Unheard, now.since(sent))
                }
                (_, Some(sent)) => (
                    NodeStatus::Faulted(timeout_fault(
                        &self.nodes.all[node].connection_state().borrow(),
                        is_strict,
                    )),
                    now.since(sent),
                ),
                _ => (NodeStatus::NotAsked, Duration::ZERO),
            };
            self.nodes.outcome(node, status, elapsed)
        };
        self.progress.iter().enumerate().map(of).collect()
    }
}

/// Why a node has not answered in time, by the way to it.
fn timeout_fault(link: &ConnectionState, is_strict: bool) -> Fault {
    let timeout = |why| Fault::unresolved(FaultClass::Timeout, why);
    match link {
        ConnectionState::Up { .. } if is_strict => {
            timeout("no answer in time; nodes that are far need a longer node_timeout")
        }
        ConnectionState::Up { .. } => timeout("no answer in time"),
        ConnectionState::Connecting => timeout("no connection yet"),
        // Another is being made, and this is what became of the last.
        ConnectionState::Down(fault) => Fault {
            may_have_run: true,
            ..fault.clone()
        },
    }
}

/// A node's bit; there are 31 nodes at most.
fn bit(node: usize) -> u32 {
    1 << node
}

/// What an answer means for the report of an operation.
fn status_of(result: &Result<Reply, Fault>) -> NodeStatus {
    match result {
        Err(fault) if fault.class == FaultClass::ForeignFormat => NodeStatus::HeldByAnother {
            ttl: None,
            foreign: true,
        },
        Err(fault) => NodeStatus::Faulted(fault.clone()),
        Ok(Reply::Refused(refusal)) => match refusal.kind {
            RefusalKind::Held | RefusalKind::Foreign => NodeStatus::HeldByAnother {
                ttl: refusal.ttl_ms.map(Duration::from_millis),
                foreign: refusal.kind == RefusalKind::Foreign,
            },
            RefusalKind::Newer => NodeStatus::HeldByNewer {
                ttl: refusal.ttl_ms.map(Duration::from_millis),
            },
            RefusalKind::Queued | RefusalKind::Tombstoned => NodeStatus::Queued,
            RefusalKind::Missing => NodeStatus::Missing,
            RefusalKind::Spent => NodeStatus::Spent,
        },
        Ok(_) => NodeStatus::Granted,
    }
}
