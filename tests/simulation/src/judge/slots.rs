//! Recognizes one of the "Exceptions to the order" in `docs/internals/proofs.md`: the queue node assigns a
//! waiter a semaphore slot that another caller has acquired without that node.

use std::collections::BTreeSet;

use quorlock::testing::node::LiveLock;
use quorlock::testing::types::OwnerToken;

/// The end of a key's lifetime while the key still exists.
const NOT_DELETED: u64 = u64::MAX;

/// A permit that a call has acquired.
#[derive(Clone)]
pub(crate) struct Permit {
    pub(crate) owner: OwnerToken,
    pub(crate) queue_node: usize,
}

/// One owner's key for one slot on one node. Times are in microseconds since the run began.
struct SlotKey {
    node: usize,
    name: String,
    value: Vec<u8>,
    client: usize,
    set_at: u64,
    deleted_at: u64,
}

impl SlotKey {
    fn matches(&self, lock: &LiveLock) -> bool {
        self.name == lock.key && self.value == lock.value
    }

    /// Returns true if both keys existed for the same slot at the same time.
    fn overlaps(&self, other: &SlotKey) -> bool {
        self.name == other.name && self.set_at < other.deleted_at && other.set_at < self.deleted_at
    }
}

/// The slot keys that the nodes have stored. Only the message mode records keys.
#[derive(Default)]
pub(crate) struct SlotHistory {
    keys: Vec<SlotKey>,
    /// The lock values of the callers that acquired a slot without the queue node.
    without_queue_node: BTreeSet<Vec<u8>>,
}

impl SlotHistory {
    /// Records the `locks` that `node` stores after running a command of `client`.
    pub(crate) fn record_keys(
        &mut self,
        at: u64,
        client: usize,
        node: usize,
        mut locks: Vec<LiveLock>,
    ) {
        for key in &mut self.keys {
            if key.node != node || key.deleted_at != NOT_DELETED {
                continue;
            }
            if let Some(index) = locks.iter().position(|lock| key.matches(lock)) {
                locks.remove(index);
            } else {
                key.deleted_at = at;
            }
        }
        self.keys.extend(locks.into_iter().map(|lock| SlotKey {
            node,
            name: lock.key,
            value: lock.value,
            client,
            set_at: at,
            deleted_at: NOT_DELETED,
        }));
    }

    /// Records that a call has just acquired `permit`.
    pub(crate) fn record_permit(&mut self, permit: &Permit) {
        if self.key_on_queue_node(permit).is_none() {
            self.without_queue_node
                .insert(permit.owner.as_bytes().to_vec());
        }
    }

    /// Returns true if a later caller was allowed to take `permit` ahead of the waiter of `client`. Call this method
    /// when the waiter acquires a permit, so that each of the waiter's deleted keys is from a failed attempt.
    pub(crate) fn allows_overtaking(&self, client: usize, permit: &Permit) -> bool {
        let Some(taken) = self.key_on_queue_node(permit) else {
            return false;
        };
        // The rollback that deletes the assigned key also returns the waiter to its position.
        self.keys.iter().any(|assigned| {
            assigned.node == permit.queue_node
                && assigned.client == client
                && assigned.name != taken.name
                && assigned.deleted_at != NOT_DELETED
                && (assigned.set_at..assigned.deleted_at).contains(&taken.set_at)
                && self.was_held_without_queue_node(assigned)
        })
    }

    /// Returns true if another client held the slot of `assigned`, and had acquired that slot without the queue node.
    fn was_held_without_queue_node(&self, assigned: &SlotKey) -> bool {
        self.keys.iter().any(|key| {
            key.client != assigned.client
                && key.overlaps(assigned)
                && self.without_queue_node.contains(&key.value)
        })
    }

    fn key_on_queue_node(&self, permit: &Permit) -> Option<&SlotKey> {
        self.keys
            .iter()
            .rfind(|key| key.node == permit.queue_node && key.value == permit.owner.as_bytes())
    }
}
