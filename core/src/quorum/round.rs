//! Sends requests to several nodes concurrently, and yields their replies until a timeout.
//!
//! A [`Round`] does not interpret replies; its caller counts the votes. A round can have a second *step*, such as
//! storing the agreed fencing token on the nodes, and can send several requests to one node.
//!
//! A timeout does not mean that a request failed: the server may have run it, or may still run it. The round therefore
//! keeps a [`Sent`] record for each node, from which `cleanup.rs` decides how to undo the request. An *epoch*
//! identifies one connection to a node. Requests are ordered only within an epoch.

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
use crate::types::{BootTime, InjectedBug, Keys};

/// A round in progress. Dropping it does not cancel its requests, but their replies are ignored.
pub struct Round<'a> {
    nodes: &'a NodeSet,
    deadline: Instant,
    /// The limit beyond which [`Round::extend_timeout`] cannot move the deadline.
    hard_deadline: Instant,
    /// How long the round continues after a majority has responded; see [`Round::with_grace`].
    grace: Option<Duration>,
    /// See [`Round::for_new_owner`].
    is_for_new_owner: bool,
    timer: Pin<Box<Sleep>>,
    cancel: CancelFlag,
    replies: Arc<ReplyListener>,
    progress: Vec<NodeProgress>,
    pending: u32,
}

/// The receiver of a round's replies. It also gets the replies that arrive after the round was dropped.
#[derive(Default)]
struct ReplyListener {
    mailbox: Mailbox,
    contention: Option<(Arc<NodeSet>, Keys)>,
    /// A bit mask of the nodes that certainly did not run a request. It is shared with [`Sent`], so late replies count.
    not_run: Arc<AtomicU32>,
}

impl Listener for ReplyListener {
    fn on_response(&self, mut reply: Response) {
        if let (Some((nodes, keys)), Ok(Reply::Refused(refusal))) =
            (&self.contention, &reply.result)
        {
            // Only the queue node knows about waiters, and the majority may have granted without it. Record the
            // contention so that the next acquire goes through the queue.
            if refusal.has_waiters_ahead() {
                nodes.env.contention.insert(keys);
            }
        }
        match &reply.result {
            Err(fault) if !fault.may_have_run => {
                self.not_run.fetch_or(bit(reply.node), Ordering::AcqRel);
            }
            Ok(Reply::Refused(refusal)) if refusal.kind == RefusalKind::Held => {
                if let Some((nodes, keys)) = &self.contention
                    && nodes.overdue[reply.node].contains(keys)
                    && !nodes.env.bugs.has(InjectedBug::OwnKeyCountsAsHeld)
                {
                    let reason =
                        "the node has not yet confirmed this client's previous release of the lock";
                    reply.result = Err(Fault::refused(FaultClass::Stalled, reason));
                }
            }
            _ => {}
        }
        self.mailbox.on_response(reply);
    }
}

/// The result of waiting on a round.
pub enum RoundEvent {
    /// A node replied or failed.
    Reply(Response),
    /// The caller's timer fired.
    Timer,
    /// The round timed out, or no reply is pending.
    Finished,
}

/// The record of a request to one node. Cleanup uses it to decide whether the request ran or may still arrive.
#[derive(Debug, Clone)]
pub struct Sent {
    /// The index of the node.
    pub node: usize,
    /// The connection that was open when the request was sent.
    epoch: Option<u64>,
    /// True if the node gave a definite reply.
    answered: bool,
    /// True if an earlier copy of the request got no definite reply, so that copy may still arrive.
    lost: bool,
    /// A bit mask of the nodes that certainly did not run the request.
    not_run: Arc<AtomicU32>,
    /// This node's bit in `not_run`. It stays the same if the node gets another index in a new list.
    bit: u32,
    /// True if the node's fencing counter does not need to be raised any more.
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

    /// Requires a cleanup on this node even if the request did not run. The node may have the key of a previous owner,
    /// or a key that was restored.
    pub fn require_cleanup(&mut self) {
        self.not_run = Arc::default();
    }

    /// Records that a failed detach was sent to this node. That request recreates a missing key, and may arrive late.
    pub fn record_failed_detach(&mut self) {
        self.require_cleanup();
        self.lost = true;
    }

    /// Returns true if the node certainly did not run the request, so there is nothing to clean up.
    pub fn did_not_run(&self) -> bool {
        self.not_run.load(Ordering::Acquire) & self.bit != 0
    }

    /// Returns true if the request certainly never left this process: the node was disconnected then, and still is.
    pub fn was_never_sent(&self, nodes: &NodeSet) -> bool {
        self.did_not_run() && self.epoch.is_none() && nodes.epoch(self.node).is_none()
    }

