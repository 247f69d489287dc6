//! Collects a workload's counts and violations, and decides when the workload stops.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::checks::Checked;
use crate::locked;

/// How long a workload may continue after its end, to cover each case at least once.
const OVERTIME: Duration = Duration::from_secs(90);
/// How many faults are printed after a violation.
const RECENT_FAULTS: usize = 30;

static FAILED: AtomicBool = AtomicBool::new(false);

/// Returns true if any workload has found a violation. All workloads then stop.
pub fn has_failed() -> bool {
    FAILED.load(Ordering::Relaxed)
}

/// The results of one workload, shared by its threads.
pub struct Report {
    title: String,
    started: Instant,
    /// Only a required case can have a count of zero.
    counts: Mutex<BTreeMap<String, u64>>,
    recent_faults: Mutex<VecDeque<String>>,
}

impl Report {
    pub fn new(title: String) -> Self {
        Report {
            title,
            started: Instant::now(),
            counts: Mutex::default(),
            recent_faults: Mutex::default(),
        }
    }

    /// Declares a case that must be counted at least once.
    pub fn require(&self, case: impl Into<String>) {
        locked(&self.counts).entry(case.into()).or_default();
    }

    pub fn count(&self, case: impl Into<String>) {
        self.add(case, 1);
    }

    pub fn add(&self, case: impl Into<String>, amount: u64) {
        if amount > 0 {
            *locked(&self.counts).entry(case.into()).or_default() += amount;
        }
    }

    pub fn total(&self, case: &str) -> u64 {
        locked(&self.counts).get(case).copied().unwrap_or(0)
    }

    /// Returns true if every required case has been counted.
    pub fn is_complete(&self) -> bool {
        locked(&self.counts).values().all(|count| *count > 0)
    }

    /// Returns true if a workload that runs until `end` should start another cycle.
    pub fn continues(&self, end: Instant) -> bool {
        let now = Instant::now();
        !has_failed() && (now < end || !self.is_complete() && now < end + OVERTIME)
    }

    /// Records the start of a fault.
    pub fn fault(&self, name: &str, details: &str) {
        self.count(format!("faults: {name}"));
        let mut recent = locked(&self.recent_faults);
        recent.push_front(format!("{:.1?}: {name}, {details}", self.started.elapsed()));
        recent.truncate(RECENT_FAULTS);
    }

    /// Prints a violation and fails the campaign.
    pub fn violation(&self, message: &str) {
        FAILED.store(true, Ordering::Relaxed);
        self.count("violations");
        println!("VIOLATION ({}): {message}", self.title);
    }

    /// Reports a failed check as a violation.
    pub fn check(&self, result: Checked) {
        if let Err(message) = result {
            self.violation(&message);
        }
    }

    /// Reports a panic in `work` as a violation, so that the other threads stop.
    pub fn catch_panic(&self, work: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            self.violation("the workload panicked");
        }
    }

    /// Prints the counts. Fails the campaign if a required case was never counted.
    pub fn finish(self) {
        if !has_failed() && !self.is_complete() {
            self.violation("the cases with a count of 0 were never checked");
        }
        let mut lines = vec![format!("{}, {:.0?}", self.title, self.started.elapsed())];
        for (case, count) in &*locked(&self.counts) {
            lines.push(format!("{count:>8} {case}"));
        }
        if self.total("violations") > 0 {
            for fault in &*locked(&self.recent_faults) {
                lines.push(format!("  fault at {fault}"));
            }
        }
        println!("{}", lines.join("\n"));
    }
}
