//! One round: commands out to several nodes at once, answers in as they come.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::config::{Keys, Moment};
use crate::error::{Fault, FaultClass, NodeOutcome, NodeStatus};
use crate::node::{Answer, Answered, Link, Listener, Mailbox, Submission, Void};
use crate::protocol::{RefusalKind, Reply, Request};
use crate::quorum::Nodes;

/// A round under way. Dropping it leaves the commands to run to their ends unheard.
pub struct Round<'a> {
    nodes: &'a Nodes,
    by: Instant,
    /// However many steps it takes, it ends here.
    latest: Instant,
    /// How long it continues once a majority has responded; see [`Round::with_grace`].
    grace: Option<Duration>,
    timer: Pin<Box<Sleep>>,
    void: Void,
    answers: Arc<Answers>,
    asked: Vec<Asked>,
    open: u32,
}

/// Where a round's answers arrive; also those that come when it is over.
#[derive(Default)]
struct Answers {
    mailbox: Mailbox,
    crowd: Option<(Arc<Nodes>, Keys)>,
    /// See [`Sent`]: also by answers that come when the round is over.
    refused: Arc<AtomicU32>,
}

impl Listener for Answers {
    fn answered(&self, answered: Answered) {
        if let (Some((nodes, keys)), Ok(Reply::Refused(refusal))) = (&self.crowd, &answered.result)
        {
            // The majority may have won without the home, which alone knows that others wait. Next
            // time they go first.
            if refusal.has_waiters_ahead() {
                nodes.crowd.note(keys);
            }
        }
        match &answered.result {
            Err(fault) if !fault.may_have_run => {
                self.refused.fetch_or(bit(answered.node), Ordering::AcqRel);
            }
            _ => {}
        }
        self.mailbox.answered(answered);
    }
}

/// What comes next in a round.
pub enum Next {
    /// A node's answer.
    Answer(Answered),
    /// The pause asked for is over.
    Pause,
    /// The time is up, or nothing more can come.
    Over,
}

/// Where a command went: enough to tell later whether it may still arrive.
#[derive(Debug, Clone)]
pub struct Sent {
    /// The node.
    pub node: usize,
    /// The connection that was up when it was sent.
    epoch: Option<u64>,
    /// True once the node answered it.
    settled: bool,
    /// True where an earlier copy of it was lost with its connection, whatever became of this one.
    lost: bool,
    /// Which nodes have certainly not run what they were asked, one bit each.
    refused: Arc<AtomicU32>,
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
            settled: false,
            lost: true,
            refused: Arc::default(),
            bit: bit(node),
            raised: false,
        }
    }

    /// An earlier owner's key may be there, or one that was set again: whether this command ran says nothing
    /// of what is to be cleaned up.
    pub fn may_hold_others(&mut self) {
        self.refused = Arc::default();
    }

    /// A hand-over that came to nothing went there behind it. It sets a missing key again, and may do so late.
    pub fn was_offered(&mut self) {
        self.may_hold_others();
        self.lost = true;
    }

    /// True where the node certainly did not run it: there is nothing to clean up.
    pub fn was_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire) & self.bit != 0
    }

    /// True where it certainly never left this process: its node was out of reach before and is so now.
    pub fn was_kept(&self, nodes: &Nodes) -> bool {
        self.was_refused() && self.epoch.is_none() && nodes.epoch(self.node).is_none()
    }

    /// The same as another list has it; `None` where its node is not in that.
    pub fn carried(&self, from: &Nodes, to: &Nodes) -> Option<Sent> {
        let node = to.place_of(&*from.all[self.node])?;
        Some(Sent {
            node,
            ..self.clone()
        })
    }

    /// True where the command was never answered and its connection is not the present one: it
    /// may still arrive, behind whatever is sent now.
    pub fn may_come_late(&self, nodes: &Nodes) -> bool {
        self.lost || !self.settled && (self.epoch.is_none() || self.epoch != nodes.epoch(self.node))
    }
}

