//! How long a lease lives without renewal.

use std::time::Duration;

use crate::error::{Error, Result};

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
        if (Self::MIN.0..=Self::MAX.0).contains(&ms) {
            return Ok(Ttl(ms));
        }
        let message = format!(
            "must be from {} ms to {} ms (24 h), is {ms} ms",
            Self::MIN.0,
            Self::MAX.0
        );
        Err(Error::invalid(field, message))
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
