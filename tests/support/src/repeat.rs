//! Repeats a round of a test only if a measured pause of the machine explains its failure.
//!
//! Each repeat is printed as a line that starts with `REPEAT`, even if the test passes. A panic in a round is never
//! caught, so check with `assert!` every result that a pause cannot change.

use std::io::Write;
use std::time::Duration;

use crate::long::require_long_run;
use crate::pause::{Delays, PauseWatcher};

/// The shortest pause that allows a wrong result to be repeated.
const PAUSE: Duration = Duration::from_millis(200);

/// A test fails after this many failed rounds, even if the machine was paused in all of them.
const ROUNDS_MAX: usize = 8;

/// Runs `round`, and repeats it if it returned an error while the machine was paused for 200 ms or more.
///
/// Panics on an error without such a pause.
#[track_caller]
pub fn repeat_if_paused(what: &str, round: impl FnMut() -> Result<(), String>) {
    if let Err(failure) = try_repeat_if_paused(what, round) {
        panic!("{what}: {failure}");
    }
}

/// Works like [`repeat_if_paused`], but returns the failure instead of panicking.
pub fn try_repeat_if_paused(
    what: &str,
    mut round: impl FnMut() -> Result<(), String>,
) -> Result<(), String> {
    let mut rounds = Rounds::new(what);
    loop {
        let watcher = PauseWatcher::start();
        let Err(wrong) = round() else { return Ok(()) };
        print(&rounds.after_wrong(&wrong, &watcher.stop())?);
    }
}

/// Panics unless the duration that `round` returns is less than `limit`.
///
/// A late round is repeated only if the measured scheduling delay, in a period as long as that duration, exceeds the
/// overshoot. Only long tests can call this function.
#[track_caller]
pub fn in_time(limit: Duration, what: &str, mut round: impl FnMut() -> Duration) {
    in_measured_time(what, || (round(), limit));
}

/// Works like [`in_time`] for a limit that is measured too. `round` returns the duration and then the limit.
#[track_caller]
pub fn in_measured_time(what: &str, mut round: impl FnMut() -> (Duration, Duration)) {
    let mut rounds = Rounds::timed(what);
    loop {
        let watcher = PauseWatcher::start();
        let (took, limit) = round();
        if rounds.is_in_time(took, limit, watcher) {
            return;
        }
    }
}

/// Works like [`in_time`] for a test on a tokio runtime.
pub async fn in_time_async(limit: Duration, what: &str, mut round: impl AsyncFnMut() -> Duration) {
    let mut rounds = Rounds::timed(what);
    loop {
        let watcher = PauseWatcher::start();
        if rounds.is_in_time(round().await, limit, watcher) {
            return;
        }
    }
}

fn print(repeat: &str) {
    // The test harness hides the output of `eprintln!` if the test passes.
    let line = format!("{repeat}\n");
    let written = std::io::stderr().write_all(line.as_bytes());
    written.expect("standard error is open");
}

/// Decides whether a failed round is repeated. `Ok` holds the line to print, and `Err` holds the test's failure.
struct Rounds<'a> {
    what: &'a str,
    failed: usize,
}

impl Rounds<'_> {
    fn new(what: &str) -> Rounds<'_> {
        Rounds { what, failed: 0 }
    }

    /// Works like [`Rounds::new`], but panics outside a long run.
    #[track_caller]
    fn timed(what: &str) -> Rounds<'_> {
        if let Err(message) = require_long_run("a tight time limit") {
            panic!("{what}: {message}");
        }
        Rounds::new(what)
    }

    /// Returns `false` if the round must be repeated.
    #[track_caller]
    fn is_in_time(&mut self, took: Duration, limit: Duration, watcher: PauseWatcher) -> bool {
        if took < limit {
            return true;
        }
        match self.after_late(took, limit, &watcher.stop()) {
            Ok(repeat) => print(&repeat),
            Err(failure) => panic!("{}: {failure}", self.what),
        }
        false
    }

    fn after_wrong(&mut self, wrong: &str, delays: &Delays) -> Result<String, String> {
        let pause = delays.longest();
        self.decide(
            pause >= PAUSE,
            format!("{wrong} (longest pause: {pause:.1?})"),
        )
    }

    fn after_late(
        &mut self,
        took: Duration,
        limit: Duration,
        delays: &Delays,
    ) -> Result<String, String> {
        let delay = delays.within(took);
        let late = format!("took {took:.1?}, limit {limit:.1?} (scheduling delay: {delay:.1?})");
        self.decide(delay > took - limit, late)
    }

    fn decide(&mut self, is_explained: bool, failure: String) -> Result<String, String> {
        self.failed += 1;
        if !is_explained {
            return Err(format!("{failure}; no measured pause explains this"));
        }
        if self.failed == ROUNDS_MAX {
            return Err(format!("{failure}; all {ROUNDS_MAX} rounds failed"));
        }
        let thread = std::thread::current();
        let test = thread.name().map(|name| format!(" {name}"));
        Ok(format!(
            "REPEAT{}: {}: {failure}",
            test.unwrap_or_default(),
            self.what
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pause::tests::{delays, ms};

    #[test]
    fn a_wrong_result_without_a_pause_fails_in_the_first_round() {
        for gaps in [&[][..], &[(0, 199)], &[(0, 150), (151, 300), (301, 450)]] {
            let failure = Rounds::new("order").after_wrong("[1, 0]", &delays(gaps));
            assert!(failure.is_err_and(|failure| failure.starts_with("[1, 0]")));
        }
    }

    #[test]
    fn a_wrong_result_during_a_pause_is_repeated_a_limited_number_of_times() {
        let (mut rounds, paused) = (Rounds::new("order"), delays(&[(50, 250)]));
        for _ in 1..ROUNDS_MAX {
            let line = rounds.after_wrong("[1, 0]", &paused).expect("repeated");
            assert!(line.starts_with("REPEAT") && line.contains("order: [1, 0]"));
        }
        assert!(rounds.after_wrong("[1, 0]", &paused).is_err());
    }

    #[test]
    fn a_late_round_is_repeated_only_if_the_delay_exceeds_the_overshoot() {
        let is_repeated = |gaps: &[(u64, u64)]| {
            let decision = Rounds::new("close").after_late(ms(130), ms(100), &delays(gaps));
            decision.is_ok()
        };
        assert!(is_repeated(&[(0, 20), (50, 70)]));
        assert!(!is_repeated(&[]));
        assert!(!is_repeated(&[(0, 30)]));
        assert!(!is_repeated(&[(0, 20), (500, 520)]));
    }

    #[tokio::test]
    #[ignore = "long: tight time limit"]
    async fn a_round_that_passes_runs_once() {
        let mut rounds = 0;
        let mut count = || {
            rounds += 1;
            Duration::ZERO
        };
        in_time(ms(1), "blocking", &mut count);
        in_time_async(ms(1), "async", async || count()).await;
        repeat_if_paused("result", || {
            count();
            Ok(())
        });
        assert_eq!(rounds, 3);
    }

    #[test]
    #[ignore = "long: tight time limit"]
    #[should_panic(expected = "no measured pause explains this")]
    fn an_unexplained_overshoot_panics() {
        in_time(ms(1), "an hour", || Duration::from_secs(3_600));
    }

    #[tokio::test]
    #[ignore = "long: tight time limit"]
    #[should_panic(expected = "no measured pause explains this")]
    async fn an_unexplained_overshoot_panics_on_a_runtime() {
        in_time_async(ms(1), "an hour", async || Duration::from_secs(3_600)).await;
    }
}
