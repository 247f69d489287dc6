//! Detects that the ACL allows more than it did during the handshake, so that the node can reconnect and use that.
//!
//! A permission that is revoked and granted again on an open connection needs nothing: its commands fail in between.

use std::time::Duration;

use tokio::time::Instant;

use crate::node::redis::handshake::parse_probe;
use crate::protocol::{Capabilities, Command, RespValue};

/// The time between probes on a connection that lacks permissions. An idle connection sends a ping after this time,
/// which the next probe precedes.
const INTERVAL: Duration = Duration::from_secs(4);

/// The time between probes while commands fail for lack of those permissions.
const FAILING_INTERVAL: Duration = Duration::from_millis(500);

/// The schedule of one connection's [`Command::Probe`].
pub(super) struct PermissionWatch {
    probed_at: Instant,
    interval: Duration,
}

impl PermissionWatch {
    pub(super) fn new(probed_at: Instant) -> Self {
        PermissionWatch {
            probed_at,
            interval: INTERVAL,
        }
    }

    /// Returns true if a probe must be sent before `command`.
    pub(super) fn take_due(
        &mut self,
        command: &Command,
        caps: &Capabilities,
        now: Instant,
    ) -> bool {
        // Many ACLs omit channels on purpose, and each probe adds to the server's ACL log. Only waiters need channels.
        let misses_channels = !caps.publish
            && matches!(
                command.inner(),
                Command::Poll(..) | Command::NotifyNext { .. } | Command::Trial { .. }
            );
        let is_due =
            (is_restricted(caps) || misses_channels) && now - self.probed_at >= self.interval;
        if is_due {
            *self = PermissionWatch::new(now);
        }
        is_due
    }

    /// Brings the next probe forward, because a command could not be sent with the known permissions.
    pub(super) fn command_failed(&mut self) {
        self.interval = FAILING_INTERVAL;
    }
}

/// Returns the maximum idle time of a connection that needs probes.
pub(super) fn idle_max(caps: &Capabilities) -> Option<Duration> {
    is_restricted(caps).then_some(INTERVAL)
}

/// Returns true if the `replies` to a probe show a permission that `caps` lacks.
pub(super) fn has_gained(caps: &Capabilities, replies: &[RespValue]) -> bool {
    let [probe, RespValue::Error(evalsha, _)] = replies else {
        return false;
    };
    let list = |caps: &Capabilities| {
        [
            caps.scripts,
            caps.time,
            caps.fencing,
            caps.queue,
            caps.publish,
        ]
    };
    let now = list(&parse_probe(probe).unwrap_or_default());
    evalsha == "NOSCRIPT"
        && now
            .iter()
            .zip(list(caps))
            .any(|(now, before)| *now && !before)
}

/// Returns true if the ACL denies scripts, or a command that fencing or queues need.
fn is_restricted(caps: &Capabilities) -> bool {
    !(caps.scripts && caps.queue)
}