    /// Translates this record from the list `from` to the list `to`. Returns `None` if the node is not in `to`.
    pub fn reindexed(&self, from: &NodeSet, to: &NodeSet) -> Option<Sent> {
        let node = to.index_of(&*from.all[self.node])?;
        Some(Sent {
            node,
            ..self.clone()
        })
    }

    /// Returns true if the request may still reach the server after a command that is sent now. That is possible if it
    /// got no reply and was not sent on the current connection.
    pub fn may_arrive_late(&self, nodes: &NodeSet) -> bool {
        self.lost
            || !self.answered && (self.epoch.is_none() || self.epoch != nodes.epoch(self.node))
    }
}

/// The requests that a round has sent to one node, and the node's latest reply.
#[derive(Clone)]
struct NodeProgress {
    epoch: Option<u64>,
    answered: bool,
    lost: bool,
    sent_at: Option<BootTime>,
    requests: u32,
    /// The number of requests without a reply.
    pending: u32,
    last: Option<(NodeStatus, Duration)>,
}

impl<'a> Round<'a> {
    /// Creates a round that waits at most `timeout` for replies.
    pub fn new(nodes: &'a NodeSet, timeout: Duration) -> Self {
        Round::with_listener(ReplyListener::default(), nodes, timeout)
    }

    /// Creates a round that also marks `keys` as contended if any reply reports waiters, even a reply after the round.
    /// A refusal that this client's own key may have caused becomes a fault.
    pub fn tracking_contention(nodes: &'a Arc<NodeSet>, timeout: Duration, keys: &Keys) -> Self {
        let replies = ReplyListener {
            contention: Some((Arc::clone(nodes), keys.queue_key())),
            ..ReplyListener::default()
        };
        Round::with_listener(replies, nodes, timeout)
    }

