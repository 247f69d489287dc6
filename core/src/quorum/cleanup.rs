//! Clean-up that does not give up: a release or roll-back goes to every node that may hold
//! something, again after every reconnect, until the answer is definite or the key has expired.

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

/// A timer that fires this late means that the process was stopped, or the machine suspended.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(50);
/// How often a clean-up that waits for a node looks whether its own process was stopped meanwhile, at most; and how often
/// in all, because there may be one for each lock that was given back.
const SUSPEND_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const SUSPEND_CHECKS_MAX: u32 = 64;
/// How long a clean-up rests at most before it asks a node again.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// The same where the node refuses all writes: that may last for hours, and each job done meanwhile has a mark for it.
const READ_ONLY_RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// A node that is silent for so long is given up; an answer later than that waited for this process.
const REPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// A clean-up under way: the first commands are already queued at their nodes, in order behind
/// whatever they undo. Whether or not anybody listens, it goes on by itself.
pub struct Cleanup {
    job: Arc<Job>,
    pending: usize,
}

/// What is cleaned up, and for how long that can matter. Told a node's answer, it passes it on and
/// sees to the rest where that is not definite.
struct Job {
    nodes: Arc<NodeSet>,
    command: Command,
    ttl: Ttl,
    /// Where the plain command was sent behind an unanswered one, which it must not overtake.
    in_order: PerNode<Sent>,
    /// Where what is cleaned up may come late.
    late: Vec<Sent>,
    started_at: Instant,
    deadline: Instant,
    mailbox: Mailbox,
}

impl Cleanup {
    /// Sends `command` to each node that was `asked`; one that remembers itself where it finds nothing goes
    /// where an earlier connection may still deliver what it undoes. It matters for as long as a key
    /// with `ttl` can live. What is for the queue alone goes to `home` alone.
    pub fn start(
        nodes: &Arc<NodeSet>,
        asked: &[Sent],
        ttl: Ttl,
        home: Option<usize>,
        command: Command,
    ) -> Self {
        // A node that is down and was never asked needs no cleaning up; insisting on it would keep a
        // client from closing for as long as a key could live there.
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
        // Whoever waits is called from there, and need not wait for what is said to the others.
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
            // What is undone may come as late as its ttl is long, and the key then lives for one more.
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
        // Made where they are needed, and once.
        let mut requests: [Option<Arc<Request>>; 4] = Default::default();
        for sent in &job.in_order {
            let (is_home, raised) = (alike || home == Some(sent.node), sent.raised);
            let request = requests[usize::from(is_home) * 2 + usize::from(raised)]
                .get_or_insert_with(|| job.command.for_node(is_home, raised).into());
            nodes.submit(sent.node, request, job.deadline, Arc::clone(&job) as _);
        }
        Cleanup { job, pending: open }
    }

    /// The next node's definite word, or that it is not known yet; `None` once each has answered.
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
        // The connection may have ended between handing the command over and sending it: then it went
        // on the next one, ahead of what it was meant to follow.
        let mut behind = self.in_order.iter();
        let overtook = behind.any(|sent| sent.node == node && sent.may_arrive_late(&self.nodes));
        // Whether a node ever did what is cleaned up shows only now, by its answers in order. One that refuses
        // everything would else be asked again and again for each lock. A mark it is to have all the same.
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
    /// The command where the acquire may still arrive behind it: if the key is missing, it leaves a tombstone.
    fn with_tombstone(&self) -> Arc<Request> {
        self.command.with_tombstone(self.ttl.as_millis()).into()
    }

    /// Somebody waits who was not called; the next release will be said so that it calls.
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

/// Repeats the clean-up on one node until its word is definite or the key has expired.
async fn retry_on_node(
    nodes: &Arc<NodeSet>,
    index: usize,
    (entombed, since): (&Command, Instant),
    until: Instant,
    ttl: Ttl,
) {
    let node = &nodes.all[index];
    let mut due = Instant::now();
    // However late it became known that this is needed, there is time for one try.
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
            // What this undoes may have arrived while the process was stopped.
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
        // A mark ends there when it ends on the nodes that were told at once.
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

/// A release said so much later: the mark it leaves is for the rest of its time.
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

/// A word that settles the matter; a key of a foreign type is certainly not ours.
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
            // Otherwise its retention has expired.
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
