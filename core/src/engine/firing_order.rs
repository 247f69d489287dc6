//! Orders the calls of one client that wait to start firings of the same schedule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use crate::runtime::locked;

/// The waiting calls of all schedules, by schedule name.
#[derive(Default)]
pub(crate) struct FiringOrder {
    schedules: Mutex<BTreeMap<String, Weak<Calls>>>,
    last_id: AtomicU64,
}

/// The waiting calls of one schedule.
#[derive(Default)]
struct Calls {
    /// The due time and the ID of each call.
    waiting: Mutex<BTreeSet<(u64, u64)>>,
    changed: Notify,
}

/// The position of one call. Dropping it lets newer firings proceed.
pub(crate) struct FiringPosition<'a> {
    order: &'a FiringOrder,
    name: &'a str,
    calls: Arc<Calls>,
    due_ms: u64,
    id: u64,
}

impl FiringOrder {
    /// Adds a call for the firing `due_ms` of the schedule `name`.
    pub(crate) fn enter<'a>(&'a self, name: &'a str, due_ms: u64) -> FiringPosition<'a> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let mut schedules = locked(&self.schedules);
        let known = schedules.get(name).and_then(Weak::upgrade);
        let calls = known.unwrap_or_default();
        schedules.insert(name.to_owned(), Arc::downgrade(&calls));
        locked(&calls.waiting).insert((due_ms, id));
        drop(schedules);
        calls.changed.notify_waiters();
        FiringPosition {
            order: self,
            name,
            calls,
            due_ms,
            id,
        }
    }
}

impl FiringPosition<'_> {
    /// Returns true if a call for an earlier firing is waiting.
    pub(crate) fn has_earlier(&self) -> bool {
        (locked(&self.calls.waiting).first()).is_some_and(|&(due, _)| due < self.due_ms)
    }

    /// Returns true if a call for a later firing is waiting.
    pub(crate) fn has_later(&self) -> bool {
        (locked(&self.calls.waiting).last()).is_some_and(|&(due, _)| due > self.due_ms)
    }

    /// Waits until `condition` is true. Checks it whenever a call of the schedule begins or ends.
    pub(crate) async fn until(&self, condition: impl Fn(&Self) -> bool) {
        loop {
            let changed = self.calls.changed.notified();
            if condition(self) {
                return;
            }
            changed.await;
        }
    }
}

impl Drop for FiringPosition<'_> {
    fn drop(&mut self) {
        {
            let mut schedules = locked(&self.order.schedules);
            let mut waiting = locked(&self.calls.waiting);
            waiting.remove(&(self.due_ms, self.id));
            if waiting.is_empty() {
                schedules.remove(self.name);
            }
        }
        self.calls.changed.notify_waiters();
    }
}
