//! Tracks whether lock keys get the highest frequency on a server with an LFU policy, which evicts new keys first.
//!
//! The scripts do that themselves (see `scripts/frequency.lua`), and ignore a denial. A probe therefore accompanies the
//! readings of the eviction counters, so it also precedes the result of a connection's first vote.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::{Capabilities, Encoded, FREQUENCY_PROBE, RespValue, ServerInfo};

/// The shortest time between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// After a change of the policy or the ACL, a holder notices it with one renewal or touch, and raises its keys' frequency
/// with the next. This covers both.
const TRANSITION: Duration = Duration::from_secs(10);

/// What one connection knows about the frequency of lock keys.
#[derive(Default)]
pub(super) struct FrequencyWatch {
    probed_at: Option<Instant>,
    /// True if the policy is LFU, and scripts cannot raise a frequency.
    pub(super) is_denied: bool,
    /// When the connection started to raise frequencies, unless it has done so from the start.
    started_at: Option<Instant>,
}

impl FrequencyWatch {
    /// Returns the probe if it is due. `key` never exists.
    pub(super) fn take_due(
        &mut self,
        key: &str,
        caps: &Capabilities,
        now: Instant,
    ) -> Option<Encoded> {
        let is_needed = caps.scripts && (caps.raises_frequency || self.is_denied);
        if !is_needed || self.probed_at.is_some_and(|at| now - at < PROBE_INTERVAL) {
            return None;
        }
        self.probed_at = Some(now);
        let mut probe = Encoded::new();
        probe.call_script(&FREQUENCY_PROBE, [key].into_iter());
        Some(probe)
    }

    /// Applies a reading and the reply to its probe, and updates `caps`.
    pub(super) fn read(
        &mut self,
        info: &ServerInfo,
        probe: Option<RespValue>,
        caps: &mut Capabilities,
        now: Instant,
    ) {
        self.is_denied = info.is_lfu()
            && match probe {
                Some(RespValue::Int(allowed)) => allowed == 0,
                _ => self.is_denied || !caps.scripts,
            };
        let raises = info.is_lfu() && !self.is_denied;
        if raises != caps.raises_frequency {
            self.started_at = raises.then_some(now);
        }
        caps.raises_frequency = raises;
    }

    /// Returns true if held locks may have a low frequency on an LFU server.
    pub(super) fn exposes_locks(&self, now: Instant) -> bool {
        self.is_denied || self.started_at.is_some_and(|at| now - at < TRANSITION)
    }
}
