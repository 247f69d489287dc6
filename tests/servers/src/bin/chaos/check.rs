//! What the checks that run concurrently have in common: when they stop, and how they report.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a check may continue after the end of the campaign, to cover each case at least once.
const OVERTIME: Duration = Duration::from_secs(90);

/// Tells the checks when to stop.
#[derive(Default)]
pub struct Control {
    ended: OnceLock<Instant>,
    failed: AtomicBool,
}

impl Control {
    /// Ends the campaign.
    pub fn end(&self) {
        self.ended.get_or_init(Instant::now);
    }

    /// Stops all checks, because one has found a violation.
    pub fn fail(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns true if the check with this `report` should start another cycle.
    pub fn continues(&self, report: &Report) -> bool {
        if !report.violations.is_empty() {
            self.fail();
        }
        let has_time = |ended: &Instant| !report.is_complete() && ended.elapsed() < OVERTIME;
        !self.has_failed() && self.ended.get().is_none_or(has_time)
    }

    /// Runs a check. A panic, or a case that was never checked, is reported as a violation.
    pub fn run(&self, title: &'static str, check: impl FnOnce(&mut Report)) -> Report {
        let mut report = Report {
            title,
            ..Report::default()
        };
        if catch_unwind(AssertUnwindSafe(|| check(&mut report))).is_err() {
            report
                .violations
                .push(format!("{title}: the check panicked"));
        }
        if report.violations.is_empty() && !self.has_failed() && !report.is_complete() {
            let summary = report.summary();
            report
                .violations
                .push(format!("a count is zero in {summary}"));
        }
        if !report.violations.is_empty() {
            self.fail();
        }
        report
    }
}

/// The result of one check.
#[derive(Default)]
pub struct Report {
    title: &'static str,
    /// How many times each case was checked.
    checked: BTreeMap<String, u64>,
    /// How many attempts had no result.
    pub inconclusive: u64,
    pub violations: Vec<String>,
}

impl Report {
    /// Declares a case that must be checked at least once.
    pub fn require(&mut self, case: &str) {
        self.checked.entry(case.to_owned()).or_default();
    }

    /// Counts one completed check of `case`.
    pub fn count(&mut self, case: &str) {
        *self.checked.entry(case.to_owned()).or_default() += 1;
    }

    /// Returns one line with all counts.
    pub fn summary(&self) -> String {
        let counts = self.checked.iter();
        let counts: Vec<String> = counts
            .map(|(case, count)| format!("{case} {count}"))
            .collect();
        let (title, counts) = (self.title, counts.join(", "));
        format!("{title}: {counts}; {} inconclusive", self.inconclusive)
    }

    fn is_complete(&self) -> bool {
        self.checked.values().all(|count| *count > 0)
    }
}
