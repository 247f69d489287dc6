//! The queue from the engine's thread to Python, with a descriptor that wakes the reader.
//!
//! The engine's thread never takes the GIL. It signals the descriptor only if the queue was empty, so a busy
//! interpreter is woken once for any number of items.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorlock::{Event, Loss, Process, Result};

use crate::credentials::Asked;
use crate::host::Host;
use crate::reports::CallResult;
use crate::slots::SlotId;
use crate::wake::Wake;

/// The maximum number of queued events. Further events are dropped and counted. Other deliveries have no limit.
const EVENTS_MAX: usize = 10_000;

/// An item for Python.
pub(crate) enum Delivery {
    /// A call has finished.
    Ended(SlotId, Result<CallResult>),
    /// The guard with this key has lost its lock.
    Lost(u64, Loss),
    /// The client with this key has emitted an event.
    Happened(u64, Event),
    /// A connection of the client with this key needs credentials.
    Asked(u64, Arc<Asked>),
    /// The engine checks whether the event loop is responsive.
    Pulse(Arc<Host>),
}

/// The queue. It is only valid in the process that created it.
pub(crate) struct Outbox {
    process: Process,
    items: Mutex<Items>,
    pub(crate) wake: Arc<Wake>,
}

#[derive(Default)]
struct Items {
    waiting: Vec<Delivery>,
    events: usize,
    events_dropped: u64,
    is_closed: bool,
}

/// The result of a drain: the queued items, and the number of events that were dropped.
pub(crate) struct Drained {
    pub(crate) deliveries: Vec<Delivery>,
    pub(crate) events_dropped: u64,
}

impl Outbox {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Outbox {
            process: Process::current(),
            items: Mutex::default(),
            wake: Arc::new(Wake::new()?),
        })
    }

    /// Returns whether this is a forked child. The mutex may then be held by a thread that no longer exists.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.process != Process::current()
    }

    /// Queues `delivery`. If the outbox is closed, drops it instead, which releases an acquired lock.
    pub(crate) fn push(&self, delivery: Delivery) {
        if self.is_elsewhere() {
            mem::forget(delivery);
            return;
        }
        let mut items = self.items();
        if items.is_closed {
            drop(items);
            return;
        }
        if matches!(delivery, Delivery::Happened(..)) {
            if items.events >= EVENTS_MAX {
                items.events_dropped += 1;
                return;
            }
            items.events += 1;
        }
        let was_empty = items.waiting.is_empty();
        items.waiting.push(delivery);
        drop(items);
        if was_empty {
            self.wake.up();
        }
    }

    /// Removes and returns all queued items.
    pub(crate) fn drain(&self) -> Drained {
        self.wake.settle();
        let mut items = self.items();
        items.events = 0;
        Drained {
            deliveries: mem::take(&mut items.waiting),
            events_dropped: mem::take(&mut items.events_dropped),
        }
    }

    /// Closes the outbox. Queued and future items are dropped.
    pub(crate) fn close(&self) {
        let mut items = self.items();
        items.is_closed = true;
        let waiting = mem::take(&mut items.waiting);
        drop(items);
        drop(waiting);
        self.wake.up();
    }

    pub(crate) fn has_closed(&self) -> bool {
        self.items().is_closed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items().waiting.is_empty()
    }

    fn items(&self) -> MutexGuard<'_, Items> {
        self.items.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        if self.is_elsewhere() {
            // A forked child may have closed the descriptor and reused its number, as `celery worker --beat` does.
            mem::forget(Arc::clone(&self.wake));
            // The engine's thread may have been changing the queue during the fork.
            mem::forget(mem::take(&mut self.items));
        }
    }
}
