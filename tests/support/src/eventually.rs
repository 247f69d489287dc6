//! Polls a condition with a timeout, so that tests need no fixed sleeps.

use std::thread;
use std::time::{Duration, Instant};

/// The polling interval. It keeps tests fast and leaves CPU time for the code under test.
const PAUSE: Duration = Duration::from_millis(2);

/// Waits until `condition` is true. Panics with the description `what` if that takes longer than `within`.
#[track_caller]
pub fn eventually(within: Duration, what: &str, condition: impl FnMut() -> bool) {
    assert!(
        holds_within(within, condition),
        "not within {within:?}: {what}"
    );
}

/// Returns whether `condition` becomes true within the time limit. The last check runs after the deadline.
pub fn holds_within(within: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + within;
    loop {
        let late = Instant::now() >= deadline;
        if condition() {
            return true;
        }
        if late {
            return false;
        }
        thread::sleep(PAUSE);
    }
}

/// Works like [`eventually`], but lets the tokio runtime run other tasks during the wait.
///
/// The limit is in real time, even if tokio's clock is paused.
pub async fn eventually_async(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + within;
    loop {
        let late = Instant::now() >= deadline;
        if condition() {
            return;
        }
        assert!(!late, "not within {within:?}: {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eventually_returns_as_soon_as_the_condition_is_true() {
        let mut asked = 0;
        let began = Instant::now();
        eventually(Duration::from_secs(10), "third time", || {
            asked += 1;
            asked == 3
        });
        assert!(began.elapsed() < Duration::from_secs(5));
    }

    #[test]
    fn holds_within_returns_false_at_the_limit() {
        let began = Instant::now();
        assert!(!holds_within(Duration::from_millis(20), || false));
        assert!(began.elapsed() >= Duration::from_millis(20));
    }

    #[test]
    #[should_panic(expected = "not within 0ns: the moon turns green")]
    fn eventually_panics_with_the_description() {
        eventually(Duration::ZERO, "the moon turns green", || false);
    }
}
