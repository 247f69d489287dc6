//! The oracles, which check the guarantees. They can read every client's guards and the true time.

pub(crate) mod breaks;
pub(crate) mod calls;
pub(crate) mod causes;
pub(crate) mod fencing;
pub(crate) mod firings;
pub(crate) mod holders;
pub(crate) mod jobs;
pub(crate) mod limits;
pub(crate) mod marks;
pub(crate) mod order;
pub(crate) mod publishing;
pub(crate) mod rates;
pub(crate) mod response_times;
pub(crate) mod returns;
pub(crate) mod rollbacks;
pub(crate) mod sharing;
pub(crate) mod short_pauses;
pub(crate) mod slots;
pub(crate) mod store;
pub(crate) mod tickets;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};

use quorlock::Election;

use crate::counts::{Count, Counts};
use crate::judge::calls::Call;
use crate::judge::causes::Causes;
use crate::judge::fencing::{FencingConditions, Issued};
use crate::judge::firings::Firings;
use crate::judge::holders::Holder;
use crate::judge::jobs::{Job, Repeat};
use crate::judge::limits::QueueLog;
use crate::judge::marks::{LostMarks, Mark};
use crate::judge::order::Arrivals;
use crate::judge::publishing::Publishing;
use crate::judge::returns::Return;
use crate::judge::sharing::Shared;
use crate::judge::short_pauses::Misses;
use crate::judge::store::FencedStore;
use crate::judge::tickets::TicketLog;
use crate::plan::Plan;
use crate::process::Process;
use crate::trace::Trace;

/// The guarantee that an oracle checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Oracle {
    /// Two holders never have valid leases at the same time.
    Exclusion,
    /// Fencing tokens increase, and a store that checks them is safe.
    Fencing,
    /// No keys remain on the servers.
    Leftover,
    /// Every call ends in time.
    CallEnds,
    /// The lock can be acquired after the faults have ended.
    Acquirable,
    /// A loss is final and is signalled once, in time.
    Loss,
    /// Each ticket has at most one adopter, and exactly one in a run without faults.
    Adoption,
    /// A completed run-once job does not start again.
    Once,
    /// A call fails only with an error that the simulated conditions explain.
    Honesty,
    /// No call overtakes a queued waiter.
    Order,
    /// Readers and writers wait for their turn, and no longer.
    Turns,
    /// A released lock is free, or is held by the next caller of the same client.
    Return,
    /// A server that lost its data waits no longer than leases in use can live.
    Wait,
    /// A call never overtakes an earlier release or cancellation of the same caller.
    CallOrder,
    /// A client sends only well-formed commands, and kills only its own connections.
    Protocol,
    /// Each firing of a schedule is completed once, and a dead runner is replaced in time.
    Schedule,
    /// Jobs never exceed their limit, and every job runs.
    Limit,
    /// A holder whose lock is broken has no successor before its last deadline or its release.
    Deadline,
    /// No holder survives a break that reports the lock as free.
    Break,
    /// "Held", "already adopted" and "already done" are true.
    Refusal,
    /// A client that can use a majority acquires a free lock, and keeps a lock that it renews.
    Progress,
    /// A published job is run, and "duplicate" means that the broker has a job.
    Lost,
    /// A dead publisher or worker blocks a job for about one ordinary TTL, and not for the ticket's TTL.
    Stuck,
    /// In a long queue, the first job of a payment runs, copies are few, and no copy takes the lock from a retry.
    Backlog,
    /// After a successful `forget`, no server has the completion record.
    Forget,
    /// A job that keeps killing its workers is paused, and no other job is.
    Pause,
    /// No period contains more starts than the limit of a rate, a pause contains none, and callers get their turns.
    Rate,
}

/// A violation that an oracle found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The oracle that found it.
    pub oracle: Oracle,
    /// When, in microseconds since the run began.
    pub at: u64,
    /// The description.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at as f64 / 1e3;
        write!(f, "{:?} at {at:.3} ms: {}", self.oracle, self.what)
    }
}

/// The oracles' state for one lock.
#[derive(Default)]
pub(crate) struct Resource {
    pub(crate) name: String,
    /// The number of holders so far.
    pub(crate) holders: u64,
    pub(crate) tokens: Vec<Issued>,
    pub(crate) last_client: Option<usize>,
    /// True once the lock has had a ticket. A ticket's keys may remain for the ticket's TTL.
    pub(crate) had_ticket: bool,
    pub(crate) store: FencedStore,
    /// The additional state of a read/write lock.
    pub(crate) shared: Shared,
    pub(crate) job: Job,
}

