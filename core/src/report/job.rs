//! Explains the job that uses a mutex: whether it is being sent, queued, running or done, since when and until when.
//!
//! | Evidence | State | The age is derived from |
//! |---|---|---|
//! | A completion mark on any node | done | the retention, which is the mark's value, and the mark's TTL |
//! | The holder has a ticket note | queued | the TTLs of the ticket and of its note |
//! | The holder is a publisher, and a worker has tried its ticket | queued | nothing |
//! | The holder is any other publisher | sending | the time in the owner token |
//! | The holder's owner token has the mark of a job | running | the time in the owner token |

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::RETENTION_MAX;
use crate::error::words;
use crate::protocol::{Command, LockView, Reply};
use crate::quorum::{LockReading, NodeSet, PauseCheck, Round, ask_all};
use crate::report::schema::{Kind, Value, field_types};
use crate::types::{Keys, OwnerToken, Ticket, TicketId};

/// The job fields of an [`Inspection`](crate::Inspection), which documents them.
#[derive(Default)]
pub(super) struct JobView {
    pub(super) job_state: Option<JobState>,
    pub(super) job_age: Option<Duration>,
    pub(super) job_remaining: Option<Duration>,
    pub(super) job_pause: Option<Duration>,
}

/// The state of a job. See [`Inspection::job_state`](crate::Inspection::job_state).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// A publisher holds the lock, and has not confirmed that the broker has the job.
    Sending,
    /// A ticket has the lock, and no worker has adopted it.
    Queued,
    /// A worker or the caller of a run-once job holds the lock.
    Running,
    /// The run-once job has completed, and is skipped.
    Done,
    /// Too few nodes responded to show whether there is a job.
    Unknown,
}

impl JobState {
    words! {
        /// Returns the state as a stable lower-case name.
        self;
        JobState::Sending => "sending",
        JobState::Queued => "queued",
        JobState::Running => "running",
        JobState::Done => "done",
        JobState::Unknown => "unknown",
    }
}

field_types! {
    JobState: Kind::Enum(JobState::NAMES), |state| Value::Text(state.name().into());
}

/// The owner that holds a mutex on a majority of nodes, and the time until it loses that majority.
pub(super) type MutexHolder = (OwnerToken, Option<Duration>);

/// Reads the job of the mutex `keys`, in one round trip. `holder` is `None` if no owner token has a majority.
pub(super) async fn read_job(nodes: &NodeSet, keys: &Keys, holder: Option<MutexHolder>) -> JobView {
    let of_holder = async {
        match holder {
            Some(holder) => read_holders_job(nodes, keys, holder).await,
            None => JobView::default(),
        }
    };
    let once = keys.ticket_mark(&TicketId::once());
    let pause = PauseCheck::start(nodes, keys);
    // A server that has evicted the mark still knows when it expires.
    let evicted = async {
        let mut all = nodes.all.iter().filter_map(|node| node.capabilities());
        match all.any(|caps| caps.reads_copies()) {
            true => Box::pin(done_for(nodes, keys, TicketId::once())).await,
            false => None,
        }
    };
    let (marks, mut job, evicted) =
        tokio::join!(Copies::read(nodes, keys, once), of_holder, evicted);
    // A running job stores its pause in advance.
    job.job_pause = pause
        .time_left()
        .filter(|_| job.job_state != Some(JobState::Running));
    if marks.found.is_empty() && evicted.is_none() {
        return match job.job_state.is_none() && !marks.has_quorum {
            true => JobView::UNKNOWN,
            false => job,
        };
    }
    // A mark that was copied to another node, or stored by an older version, has `spent` instead of the retention.
    let age = marks.age(|retention| retention.parse().ok().map(Duration::from_millis));
    let left = marks.found.iter().filter_map(|(_, left)| *left).max();
    JobView {
        job_state: Some(JobState::Done),
        job_age: age,
        job_remaining: left.or(evicted).map(|left| left.min(RETENTION_MAX)),
        job_pause: None,
    }
}

/// Reads the pause of a lock that a scan has found. Sends nothing unless the lock is among the scan's `crash_records`.
pub(super) async fn read_scanned_pause(
    nodes: &NodeSet,
    keys: &Keys,
    reading: &LockReading,
    crash_records: &BTreeSet<String>,
) -> Option<Duration> {
    if !keys.is_mutex() || !crash_records.contains(keys.name()) {
        return None;
    }
    let mut holders = reading.holders.iter();
    let holder = holders.find(|holder| holder.entries.len() >= nodes.quorum());
    let holder = holder.and_then(|holder| Some((holder.owner()?.clone(), None)));
    Box::pin(read_job(nodes, keys, holder)).await.job_pause
}

