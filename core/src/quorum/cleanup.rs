//! Delivers a release or a rollback to every node that may have a key, and retries until it succeeds.
//!
//! A key that is left behind blocks its node for a whole TTL. A cleanup therefore continues in the background, across
//! reconnects, until each node has replied conclusively or the key has expired.
//!
//! On one connection, the cleanup runs after the request that it undoes. But a request on a broken connection may reach
//! the server later than the cleanup. In that case the cleanup writes a *tombstone*: a temporary key that makes the
//! server reject the late request. See "Nothing is left behind" in `docs/proofs.md`.
//!
//! A release can also write a *mark*, which records that a job is done or a ticket is spent. Marks outlive the lock, so
//! undelivered marks go to the node's backlog and are sent when it reconnects.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Fault, FaultClass};
use crate::node::{ConnectionState, Listener, Mailbox, Response};
use crate::protocol::{Command, ReleaseStatus, Reply, Request};
use crate::quorum::backlog::Mark;
use crate::quorum::node_set::{CleanupGuard, NodeSet, PerNode};
use crate::quorum::round::Sent;
use crate::types::{Keys, Ttl};

/// A timer that fires this late shows that the process was stopped or the machine was suspended.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(50);
/// The shortest interval between checks for a suspended process, and the most checks in one retry period. The count is
/// limited because every released lock may have a waiting cleanup.
const SUSPEND_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const SUSPEND_CHECKS_MAX: u32 = 64;
/// The longest delay between retries on one node.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// The longest delay between retries on a node that rejects all writes. That can last for hours, and every job that
/// completes in the meantime adds a cleanup.
const READ_ONLY_RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// A connection that is silent for this long has been closed. A later reply shows that this process was suspended.
const REPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// A cleanup in progress. Its first commands are already queued, after the requests that they undo. It continues in the
/// background if this handle is dropped.
pub struct Cleanup {
    job: Arc<Job>,
    pending: usize,
}

/// The shared state of one cleanup. It forwards each node's first reply to the [`Cleanup`], and starts a retry task if
/// that reply is not conclusive.
struct Job {
    nodes: Arc<NodeSet>,
    command: Command,
    ttl: Ttl,
    /// The nodes on which the cleanup follows the original request on the same connection, and needs no tombstone.
    in_order: PerNode<Sent>,
    /// The nodes on which the original request may arrive after the cleanup.
    late: Vec<Sent>,
    started_at: Instant,
    deadline: Instant,
    mailbox: Mailbox,
}

impl Cleanup {
    /// Sends `command` to the nodes in `asked`, with a tombstone if the original request may still arrive there.
    ///
    /// `ttl` is the lifetime of the keys to remove. Retries stop after twice that time. Only `queue_node` gets the
    /// parts of the command that concern the queue.
    pub fn start(
        nodes: &Arc<NodeSet>,
        asked: &[Sent],
        ttl: Ttl,
        home: Option<usize>,
        command: Command,
    ) -> Self {
        // Skip nodes that never got the request because they are down. Retrying there would only delay closing the
        // client.
        let asked = asked
            .iter()
            .filter(|sent| !sent.was_never_sent(nodes))
            .cloned();
        let (mut late, mut behind) = (Vec::new(), PerNode::new());
        for sent in asked {
            match sent.may_arrive_late(nodes) {
                true => late.push(sent),
                false => behind.push(sent),
            }
        }
        // Send to the queue node first, because it notifies the next waiter.
        if let Some(at) = behind.iter().position(|sent| home == Some(sent.node)) {
            behind[..=at].rotate_right(1);
        }
        let since = Instant::now();
        let open = late.len() + behind.len();
        if open < nodes.size() && command.marks_done() {
            let is_skipped =
                |node: &usize| late.iter().chain(&behind).all(|sent| sent.node != *node);
            for node in (0..nodes.size()).filter(is_skipped) {
                send_mark_later(nodes, node, &command, since);
            }
        }
        let job = Arc::new(Job {
            nodes: Arc::clone(nodes),
            command,
            ttl,
            in_order: behind,
            late,
            started_at: since,
            // The original request may arrive up to one TTL late, and its key then lives for another TTL.
            deadline: since + 2 * ttl.as_duration(),
            mailbox: Mailbox::default(),
        });
        for sent in job.late.iter().chain(&job.in_order) {
            nodes.begin_cleanup(sent.node);
        }
        if !job.late.is_empty() {
            let entombed = job.with_tombstone();
            for sent in &job.late {
                nodes.submit(sent.node, &entombed, job.deadline, Arc::clone(&job) as _);
            }
        }
        let alike = job.command.is_same_for_all_nodes();
        // The command has four variants: for the queue node or not, and with the fencing token or not. Build each at
        // most once.
        let mut requests: [Option<Arc<Request>>; 4] = Default::default();
        for sent in &job.in_order {
            let (is_home, raised) = (alike || home == Some(sent.node), sent.raised);
            let request = requests[usize::from(is_home) * 2 + usize::from(raised)]
                .get_or_insert_with(|| job.command.for_node(is_home, raised).into());
            nodes.submit(sent.node, request, job.deadline, Arc::clone(&job) as _);
        }
        Cleanup { job, pending: open }
    }

