//! What a lease knows of its client.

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

/// What all leases of one client share.
pub(crate) struct LeaseContext {
    pub(crate) nodes: Arc<Membership>,
    pub(crate) events: Arc<EventEmitter>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) slot_hints: SlotHints,
    /// Held while renewals are submitted and while a lease ends, so that no renewal of a lease is
    /// sent after its release.
    pub(crate) renewal_gate: Mutex<()>,
    renewals: mpsc::UnboundedSender<u64>,
    /// The watchdog of the caller's loop, and how long it may be silent.
    watchdog: Option<(Pulse, Duration)>,
}

impl LeaseContext {
    /// No leases yet; the task that renews them begins, and ends with this.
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
            // What the parent of a forked process asked its loop is answered to nobody here.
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

    /// Watches a new lease, which needs nothing before `due`: renews it, and notices its loss.
    pub(super) fn register(&self, lease: &Arc<Lease>, due: BootTime) {
        if self.leases.add(lease.id, lease, due) {
            self.reschedule(lease);
        }
    }

    /// Has the renewal look at a watched lease now.
    pub(super) fn reschedule(&self, lease: &Lease) {
        // The task ends only with this.
        let _ = self.renewals.send(lease.id);
    }

    /// Asks the caller's loop whether it runs.
    pub(crate) fn run_watchdog(&self) {
        if let Some((watchdog, _)) = &self.watchdog {
            watchdog.ping(self.nodes.env.now());
        }
    }

    /// True where the caller's loop has been silent for too long since `held_since`: a loop that takes a lock
    /// right after a long stop has not answered for the stop yet.
    pub(crate) fn host_is_silent(&self, held_since: BootTime, now: BootTime) -> bool {
        let silent = |(watchdog, most): &(Pulse, Duration)| {
            watchdog.silence(now).min(now.since(held_since)) > *most
        };
        self.watchdog.as_ref().is_some_and(silent)
    }
}

impl OnRuntimeLost for LeaseContext {
    fn on_runtime_lost(&self) {
        for lease in self.leases.all() {
            lease.on_runtime_lost();
            // The last reference must not be dropped: it would give the lock back.
            std::mem::forget(lease);
        }
    }
}

/// The leases of one client that are held, by number: an ended one is forgotten at once.
#[derive(Default)]
pub(crate) struct Leases {
    last_id: AtomicU64,
    table: Mutex<LeaseTable>,
}

#[derive(Default)]
struct LeaseTable {
    held: HashMap<u64, Weak<Lease>>,
    /// Those that the renewal has not seen yet. Most locks are given back before it has to.
    unscheduled: Vec<u64>,
    /// When the renewal looks here next; `None` while nothing makes it.
    next_wakeup: Option<BootTime>,
}

impl Leases {
    /// A number for a new lease.
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// `lease` is held under `number`. True where the renewal must be told of it, because it would look
    /// here later than `due`.
    pub(crate) fn add(&self, number: u64, lease: &Arc<Lease>, due: BootTime) -> bool {
        let mut book = locked(&self.table);
        book.held.insert(number, Arc::downgrade(lease));
        let is_seen_in_time = book.next_wakeup.is_some_and(|look| look <= due);
        if is_seen_in_time {
            book.unscheduled.push(number);
        }
        !is_seen_in_time
    }

    /// Those that the renewal has not seen yet. Where there are none, it looks here again at
    /// `next_look` at the latest.
    pub(crate) fn take_unscheduled(&self, next_look: Option<BootTime>) -> Vec<u64> {
        let mut book = locked(&self.table);
        book.next_wakeup = next_look;
        let mut unseen = std::mem::take(&mut book.unscheduled);
        unseen.retain(|number| book.held.contains_key(number));
        unseen
    }

    /// The lease of this number, while it is held.
    pub(crate) fn get(&self, number: u64) -> Option<Arc<Lease>> {
        locked(&self.table).held.get(&number)?.upgrade()
    }

    /// True while the lease of this number is held.
    pub(crate) fn contains(&self, number: u64) -> bool {
        locked(&self.table).held.contains_key(&number)
    }

    /// The lease of this number has ended.
    pub(crate) fn remove(&self, number: u64) {
        locked(&self.table).held.remove(&number);
    }

    /// Every lease that is held.
    pub(crate) fn all(&self) -> Vec<Arc<Lease>> {
        locked(&self.table)
            .held
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }
}
