//! Delivers a release or a rollback to every node that may have a key, and retries until it succeeds.
//!
//! A key that is left behind blocks its node for a whole TTL. A cleanup therefore continues in the background, across
//! reconnects, until each node has replied conclusively or the key has expired.
//!
//! On one connection, the cleanup runs after the request that it undoes. But a request on a broken connection may reach
//! the server later than the cleanup. In that case the cleanup writes a *tombstone*: a temporary key that makes the
//! server reject the late request. See "Nothing is left behind" in `docs/internals/proofs.md`.
//!
//! A release can also write a *mark*, which records that a job is done or that a ticket cannot be adopted again. Marks
//! outlive the lock, so undelivered marks go to the node's queue in `backlog.rs` and are sent when it reconnects.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Fault, FaultClass};
use crate::node::{ConnectionState, Listener, Mailbox, Response};
use crate::protocol::{Command, ReleaseStatus, Reply, Request};
use crate::quorum::backlog::Mark;
use crate::quorum::node_set::{CleanupGuard, NodeSet, PerNode};
use crate::quorum::overdue::Overdue;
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
/// completes in the meantime adds a cleanup. It does not apply to an urgent mark: see [`Confirmations`].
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
    /// Set if the command writes a mark.
    confirmations: Option<Confirmations>,
}

/// The number of nodes that have confirmed a mark.
///
/// The mark is urgent until a majority has it or the lock expires, because the job can run again from then on.
type Confirmations = Arc<AtomicUsize>;

impl Cleanup {
    /// Sends `command` to the nodes in `asked`, with a tombstone if the original request may still arrive there.
    ///
    /// `ttl` is the lifetime of the keys to remove. Retries stop after twice that time. Only `queue_node` gets the
    /// parts of the command that concern the queue.
    pub fn start(
        nodes: &Arc<NodeSet>,
        asked: &[Sent],
        ttl: Ttl,
        queue_node: Option<usize>,
        command: Command,
    ) -> Self {
        // Skip nodes that never got the request because they are down. Retrying there would only delay closing the
        // client.
        let asked = asked
            .iter()
            .filter(|sent| !sent.was_never_sent(nodes))
            .cloned();
        let (mut late, mut in_order) = (Vec::new(), PerNode::new());
        for sent in asked {
            match sent.may_arrive_late(nodes) {
                true => late.push(sent),
                false => in_order.push(sent),
            }
        }
        // Send to the queue node first, because it notifies the next waiter.
        if let Some(at) = in_order
            .iter()
            .position(|sent| queue_node == Some(sent.node))
        {
            in_order[..=at].rotate_right(1);
        }
        let started_at = Instant::now();
        let pending = late.len() + in_order.len();
        if pending < nodes.size() && command.marks_done() {
            let is_skipped =
                |node: &usize| late.iter().chain(&in_order).all(|sent| sent.node != *node);
            for node in (0..nodes.size()).filter(is_skipped) {
                send_mark_later(nodes, node, &command, started_at, None);
            }
        }
        let job = Arc::new(Job {
            nodes: Arc::clone(nodes),
            confirmations: command.marks_done().then(Arc::default),
            command,
            ttl,
            in_order,
            late,
            started_at,
            // The original request may arrive up to one TTL late, and its key then lives for another TTL.
            deadline: started_at + 2 * ttl.as_duration(),
            mailbox: Mailbox::default(),
        });
        for sent in job.late.iter().chain(&job.in_order) {
            nodes.begin_cleanup(sent.node);
        }
        if !job.late.is_empty() {
            let with_tombstone = job.with_tombstone();
            for sent in &job.late {
                nodes.submit(
                    sent.node,
                    &with_tombstone,
                    job.deadline,
                    Arc::clone(&job) as _,
                );
            }
        }
        let is_uniform = job.command.is_same_for_all_nodes();
        // The command has four variants: for the queue node or not, and with the fencing token or not. Build each at
        // most once.
        let mut requests: [Option<Arc<Request>>; 4] = Default::default();
        for sent in &job.in_order {
            let (is_queue_node, raised) =
                (is_uniform || queue_node == Some(sent.node), sent.raised);
            let request = requests[usize::from(is_queue_node) * 2 + usize::from(raised)]
                .get_or_insert_with(|| job.command.for_node(is_queue_node, raised).into());
            nodes.submit(sent.node, request, job.deadline, Arc::clone(&job) as _);
        }
        Cleanup { job, pending }
    }

    /// Returns the next node's index and first reply, or `None` after all nodes have replied. An error means that the
    /// result on that node is not known yet.
    pub async fn next(&mut self) -> Option<(usize, Result<ReleaseStatus, Fault>)> {
        if self.pending == 0 {
            return None;
        }
        let reply = self.job.mailbox.next().await;
        self.pending -= 1;
        Some((reply.node, release_status(reply.result)))
    }
}

