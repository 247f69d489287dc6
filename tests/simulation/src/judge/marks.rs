//! Finds the marks that data losses have removed. Only the loss of a job's own mark explains a second run of that job.
//!
//! A mark prevents a second run while every majority includes a node that has it. See "Jobs that run once" in
//! `docs/internals/proofs.md`.

use std::collections::BTreeMap;
use std::fmt;

use quorlock::testing::types::quorum;

use crate::net::Net;

/// Separates the lock's tag from the ID in the key of a mark.
const SEPARATOR: &str = ":spent:";

/// The number of digits at the start of a ticket's ID that all attempts of one job share.
const JOB_DIGITS: usize = 16;

/// Identifies the marks that keep a job from running again.
#[derive(Clone, Copy)]
pub(crate) enum Mark<'a> {
    /// The completion mark of the run-once lock with this name.
    Once(&'a str),
    /// The completion mark of the firing with this due time, in microseconds of Unix time.
    Firing(u64),
    /// The mark of the ticket with this ID.
    Ticket(&'a str),
    /// The job mark and the marks of all attempts of the job that has a ticket with this ID.
    Job(&'a str),
}

impl Mark<'_> {
    pub(crate) fn matches(self, key: &str) -> bool {
        key.split_once(SEPARATOR)
            .is_some_and(|(tag, id)| match self {
                Mark::Once(name) => id == "once" && tag.contains(name),
                Mark::Firing(due) => id == format!("once:{}", due / 1000),
                Mark::Ticket(ticket) => id == ticket,
                Mark::Job(ticket) => id.starts_with(&ticket[..JOB_DIGITS]),
            })
    }
}

impl fmt::Display for Mark<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mark::Once(name) => f.write_str(name),
            Mark::Firing(due) => write!(f, "firing {due}"),
            Mark::Ticket(ticket) => write!(f, "ticket {ticket}"),
            Mark::Job(ticket) => write!(f, "the job of ticket {ticket}"),
        }
    }
}

/// For the key of each mark, the latest time at which a data loss left too few copies.
#[derive(Default)]
pub(crate) struct LostMarks(BTreeMap<String, u64>);

impl LostMarks {
    /// Moves all entries of `newer` into this record.
    pub(crate) fn append(&mut self, newer: &mut LostMarks) {
        self.0.append(&mut newer.0);
    }

    /// Returns true if `mark` was lost at or after `since`.
    pub(crate) fn contains(&self, mark: Mark<'_>, since: u64) -> bool {
        let mut lost = self.0.iter();
        lost.any(|(key, at)| *at >= since && mark.matches(key))
    }
}

impl Net {
    /// Records the marks that `node` has just lost, unless enough nodes still have them. `before` is its previous data.
    pub(crate) fn note_lost_marks(
        &mut self,
        at: u64,
        node: usize,
        before: BTreeMap<String, String>,
    ) {
        let after: Vec<_> = self.servers.iter().map(|one| one.contents(at)).collect();
        // Each change of the node list can remove a node with the mark, or add a node without the mark.
        let needed = self.plan.nodes - quorum(self.plan.nodes) + 1 + self.plan.relists;
        for (key, value) in before {
            // The mark of a run-once job can also store its retention.
            let is_spent = |value: &str| value == "spent" || key.ends_with(":spent:once");
            let is_mark = key.contains(SEPARATOR) && (value == "taken" || is_spent(&value));
            // A rollback can still remove `taken`, so only `spent` counts as a surviving copy.
            let values = after.iter().filter_map(|data| data.get(&key));
            let copies = values.filter(|value| is_spent(value)).count();
            if is_mark && after[node].get(&key) != Some(&value) && copies < needed {
                self.trace
                    .note(at, "mark lost", &[node as u64], || key.clone());
                self.lost_marks.0.insert(key, at);
            }
        }
    }
}