/// What one node was asked, and what it said last.
#[derive(Clone)]
struct Asked {
    epoch: Option<u64>,
    settled: bool,
    lost: bool,
    sent: Option<Moment>,
    times: u32,
    /// Answers still to come.
    open: u32,
    last: Option<(NodeStatus, Duration)>,
}

impl<'a> Round<'a> {
    /// A round that waits for answers for `timeout` at most.
    pub fn new(nodes: &'a Nodes, timeout: Duration) -> Self {
        Round::heard_by(Answers::default(), nodes, timeout)
    }

    /// A round that also notices, however late, that others wait for `keys`.
    pub fn watching(nodes: &'a Arc<Nodes>, timeout: Duration, keys: &Keys) -> Self {
        let answers = Answers {
            crowd: Some((Arc::clone(nodes), keys.subject())),
            ..Answers::default()
        };
        Round::heard_by(answers, nodes, timeout)
    }

    fn heard_by(answers: Answers, nodes: &'a Nodes, timeout: Duration) -> Self {
        let now = Instant::now();
        let by = now + timeout;
        let blank = Asked {
            epoch: None,
            settled: false,
            lost: false,
            sent: None,
            times: 0,
            open: 0,
            last: None,
        };
        Round {
            nodes,
            by,
            // The default timeout is a share of the validity, so it covers all steps together.
            latest: match nodes.settings.node_timeout {
                Some(_) => by + timeout,
                None => by,
            },
            grace: None,
            timer: Box::pin(sleep_until(by)),
            void: Void::default(),
            answers: Arc::new(answers),
            asked: vec![blank; nodes.size()],
            open: 0,
        }
    }

    /// The same, given up when `void` is.
    pub fn voided_by(mut self, void: &Void) -> Self {
        self.void = void.clone();
        self
    }

    /// Ends the step that asks all nodes at most `grace` after a majority of the nodes has responded without a fault.
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// The mark that tells the nodes that this round was given up.
    pub fn void(&self) -> Void {
        self.void.clone()
    }

    /// Sends `command` to `node`.
    pub fn ask(&mut self, node: usize, command: &Arc<Request>) {
        let epoch = self.nodes.epoch(node);
        let asked = &mut self.asked[node];
        asked.epoch = epoch;
        asked.settled = false;
        asked.sent = Some(self.nodes.clock.now());
        asked.times += 1;
        asked.open += 1;
        self.open += 1;
        let answer = Answer::new(node, Arc::clone(&self.answers) as Arc<dyn Listener>);
        if self.nodes.naming.suspends(&*self.nodes.all[node]) && command.votes() {
            let why =
                "has no vote, because it may be the same server as a node that was added later";
            return answer.give(Err(Fault::refused(FaultClass::Transient, why)));
        }
        self.nodes.all[node].submit(Submission {
            command: Arc::clone(command),
            connect_by: self.by,
            void: self.void.clone(),
            answer,
        });
    }

    /// How often `node` was asked.
    pub fn times(&self, node: usize) -> u32 {
        self.asked[node].times
    }