/// The state of all oracles in a run.
pub(crate) struct Judge {
    pub(crate) violation: Option<Violation>,
    pub(crate) processes: Vec<Arc<Process>>,
    pub(crate) resources: Vec<Resource>,
    pub(crate) holders: Vec<Holder>,
    /// The election candidates, each with its client, resource and election.
    pub(crate) elections: Vec<(usize, usize, Weak<Election>)>,
    pub(crate) calls: BTreeMap<u64, Call>,
    pub(crate) causes: Causes,
    pub(crate) lost_marks: LostMarks,
    pub(crate) misses: Misses,
    /// True if the run has reached a limit of the short pause, which ends it.
    pub(crate) is_beyond_limits: bool,
    /// True if a server has lost data, in a scenario with `may_lose_records`.
    pub(crate) has_lost_records: bool,
    /// True if a server came back with older data, which can contain the keys of a ticket that was used since.
    pub(crate) has_restored_keys: bool,
    pub(crate) arrivals: Arrivals,
    pub(crate) tickets: BTreeMap<String, TicketLog>,
    pub(crate) returns: Vec<Return>,
    pub(crate) firings: Firings,
    pub(crate) queue: QueueLog,
    /// When each call that a rate has granted began.
    pub(crate) rate_calls: Vec<u64>,
    /// When each pause of the rate was confirmed, and the time until which it must last.
    pub(crate) rate_pauses: Vec<(u64, u64)>,
    pub(crate) publishing: Publishing,
    /// When each client last cancelled a call.
    pub(crate) cancelled_at: BTreeMap<usize, u64>,
    /// The clients that are closing. Their guards may end at any time.
    pub(crate) closing: BTreeSet<usize>,
    /// The clients that finished closing within their time limit. They must leave no keys.
    pub(crate) drained: BTreeSet<usize>,
    pub(crate) counts: Counts,
    pub(crate) trace: Arc<Trace>,
    pub(crate) fenced: bool,
    pub(crate) fencing: FencingConditions,
    /// True if the Deadline oracle applies.
    pub(crate) checks_deadlines: bool,
    pub(crate) numbered: u64,
    pub(crate) calls_looked_at: u64,
}

impl Judge {
    pub(crate) fn new(
        processes: Vec<Arc<Process>>,
        names: &[String],
        trace: &Arc<Trace>,
        plan: &Arc<Plan>,
    ) -> Self {
        let resource = |name: &String| Resource {
            name: name.clone(),
            ..Resource::default()
        };
        Judge {
            violation: None,
            processes,
            resources: names.iter().map(resource).collect(),
            holders: Vec::new(),
            elections: Vec::new(),
            calls: BTreeMap::new(),
            arrivals: Arrivals::default(),
            tickets: BTreeMap::new(),
            returns: Vec::new(),
            firings: Firings::default(),
            queue: QueueLog::default(),
            rate_calls: Vec::new(),
            rate_pauses: Vec::new(),
            publishing: Publishing::default(),
            cancelled_at: BTreeMap::new(),
            closing: BTreeSet::new(),
            drained: BTreeSet::new(),
            counts: Counts::default(),
            trace: Arc::clone(trace),
            fencing: FencingConditions::default(),
            fenced: plan.fencing != quorlock::Fencing::Off,
            checks_deadlines: plan.scenario.lock_breaks.1 > 0,
            causes: Causes::new(plan),
            lost_marks: LostMarks::default(),
            misses: Misses::default(),
            is_beyond_limits: false,
            has_lost_records: false,
            has_restored_keys: false,
            numbered: 0,
            calls_looked_at: 0,
        }
    }

    /// Records a violation. Only the first violation of a run is kept.
    pub(crate) fn report_violation(&mut self, at: u64, oracle: Oracle, what: String) {
        if self.is_beyond_limits {
            return;
        }
        self.trace
            .note(at, "VIOLATION", &[oracle as u64], || what.clone());
        self.violation.get_or_insert(Violation { oracle, at, what });
    }

    /// Reports that a job has run twice, unless a data loss has removed its `mark` and the scenario allows that.
    pub(crate) fn report_repeat(
        &mut self,
        at: u64,
        oracle: Oracle,
        mark: Mark<'_>,
        repeat: &Repeat,
    ) {
        let since = match mark {
            Mark::Once(_) | Mark::Ticket(_) => repeat.since,
            // A firing without takeover has its mark before it runs. The adopter of a job's first ticket writes no job
            // mark, and so relies on the ticket's earlier mark.
            Mark::Firing(_) | Mark::Job(_) => 0,
        };
        if !(self.has_lost_records && self.lost_marks.contains(mark, since)) {
            self.report_violation(at, oracle, format!("{mark}: {}", repeat.what));
        }
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    pub(crate) fn count(&mut self, count: Count) {
        self.counts.add(count);
    }

    /// Runs all time-based checks.
    pub(crate) fn look(&mut self, now: u64) {
        self.check_holders(now);
        self.check_returns(now);
        self.check_takeover(now);
        if now >= self.calls_looked_at + 20_000 {
            self.calls_looked_at = now;
            self.check_calls(now);
        }
    }
}
