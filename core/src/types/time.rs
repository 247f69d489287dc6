//! Time: clock readings, lease TTLs, and the Redlock calculations of validity and majority size.
//!
//! Nothing here reads a clock. The engine gets time from a [`Clock`] and randomness from an [`Entropy`], so that the
//! simulation can replace both.
//!
//! The Redlock specification defines `validity = ttl - elapsed - drift`. The elapsed time starts before the first byte
//! of the request is sent. All rounding shortens the validity, so a holder stops before its keys expire.

use std::ops::{Add, Sub};
use std::time::Duration;

use crate::error::{Result, check_duration};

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

    /// Returns the maximum time that the engine may sleep between two clock checks. Timers can pause during system
    /// suspend, so a longer sleep would delay the report of a lost lease after a resume.
    fn max_sleep(&self) -> Duration;
}

/// The engine's source of randomness, used for owner tokens and retry jitter.
pub trait Entropy: Send + Sync + 'static {
    /// Fills `bytes` with random data. A forked child must not repeat its parent's output.
    fn fill(&self, bytes: &mut [u8]);
}

/// A lease's time to live: a whole number of milliseconds between 10 ms and 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ttl(u64);

impl Ttl {
    /// The minimum TTL. Below it, the drift allowance and the server's clock resolution leave no usable validity.
    pub const MIN: Ttl = Ttl(10);
    /// One minute.
    pub(crate) const MINUTE: Ttl = Ttl(60 * 1000);
    /// Five minutes.
    pub(crate) const FIVE_MINUTES: Ttl = Ttl(5 * 60 * 1000);
    /// Ten minutes.
    pub(crate) const TEN_MINUTES: Ttl = Ttl(10 * 60 * 1000);
    /// The maximum TTL.
    pub const MAX: Ttl = Ttl(24 * 60 * 60 * 1000);

    /// Creates a TTL of `ms` milliseconds. Fails if `ms` is out of range.
    pub fn from_millis(ms: u64) -> Result<Self> {
        Self::checked("ttl_ms", ms)
    }

    /// Creates a TTL from `span`, rounded down to milliseconds. If it is out of range, the error names `field`.
    pub(crate) fn from_duration(field: &str, span: Duration) -> Result<Self> {
        Self::checked(field, u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
    }

    fn checked(field: &str, ms: u64) -> Result<Self> {
        let (min, max) = (Self::MIN.as_duration(), Self::MAX.as_duration());
        check_duration(field, Duration::from_millis(ms), min, max)?;
        Ok(Ttl(ms))
    }

    /// Returns the TTL in milliseconds.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Returns the TTL as a duration.
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// The constant part of the drift allowance. Servers round expiry times to milliseconds, and in measurements keys
/// expired up to 0.6 ms early.
pub(crate) const DRIFT_CONSTANT: Duration = Duration::from_millis(2);

/// The TTL is divided by this number to allow for clocks that run at different rates (1 %).
pub(crate) const DRIFT_DIVISOR: u64 = 100;

/// Returns the part of `ttl` that is reserved for clock drift: 1 % rounded up, plus 2 ms.
pub fn drift(ttl: Ttl) -> Duration {
    Duration::from_millis(ttl.as_millis().div_ceil(DRIFT_DIVISOR)) + DRIFT_CONSTANT
}

/// Returns the time at which a lease stops being valid, if it was requested with `ttl` at time `sent`.
pub fn deadline(sent: BootTime, ttl: Ttl) -> BootTime {
    sent + ttl.as_duration().saturating_sub(drift(ttl))
}

/// Returns a TTL whose validity is at least `left` and only a few milliseconds more, clamped to the range of [`Ttl`].
pub fn ttl_covering(left: Duration) -> Ttl {
    let ms = (left + DRIFT_CONSTANT).as_millis() + 1;
    // The drift allowance is 1 % of the resulting TTL, rounded up. That is about 1/99 of the validity.
    let ms = ms + ms / u128::from(DRIFT_DIVISOR - 1) + 2;
    let bounded = ms.clamp(Ttl::MIN.as_millis().into(), Ttl::MAX.as_millis().into());
    u64::try_from(bounded)
        .ok()
        .and_then(|ms| Ttl::from_millis(ms).ok())
        .unwrap_or(Ttl::MAX)
}

/// Returns the number of votes that form a majority of `nodes` nodes.
pub const fn quorum(nodes: usize) -> usize {
    nodes / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_is_rounded_up() {
        for (ttl_ms, drift_ms) in [(10, 3), (99, 3), (100, 3), (101, 4), (10_000, 102)] {
            let ttl = Ttl::from_millis(ttl_ms).expect("in bounds");
            assert_eq!(drift(ttl), Duration::from_millis(drift_ms), "{ttl_ms}");
        }
    }

    #[test]
    fn what_is_left_of_a_lease_is_covered() {
        let now = BootTime::default();
        for left in (0..100_000).step_by(7).chain([7_199_999, 80_000_000]) {
            let left = Duration::from_millis(left) + Duration::from_micros(left % 1000);
            let ttl = ttl_covering(left);
            let until = deadline(now, ttl);
            assert!(until >= now + left, "{left:?}");
            let most = Duration::from_millis(5).max(Ttl::MIN.as_duration());
            assert!(until <= now + left + most, "{left:?}");
        }
        assert_eq!(ttl_covering(Duration::from_secs(1 << 40)), Ttl::MAX);
    }

    #[test]
    fn a_majority_of_every_size() {
        let expected = [1, 2, 2, 3, 3, 4, 4, 5, 5];
        for (index, q) in expected.into_iter().enumerate() {
            assert_eq!(quorum(index + 1), q);
        }
        assert_eq!(quorum(31), 16);
    }
}
