//! What a client knows about a server's clock.

use std::time::Duration;

use tokio::time::Instant;

/// An estimate of a server's current Unix time. It is a range, because the reading took a round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerTime {
    /// The lower end of the range, in microseconds.
    pub earliest: u64,
    /// The upper end of the range, in microseconds.
    pub latest: u64,
    /// The time since the client requested the reading. The server's clock may have been set since then.
    pub age: Duration,
}

impl ServerTime {
    /// Returns the estimate for a clock that shows exactly `micros` now.
    pub fn exact(micros: u64) -> Self {
        ServerTime {
            earliest: micros,
            latest: micros,
            age: Duration::ZERO,
        }
    }
}

/// A reply to `TIME`, with the local times of the request and the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClockReading {
    pub(super) micros: u64,
    pub(super) sent_at: Instant,
    received_at: Instant,
}

impl ClockReading {
    /// Creates the reading for a reply that has just arrived.
    pub(super) fn new(micros: u64, sent_at: Instant) -> Self {
        ClockReading {
            micros,
            sent_at,
            received_at: Instant::now(),
        }
    }

    /// Returns the server's current time, assuming that its clock has not been set since the reading.
    pub(super) fn estimate(self) -> ServerTime {
        let now = Instant::now();
        let advanced = |since: Instant| {
            let elapsed = u64::try_from((now - since).as_micros()).unwrap_or(u64::MAX);
            self.micros.saturating_add(elapsed)
        };
        ServerTime {
            earliest: advanced(self.received_at),
            latest: advanced(self.sent_at),
            age: now - self.sent_at,
        }
    }
}
