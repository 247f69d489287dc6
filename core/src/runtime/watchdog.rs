//! A watchdog for the application's event loop.
//!
//! Leases are renewed on the engine thread, so a process with a deadlocked event loop would keep its locks until it
//! exits. If `silence_max` is set, the renewal task pings the loop through a [`Pulse`], and gives up the leases
//! if the loop stops responding.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::runtime::run_user_callback;
use crate::types::BootTime;

/// An event-loop watchdog that keeps a deadlocked process from holding locks.
///
/// When the engine renews leases, it calls the function passed to [`Pulse::new`]. That function should schedule a call
/// to [`Pulse::beat`] on your event loop. If the beat does not arrive in time, the client's locks are lost with
/// [`Loss::HostSilent`](crate::Loss::HostSilent).
///
/// Install it with [`ClientBuilder::pulse`](crate::ClientBuilder::pulse). Clones share the same state.
#[derive(Clone)]
pub struct Pulse {
    inner: Arc<Inner>,
}

struct Inner {
    ask: Box<dyn Fn() + Send + Sync>,
    /// When the unanswered ping was sent, in nanoseconds since boot. 0 if no ping is pending.
    pending_since: AtomicU64,
}

impl Pulse {
    /// Creates a watchdog. The engine calls `ask` on its own thread, and your loop responds by calling [`Pulse::beat`].
    /// `ask` must return quickly and must not block.
    pub fn new(ask: impl Fn() + Send + Sync + 'static) -> Self {
        Pulse {
            inner: Arc::new(Inner {
                ask: Box::new(ask),
                pending_since: AtomicU64::new(0),
            }),
        }
    }

    /// Reports that the event loop is running. Call it from the loop, in response to `ask`.
    pub fn beat(&self) {
        self.inner.pending_since.store(0, Ordering::Release);
    }

    /// Pings the event loop, unless a ping is already pending.
    pub(crate) fn ping(&self, now: BootTime) {
        let sent_at = now.as_nanos().max(1);
        let started = self.inner.pending_since.compare_exchange(
            0,
            sent_at,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
        if started.is_ok() {
            run_user_callback(|| (self.inner.ask)());
        }
    }

    /// Returns how long the pending ping has been unanswered, or zero if there is none.
    pub(crate) fn silence(&self, now: BootTime) -> Duration {
        match self.inner.pending_since.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            sent_at => now.since(BootTime::from_nanos(sent_at)),
        }
    }
}

impl fmt::Debug for Pulse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pulse").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    #[test]
    fn silence_counts_from_the_first_unanswered_ping() {
        let asked = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&asked);
        let pulse = Pulse::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let at = |ms: u64| BootTime::from_nanos(1) + Duration::from_millis(ms);
        assert_eq!(pulse.silence(at(5)), Duration::ZERO);
        pulse.ping(at(10));
        pulse.ping(at(20));
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        assert_eq!(pulse.silence(at(40)), Duration::from_millis(30));
        pulse.beat();
        assert_eq!(pulse.silence(at(40)), Duration::ZERO);
        pulse.ping(at(50));
        assert_eq!(asked.load(Ordering::Relaxed), 2);
    }
}
