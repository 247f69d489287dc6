//! The client state that leases need.
//!
//! Leases refer to a [`LeaseContext`] instead of the engine, which keeps this module below `engine` in the layering.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;

use crate::lease::Lease;
use crate::lease::renewal::{self, Leases};
use crate::lease::slot_hints::SlotHints;
use crate::protocol::ClientId;
use crate::quorum::Membership;
use crate::report::EventEmitter;
use crate::runtime::{Calls, OnRuntimeLost, Pulse};
use crate::types::BootTime;

/// The state that all leases of one client share.
pub(crate) struct LeaseContext {
    pub(crate) nodes: Arc<Membership>,
    pub(crate) events: Arc<EventEmitter>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) slot_hints: SlotHints,
    /// Locked while a renewal is submitted and while a lease ends, so that no renewal is sent after the release.
    pub(crate) renewal_gate: Mutex<()>,
    renewals: mpsc::UnboundedSender<u64>,
    /// The watchdog for the application's event loop, and how long the loop may be unresponsive.
    watchdog: Option<(Pulse, Duration)>,
}

impl LeaseContext {
    /// Creates the context and spawns its renewal task. The task exits when the context is dropped.
    pub(crate) fn start(
        nodes: &Arc<Membership>,
        events: &Arc<EventEmitter>,
        calls: &Arc<Calls>,
        watchdog: Option<(Pulse, Duration)>,
        client: &ClientId,
    ) -> Arc<Self> {
        let (renewals, inbox) = mpsc::unbounded_channel();
        let leases = Arc::new(Leases::default());
        let renewing = renewal::run(Arc::clone(nodes), Arc::clone(&leases), inbox);
        nodes.env.spawner.spawn(Box::pin(renewing));
        if let Some((watchdog, _)) = &watchdog {
            // Clear a ping inherited through a fork. The parent's loop will not answer it in this process.
            watchdog.beat();
        }
        Arc::new(LeaseContext {
            nodes: Arc::clone(nodes),
            events: Arc::clone(events),
            calls: Arc::clone(calls),
            leases,
            slot_hints: SlotHints::new(client),
            renewal_gate: Mutex::new(()),
            renewals,
            watchdog,
        })
    }

    /// Registers a new lease with the renewal task, which must first check it no later than `due`.
    pub(super) fn register(&self, lease: &Arc<Lease>, due: BootTime) {
        if self.leases.add(lease.id, lease, due) {
            self.reschedule(lease);
        }
    }

    /// Makes the renewal task check `lease` now.
    pub(super) fn reschedule(&self, lease: &Lease) {
        // The receiver lives as long as this context, unless its runtime has shut down.
        let _ = self.renewals.send(lease.id);
    }

    /// Pings the application's event loop, if the client has a watchdog.
    pub(crate) fn run_watchdog(&self) {
        if let Some((watchdog, _)) = &self.watchdog {
            watchdog.ping(self.nodes.env.now());
        }
    }

    /// Returns true if the event loop has been unresponsive for too long. Only time after `held_since` counts: a loop
    /// may acquire a lock right after a long pause, before it has answered the old ping.
    pub(crate) fn host_is_silent(&self, held_since: BootTime, now: BootTime) -> bool {
        let silent = |(watchdog, limit): &(Pulse, Duration)| {
            watchdog.silence(now).min(now.since(held_since)) > *limit
        };
        self.watchdog.as_ref().is_some_and(silent)
    }
}

impl OnRuntimeLost for LeaseContext {
    fn on_runtime_lost(&self) {
        for lease in self.leases.all() {
            lease.on_runtime_lost();
            // Leak the lease. Dropping the last reference would use the lost runtime.
            std::mem::forget(lease);
        }
    }
}
