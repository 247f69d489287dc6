//! Exponential backoff with jitter for reconnects.
//!
//! The first pause is at most 5 ms, so that a dropped connection fails no queued command. Later pauses double from 20
//! ms to 1 s. The jitter keeps clients that lost the same server from reconnecting at the same instant.

use std::sync::Arc;
use std::time::Duration;

use crate::types::Entropy;

/// The maximum of the first pause.
const FIRST_PAUSE_MAX: Duration = Duration::from_millis(5);
/// The maximum of the second pause. It doubles with each further attempt.
const SECOND_PAUSE_MAX: Duration = Duration::from_millis(20);
/// The maximum of any pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The number of connection attempts since the last success.
pub(super) struct Backoff {
    entropy: Arc<dyn Entropy>,
    attempts: u32,
}

impl Backoff {
    pub(super) fn new(entropy: Arc<dyn Entropy>) -> Self {
        Backoff {
            entropy,
            attempts: 0,
        }
    }

    /// Counts an attempt and returns the pause before it.
    pub(super) fn next(&mut self) -> Pause {
        let attempts = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        match attempts {
            0 => Pause::Short(FIRST_PAUSE_MAX.mul_f64(self.random_fraction())),
            _ => {
                let bound = SECOND_PAUSE_MAX
                    .saturating_mul(1 << (attempts - 1).min(16))
                    .min(PAUSE_MAX);
                Pause::Long(bound.mul_f64(0.5 + 0.5 * self.random_fraction()))
            }
        }
    }

    /// Starts again from the first pause, after a success.
    pub(super) fn reset(&mut self) {
        self.attempts = 0;
    }

    /// Returns a random number from 0 to 1.
    fn random_fraction(&self) -> f64 {
        let mut bytes = [0; 4];
        self.entropy.fill(&mut bytes);
        f64::from(u32::from_le_bytes(bytes)) / f64::from(u32::MAX)
    }
}

/// The pause before a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Pause {
    /// A pause during which commands stay queued.
    Short(Duration),
    /// A pause during which commands fail immediately.
    Long(Duration),
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(u8);

    impl Entropy for Fixed {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0);
        }
    }

    #[test]
    fn pauses_grow_to_a_second_and_start_again_after_a_reply() {
        for (byte, share) in [(0, 0.5), (255, 1.0)] {
            let mut backoff = Backoff::new(Arc::new(Fixed(byte)));
            assert!(matches!(backoff.next(), Pause::Short(pause) if pause <= FIRST_PAUSE_MAX));
            for bound_ms in [20, 40, 80, 160, 320, 640, 1000, 1000] {
                let Pause::Long(pause) = backoff.next() else {
                    panic!("long from the second on")
                };
                assert_eq!(pause, Duration::from_millis(bound_ms).mul_f64(share));
            }
            backoff.attempts = u32::MAX;
            assert_eq!(backoff.next(), Pause::Long(PAUSE_MAX.mul_f64(share)));
            backoff.reset();
            assert!(matches!(backoff.next(), Pause::Short(_)));
        }
    }
}
