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
const BROADCAST_WINDOW: Duration = Duration::from_millis(100);

/// The additional delay while the watchdog is dying.
const POSTPONE_DELAY: Duration = Duration::from_millis(10);

/// The queue of signals to forward to the command.
#[derive(Default)]
pub(crate) struct SignalForwarder {
    /// The signals to forward, each with the time at which it is due.
    pending: Vec<(Signal, Instant)>,
    /// The broadcasts that quorlock itself has not received yet, each with the time at which the entry expires.
    broadcasts: Vec<(Signal, Instant)>,
}

impl SignalForwarder {
    /// Queues a signal that quorlock received. Without a watchdog to detect a broadcast, it is due immediately.
    pub(crate) fn received(&mut self, signal: Signal, now: Instant, has_watchdog: bool) {
        self.broadcasts.retain(|(_, until)| now < *until);
        if remove(&mut self.broadcasts, signal) {
            return;
        }
        // Coalesce identical pending signals, as the kernel does.
        if self.pending.iter().all(|(waiting, _)| *waiting != signal) {
            let at = if has_watchdog && may_be_broadcast(signal) {
                now + BROADCAST_WINDOW
            } else {
                now
            };
            self.pending.push((signal, at));
        }
    }

    /// Records that `signal` was broadcast, so the copy that quorlock receives is not forwarded.
    pub(crate) fn record_broadcast(&mut self, signal: Signal, now: Instant) {
        if !remove(&mut self.pending, signal) {
            self.broadcasts.push((signal, now + BROADCAST_WINDOW));
        }
    }

    /// Queues a due signal again for a short time, because the watchdog is about to reveal whether it was broadcast.
    pub(crate) fn postpone(&mut self, signal: Signal, now: Instant) {
        self.pending.push((signal, now + POSTPONE_DELAY));
    }

    /// Returns the time at which the next signal is due.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.pending.iter().map(|(_, at)| *at).min()
    }

    /// Removes and returns a signal that is due at `now`.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Signal> {
        let index = self.pending.iter().position(|(_, at)| *at <= now)?;
        Some(self.pending.remove(index).0)
    }
}

/// Removes the first entry for `signal`. Returns true if there was an entry.
fn remove(signals: &mut Vec<(Signal, Instant)>, signal: Signal) -> bool {
    let index = signals.iter().position(|(known, _)| *known == signal);
    index.is_some_and(|index| signals.remove(index).0 == signal)
}

/// Returns false for job control and resize signals, which the terminal and the shell send to one process group only.
fn may_be_broadcast(signal: Signal) -> bool {
    !matches!(signal, Signal::SIGTSTP | Signal::SIGCONT | Signal::SIGWINCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the signals that are forwarded within one second, each with its delay in milliseconds.
    fn forwarded(forwarder: &mut SignalForwarder, from: Instant) -> Vec<(Signal, u32)> {
        let each = (0..1000).filter_map(|ms| Some((forwarder.pop_due(from + MS * ms)?, ms)));
        each.collect()
    }

    #[test]
    fn a_broadcast_is_not_forwarded_in_either_order() {
        let now = Instant::now();
        let mut forwarder = SignalForwarder::default();
        forwarder.received(Signal::SIGTERM, now, true);
        forwarder.record_broadcast(Signal::SIGTERM, now + MS * 99);
        forwarder.record_broadcast(Signal::SIGHUP, now);
        forwarder.received(Signal::SIGHUP, now + MS * 99, true);
        assert_eq!(forwarded(&mut forwarder, now), []);
    }

    #[test]
    fn a_broadcast_suppresses_only_one_signal() {
        let now = Instant::now();
        let mut forwarder = SignalForwarder::default();
        forwarder.record_broadcast(Signal::SIGTERM, now);
        forwarder.received(Signal::SIGTERM, now, true);
        forwarder.received(Signal::SIGTERM, now, true);
        assert_eq!(forwarded(&mut forwarder, now), [(Signal::SIGTERM, 100)]);
        // Only the children were signalled. A later signal to quorlock is unrelated and must be forwarded.
        forwarder.record_broadcast(Signal::SIGTERM, now);
        forwarder.received(Signal::SIGTERM, now + MS * 100, true);
        assert_eq!(forwarded(&mut forwarder, now), [(Signal::SIGTERM, 200)]);
    }

    #[test]
    fn signals_are_delayed_only_if_a_broadcast_is_detectable() {
        let now = Instant::now();
        let mut forwarder = SignalForwarder::default();
        forwarder.received(Signal::SIGINT, now, false);
        forwarder.received(Signal::SIGTSTP, now, true);
        forwarder.received(Signal::SIGTERM, now, true);
        forwarder.record_broadcast(Signal::SIGUSR1, now);
        assert_eq!(forwarder.next_deadline(), Some(now));
        let expected = [
            (Signal::SIGINT, 0),
            (Signal::SIGTSTP, 1),
            (Signal::SIGTERM, 100),
        ];
        assert_eq!(forwarded(&mut forwarder, now), expected);
    }
}
