//! Describes the state of a lock name in one line, for `inspect`, `watch` and the errors of `run`.
//!
//! A mutex, a read/write lock, a semaphore, a rate and a run-once job can share one name. A holder is reported only if
//! a quorum of voting nodes confirms it. A node does not vote if it failed to respond or recently lost its data.
//! Scripts search this text for phrases such as `held by` and `free`, so keep them.

use std::time::{Duration, SystemTime};

use quorlock::{
    FaultClass, FullInspection, Inspection, JobState, LockState, Mode, NodeView, RateUse,
    SharerView,
};

use crate::duration::format_short;

/// The maximum number of owners in one list. The JSON output has all of them.
const OWNERS_MAX: usize = 5;

const UNKNOWN_TIME: &str = "an unknown time";

/// Returns `other_type`, `held`, `unknown`, `done` or `free`: the first state that applies to any use of the name.
pub(crate) fn state(all: &FullInspection) -> &'static str {
    let states = [all.lock.state(), semaphore_state(all)];
    if all.is_other_type {
        "other_type"
    } else if states.contains(&LockState::Held) {
        LockState::Held.name()
    } else if states.contains(&LockState::Unknown) {
        LockState::Unknown.name()
    } else if all.done_for.is_some() {
        "done"
    } else {
        LockState::Free.name()
    }
}

/// Describes every use of the name.
pub(crate) fn summary(all: &FullInspection) -> String {
    let lock = &all.lock;
    let mutex = open_job(all).or_else(|| mutex(all));
    let uses = [
        done_job(all),
        paused_job(all),
        mutex,
        rwlock(lock),
        semaphore(all),
    ];
    let mut parts: Vec<String> = uses.into_iter().flatten().collect();
    parts.extend(all.rates.iter().map(rate));
    if lock.state() == LockState::Unknown {
        parts.insert(0, unknown(lock));
    } else if semaphore_state(all) == LockState::Unknown {
        parts.push(format!("semaphore {}", unknown(&all.semaphore)));
    }
    match (parts.is_empty(), keys(lock)) {
        (false, _) => parts.join("; "),
        (true, 0) => "free".to_owned(),
        (true, keys) => format!(
            "free: {keys} of {} nodes have a key, {} are needed",
            lock.nodes.len(),
            lock.quorum
        ),
    }
}

/// Describes how much of a rate is in use.
fn rate(rate: &RateUse) -> String {
    let per = humantime::format_duration(rate.per);
    let pause = rate.pause.map_or_else(String::new, |left| {
        format!(
            ", paused for another {} (`quorlock break` ends the pause)",
            format_short(left)
        )
    });
    format!(
        "rate of {} per {per} with {} used{pause}",
        rate.limit, rate.starts
    )
}

/// Explains why the mutex could not be acquired. Locks of other kinds do not block it.
pub(crate) fn contention_reason(all: &FullInspection) -> String {
    let lock = &all.lock;
    if let Some(job) = open_job(all) {
        return format!("its job is {job}");
    }
    match (mutex(all), done_job(all)) {
        (Some(mutex), _) => format!("it is {mutex}"),
        _ if lock.state() == LockState::Unknown => format!("its state is {}", unknown(lock)),
        (None, Some(job)) => format!("it is now {job}"),
        _ if waiters(lock) > 0 => "other clients were ahead in the queue".to_owned(),
        _ => "it has been released since".to_owned(),
    }
}

/// Explains why no permit of the semaphore could be acquired.
pub(crate) fn limit_reason(all: &FullInspection) -> String {
    match semaphore(all) {
        Some(holders) => format!("it has {holders}"),
        None if all.semaphore.state() == LockState::Unknown => {
            format!("its state is {}", unknown(&all.semaphore))
        }
        None => "its permits have been released since".to_owned(),
    }
}

/// Returns the longest queue on any node, for the mutex and the read/write lock together.
pub(crate) fn waiters(inspection: &Inspection) -> u64 {
    let nodes = inspection.nodes.iter();
    let waiters = nodes.map(|node| node.waiters.unwrap_or(0) + node.sharers_waiting.unwrap_or(0));
    waiters.max().unwrap_or(0)
}

