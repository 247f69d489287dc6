//! Guesses which slots of a semaphore are free, so that an uncontended acquire takes one round trip.
//!
//! A semaphore consists of numbered slots, each of which is a lock. A client first tries the slots that it released
//! most recently, because other clients prefer their own. After those it counts up from an offset derived from its ID.
//! A wrong guess costs an extra round trip and never affects safety.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::protocol::ClientId;
use crate::runtime::locked;
use crate::types::Keys;

/// The number of semaphores at which all hints are discarded, to bound memory.
const SEMAPHORES_MAX: usize = 1024;

/// One client's guesses about free slots.
pub(crate) struct SlotHints {
    /// The client-specific offset at which probing starts.
    offset: u64,
    semaphores: Mutex<HashMap<Keys, FreeSlots>>,
}

#[derive(Default)]
struct FreeSlots {
    /// The slots that this client released, most recent last.
    released: Vec<u32>,
    /// The number of slots probed from the offset so far.
    probes: u32,
}

impl SlotHints {
    /// Creates empty hints for `client`.
    pub(crate) fn new(client: &ClientId) -> Self {
        let mix = |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte));
        SlotHints {
            offset: client.0.bytes().fold(0, mix),
            semaphores: Mutex::default(),
        }
    }

    /// Returns as many distinct slots as `keys` requests, most promising first, and consumes their hints.
    pub(crate) fn take(&self, keys: &Keys) -> Vec<u32> {
        let (limit, wanted) = (keys.total_permits(), keys.requested_permits());
        let mut semaphores = locked(&self.semaphores);
        let free = free_slots_of(&mut semaphores, keys);
        let mut slots = Vec::new();
        while (slots.len() as u64) < u64::from(wanted) {
            let slot = match free.released.pop() {
                Some(slot) => slot,
                None => {
                    let step = u64::from(free.probes);
                    free.probes = free.probes.wrapping_add(1);
                    slot_at(self.offset.wrapping_add(step), limit)
                }
            };
            if slot < limit && !slots.contains(&slot) {
                slots.push(slot);
            }
        }
        slots
    }

    /// Returns the slot at which the queue node (the node that keeps the wait queue) should start searching. Returns 0
    /// for other lock types.
    pub(crate) fn first(&self, keys: &Keys) -> usize {
        if !keys.is_semaphore() {
            return 0;
        }
        let semaphores = locked(&self.semaphores);
        let last = semaphores.get(&keys.queue_key());
        let last = last.and_then(|free| free.released.last().copied());
        last.unwrap_or_else(|| slot_at(self.offset, keys.total_permits())) as usize
    }

    /// Records that this client released the slots of `keys`. Ignores other lock types.
    pub(crate) fn record_release(&self, keys: &Keys) {
        if !keys.is_semaphore() {
            return;
        }
        let mut semaphores = locked(&self.semaphores);
        let free = free_slots_of(&mut semaphores, keys);
        free.released.retain(|slot| !keys.slots().contains(slot));
        free.released.extend(keys.slots());
    }
}

/// Returns the entry for a semaphore. Clears the map first if a new entry would exceed [`SEMAPHORES_MAX`].
fn free_slots_of<'a>(
    semaphores: &'a mut HashMap<Keys, FreeSlots>,
    keys: &Keys,
) -> &'a mut FreeSlots {
    let subject = keys.queue_key();
    if semaphores.len() >= SEMAPHORES_MAX && !semaphores.contains_key(&subject) {
        semaphores.clear();
    }
    semaphores.entry(subject).or_default()
}

fn slot_at(position: u64, limit: u32) -> u32 {
    u32::try_from(position % u64::from(limit.max(1))).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_recently_released_slot_is_tried_first() {
        let hints = SlotHints::new(&ClientId("\u{7}".into()));
        let slots_of = |wanted| Keys::semaphore("", "s", 5, wanted).expect("valid");
        assert_eq!(hints.first(&slots_of(1)), 2);
        assert_eq!(hints.take(&slots_of(2)), [2, 3]);
        assert_eq!(hints.take(&slots_of(3)), [4, 0, 1]);
        hints.record_release(&slots_of(1).with_slots(&[3]));
        hints.record_release(&slots_of(1).with_slots(&[0]));
        assert_eq!(hints.first(&slots_of(1)), 0);
        assert_eq!(hints.take(&slots_of(3)), [0, 3, 2]);
        assert_eq!(hints.take(&slots_of(5)).len(), 5);
        // The limit shrank.
        hints.record_release(&slots_of(1).with_slots(&[4]));
        let small = Keys::semaphore("", "s", 2, 2).expect("valid");
        assert!(hints.take(&small).iter().all(|slot| *slot < 2));
    }

    /// The size limit must also apply if every acquire fails and no slot is ever released.
    #[test]
    fn hints_stay_bounded_if_nothing_is_released() {
        let hints = SlotHints::new(&ClientId("\u{7}".into()));
        for name in 0..2 * SEMAPHORES_MAX {
            hints.take(&Keys::semaphore("", &name.to_string(), 5, 1).expect("valid"));
        }
        assert!(locked(&hints.semaphores).len() <= SEMAPHORES_MAX);
    }
}
