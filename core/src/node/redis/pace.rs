//! Whether a server answers in time: a vote that comes late does not count, and whoever runs the server has to hear of
//! it. One that nobody asks anything is asked now and then whether it is there.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::protocol::Command;

/// After so long without an answer a server is asked for one. It costs a server with 1,000 idle clients 100 reads in a
/// second.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The same where the last answers speak against what was thought of it.
const PING_INTERVAL_FAST: Duration = Duration::from_secs(1);
/// One late answer says little, and neither do many that were asked for at once: so many answers in a row have to say
/// the same, over so long.
const STREAK_REPLIES_MIN: u32 = 3;
const STREAK_DURATION_MIN: Duration = Duration::from_secs(1);

/// How fast a server answers, over all its connections.
pub(super) struct LatencyTracker {
    /// What comes later does not count.
    threshold: Duration,
    /// How long its answers take, where they are late.
    late: Option<Duration>,
    /// Since when answers say otherwise, and how many have.
    streak: Option<(Instant, u32)>,
    /// Rings when it may be time to ask.
    ping_timer: Option<Pin<Box<Sleep>>>,
}

impl LatencyTracker {
    pub(super) fn new(bound: Duration) -> Self {
        LatencyTracker {
            threshold: bound,
            late: None,
            streak: None,
            ping_timer: None,
        }
    }

    /// How long answers take, where they come late again and again.
    pub(super) fn late(&self) -> Option<Duration> {
        self.late
    }

    /// Takes in that `command` was answered `now`, after `took`; true where the server has become slow with that, or is
    /// no longer.
    pub(super) fn record(&mut self, command: &Command, took: Duration, now: Instant) -> bool {
        // Others may be quick where votes wait for a disk.
        if !command.votes() && !matches!(command, Command::Ping { .. }) {
            return false;
        }
        let is_late = took > self.threshold;
        if is_late == self.late.is_some() {
            self.streak = None;
            return false;
        }
        let (since, answers) = self.streak.get_or_insert((now, 0));
        *answers += 1;
        if *answers < STREAK_REPLIES_MIN || now.duration_since(*since) < STREAK_DURATION_MIN {
            return false;
        }
        self.streak = None;
        self.late = is_late.then_some(took);
        true
    }

    /// Ready once it is time to ask a server whose last answer came at `last`, and that owes none.
    pub(super) fn poll_ping(&mut self, cx: &mut Context<'_>, last: Instant) -> Poll<()> {
        let pause = match self.streak {
            Some(_) => PING_INTERVAL_FAST,
            None => PING_INTERVAL,
        };
        loop {
            let due = last + pause;
            let alarm = self
                .ping_timer
                .get_or_insert_with(|| Box::pin(sleep_until(due)));
            ready!(alarm.as_mut().poll(cx));
            let now = Instant::now();
            if due <= now {
                alarm.as_mut().reset(now + PING_INTERVAL_FAST);
                return Poll::Ready(());
            }
            // It has answered others since the alarm was set.
            alarm.as_mut().reset(due);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_what_is_late_again_and_again_is_slow() {
        let (bound, began) = (Duration::from_millis(50), Instant::now());
        let mut pace = LatencyTracker::new(bound);
        let ping = Command::Ping { key: "a".into() };
        let mut note = |took_ms, at_ms| {
            let (took, at) = (Duration::from_millis(took_ms), Duration::from_millis(at_ms));
            let is_news = pace.record(&ping, took, began + at);
            is_news.then(|| pace.late().is_some())
        };
        // Many at once are one answer; and one in time between two late ones begins the count anew.
        for (took_ms, at_ms, expected) in [
            (80, 0, None),
            (80, 1, None),
            (80, 2, None),
            (80, 999, None),
            (50, 1_000, None),
            (80, 1_100, None),
            (80, 9_000, None),
            (80, 9_001, Some(true)),
            (80, 9_002, None),
            (9, 9_003, None),
            (9, 9_900, None),
            (9, 9_901, None),
            (9, 10_003, Some(false)),
            (9, 10_004, None),
        ] {
            assert_eq!(note(took_ms, at_ms), expected, "{took_ms} ms at {at_ms}");
        }
        let late = Duration::from_secs(1);
        for at in 0..9 {
            let at = began + Duration::from_secs(20 + at);
            assert!(!pace.record(&Command::Info, late, at), "it has no vote");
        }
    }
}