    fn with_listener(replies: ReplyListener, nodes: &'a NodeSet, timeout: Duration) -> Self {
        let now = Instant::now();
        let deadline = now + timeout;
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
            deadline,
            // The default timeout is a fraction of the TTL, so it must cover all steps together.
            hard_deadline: match nodes.env.settings.node_timeout {
                Some(_) => deadline + timeout,
                None => deadline,
            },
            grace: None,
            is_for_new_owner: false,
            timer: Box::pin(sleep_until(deadline)),
            cancel: CancelFlag::default(),
            replies: Arc::new(replies),
            progress: vec![blank; nodes.size()],
            pending: 0,
        }
    }

    /// Declares that the requests install an owner that no server knows yet. A first reply of "already owned" then
    /// means that the server has voted through another address.
    pub fn for_new_owner(mut self) -> Self {
        self.is_for_new_owner = true;
        self
    }

    /// Replaces the round's cancel flag with `cancel`. Call this before sending a request.
    pub fn cancelled_by(mut self, cancel: &CancelFlag) -> Self {
        self.cancel = cancel.clone();
        self
    }

    /// Ends the step that asks all nodes at most `grace` after a majority of the nodes has responded without a fault.
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Returns the flag that, once set, stops the nodes from resending this round's requests.
    pub fn cancel_flag(&self) -> CancelFlag {
        self.cancel.clone()
    }

    /// Sends `command` to `node`.
    pub fn send(&mut self, node: usize, command: &Arc<Request>) {
        let epoch = self.nodes.epoch(node);
        let progress = &mut self.progress[node];
        progress.epoch = epoch;
        progress.answered = false;
        progress.sent_at = Some(self.nodes.env.clock.now());
        progress.requests += 1;
        progress.pending += 1;
        self.pending += 1;
        let answer = Responder::new(node, Arc::clone(&self.replies) as Arc<dyn Listener>);
        if self.nodes.aliases.suspends(&*self.nodes.all[node]) && command.votes() {
            let reason = "this node's vote is suspended so that no server votes twice. A node that was added later \
                          may be the same server";
            return answer.respond(Err(Fault::refused(FaultClass::Transient, reason)));
        }
        self.nodes.all[node].submit(Submission {
            command: Arc::clone(command),
            connect_by: self.deadline,
            cancelled: self.cancel.clone(),
            responder: answer,
        });
    }

    /// Returns how many requests were sent to `node`.
    pub fn request_count(&self, node: usize) -> u32 {
        self.progress[node].requests
    }

    /// Returns true if a request has no reply yet.
    pub fn is_pending(&self) -> bool {
        self.pending > 0
    }

    /// Returns true if the last request to `node` has failed, and the node has a new connection.
    pub fn has_recovered(&self, node: usize) -> bool {
        let progress = &self.progress[node];
        matches!(progress.last, Some((NodeStatus::Faulted(_), _)))
            && self
                .nodes
                .epoch(node)
                .is_some_and(|epoch| Some(epoch) != progress.epoch)
    }

    /// Returns a record for each node that was sent a request.
    pub fn sent(&self) -> Vec<Sent> {
        let progress = self
            .progress
            .iter()
            .enumerate()
            .filter(|(_, progress)| progress.requests > 0);
        progress
            .map(|(node, progress)| Sent {
                node,
                epoch: progress.epoch,
                answered: progress.answered,
                lost: progress.lost,
                not_run: if progress.requests == 1 {
                    Arc::clone(&self.replies.not_run)
                } else {
                    // One request that did not run proves nothing about the other requests.
                    Arc::default()
                },
                bit: bit(node),
                raised: true,
            })
            .collect()
    }

    /// Ends the current step after `timeout` at the latest.
    pub fn shorten(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        if deadline < self.deadline {
            self.deadline = deadline;
            self.timer.as_mut().reset(deadline);
        }
    }

    /// Starts the grace period if a majority has responded.
    fn start_grace(&mut self) {
        let Some(grace) = self.grace else { return };
        let responded = self.progress.iter().filter(|progress| {
            let faulted = matches!(progress.last, None | Some((NodeStatus::Faulted(_), _)));
            progress.pending == 0 && !faulted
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

    /// Returns the next reply, or `None` if the round has timed out or no reply is pending.
    pub async fn next(&mut self) -> Option<Response> {
        match self.next_or(None).await {
            RoundEvent::Reply(reply) => Some(reply),
            RoundEvent::Timer | RoundEvent::Finished => None,
        }
    }

    /// Waits for the next reply, the end of the round, or the time `wake_at`, whichever comes first.
    pub async fn next_or(&mut self, wake_at: Option<Instant>) -> RoundEvent {
        if self.pending == 0 && wake_at.is_none_or(|wake_at| wake_at >= self.deadline) {
            return RoundEvent::Finished;
        }
        self.start_grace();
        let mut reply = tokio::select! {
            biased;
            reply = self.replies.mailbox.next(), if self.pending > 0 => reply,
            () = self.timer.as_mut() => return RoundEvent::Finished,
            Some(()) = OptionFuture::from(wake_at.map(sleep_until)) => return RoundEvent::Timer,
        };
        let progress = &mut self.progress[reply.node];
        // Both addresses of a server are asked if the newer one reconnects during the round. That is not a mistake in
        // the node list, but the server must still have only one vote.
        if matches!(&reply.result, Ok(Reply::Granted(grant)) if grant.already_owned)
            && self.is_for_new_owner
            && progress.requests == 1
            && self
                .nodes
                .aliases
                .may_be_alias(&*self.nodes.all[reply.node])
        {
            let reason = "the same server has already voted through another address";
            // The fault is definite. An unresolved one would be repeated, and the second reply would count as a vote.
            reply.result = Err(Fault::refused(FaultClass::Transient, reason));
        }
        progress.pending -= 1;
        progress.answered = !matches!(&reply.result, Err(fault) if fault.may_have_run);
        progress.lost |= !progress.answered;
        self.pending -= 1;
        let elapsed = progress.sent_at.map_or(Duration::ZERO, |sent| {
            self.nodes.env.clock.now().since(sent)
        });
        progress.last = Some((status_of(&reply.result), elapsed));
        RoundEvent::Reply(reply)
    }

    /// Returns one outcome for each configured node.
    pub fn outcomes(&self) -> Vec<NodeOutcome> {
        let now = self.nodes.env.clock.now();
        let is_strict = self.nodes.env.settings.node_timeout.is_some();
        let of = |(node, progress): (usize, &NodeProgress)| {
            let (status, elapsed) = match (&progress.last, progress.sent_at) {
                (Some((status, elapsed)), _) if progress.pending == 0 => (status.clone(), *elapsed),
                // The round was decided before its timeout, so this node is not at fault.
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

/// Returns the fault of a node that did not reply in time, based on its connection state.
fn timeout_fault(state: &ConnectionState, is_strict: bool) -> Fault {
    let timeout = |reason| Fault::unresolved(FaultClass::Timeout, reason);
    match state {
        ConnectionState::Up { .. } if is_strict => timeout(
            "no response within the node timeout; increase node_timeout if the server is far away",
        ),
        ConnectionState::Up { .. } => timeout("no response within the node timeout"),
        ConnectionState::Connecting => timeout("still connecting"),
        // The node is reconnecting. Report why its last connection failed.
        ConnectionState::Down(fault) => Fault {
            may_have_run: true,
            ..fault.clone()
        },
    }
}

/// Returns the bit of `node` in a mask. A list has at most 31 nodes.
fn bit(node: usize) -> u32 {
    1 << node
}

/// Converts a reply to the status that errors and events report.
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
