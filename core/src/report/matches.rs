//! Finds the completion records and the queued tickets that the `quorlock` command shows before it changes them.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};

use crate::config::ListOptions;
use crate::error::{Error, ErrorKind, Result};
use crate::quorum::{NodeSet, failures, no_quorum_message, read_lock};
use crate::report::job::read_scanned_pause;
use crate::report::listing::check_scanned;
use crate::report::scan::{Target, scan};
use crate::types::{Keys, Ticket};

/// The number of locks that are read concurrently.
const READS_MAX: usize = 256;

/// The result of a search by name prefix.
#[doc(hidden)]
#[derive(Debug)]
pub struct Matches<T> {
    /// The matches, sorted by name.
    pub found: Vec<T>,
    /// True if the search has omitted names because it had reached its limit.
    pub has_more: bool,
}

/// A ticket that had its lock when it was found, or a paused job that waits in its queue without the lock.
#[doc(hidden)]
#[derive(Debug)]
pub struct QueuedTicket {
    pub(crate) ticket: Option<Ticket>,
    /// The lock under which the ticket was found. For a multi-resource lock, this is one of its names.
    pub(crate) lock: Keys,
    /// True if the job was paused when it was found.
    pub is_paused: bool,
}

impl QueuedTicket {
    /// Returns the name of the ticket's lock.
    pub fn resource(&self) -> &str {
        self.ticket
            .as_ref()
            .map_or(self.lock.name(), Ticket::resource)
    }
}

/// Returns the names that start with `prefix` and have a completion record on at least one of `nodes`.
pub(crate) async fn find_done(
    nodes: &NodeSet,
    (prefix, limit): (&str, usize),
    options: &ListOptions,
) -> Result<Matches<String>> {
    let scanned = scan(nodes, (Target::CompletionRecords, prefix, limit), options).await;
    check_scanned(nodes, &scanned.faults)?;
    // One node's record is enough to skip a job.
    for (node, fault) in nodes.all.iter().zip(&scanned.faults) {
        if let Some(fault) = fault {
            let message = format!(
                "cannot scan {}: {fault}. Any node can have a completion record, so all nodes must respond",
                node.address()
            );
            return Err(Error::new(ErrorKind::QuorumUnavailable, message));
        }
    }
    let names = scanned.locks.into_iter();
    Ok(Matches {
        found: names.map(|keys| keys.name().to_owned()).collect(),
        has_more: scanned.has_more,
    })
}

/// Returns the tickets that have a lock whose name starts with `prefix`, on at least one of `nodes`, and the paused
/// jobs with such a name.
pub(crate) async fn find_queued(
    nodes: &NodeSet,
    (prefix, limit): (&str, usize),
    options: &ListOptions,
) -> Result<Matches<QueuedTicket>> {
    let scanned = scan(nodes, (Target::Locks, prefix, limit), options).await;
    check_scanned(nodes, &scanned.faults)?;
    let mut matches = Matches {
        found: Vec::new(),
        has_more: scanned.has_more,
    };
    let mut seen = BTreeSet::new();
    let reads =
        stream::iter(scanned.locks).map(|lock| read_tickets(nodes, lock, &scanned.crash_records));
    let mut reads = reads.buffered(READS_MAX);
    while let Some(read) = reads.next().await {
        // A ticket is found once for each of its names or permits.
        for queued in read? {
            if (queued.ticket.as_ref()).is_none_or(|ticket| seen.insert(ticket.token.clone())) {
                matches.found.push(queued);
            }
        }
    }
    Ok(matches)
}

/// Returns the tickets of `lock`.
async fn read_tickets(
    nodes: &NodeSet,
    lock: Keys,
    crash_records: &BTreeSet<String>,
) -> Result<Vec<QueuedTicket>> {
    let settings = &nodes.env.settings;
    let limit = settings.node_timeout(settings.ttl);
    let reading = read_lock(nodes, &lock, limit.max(settings.connect_timeout)).await;
    if (reading.replied.count_ones() as usize) < nodes.quorum() {
        let message = no_quorum_message("list the locks", nodes.size(), &reading.outcomes);
        let error = Error::new(ErrorKind::QuorumUnavailable, message);
        return Err(error.with_outcomes(failures(reading.outcomes)));
    }
    let mut tickets = Vec::new();
    for holder in &reading.holders {
        let ticket = holder.ticket(nodes).await;
        // A key that the ticket's worker has missed on a minority blocks no publisher.
        let has_worker = reading.holders.iter().any(|other| {
            lock.is_mutex() && !other.is(holder) && other.entries.len() >= nodes.quorum()
        });
        tickets.extend(ticket.filter(|_| !has_worker).map(Some));
    }
    let is_paused = read_scanned_pause(nodes, &lock, &reading, crash_records)
        .await
        .is_some();
    if is_paused && tickets.is_empty() {
        tickets.push(None);
    }
    let queued = |ticket| QueuedTicket {
        ticket,
        lock: lock.clone(),
        is_paused,
    };
    Ok(tickets.into_iter().map(queued).collect())
}
