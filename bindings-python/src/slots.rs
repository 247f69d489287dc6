//! The table of one event loop's calls in progress, which maps each call to its Python future.

use pyo3::prelude::*;
use quorlock::Canceller;

/// The ID of a call. Slots are reused, so the generation keeps a late cancellation from affecting a newer call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlotId {
    index: u32,
    generation: u32,
}

impl SlotId {
    /// Packs the ID into an integer for Python.
    pub(crate) fn to_number(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.index)
    }

    pub(crate) fn of_number(number: u64) -> Self {
        SlotId {
            index: (number & u64::from(u32::MAX)) as u32,
            generation: (number >> 32) as u32,
        }
    }
}

#[derive(Default)]
struct Slot {
    generation: u32,
    future: Option<Py<PyAny>>,
    canceller: Option<Canceller>,
}

/// The calls in progress, and the indexes of the free slots.
#[derive(Default)]
pub(crate) struct Slots {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

impl Slots {
    /// Allocates a slot for a call whose result goes to `future`.
    pub(crate) fn open(&mut self, future: Py<PyAny>) -> SlotId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            // The cast cannot truncate, because 2^32 concurrent calls would not fit in memory.
            (self.slots.len() - 1) as u32
        });
        let slot = &mut self.slots[index as usize];
        slot.future = Some(future);
        SlotId {
            index,
            generation: slot.generation,
        }
    }

    /// Stores the canceller of the call `id`.
    pub(crate) fn arm(&mut self, id: SlotId, canceller: Canceller) {
        if let Some(slot) = self.get(id) {
            slot.canceller = Some(canceller);
        }
    }

    /// Takes the canceller and the future of the call `id`. The slot stays allocated until the call finishes.
    pub(crate) fn give_up(&mut self, id: SlotId) -> Option<(Option<Canceller>, Option<Py<PyAny>>)> {
        let slot = self.get(id)?;
        Some((slot.canceller.take(), slot.future.take()))
    }

    /// Frees the slot of `id`, and returns the future for its result.
    pub(crate) fn end(&mut self, id: SlotId) -> Option<Py<PyAny>> {
        let slot = self.get(id)?;
        slot.generation = slot.generation.wrapping_add(1);
        slot.canceller = None;
        let future = slot.future.take();
        self.free.push(id.index);
        future
    }

    /// Takes the cancellers and the futures of all calls in progress.
    pub(crate) fn give_up_all(&mut self) -> (Vec<Canceller>, Vec<Py<PyAny>>) {
        let slots = &mut self.slots;
        let cancellers = slots.iter_mut().filter_map(|slot| slot.canceller.take());
        let cancellers = cancellers.collect();
        let futures = slots.iter_mut().filter_map(|slot| slot.future.take());
        (cancellers, futures.collect())
    }

    fn get(&mut self, id: SlotId) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(id.index as usize)?;
        (slot.generation == id.generation).then_some(slot)
    }
}
