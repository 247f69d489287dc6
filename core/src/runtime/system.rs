//! The only file that asks for the time, and the only one that asks the system for randomness.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::platform::since_boot;
use crate::types::{BootTime, Clock, Entropy};

/// The machine's clock: time since boot, suspend included where the system counts it.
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

/// The operating system's randomness, asked for at each use: a generator kept in the process would give parent and
/// child the same owner tokens after a fork.
pub(crate) struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        // Without randomness no owner token is safe, and no smaller answer would be honest.
        getrandom::fill(bytes).expect("the operating system gives random bytes");
    }
}