/// Returns the number of waiters for all kinds of locks, and for rates.
pub(crate) fn all_waiters(all: &FullInspection) -> u64 {
    let for_rates: u64 = all.rates.iter().map(|rate| rate.waiting).sum();
    waiters(&all.lock) + waiters(&all.semaphore) + for_rates
}

/// Returns the number of waiters as a suffix for [`summary`]. After node counts, the suffix names what it counts.
pub(crate) fn waiting_suffix(all: &FullInspection) -> String {
    let waiters = all_waiters(all);
    let is_unknown = [all.lock.state(), semaphore_state(all)].contains(&LockState::Unknown);
    if is_unknown || (all.lock.holder.is_none() && keys(&all.lock) > 0) {
        format!("; waiting clients: {waiters}")
    } else {
        format!(", {waiters} waiting")
    }
}

/// Returns the number of nodes whose responses count.
pub(crate) fn voters(inspection: &Inspection) -> usize {
    inspection.nodes.iter().filter(|node| node.votes()).count()
}

/// Returns the holders of the read/write lock that a quorum of nodes reports. Guards of one process share a label, so
/// a label can appear several times.
pub(crate) fn sharers(inspection: &Inspection) -> Vec<&SharerView> {
    fn count<'a>(list: impl IntoIterator<Item = &'a SharerView>, wanted: &SharerView) -> usize {
        let is_same = |one: &&SharerView| one.owner == wanted.owner && one.mode == wanted.mode;
        list.into_iter().filter(is_same).count()
    }
    let voters = || inspection.nodes.iter().filter(|node| node.votes());
    let mut found: Vec<&SharerView> = Vec::new();
    for sharer in voters().flat_map(|node| &node.sharers) {
        let listed = count(found.iter().copied(), sharer);
        let confirming = voters().filter(|node| count(&node.sharers, sharer) > listed);
        if confirming.count() >= inspection.quorum {
            found.push(sharer);
        }
    }
    found
}

/// A Redis user who may not run scripts cannot use or inspect semaphores, which must not make every name unknown.
fn semaphore_state(all: &FullInspection) -> LockState {
    let is_denied = |node: &NodeView| {
        let class = node.fault.as_ref().map(|fault| fault.class);
        matches!(
            class,
            Some(FaultClass::Permission | FaultClass::Unsupported)
        )
    };
    match all.semaphore.state() {
        LockState::Unknown if all.semaphore.nodes.iter().any(is_denied) => LockState::Free,
        state => state,
    }
}

fn mutex(all: &FullInspection) -> Option<String> {
    let lock = &all.lock;
    if all.is_other_type {
        let text = "blocked by a key of another type (application data, or another library's lock)";
        return Some(text.to_owned());
    }
    match &lock.holder {
        Some(holder) => Some(format!("held by {holder}, {} left", left(lock))),
        None if keys(lock) >= lock.quorum => Some(format!(
            "contended: {} of {} nodes have a key, but no owner has a quorum",
            keys(lock),
            lock.nodes.len()
        )),
        None => None,
    }
}

fn rwlock(lock: &Inspection) -> Option<String> {
    let sharers = sharers(lock);
    let owners = owners(sharers.iter().map(|sharer| &*sharer.owner));
    let in_use = lock
        .nodes
        .iter()
        .filter(|node| node.votes() && !node.sharers.is_empty());
    match sharers[..] {
        [] if in_use.count() < lock.quorum => None,
        [] => Some("read/write lock in use, with different holders on each node".to_owned()),
        [one] if one.mode == Mode::Write => Some(format!("write lock held by {owners}")),
        [_] => Some(format!("read lock held by {owners}")),
        _ => Some(format!("{} read locks held by {owners}", sharers.len())),
    }
}

fn semaphore(all: &FullInspection) -> Option<String> {
    let slots = &all.semaphore.slots;
    let owners = owners(slots.iter().map(|slot| &*slot.holder));
    match slots.len() {
        0 => None,
        1 => Some(format!("1 semaphore permit held by {owners}")),
        count => Some(format!("{count} semaphore permits held by {owners}")),
    }
}

