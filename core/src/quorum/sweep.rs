//! Clean-up that does not give up: a release or roll-back goes to every node that may hold
//! something, again after every reconnect, until the answer is definite or the key has expired.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::config::{Keys, Ttl};
use crate::error::{Fault, FaultClass};
use crate::node::{Answered, Link, Listener, Mailbox};
use crate::protocol::{Command, ReleaseWord, Reply, Request};
use crate::quorum::backlog::send_mark_later;
use crate::quorum::nodes::Cleaning;
use crate::quorum::tally::PerNode;
use crate::quorum::{Nodes, Sent};

/// A timer that fires this late means that the process was stopped, or the machine suspended.
const OVERSLEPT: Duration = Duration::from_millis(50);
/// How often a clean-up that waits for a node looks whether its own process was stopped meanwhile, at most; and how often
/// in all, because there may be one for each lock that was given back.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOKS: u32 = 64;
/// How long a clean-up rests at most before it asks a node again.
const REST_MAX: Duration = Duration::from_secs(1);
/// The same where the node refuses all writes: that may last for hours, and each job done meanwhile has a mark for it.
const REFUSED_REST_MAX: Duration = Duration::from_secs(30);
/// A node that is silent for so long is given up; an answer later than that waited for this process.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// A clean-up under way: the first commands are already queued at their nodes, in order behind
/// whatever they undo. Whether or not anybody listens, it goes on by itself.
pub struct Sweep {
    job: Arc<Job>,
    open: usize,
}

/// What is cleaned up, and for how long that can matter. Told a node's answer, it passes it on and
/// sees to the rest where that is not definite.
struct Job {
    nodes: Arc<Nodes>,
    command: Command,
    ttl: Ttl,
    /// Where the plain command was sent behind an unanswered one, which it must not overtake.
    behind: PerNode<Sent>,
    /// Where what is cleaned up may come late.
    late: Vec<Sent>,
    since: Instant,
    until: Instant,
    mailbox: Mailbox,
}