async fn read_holders_job(nodes: &NodeSet, keys: &Keys, holder: MutexHolder) -> JobView {
    let (owner, job_remaining) = holder;
    let mark = keys.ticket_mark(&TicketId::published_by(&owner));
    let was_tried =
        async { owner.is_publisher() && !Copies::read(nodes, keys, mark).await.found.is_empty() };
    let notes = Copies::read(nodes, keys, keys.ticket_note(&owner));
    let (notes, was_tried) = tokio::join!(notes, was_tried);
    let held_for = owner.age(nodes.env.clock.wall_micros());
    let (state, job_age) = if was_tried || !notes.found.is_empty() {
        // The owner token is older than the ticket of a retry, and a failed adoption extends the lock key.
        let ttl = |note: &str| Ticket::decode(note).ok().map(|ticket| ticket.ttl());
        (JobState::Queued, notes.age(ttl))
    } else if !notes.has_quorum {
        return JobView::UNKNOWN;
    } else if owner.is_publisher() {
        (JobState::Sending, held_for)
    } else if owner.runs_job() {
        (JobState::Running, held_for)
    } else {
        return JobView::default();
    };
    JobView {
        job_state: Some(state),
        job_age,
        job_remaining,
        job_pause: None,
    }
}

impl JobView {
    const UNKNOWN: JobView = JobView {
        job_state: Some(JobState::Unknown),
        job_age: None,
        job_remaining: None,
        job_pause: None,
    };
}

/// What the nodes store in one of a lock's helper keys.
struct Copies {
    /// The value and the remaining TTL on each node that has the key.
    found: Vec<(String, Option<Duration>)>,
    /// True if a majority of the nodes responded.
    has_quorum: bool,
}

impl Copies {
    async fn read(nodes: &NodeSet, keys: &Keys, key: String) -> Copies {
        let (settings, keys) = (&nodes.env.settings, keys.helper_as_mutex(key));
        let timeout = settings.node_timeout(settings.ttl);
        let mut round = ask_all(nodes, Command::Inspect { keys }, timeout);
        let (mut found, mut responses) = (Vec::new(), 0);
        while let Some(response) = round.next().await {
            if let Ok(Reply::Inspected(LockView { value, ttl_ms, .. })) = response.result {
                responses += 1;
                let text = value.map(|value| String::from_utf8_lossy(&value).into_owned());
                found.extend(text.map(|text| (text, ttl_ms.map(Duration::from_millis))));
            }
        }
        let has_quorum = responses >= nodes.quorum();
        Copies { found, has_quorum }
    }

    /// Returns the age of the oldest copy. `initial_ttl` extracts the TTL with which a value was written.
    fn age(&self, initial_ttl: impl Fn(&str) -> Option<Duration>) -> Option<Duration> {
        let age = |(value, left): &(String, Option<_>)| initial_ttl(value)?.checked_sub((*left)?);
        self.found.iter().filter_map(age).max()
    }
}

/// Sends `command` to every node. The round waits one node timeout for a majority, and then briefly for the rest.
pub(super) fn send_to_all(nodes: &NodeSet, command: Command) -> Round<'_> {
    let settings = &nodes.env.settings;
    ask_all(nodes, command, settings.node_timeout(settings.ttl))
}

/// Returns the remaining retention of a completed job. One node's record is enough, as it is for `Once::begin`.
pub(super) async fn done_for(nodes: &NodeSet, keys: &Keys, mark: TicketId) -> Option<Duration> {
    nodes
        .wait_connected(Instant::now() + nodes.env.settings.connect_timeout)
        .await;
    let command = Command::CheckDone {
        keys: keys.clone(),
        mark,
        owner: None,
    };
    let mut round = send_to_all(nodes, command);
    let mut longest_ms = None;
    while let Some(response) = round.next().await {
        if let Ok(Reply::DoneFor(remaining_ms)) = response.result {
            longest_ms = longest_ms.max(remaining_ms);
        }
    }
    longest_ms.map(|ms| Duration::from_millis(ms).min(RETENTION_MAX))
}