    /// Returns the next node's index and first reply, or `None` after all nodes have replied. An error means that the
    /// result on that node is not known yet.
    pub async fn next(&mut self) -> Option<(usize, Result<ReleaseStatus, Fault>)> {
        if self.pending == 0 {
            return None;
        }
        let answered = self.job.mailbox.next().await;
        self.pending -= 1;
        Some((answered.node, release_status(answered.result)))
    }
}

impl Listener for Job {
    fn on_response(&self, answered: Response) {
        let node = answered.node;
        // If the connection broke while the cleanup was queued, it was sent on the next connection. It may then have
        // overtaken the request that it undoes.
        let mut behind = self.in_order.iter();
        let overtook = behind.any(|sent| sent.node == node && sent.may_arrive_late(&self.nodes));
        // Replies arrive in order, so it is known by now whether the original request ran. If it did not, a failed
        // cleanup needs no retry. Otherwise a node that rejects everything would be retried for every lock. A mark must
        // still be written, though.
        let marks = self.command.marks_done();
        let is_clean = |sent: &Sent| match marks {
            true => sent.was_never_sent(&self.nodes),
            false => sent.did_not_run(),
        };
        let mut sents = self.in_order.iter().chain(&self.late);
        let is_clean = sents.any(|sent| sent.node == node && is_clean(sent));
        let resolved = match &answered.result {
            Err(_) if is_clean => true,
            Ok(Reply::Released(_) | Reply::ReleasedWithWaiters(_)) => !overtook,
            Ok(_) => false,
            Err(fault) => matches!(fault.class, FaultClass::ForeignFormat | FaultClass::Closed),
        };
        if let (Ok(Reply::ReleasedWithWaiters(word)), Command::Release(release)) =
            (&answered.result, &self.command)
        {
            self.notify_waiter(node, &release.keys, *word);
        }
        if is_clean && answered.result.is_err() {
            send_mark_later(&self.nodes, node, &self.command, self.started_at);
        }
        self.mailbox.on_response(answered);
        if resolved {
            self.nodes.end_cleanup(node);
            return;
        }
        let cleaning = CleanupGuard {
            nodes: Arc::clone(&self.nodes),
            index: node,
        };
        let entombed = self.command.with_tombstone(self.ttl.as_millis());
        let (since, until, ttl) = (self.started_at, self.deadline, self.ttl);
        self.nodes.env.spawner.spawn(Box::pin(async move {
            retry_on_node(&cleaning.nodes, node, (&entombed, since), until, ttl).await;
            drop(cleaning);
        }));
    }
}

impl Job {
    /// Returns the command with a tombstone, for nodes on which the original request may still arrive.
    fn with_tombstone(&self) -> Arc<Request> {
        self.command.with_tombstone(self.ttl.as_millis()).into()
    }

    /// Notifies a waiter that the release found but did not notify. Also marks the lock as contended, so that the next
    /// release notifies the waiter directly.
    fn notify_waiter(&self, node: usize, keys: &Keys, found: ReleaseStatus) {
        self.nodes.env.contention.insert(&keys.queue_key());
        let call = Command::NotifyNext {
            keys: keys.clone(),
            even_if_locked: found != ReleaseStatus::Done,
        };
        self.nodes
            .submit(node, &call.into(), self.deadline, Mailbox::new());
    }
}