impl Sweep {
    /// Sends `command` to each node that was `asked`; one that remembers itself where it finds nothing goes
    /// where an earlier connection may still deliver what it undoes. It matters for as long as a key
    /// with `ttl` can live. What is for the queue alone goes to `home` alone.
    pub fn start(
        nodes: &Arc<Nodes>,
        asked: &[Sent],
        ttl: Ttl,
        home: Option<usize>,
        command: Command,
    ) -> Self {
        // A node that is down and was never asked needs no cleaning up; insisting on it would keep a
        // client from closing for as long as a key could live there.
        let asked = asked.iter().filter(|sent| !sent.was_kept(nodes)).cloned();
        let (mut late, mut behind) = (Vec::new(), PerNode::new());
        for sent in asked {
            match sent.may_come_late(nodes) {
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
        if open < nodes.size() && command.leaves_mark() {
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
            behind,
            late,
            since,
            // What is undone may come as late as its ttl is long, and the key then lives for one more.
            until: since + 2 * ttl.as_duration(),
            mailbox: Mailbox::default(),
        });
        for sent in job.late.iter().chain(&job.behind) {
            nodes.clean(sent.node);
        }
        if !job.late.is_empty() {
            let entombed = job.with_tombstone();
            for sent in &job.late {
                nodes.submit(sent.node, &entombed, job.until, Arc::clone(&job) as _);
            }
        }
        let alike = job.command.is_alike_everywhere();
        // Made where they are needed, and once.
        let mut requests: [Option<Arc<Request>>; 4] = Default::default();
        for sent in &job.behind {
            let (is_home, raised) = (alike || home == Some(sent.node), sent.raised);
            let request = requests[usize::from(is_home) * 2 + usize::from(raised)]
                .get_or_insert_with(|| job.command.reduced(is_home, raised).into());
            nodes.submit(sent.node, request, job.until, Arc::clone(&job) as _);
        }
        Sweep { job, open }
    }

    /// The next node's definite word, or that it is not known yet; `None` once each has answered.
    pub async fn next(&mut self) -> Option<(usize, Result<ReleaseWord, Fault>)> {
        if self.open == 0 {
            return None;
        }
        let answered = self.job.mailbox.next().await;
        self.open -= 1;
        Some((answered.node, definite(answered.result)))
    }
}

impl Listener for Job {
    fn answered(&self, answered: Answered) {
        let node = answered.node;
        // The connection may have ended between handing the command over and sending it: then it went
        // on the next one, ahead of what it was meant to follow.
        let mut behind = self.behind.iter();
        let overtook = behind.any(|sent| sent.node == node && sent.may_come_late(&self.nodes));
        // Whether a node ever did what is cleaned up shows only now, by its answers in order. One that refuses
        // everything would else be asked again and again for each lock. A mark it is to have all the same.
        let marks = self.command.leaves_mark();
        let is_clean = |sent: &Sent| match marks {
            true => sent.was_kept(&self.nodes),
            false => sent.was_refused(),
        };
        let mut sents = self.behind.iter().chain(&self.late);
        let is_clean = sents.any(|sent| sent.node == node && is_clean(sent));
        let resolved = match &answered.result {
            Err(_) if is_clean => true,
            Ok(Reply::Released(_) | Reply::Awaited(_)) => !overtook,
            Ok(_) => false,
            Err(fault) => matches!(fault.class, FaultClass::ForeignFormat | FaultClass::Closed),
        };
        if let (Ok(Reply::Awaited(word)), Command::Release(release)) =
            (&answered.result, &self.command)
        {
            self.call(node, &release.keys, *word);
        }
        if is_clean && answered.result.is_err() {
            send_mark_later(&self.nodes, node, &self.command, self.since);
        }
        self.mailbox.answered(answered);
        if resolved {
            self.nodes.cleaned(node);
            return;
        }
        let cleaning = Cleaning {
            nodes: Arc::clone(&self.nodes),
            index: node,
        };
        let entombed = self.command.with_tombstone(self.ttl.as_millis());
        let (since, until, ttl) = (self.since, self.until, self.ttl);
        self.nodes.spawner.spawn(Box::pin(async move {
            insist(&cleaning.nodes, node, (&entombed, since), until, ttl).await;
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
    fn call(&self, node: usize, keys: &Keys, found: ReleaseWord) {
        self.nodes.crowd.note(&keys.subject());
        let call = Command::Call {
            keys: keys.clone(),
            in_any_case: found != ReleaseWord::Done,
        };
        self.nodes
            .submit(node, &call.into(), self.until, Mailbox::new());
    }
}

/// Repeats the clean-up on one node until its word is definite or the key has expired.
async fn insist(
    nodes: &Arc<Nodes>,
    index: usize,
    (entombed, since): (&Command, Instant),
    until: Instant,
    ttl: Ttl,
) {
    let node = &nodes.all[index];
    let mut due = Instant::now();
    // However late it became known that this is needed, there is time for one try.
    let mut until = until.max(due + nodes.settings.connect_timeout.min(ttl.as_duration()));
    let look_every = LOOK_EVERY.max(until.saturating_duration_since(due) / LOOKS);
    let mut was_stopped = false;
    let mut pause = Duration::from_millis(10) + nodes.jitter(Duration::from_millis(20));
    loop {
        let now = Instant::now();
        was_stopped |= now > due + OVERSLEPT;
        if now >= until {
            if !was_stopped {
                // The keys have expired, but a mark is needed for much longer.
                return send_mark_later(nodes, index, entombed, since);
            }
            // What this undoes may have arrived while the process was stopped.
            (until, was_stopped) = (now + ttl.as_duration(), false);
        }
        due = until.min(now + look_every);
        let mut link = node.link();
        let up = link.wait_for(|link| matches!(link, Link::Up { .. }));
        match timeout_at(due, up).await {
            Ok(Ok(_)) => {}
            Err(_) => continue,
            // The client is closed.
            Ok(Err(_)) => return,
        }
        let (mailbox, asked) = (Mailbox::new(), Instant::now());
        // A mark ends there when it ends on the nodes that were told at once.
        let entombed = said_later(entombed, since.elapsed()).into();
        nodes.submit(index, &entombed, until, Arc::clone(&mailbox) as _);
        let (least, most) = match definite(mailbox.next().await.result) {
            Ok(_) => return,
            Err(fault) if fault.class == FaultClass::Closed => return,
            Err(fault) if fault.class == FaultClass::Operator => (REST_MAX, REFUSED_REST_MAX),
            Err(_) => (Duration::ZERO, REST_MAX),
        };
        was_stopped |= asked.elapsed() > ANSWERED_WITHIN;
        due = Instant::now() + pause;
        sleep(pause).await;
        pause = (pause * 2).clamp(least, most);
    }
}

/// A release said so much later: the mark it leaves is for the rest of its time.
pub(super) fn said_later(command: &Command, by: Duration) -> Command {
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
pub(super) fn definite(result: Result<Reply, Fault>) -> Result<ReleaseWord, Fault> {
    match result {
        Ok(Reply::Released(word) | Reply::Awaited(word)) => Ok(word),
        Ok(_) => Err(Fault::unresolved(
            FaultClass::Protocol,
            "the reply does not fit a release",
        )),
        Err(fault) if fault.class == FaultClass::ForeignFormat => Ok(ReleaseWord::Other),
        Err(fault) => Err(fault),
    }
}
