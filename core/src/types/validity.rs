//! Validity arithmetic: how long a lock won over several clocks may be used.
//!
//! From the Redlock specification: `validity = ttl - elapsed - drift`, with the elapsed time
//! measured from the moment before the first byte was sent. Every rounding is against the holder.

use std::time::Duration;

use crate::types::{BootTime, Ttl};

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