/// Retries the cleanup on one node until it succeeds, the keys have expired, or the client is closed.
async fn retry_on_node(
    nodes: &Arc<NodeSet>,
    index: usize,
    (entombed, since): (&Command, Instant),
    until: Instant,
    ttl: Ttl,
) {
    let node = &nodes.all[index];
    let mut due = Instant::now();
    // Allow time for one attempt, even if the first reply came after the deadline.
    let mut until = until.max(due + nodes.env.settings.connect_timeout.min(ttl.as_duration()));
    let look_every =
        SUSPEND_CHECK_INTERVAL.max(until.saturating_duration_since(due) / SUSPEND_CHECKS_MAX);
    let mut was_stopped = false;
    let mut pause = Duration::from_millis(10) + nodes.env.jitter(Duration::from_millis(20));
    loop {
        let now = Instant::now();
        was_stopped |= now > due + SUSPEND_THRESHOLD;
        if now >= until {
            if !was_stopped {
                // The keys have expired, but a mark is needed for much longer.
                return send_mark_later(nodes, index, entombed, since);
            }
            // The original request may have arrived while the process was suspended, so wait for another TTL.
            (until, was_stopped) = (now + ttl.as_duration(), false);
        }
        due = until.min(now + look_every);
        let mut link = node.connection_state();
        let up = link.wait_for(|link| matches!(link, ConnectionState::Up { .. }));
        match timeout_at(due, up).await {
            Ok(Ok(_)) => {}
            Err(_) => continue,
            // The client is closed.
            Ok(Err(_)) => return,
        }
        let (mailbox, asked) = (Mailbox::new(), Instant::now());
        // Make the mark expire at the same time as on the nodes that got it immediately.
        let entombed = with_remaining_retention(entombed, since.elapsed()).into();
        nodes.submit(index, &entombed, until, Arc::clone(&mailbox) as _);
        let (least, most) = match release_status(mailbox.next().await.result) {
            Ok(_) => return,
            Err(fault) if fault.class == FaultClass::Closed => return,
            Err(fault) if fault.class == FaultClass::Operator => {
                (RETRY_DELAY_MAX, READ_ONLY_RETRY_DELAY_MAX)
            }
            Err(_) => (Duration::ZERO, RETRY_DELAY_MAX),
        };
        was_stopped |= asked.elapsed() > REPLY_TIME_MAX;
        due = Instant::now() + pause;
        sleep(pause).await;
        pause = (pause * 2).clamp(least, most);
    }
}

/// Returns `command` with the retention of its mark, if any, reduced by `elapsed`.
fn with_remaining_retention(command: &Command, by: Duration) -> Command {
    let mut command = command.clone();
    if let Command::Release(release) = &mut command
        && let Some(spent) = &mut release.spent
    {
        let left = Duration::from_millis(spent.retention_ms).saturating_sub(by);
        spent.retention_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    }
    command
}

/// Converts a reply to the status of a release. A key of another Redis type counts as another owner's key.
fn release_status(result: Result<Reply, Fault>) -> Result<ReleaseStatus, Fault> {
    match result {
        Ok(Reply::Released(word) | Reply::ReleasedWithWaiters(word)) => Ok(word),
        Ok(_) => Err(Fault::unresolved(
            FaultClass::Protocol,
            "the reply does not fit a release",
        )),
        Err(fault) if fault.class == FaultClass::ForeignFormat => Ok(ReleaseStatus::OtherOwner),
        Err(fault) => Err(fault),
    }
}

/// The shortest and longest delay before marks are sent again to a node that is connected but rejects them.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Sends the mark of `release` to `node` when the node is reachable again. Does nothing if `release` writes no mark.
fn send_mark_later(nodes: &Arc<NodeSet>, node: usize, release: &Command, released_at: Instant) {
    if !release.marks_done() {
        return;
    }
    let mut state = nodes.backlogs[node].state();
    state.push(Mark {
        release: release.for_node(false, false),
        released_at,
    });
    let has_task = std::mem::replace(&mut state.has_task, true);
    drop(state);
    if !has_task {
        nodes
            .env
            .spawner
            .spawn(Box::pin(drain(Arc::clone(nodes), node)));
    }
}

/// Sends marks until none is left or the node is closed.
async fn drain(nodes: Arc<NodeSet>, node: usize) {
    let backlog = &nodes.backlogs[node];
    let mut delay = RETRY_MIN;
    loop {
        let mut link = nodes.all[node].connection_state();
        let is_up = |link: &ConnectionState| matches!(link, ConnectionState::Up { .. });
        if link.wait_for(is_up).await.is_err() {
            return;
        }
        let batch = backlog.next_batch();
        if batch.is_empty() {
            return;
        }
        let mut sent = Vec::new();
        for mark in batch {
            let release = with_remaining_retention(&mark.release, mark.released_at.elapsed());
            // Skip a mark whose retention has expired in the meantime.
            if release.marks_done() {
                let mailbox = Mailbox::new();
                let listener = Arc::clone(&mailbox) as _;
                nodes.submit(node, &release.into(), Instant::now(), listener);
                sent.push((mark, mailbox));
            }
        }
        let mut has_failed = false;
        for (mark, mailbox) in sent {
            match release_status(mailbox.next().await.result) {
                Ok(_) => {}
                Err(fault) if fault.class == FaultClass::Closed => return,
                Err(_) => {
                    has_failed = true;
                    backlog.state().push(mark);
                }
            }
        }
        if has_failed {
            sleep(delay).await;
            delay = RETRY_MAX.min(delay * 2);
        } else {
            delay = RETRY_MIN;
        }
    }
}
