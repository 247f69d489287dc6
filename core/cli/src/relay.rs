//! Decides which signals quorlock forwards to its command, and when.
//!
//! systemd stops a service with a broadcast: it signals every process of the service, including the command. Forwarding
//! that signal would deliver it twice, and many programs abort their graceful shutdown on a second SIGTERM.
//!
//! A received signal is therefore queued briefly. If the same signal kills the watchdog, a helper process that only a
//! broadcast reaches, the queued signal is dropped. The two events can arrive in either order. This module does no I/O.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::Instant;

/// The maximum time between receiving a signal and detecting its broadcast. A broadcast takes a few milliseconds, and
/// users do not notice this delay.
const HELD_BACK: Duration = Duration::from_millis(100);

/// The additional delay while the watchdog is dying.
const A_LITTLE: Duration = Duration::from_millis(10);

/// The queue of signals to forward to the command.
#[derive(Default)]
pub(crate) struct Relay {
    /// The signals to forward, each with the time at which it is due.
    due: Vec<(Signal, Instant)>,
    /// The broadcasts that quorlock itself has not received yet, each with the time at which the entry expires.
    seen: Vec<(Signal, Instant)>,
}

impl Relay {
    /// Queues a signal that quorlock received. Without a watchdog to detect a broadcast, it is due immediately.
    pub(crate) fn came(&mut self, signal: Signal, now: Instant, is_watched: bool) {
        self.seen.retain(|(_, until)| now < *until);
        if remove(&mut self.seen, signal) {
            return;
        }
        // Coalesce identical pending signals, as the kernel does.
        if self.due.iter().all(|(waiting, _)| *waiting != signal) {
            let at = if is_watched && goes_to_all(signal) {
                now + HELD_BACK
            } else {
                now
            };
            self.due.push((signal, at));
        }
    }

    /// Records that `signal` was broadcast, so the copy that quorlock receives is not forwarded.
    pub(crate) fn went_to_all(&mut self, signal: Signal, now: Instant) {
        if !remove(&mut self.due, signal) {
            self.seen.push((signal, now + HELD_BACK));
        }
    }

    /// Queues a due signal again for a short time, because the watchdog is about to reveal whether it was broadcast.
    pub(crate) fn wait(&mut self, signal: Signal, now: Instant) {
        self.due.push((signal, now + A_LITTLE));
    }

    /// Returns the time at which the next signal is due.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.due.iter().map(|(_, at)| *at).min()
    }

    /// Removes and returns a signal that is due at `now`.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Signal> {
        let index = self.due.iter().position(|(_, at)| *at <= now)?;
        Some(self.due.remove(index).0)
    }
}

/// Removes the first entry for `signal`. Returns true if there was an entry.
fn remove(signals: &mut Vec<(Signal, Instant)>, signal: Signal) -> bool {
    let index = signals.iter().position(|(known, _)| *known == signal);
    index.is_some_and(|index| signals.remove(index).0 == signal)
}

/// Returns false for job control and resize signals, which the terminal and the shell send to one process group only.
fn goes_to_all(signal: Signal) -> bool {
    !matches!(signal, Signal::SIGTSTP | Signal::SIGCONT | Signal::SIGWINCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the signals that are forwarded within one second, each with its delay in milliseconds.
    fn passed_on(relay: &mut Relay, from: Instant) -> Vec<(Signal, u32)> {
        let each = (0..1000).filter_map(|ms| Some((relay.take(from + MS * ms)?, ms)));
        each.collect()
    }

    #[test]
    fn what_went_to_all_is_not_passed_on_whoever_hears_first() {
        let now = Instant::now();
        let mut relay = Relay::default();
        relay.came(Signal::SIGTERM, now, true);
        relay.went_to_all(Signal::SIGTERM, now + MS * 99);
        relay.went_to_all(Signal::SIGHUP, now);
        relay.came(Signal::SIGHUP, now + MS * 99, true);
        assert_eq!(passed_on(&mut relay, now), []);
    }

    #[test]
    fn the_next_one_is_passed_on_again() {
        let now = Instant::now();
        let mut relay = Relay::default();
        relay.went_to_all(Signal::SIGTERM, now);
        relay.came(Signal::SIGTERM, now, true);
        relay.came(Signal::SIGTERM, now, true);
        assert_eq!(passed_on(&mut relay, now), [(Signal::SIGTERM, 100)]);
        // Only the children were signalled. A later signal to quorlock is unrelated and must be forwarded.
        relay.went_to_all(Signal::SIGTERM, now);
        relay.came(Signal::SIGTERM, now + MS * 100, true);
        assert_eq!(passed_on(&mut relay, now), [(Signal::SIGTERM, 200)]);
    }

    #[test]
    fn nothing_is_held_back_that_nobody_could_tell_of() {
        let now = Instant::now();
        let mut relay = Relay::default();
        relay.came(Signal::SIGINT, now, false);
        relay.came(Signal::SIGTSTP, now, true);
        relay.came(Signal::SIGTERM, now, true);
        relay.went_to_all(Signal::SIGUSR1, now);
        assert_eq!(relay.next_at(), Some(now));
        let expected = [
            (Signal::SIGINT, 0),
            (Signal::SIGTSTP, 1),
            (Signal::SIGTERM, 100),
        ];
        assert_eq!(passed_on(&mut relay, now), expected);
    }
}
