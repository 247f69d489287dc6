//! The faults that can apply to one direction of a connection.

use std::time::Duration;

use crate::Rng;

/// What happens to the bytes of one direction of a connection. Order is always kept within a direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Forward the bytes immediately.
    Pass,
    /// Delay each chunk by a random time, chosen when the chunk is read. Like a packet in flight, a chunk keeps its
    /// delay if the flow changes to [`Flow::Pass`].
    Delay {
        /// The minimum delay.
        min: Duration,
        /// The maximum delay.
        max: Duration,
    },
    /// Buffer the bytes and keep the connection open until the flow changes.
    Hold,
    /// Discard the bytes, including buffered bytes, and withhold the end of the stream. This simulates a half-open
    /// connection. If the fault is removed, the stream has a gap.
    Discard,
    /// Forward a few bytes at a time.
    Trickle {
        /// The number of bytes per write.
        bytes: usize,
        /// The pause after each write.
        every: Duration,
    },
    /// Hold the bytes, and cut the connection after a delay. See [`crate::Scope::hold_replies_then_cut`].
    Cut {
        /// The time from the first held byte to the cut.
        after: Duration,
    },
}

impl Flow {
    /// A fixed delay.
    pub fn delay(delay: Duration) -> Flow {
        Flow::Delay {
            min: delay,
            max: delay,
        }
    }

    /// A random delay, per chunk.
    pub fn delay_between(min: Duration, max: Duration) -> Flow {
        Flow::Delay { min, max }
    }

    /// Forwards `bytes` bytes at a time, and pauses for `every` after each write.
    pub fn trickle(bytes: usize, every: Duration) -> Flow {
        Flow::Trickle { bytes, every }
    }

    /// Returns the delay for a chunk that was just read.
    pub(crate) fn delay_of_chunk(self, rng: &mut Rng) -> Duration {
        match self {
            Flow::Delay { min, max } => min + max.saturating_sub(min).mul_f64(rng.fraction()),
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_stay_in_their_range_and_follow_the_seed() {
        let flow = Flow::delay_between(Duration::from_millis(2), Duration::from_millis(5));
        let draw = |seed| {
            let mut rng = Rng::new(seed);
            (0..100)
                .map(|_| flow.delay_of_chunk(&mut rng))
                .collect::<Vec<_>>()
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
        assert!(draw(7).iter().all(|d| (2..5).contains(&d.as_millis())));
        let (low, high) = (draw(7).into_iter().min(), draw(7).into_iter().max());
        assert!(
            high > low.map(|low| low + Duration::from_millis(2)),
            "spread over the range"
        );
        assert_eq!(
            Flow::delay(Duration::from_secs(1)).delay_of_chunk(&mut Rng::new(0)),
            Duration::from_secs(1)
        );
        assert_eq!(Flow::Hold.delay_of_chunk(&mut Rng::new(0)), Duration::ZERO);
    }
}
