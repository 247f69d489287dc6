//! The client state that leases need, and the table of a client's held leases.
//!
//! Leases refer to a [`LeaseContext`] instead of the engine, which keeps this module below `engine` in the layering.
//! The renewal task finds leases by ID in [`Leases`], which holds only weak references.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::mpsc;

use crate::lease::slot_hints::SlotHints;
use crate::lease::{Lease, renewal};
use crate::protocol::ClientId;
use crate::quorum::Membership;
use crate::report::EventEmitter;
use crate::runtime::{Calls, OnRuntimeLost, Pulse, locked};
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

/// The held leases of one client, by ID. A lease is removed as soon as it is released or detached.
#[derive(Default)]
pub(crate) struct Leases {
    last_id: AtomicU64,
    table: Mutex<LeaseTable>,
}

#[derive(Default)]
struct LeaseTable {
    held: HashMap<u64, Weak<Lease>>,
    /// New leases that the renewal task will schedule at its next wake-up. Most are released before then, so this
    /// avoids waking the task for every lock.
    unscheduled: Vec<u64>,
    /// When the renewal task next reads `unscheduled`. `None` if it has no timer set.
    next_wakeup: Option<BootTime>,
}

impl Leases {
    /// Returns an unused lease ID.
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Adds `lease`. Returns true if the caller must wake the renewal task, which would otherwise sleep past `due`.
    pub(crate) fn add(&self, id: u64, lease: &Arc<Lease>, due: BootTime) -> bool {
        let mut table = locked(&self.table);
        table.held.insert(id, Arc::downgrade(lease));
        let wakes_in_time = table.next_wakeup.is_some_and(|wakeup| wakeup <= due);
        if wakes_in_time {
            table.unscheduled.push(id);
        }
        !wakes_in_time
    }

    /// Returns the held leases that are not scheduled yet, and records when the renewal task will call this again.
    pub(crate) fn take_unscheduled(&self, next_wakeup: Option<BootTime>) -> Vec<u64> {
        let mut table = locked(&self.table);
        table.next_wakeup = next_wakeup;
        let mut unscheduled = std::mem::take(&mut table.unscheduled);
        unscheduled.retain(|id| table.held.contains_key(id));
        unscheduled
    }

    /// Returns the lease with this ID, unless it has ended.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<Lease>> {
        locked(&self.table).held.get(&id)?.upgrade()
    }

    /// Returns true if the table contains this ID.
    pub(crate) fn contains(&self, id: u64) -> bool {
        locked(&self.table).held.contains_key(&id)
    }

    /// Removes a lease that has ended.
    pub(crate) fn remove(&self, id: u64) {
        locked(&self.table).held.remove(&id);
    }

    /// Returns all leases in the table.
    pub(crate) fn all(&self) -> Vec<Arc<Lease>> {
        locked(&self.table)
            .held
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }
}
