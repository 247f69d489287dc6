//! The operating system's clock and random numbers.
//!
//! The engine computes lease validity and tokens only through the `Clock` and `Entropy` traits, so that the simulation
//! can replace these two implementations. Timeouts and sleeps use Tokio's clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::platform::since_boot;
use crate::types::{BootTime, Clock, Entropy};

/// The time since boot. It includes time spent suspended, if the platform has such a clock.
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> BootTime {
        BootTime::default() + since_boot()
    }

    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// Random bytes requested from the operating system on every use. An in-process generator would give parent and child
/// the same owner tokens after a fork.
pub(crate) struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        // There is no safe fallback: owner tokens must be unique and unpredictable.
        getrandom::fill(bytes).expect("the operating system gives random bytes");
    }
}
