//! Time: clock readings, lease TTLs, and the Redlock validity calculation.
//!
//! Nothing here reads a clock. The engine gets time from a [`Clock`] and randomness from an [`Entropy`], so that the
//! simulation can replace both.
//!
//! The Redlock specification defines `validity = ttl - elapsed - drift`. The elapsed time starts before the first byte
//! of the request is sent. All rounding shortens the validity, so a holder stops before its keys expire.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A reading of a monotonic [`Clock`], in nanoseconds. Readings are comparable only within one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BootTime(u64);

impl BootTime {
    /// Creates the reading that is `nanos` nanoseconds after the clock's origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        BootTime(nanos)
    }

    /// Returns the nanoseconds since the clock's origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than this reading.
    pub fn since(self, earlier: BootTime) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for BootTime {
    type Output = BootTime;

    fn add(self, span: Duration) -> BootTime {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        BootTime(self.0.saturating_add(nanos))
    }
}

impl Sub<Duration> for BootTime {
    type Output = BootTime;

    fn sub(self, span: Duration) -> BootTime {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        BootTime(self.0.saturating_sub(nanos))
    }
}

/// The engine's source of time.
///
/// Lease validity depends only on [`Clock::now`]. The wall clock only provides proposals for fencing tokens, and tokens
/// remain correct if it is inaccurate.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current monotonic time, which includes time spent in system suspend.
    fn now(&self) -> BootTime;

    /// Returns this machine's Unix time in microseconds.
    fn wall_micros(&self) -> u64;

    /// Returns the longest time that the engine may sleep between two clock checks. Timers can pause during system
    /// suspend, so a longer sleep would delay the report of a lost lease after a resume.
    fn max_sleep(&self) -> Duration;
}

/// The engine's source of randomness, used for owner tokens and retry jitter.
pub trait Entropy: Send + Sync + 'static {
    /// Fills `bytes` with random data. A forked child must not repeat its parent's output.
    fn fill(&self, bytes: &mut [u8]);
}