    /// Where commands went so far.
    pub fn sent(&self) -> Vec<Sent> {
        let asked = self
            .asked
            .iter()
            .enumerate()
            .filter(|(_, asked)| asked.times > 0);
        asked
            .map(|(node, asked)| Sent {
                node,
                epoch: asked.epoch,
                settled: asked.settled,
                lost: asked.lost,
                refused: if asked.times == 1 {
                    Arc::clone(&self.answers.refused)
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
        if by < self.by {
            self.by = by;
            self.timer.as_mut().reset(by);
        }
    }

    /// Starts the grace period if a majority has responded.
    fn start_grace(&mut self) {
        let Some(grace) = self.grace else { return };
        let responded = self.asked.iter().filter(|asked| {
            let faulted = matches!(asked.last, None | Some((NodeStatus::Faulted(_), _)));
            asked.open == 0 && !faulted
        });
        if responded.count() >= self.nodes.quorum() {
            self.grace = None;
            self.shorten(grace);
        }
    }

    /// Allows more time for a second step. The whole round never takes longer than twice an explicit node timeout, or
    /// longer than the default one.
    pub fn prolong(&mut self, timeout: Duration) {
        // Responses to the first step must not shorten the second.
        self.start_grace();
        self.by = self.by.max(Instant::now() + timeout).min(self.latest);
        self.timer.as_mut().reset(self.by);
    }

    /// The next answer; `None` once the time is up or every node has answered.
    pub async fn next(&mut self) -> Option<Answered> {
        match self.next_or(None).await {
            Next::Answer(answered) => Some(answered),
            Next::Pause | Next::Over => None,
        }
    }

    /// The next answer, or that `pause` has come first.
    pub async fn next_or(&mut self, pause: Option<Instant>) -> Next {
        if self.open == 0 && pause.is_none_or(|pause| pause >= self.by) {
            return Next::Over;
        }
        self.start_grace();
        let answered = tokio::select! {
            biased;
            answered = self.answers.mailbox.next(), if self.open > 0 => answered,
            () = self.timer.as_mut() => return Next::Over,
            Some(()) = OptionFuture::from(pause.map(sleep_until)) => return Next::Pause,
        };
        let asked = &mut self.asked[answered.node];
        asked.open -= 1;
        asked.settled = !matches!(&answered.result, Err(fault) if fault.may_have_run);
        asked.lost |= !asked.settled;
        self.open -= 1;
        let elapsed = asked
            .sent
            .map_or(Duration::ZERO, |sent| self.nodes.clock.now().since(sent));
        asked.last = Some((status_of(&answered.result), elapsed));
        Next::Answer(answered)
    }

    /// One outcome per configured node.
    pub fn outcomes(&self) -> Vec<NodeOutcome> {
        let now = self.nodes.clock.now();
        let is_strict = self.nodes.settings.node_timeout.is_some();
        let of = |(node, asked): (usize, &Asked)| {
            let (status, elapsed) = match (&asked.last, asked.sent) {
                (Some((status, elapsed)), _) if asked.open == 0 => (status.clone(), *elapsed),
                // Settled before its time was up: it was in no way late.
                (_, Some(sent)) if Instant::now() < self.by => {
                    (NodeStatus::Unheard, now.since(sent))
                }
                (_, Some(sent)) => (
                    NodeStatus::Faulted(silence(&self.nodes.all[node].link().borrow(), is_strict)),
                    now.since(sent),
                ),
                _ => (NodeStatus::NotAsked, Duration::ZERO),
            };
            self.nodes.outcome(node, status, elapsed)
        };
        self.asked.iter().enumerate().map(of).collect()
    }
}

/// Why a node has not answered in time, by the way to it.
fn silence(link: &Link, is_strict: bool) -> Fault {
    let timeout = |why| Fault::unresolved(FaultClass::Timeout, why);
    match link {
        Link::Up { .. } if is_strict => {
            timeout("no answer in time; nodes that are far need a longer node_timeout")
        }
        Link::Up { .. } => timeout("no answer in time"),
        Link::Connecting => timeout("no connection yet"),
        // Another is being made, and this is what became of the last.
        Link::Down(fault) => Fault {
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
        Ok(Reply::Refused(refusal)) => match refusal.why {
            RefusalKind::Held | RefusalKind::Foreign => NodeStatus::HeldByAnother {
                ttl: refusal.ttl_ms.map(Duration::from_millis),
                foreign: refusal.why == RefusalKind::Foreign,
            },
            RefusalKind::Newer => NodeStatus::HeldByNewer {
                ttl: refusal.ttl_ms.map(Duration::from_millis),
            },
            RefusalKind::Queued | RefusalKind::Buried => NodeStatus::Queued,
            RefusalKind::Missing => NodeStatus::Missing,
            RefusalKind::Spent => NodeStatus::Spent,
        },
        Ok(_) => NodeStatus::Granted,
    }
}