impl Listener for Job {
    fn on_response(&self, reply: Response) {
        let node = reply.node;
        // If the connection broke while the cleanup was queued, it was sent on the next connection. It may then have
        // overtaken the request that it undoes.
        let mut in_order = self.in_order.iter();
        let overtook = in_order.any(|sent| sent.node == node && sent.may_arrive_late(&self.nodes));
        // Replies arrive in order, so it is known by now whether the original request ran. If it did not, a failed
        // cleanup needs no retry. Otherwise a node that rejects everything would be retried for every lock. A mark must
        // still be written, though.
        let writes_mark = self.command.marks_done();
        let is_clean = |sent: &Sent| match writes_mark {
            true => sent.was_never_sent(&self.nodes),
            false => sent.did_not_run(),
        };
        let mut targets = self.in_order.iter().chain(&self.late);
        let is_clean = targets.any(|sent| sent.node == node && is_clean(sent));
        let resolved = match &reply.result {
            Err(_) if is_clean => true,
            Ok(Reply::Released(_) | Reply::ReleasedWithWaiters(_)) => !overtook,
            Ok(_) => false,
            Err(fault) => matches!(fault.class, FaultClass::ForeignFormat | FaultClass::Closed),
        };
        if let (Ok(Reply::ReleasedWithWaiters(status)), Command::Release(release)) =
            (&reply.result, &self.command)
        {
            self.notify_waiter(node, &release.keys, *status);
        }
        if is_clean && reply.result.is_err() {
            send_mark_later(&self.nodes, node, &self.command, self.started_at, None);
        }
        if let (Some(count), true, Ok(_)) = (&self.confirmations, resolved, &reply.result) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        let keys = self.command.keys().filter(|_| !resolved);
        let overdue = keys.map(|keys| self.nodes.overdue[node].insert(keys));
        self.mailbox.on_response(reply);
        if resolved {
            self.nodes.end_cleanup(node);
            return;
        }
        let guard = CleanupGuard {
            nodes: Arc::clone(&self.nodes),
            index: node,
        };
        let with_tombstone = self.command.with_tombstone(self.ttl.as_millis());
        let (started_at, deadline, ttl) = (self.started_at, self.deadline, self.ttl);
        let may_run_later = overtook || self.late.iter().any(|sent| sent.node == node);
        let confirmations = self.confirmations.clone();
        self.nodes.env.spawner.spawn(Box::pin(async move {
            let has_timed_out = retry_on_node(
                &guard.nodes,
                node,
                (&with_tombstone, started_at),
                confirmations,
                deadline,
                ttl,
            )
            .await;
            if has_timed_out {
                // The keys have expired. But a mark is needed for much longer, and a server that is only paused runs
                // the original request whenever it resumes.
                let overdue = overdue.filter(|_| may_run_later);
                send_mark_later(&guard.nodes, node, &with_tombstone, started_at, overdue);
            }
            drop(guard);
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

/// Retries the cleanup on one node until it succeeds, the keys have expired, or the client is closed. Returns true
/// if the keys have expired.
async fn retry_on_node(
    nodes: &Arc<NodeSet>,
    index: usize,
    (with_tombstone, started_at): (&Command, Instant),
    confirmations: Option<Confirmations>,
    deadline: Instant,
    ttl: Ttl,
) -> bool {
    let node = &nodes.all[index];
    let mut due = Instant::now();
    // Allow time for one attempt, even if the first reply came after the deadline.
    let mut deadline =
        deadline.max(due + nodes.env.settings.connect_timeout.min(ttl.as_duration()));
    let check_interval =
        SUSPEND_CHECK_INTERVAL.max(deadline.saturating_duration_since(due) / SUSPEND_CHECKS_MAX);
    let mut was_suspended = false;
    let mut delay = Duration::from_millis(10) + nodes.env.jitter(Duration::from_millis(20));
    loop {
        let now = Instant::now();
        was_suspended |= now > due + SUSPEND_THRESHOLD;
        if now >= deadline {
            if !was_suspended {
                return true;
            }
            // The original request may have arrived while the process was suspended, so wait for another TTL.
            (deadline, was_suspended) = (now + ttl.as_duration(), false);
        }
        due = deadline.min(now + check_interval);
        let mut state = node.connection_state();
        let up = state.wait_for(|state| matches!(state, ConnectionState::Up { .. }));
        match timeout_at(due, up).await {
            Ok(Ok(_)) => {}
            Err(_) => continue,
            // The client is closed.
            Ok(Err(_)) => return false,
        }
        let (mailbox, asked) = (Mailbox::new(), Instant::now());
        // Make the mark expire at the same time as on the nodes that got it immediately.
        let with_tombstone = with_remaining_retention(with_tombstone, started_at.elapsed()).into();
        nodes.submit(index, &with_tombstone, deadline, Arc::clone(&mailbox) as _);
        let result = release_status(mailbox.next().await.result);
        let is_urgent = confirmations.as_ref().is_some_and(|count| {
            let earlier = count.fetch_add(usize::from(result.is_ok()), Ordering::Relaxed);
            earlier < nodes.quorum() && started_at.elapsed() < ttl.as_duration()
        });
        let (min_delay, max_delay) = match result {
            Ok(_) => return false,
            Err(fault) if fault.class == FaultClass::Closed => return false,
            Err(fault) if fault.class == FaultClass::Operator => match is_urgent {
                true => (RETRY_DELAY_MAX, RETRY_DELAY_MAX),
                false => (RETRY_DELAY_MAX, READ_ONLY_RETRY_DELAY_MAX),
            },
            Err(_) => (Duration::ZERO, RETRY_DELAY_MAX),
        };
        was_suspended |= asked.elapsed() > REPLY_TIME_MAX;
        due = Instant::now() + delay;
        sleep(delay).await;
        delay = (delay * 2).clamp(min_delay, max_delay);
    }
}

/// Returns `command` with the retention of its mark, if any, reduced by `elapsed`.
fn with_remaining_retention(command: &Command, elapsed: Duration) -> Command {
    let mut command = command.clone();
    if let Command::Release(release) = &mut command
        && let Some(spent) = &mut release.spent
    {
        spent.shorten(u64::try_from(elapsed.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
    }
    command
}

/// Converts a reply to the status of a release. A key of another Redis type counts as another owner's key.
fn release_status(result: Result<Reply, Fault>) -> Result<ReleaseStatus, Fault> {
    match result {
        Ok(Reply::Released(status) | Reply::ReleasedWithWaiters(status)) => Ok(status),
        Ok(_) => Err(Fault::unresolved(
            FaultClass::Protocol,
            "the server sent an unexpected reply to a release",
        )),
        Err(fault) if fault.class == FaultClass::ForeignFormat => Ok(ReleaseStatus::OtherOwner),
        Err(fault) => Err(fault),
    }
}

/// The shortest and longest delay before marks are sent again to a node that is connected but rejects them.
const MARK_RETRY_MIN: Duration = Duration::from_millis(100);
const MARK_RETRY_MAX: Duration = Duration::from_secs(30);

/// Sends `release` to `node` when the node is reachable again, if it writes a mark or is `overdue`.
fn send_mark_later(
    nodes: &Arc<NodeSet>,
    node: usize,
    release: &Command,
    released_at: Instant,
    overdue: Option<Overdue>,
) {
    if !release.marks_done() && overdue.is_none() {
        return;
    }
    let mut state = nodes.backlogs[node].state();
    state.push(Mark {
        release: release.for_node(false, false),
        released_at,
        overdue,
    });
    let has_task = std::mem::replace(&mut state.has_task, true);
    drop(state);
    if !has_task {
        nodes
            .env
            .spawner
            .spawn(Box::pin(send_backlog(Arc::clone(nodes), node)));
    }
}

/// Sends the marks in the backlog of `node` until none is left or the node is closed.
async fn send_backlog(nodes: Arc<NodeSet>, node: usize) {
    let backlog = &nodes.backlogs[node];
    let mut delay = MARK_RETRY_MIN;
    loop {
        let mut state = nodes.all[node].connection_state();
        let is_up = |state: &ConnectionState| matches!(state, ConnectionState::Up { .. });
        if state.wait_for(is_up).await.is_err() {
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
            if release.marks_done() || mark.overdue.is_some() {
                let mailbox = Mailbox::new();
                let listener = Arc::clone(&mailbox) as _;
                nodes.submit(node, &release.into(), Instant::now(), listener);
                sent.push((mark, mailbox));
            }
        }
        let mut has_failed = false;
        for (mut mark, mailbox) in sent {
            match release_status(mailbox.next().await.result) {
                Ok(_) => {}
                Err(fault) if fault.class == FaultClass::Closed => return,
                Err(fault) => {
                    // A server that replies is no longer paused, so its key expires.
                    mark.overdue.take_if(|_| !fault.may_have_run);
                    has_failed = true;
                    backlog.state().push(mark);
                }
            }
        }
        if has_failed {
            sleep(delay).await;
            delay = MARK_RETRY_MAX.min(delay * 2);
        } else {
            delay = MARK_RETRY_MIN;
        }
    }
}
