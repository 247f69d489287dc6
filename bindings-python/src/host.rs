//! Routes one client's events and credential requests to Python, and checks that its event loop is responsive.
//!
//! A client can be used on several event loops. Notifications go to the loop that used it last. The engine's watchdog
//! ([`Pulse`]) pings all of them, and a response from any one keeps the client's locks alive.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use quorlock::{Event, Pulse};

use crate::credentials::Asked;
use crate::outbox::{Delivery, Outbox};
use crate::reports::log_level;

/// Limits the credential requests that are kept until a loop is attached. Each node needs only its latest request.
const EARLY_MAX: usize = 31;

/// The Python side of one client.
///
/// It needs neither the GIL nor a mutex, because the engine's thread uses it and the process can fork at any time.
pub(crate) struct Host {
    /// The key by which Python finds the client.
    key: u64,
    /// The minimum `logging` level of the events that are delivered.
    level_min: AtomicU8,
    /// The loops on which the client is used, with the most recent last.
    loops: ArcSwap<Vec<Arc<HostLoop>>>,
    /// The events that occurred before the first loop was attached.
    early: ArcSwap<Vec<Event>>,
    /// The credential requests that were made before the first loop was attached.
    early_requests: ArcSwap<Vec<Arc<Asked>>>,
    pulse: OnceLock<Pulse>,
}

/// An event loop, or the callback thread of the blocking clients.
struct HostLoop {
    outbox: Weak<Outbox>,
    /// Whether the loop has not yet responded to the last ping.
    is_ping_pending: AtomicBool,
}

impl HostLoop {
    fn is_responsive(&self) -> bool {
        !self.is_ping_pending.load(Ordering::Acquire) && self.outbox.strong_count() > 0
    }

    fn has_outbox(&self, outbox: &Arc<Outbox>) -> bool {
        self.outbox.as_ptr() == Arc::as_ptr(outbox)
    }
}

impl Host {
    pub(crate) fn new(key: u64, level_min: u8) -> Arc<Self> {
        Arc::new(Host {
            key,
            level_min: AtomicU8::new(level_min),
            loops: ArcSwap::default(),
            early: ArcSwap::default(),
            early_requests: ArcSwap::default(),
            pulse: OnceLock::new(),
        })
    }

    /// Returns the watchdog that pings every loop of this client.
    pub(crate) fn pulse(self: &Arc<Self>) -> &Pulse {
        self.pulse.get_or_init(|| {
            let host = Arc::downgrade(self);
            Pulse::new(move || {
                if let Some(host) = host.upgrade() {
                    host.ping();
                }
            })
        })
    }

    fn ping(self: &Arc<Self>) {
        // The engine only pings again after some loop has responded. Remove the loops that have not: they have
        // ended, or their late response attaches them again.
        if !self.loops.load().iter().all(|entry| entry.is_responsive()) {
            let responsive = |entry: &&Arc<HostLoop>| entry.is_responsive();
            self.loops
                .rcu(|all| all.iter().filter(responsive).cloned().collect::<Vec<_>>());
        }
        for entry in self.loops.load().iter() {
            entry.is_ping_pending.store(true, Ordering::Release);
            if let Some(outbox) = entry.outbox.upgrade() {
                outbox.push(Delivery::Pulse(Arc::clone(self)));
            }
        }
    }

    /// Makes the loop that drains `outbox` the receiver of notifications, and sends it the buffered ones.
    pub(crate) fn attach(&self, outbox: &Arc<Outbox>) {
        let added = Arc::new(HostLoop {
            outbox: Arc::downgrade(outbox),
            is_ping_pending: AtomicBool::new(false),
        });
        let is_last = |entry: &Arc<HostLoop>| entry.has_outbox(outbox) && entry.is_responsive();
        if !self.loops.load().last().is_some_and(is_last) {
            self.loops.rcu(|all| {
                let other = |entry: &&Arc<HostLoop>| {
                    entry.outbox.strong_count() > 0 && !entry.has_outbox(outbox)
                };
                let others = all.iter().filter(other).cloned();
                others.chain([Arc::clone(&added)]).collect::<Vec<_>>()
            });
        }
        if !self.early.load().is_empty() {
            for event in self.early.swap(Arc::default()).iter() {
                outbox.push(Delivery::Happened(self.key, event.clone()));
            }
        }
        for asked in self.early_requests.swap(Arc::default()).iter() {
            outbox.push(Delivery::Asked(self.key, Arc::clone(asked)));
        }
        self.beat();
    }

    /// Records that the loop that drains `outbox` has responded to a ping.
    pub(crate) fn answered(&self, outbox: &Arc<Outbox>) {
        match self
            .loops
            .load()
            .iter()
            .find(|entry| entry.has_outbox(outbox))
        {
            Some(entry) => entry.is_ping_pending.store(false, Ordering::Release),
            None => return self.attach(outbox),
        }
        self.beat();
    }

    fn beat(&self) {
        if let Some(pulse) = self.pulse.get() {
            pulse.beat();
        }
    }

    /// Sets the minimum `logging` level of the events that are delivered.
    pub(crate) fn listen(&self, level_min: u8) {
        self.level_min.store(level_min, Ordering::Relaxed);
    }

    /// Requests credentials from Python. Buffers the request if no loop is attached yet.
    pub(crate) fn ask_for(&self, asked: Arc<Asked>) {
        if self.loops.load().is_empty() {
            self.early_requests.rcu(|early| {
                let latest = early.iter().rev().take(EARLY_MAX).rev();
                latest.chain([&asked]).cloned().collect::<Vec<_>>()
            });
            return;
        }
        self.tell(Delivery::Asked(self.key, asked));
    }

    /// Delivers `event` unless it is below the minimum level. Buffers it if no loop is attached yet.
    pub(crate) fn observe(&self, event: &Event) {
        if log_level(event) < self.level_min.load(Ordering::Relaxed) {
            return;
        }
        if self.loops.load().is_empty() {
            self.early
                .rcu(|early| early.iter().chain([event]).cloned().collect::<Vec<_>>());
            return;
        }
        self.tell(Delivery::Happened(self.key, event.clone()));
    }

    /// Pushes to the most recently used loop that is still open.
    pub(crate) fn tell(&self, delivery: Delivery) {
        let loops = self.loops.load();
        let mut last_first = loops
            .iter()
            .rev()
            .filter_map(|entry| entry.outbox.upgrade());
        if let Some(outbox) = last_first.find(|outbox| !outbox.has_closed()) {
            outbox.push(delivery);
        }
    }
}
