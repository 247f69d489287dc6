//! The causes of slow reconnects, which the restart guard's longer grace must outlast.

use std::time::Duration;

use crate::rng::Rng;

/// What delays a client's connection attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowReconnect {
    /// A server that is down drops attempts, as a stopped container does. The client repeats them after a second.
    DroppedAttempts,
    /// A proxy accepts each connection, and repeats a refused attempt after a second, as HAProxy does.
    RetryingProxy,
    /// Every client has a credentials provider, and every second provider takes a second.
    SlowCredentials,
}

impl SlowReconnect {
    /// All variants.
    pub const ALL: &'static [Self] = &[
        Self::DroppedAttempts,
        Self::RetryingProxy,
        Self::SlowCredentials,
    ];

    /// The longest delay of one attempt.
    pub(crate) const DELAY: Duration = Duration::from_secs(1);

    /// Draws one of `causes`, or returns `None` if there are none.
    pub(crate) fn draw(seed: u64, causes: &[Self]) -> Option<Self> {
        causes
            .get(Rng::stream(seed, 137).index(causes.len()))
            .copied()
    }

    /// Returns how long the provider of `client` takes, or `None` if the client has no provider.
    pub(crate) fn provider_time(self, client: usize) -> Option<Duration> {
        (self == Self::SlowCredentials).then(|| Self::DELAY * u32::from(client % 2 == 1))
    }
}