/// Describes a job that is being sent, queued or running, and its holder.
fn open_job(all: &FullInspection) -> Option<String> {
    let (state, limit, holder) = match all.lock.job_state? {
        JobState::Sending => ("being sent", "lease", "publisher"),
        JobState::Queued => ("queued", "ticket", "a ticket from"),
        JobState::Running => ("running", "lease", "worker"),
        _ => return None,
    };
    let until = match all.lock.job_remaining {
        Some(left) => format!("{} ({} left)", time_after(left), format_short(left)),
        None => UNKNOWN_TIME.to_owned(),
    };
    let (since, owner) = (since(all), all.lock.holder.as_ref()?);
    Some(format!(
        "{state} since {since}, {limit} valid until {until}; held by {holder} {owner}"
    ))
}

fn paused_job(all: &FullInspection) -> Option<String> {
    let left = format_short(all.lock.job_pause?);
    Some(format!(
        "paused for another {left}, because the job's worker died during its last two runs (`quorlock break` ends \
         the pause)"
    ))
}

fn done_job(all: &FullInspection) -> Option<String> {
    let left = all.done_for?;
    Some(format!(
        "done: the run-once job completed at {}, and is skipped for another {}, until {}",
        match all.lock.job_state {
            Some(JobState::Done) => since(all),
            _ => UNKNOWN_TIME.to_owned(),
        },
        format_short(left),
        time_after(left)
    ))
}

/// Returns when the job entered its state, by this machine's clock.
fn since(all: &FullInspection) -> String {
    let known = all.lock.job_age.and_then(|age| {
        // The value of a completion mark can be any number, and the format has no times before 1970.
        let unix_time = SystemTime::UNIX_EPOCH.elapsed().ok()?.checked_sub(age)?;
        let time = humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + unix_time);
        Some(format!("{time} ({} ago)", format_short(age)))
    });
    known.unwrap_or_else(|| UNKNOWN_TIME.to_owned())
}

/// Returns the time in UTC after `left`, which another program may have set to any value.
fn time_after(left: Duration) -> String {
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
    match left < CENTURY {
        true => humantime::format_rfc3339_seconds(SystemTime::now() + left).to_string(),
        false => UNKNOWN_TIME.to_owned(),
    }
}

fn unknown(inspection: &Inspection) -> String {
    let (voters, all, quorum) = (
        voters(inspection),
        inspection.nodes.len(),
        inspection.quorum,
    );
    if voters < quorum {
        format!("unknown: {voters} of {all} nodes can vote, but the quorum is {quorum}")
    } else {
        format!("unknown: {voters} of {all} nodes can vote, but fewer than {quorum} agree")
    }
}

/// Lists each owner once.
fn owners<'a>(labels: impl Iterator<Item = &'a str>) -> String {
    let mut labels: Vec<&str> = labels.collect();
    labels.sort_unstable();
    labels.dedup();
    let hidden = labels.len().saturating_sub(OWNERS_MAX);
    labels.truncate(OWNERS_MAX);
    match hidden {
        0 => labels.join(", "),
        _ => format!("{} and {hidden} more", labels.join(", ")),
    }
}

/// Returns the number of voting nodes that have the key of the mutex.
fn keys(inspection: &Inspection) -> usize {
    let nodes = inspection.nodes.iter();
    nodes
        .filter(|node| node.votes() && node.owner.is_some())
        .count()
}

/// Returns the time until the lock loses its quorum if it is not renewed.
fn left(inspection: &Inspection) -> String {
    let mut left: Vec<_> = inspection
        .nodes
        .iter()
        .filter(|node| node.owner == inspection.holder)
        .filter_map(|node| node.remaining)
        .collect();
    left.sort_unstable_by(|a, b| b.cmp(a));
    let deciding = left.get(inspection.quorum - 1).or(left.last());
    deciding.map_or_else(|| UNKNOWN_TIME.to_owned(), |left| format_short(*left))
}
