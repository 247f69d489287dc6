//! Where a client looks first for free slots of a semaphore: at those it gave back last, which others
//! leave alone as long as there are enough, else from a place of its own on.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::protocol::ClientId;
use crate::runtime::locked;
use crate::types::Keys;

/// Above so many semaphores all is forgotten: a hint saves a round, no more.
const SEMAPHORES_MAX: usize = 1024;

/// What one client knows of its slots.
pub(crate) struct SlotHints {
    /// A number of the client's own.
    offset: u64,
    semaphores: Mutex<HashMap<Keys, FreeSlots>>,
}

#[derive(Default)]
struct FreeSlots {
    /// Given back, the last one last.
    released: Vec<u32>,
    /// How many others were looked at.
    probes: u32,
}

impl SlotHints {
    /// Nothing known yet, for this client.
    pub(crate) fn new(client: &ClientId) -> Self {
        let mix = |own: u64, byte| own.wrapping_mul(31).wrapping_add(u64::from(byte));
        SlotHints {
            offset: client.0.bytes().fold(0, mix),
            semaphores: Mutex::default(),
        }
    }

    /// The slots to ask for first, as many as `keys` want.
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

    /// The slot to look at first where a home picks; 0 for anything but a semaphore.
    pub(crate) fn first(&self, keys: &Keys) -> usize {
        if !keys.is_semaphore() {
            return 0;
        }
        let semaphores = locked(&self.semaphores);
        let last = semaphores.get(&keys.queue_key());
        let last = last.and_then(|free| free.released.last().copied());
        last.unwrap_or_else(|| slot_at(self.offset, keys.total_permits())) as usize
    }

    /// The slots of `keys` are given back.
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

/// What is known of a semaphore; where that makes too many, of no other any more.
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

fn slot_at(place: u64, limit: u32) -> u32 {
    u32::try_from(place % u64::from(limit.max(1))).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_given_back_last_is_asked_for_first() {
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

    /// Who was refused everywhere gave nothing back, and so forgot nothing.
    #[test]
    fn semaphores_that_were_asked_for_in_vain_do_not_stay() {
        let hints = SlotHints::new(&ClientId("\u{7}".into()));
        for name in 0..2 * SEMAPHORES_MAX {
            hints.take(&Keys::semaphore("", &name.to_string(), 5, 1).expect("valid"));
        }
        assert!(locked(&hints.semaphores).len() <= SEMAPHORES_MAX);
    }
}
