//! Python's side of one client: which events it wants to hear, where it hears them, and the pulse
//! of its event loop.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use quorlock::{Event, Pulse};

use crate::credentials::Asked;
use crate::outbox::{Delivery, Outbox};
use crate::reports::log_level;

/// As many connections have asked at a time at most: one for each node. Older ones have given up.
const EARLY_MAX: usize = 31;

/// One client's host. Nothing of it needs the GIL, and nothing waits for a lock: the engine's thread uses it,
/// and a process may be forked meanwhile.
pub(crate) struct Host {
    /// How Python finds the client.
    key: u64,
    /// Events below this level of `logging` are not told.
    level_min: AtomicU8,
    /// The loops that the client is used on, the one it was used on last at the end.
    loops: ArcSwap<Vec<Arc<HostLoop>>>,
    /// What happened before there was a loop to tell: while the client was made.
    early: ArcSwap<Vec<Event>>,
    /// Connections that have waited for credentials since then.
    early_asked: ArcSwap<Vec<Arc<Asked>>>,
    pulse: OnceLock<Pulse>,
}

/// An event loop, or the thread that calls callbacks.
struct HostLoop {
    outbox: Weak<Outbox>,
    /// True where it was asked whether it runs and has not answered.
    owes: AtomicBool,
}

impl HostLoop {
    fn is_there(&self) -> bool {
        !self.owes.load(Ordering::Acquire) && self.outbox.strong_count() > 0
    }

    fn is_of(&self, outbox: &Arc<Outbox>) -> bool {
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
            early_asked: ArcSwap::default(),
            pulse: OnceLock::new(),
        })
    }

    /// A pulse that asks every loop this client is used on. One that runs is enough.
    pub(crate) fn pulse(self: &Arc<Self>) -> &Pulse {
        self.pulse.get_or_init(|| {
            let host = Arc::downgrade(self);
            Pulse::new(move || {
                if let Some(host) = host.upgrade() {
                    host.ask();
                }
            })
        })
    }

    fn ask(self: &Arc<Self>) {
        // Another has answered since a loop was asked that still owes an answer: it has ended, or comes
        // back with that answer.
        if !self.loops.load().iter().all(|one| one.is_there()) {
            let there = |one: &&Arc<HostLoop>| one.is_there();
            self.loops
                .rcu(|all| all.iter().filter(there).cloned().collect::<Vec<_>>());
        }
        for one in self.loops.load().iter() {
            one.owes.store(true, Ordering::Release);
            if let Some(outbox) = one.outbox.upgrade() {
                outbox.push(Delivery::Pulse(Arc::clone(self)));
            }
        }
    }

    /// The client is used on the loop that drains `outbox`, which takes what is for it from now on.
    pub(crate) fn attach(&self, outbox: &Arc<Outbox>) {
        let made = Arc::new(HostLoop {
            outbox: Arc::downgrade(outbox),
            owes: AtomicBool::new(false),
        });
        let is_last = |one: &Arc<HostLoop>| one.is_of(outbox) && one.is_there();
        if !self.loops.load().last().is_some_and(is_last) {
            self.loops.rcu(|all| {
                let other =
                    |one: &&Arc<HostLoop>| one.outbox.strong_count() > 0 && !one.is_of(outbox);
                let others = all.iter().filter(other).cloned();
                others.chain([Arc::clone(&made)]).collect::<Vec<_>>()
            });
        }
        if !self.early.load().is_empty() {
            for event in self.early.swap(Arc::default()).iter() {
                outbox.push(Delivery::Happened(self.key, event.clone()));
            }
        }
        for asked in self.early_asked.swap(Arc::default()).iter() {
            outbox.push(Delivery::Asked(self.key, Arc::clone(asked)));
        }
        self.beat();
    }

    /// The loop that drains `outbox` runs.
    pub(crate) fn answered(&self, outbox: &Arc<Outbox>) {
        match self.loops.load().iter().find(|one| one.is_of(outbox)) {
            Some(one) => one.owes.store(false, Ordering::Release),
            None => return self.attach(outbox),
        }
        self.beat();
    }

    fn beat(&self) {
        if let Some(pulse) = self.pulse.get() {
            pulse.beat();
        }
    }

    /// From now on events of `level_min` and above are told.
    pub(crate) fn listen(&self, level_min: u8) {
        self.level_min.store(level_min, Ordering::Relaxed);
    }

    /// Has Python asked for credentials; where there is no loop yet, the first is to be asked.
    pub(crate) fn ask_for(&self, asked: Arc<Asked>) {
        if self.loops.load().is_empty() {
            self.early_asked.rcu(|early| {
                let latest = early.iter().rev().take(EARLY_MAX).rev();
                latest.chain([&asked]).cloned().collect::<Vec<_>>()
            });
            return;
        }
        self.tell(Delivery::Asked(self.key, asked));
    }

    /// Passes on `event` if anybody wants to hear it.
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

    /// Tells the loop that the client was used on last, of those that have not ended.
    pub(crate) fn tell(&self, told: Delivery) {
        let loops = self.loops.load();
        let mut last_first = loops.iter().rev().filter_map(|one| one.outbox.upgrade());
        if let Some(outbox) = last_first.find(|outbox| !outbox.has_closed()) {
            outbox.push(told);
        }
    }
}
