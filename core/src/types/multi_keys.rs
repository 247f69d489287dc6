//! Keys that stand for several locks held as one: the names of a multi-resource lock, or slots of a
//! semaphore.

use std::fmt;

use crate::error::{Error, Result};
use crate::types::Keys;
use crate::types::name::fnv_1a;

/// The maximum number of names in a multi-resource lock.
const NAMES_MAX: usize = 64;
/// The maximum number of permits of a semaphore. One script call reads all its slots, so the number must be bounded.
pub const PERMITS_MAX: u32 = 1000;

/// The extra data of a multi-resource lock or a semaphore.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MultiKeys {
    /// The semaphore's name, or all resource names joined by commas.
    name: String,
    /// The individual locks. Each has a separate lock key and is assigned a fencing counter.
    parts: Vec<Keys>,
    slots: Option<SemaphoreSlots>,
}

/// The permits that a caller requests from a semaphore. Each permit is a numbered slot with a separate lock key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SemaphoreSlots {
    /// The total number of slots.
    limit: u32,
    /// The number of slots requested.
    wanted: u32,
    /// The chosen slot numbers. Empty until the slots have been chosen.
    numbers: Vec<u32>,
}

impl MultiKeys {
    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl Keys {
    /// Returns the keys of a multi-resource lock, sorted by name. For a single name, the result equals [`Keys::new`].
    ///
    /// Fails if `names` is empty, too long, or contains an invalid or duplicate name.
    pub fn multi<S: AsRef<str>>(prefix: &str, names: &[S]) -> Result<Self> {
        if names.is_empty() {
            return Err(Error::invalid("names", "must hold at least one name"));
        }
        if names.len() > NAMES_MAX {
            let message = format!("must be at most {NAMES_MAX}, are {}", names.len());
            return Err(Error::invalid("names", message));
        }
        let mut parts = Vec::with_capacity(names.len());
        for (index, name) in names.iter().enumerate() {
            let keys = Keys::new(prefix, name.as_ref());
            let in_names = |error: Error| {
                Error::invalid(format!("names[{index}]"), error.message().to_owned())
            };
            parts.push(keys.map_err(in_names)?);
        }
        parts.sort_by(|one, other| one.base_key().cmp(other.base_key()));
        if let Some(twice) = parts.windows(2).find(|pair| pair[0] == pair[1]) {
            let message = format!("hold {:?} twice", twice[0].name());
            return Err(Error::invalid("names", message));
        }
        let first = parts[0].clone();
        if parts.len() == 1 {
            return Ok(first);
        }
        let names: Vec<&str> = parts.iter().map(Keys::name).collect();
        let multi_keys = MultiKeys {
            name: names.join(", "),
            slots: None,
            parts,
        };
        let stem = first.base_key().to_owned();
        Ok(Keys::from_parts(
            first.hash(),
            prefix.len(),
            stem,
            Some(Box::new(multi_keys)),
        ))
    }

    /// Returns the keys for a request of `wanted` out of `limit` slots of the semaphore `name`. The slots are chosen
    /// later, with [`Keys::with_slots`].
    pub fn semaphore(prefix: &str, name: &str, limit: u32, wanted: u32) -> Result<Self> {
        if !(1..=PERMITS_MAX).contains(&limit) {
            let message = format!("must be from 1 to {PERMITS_MAX}, is {limit}");
            return Err(Error::invalid("permits", message).typed_as("limit"));
        }
        if !(1..=limit).contains(&wanted) {
            let message = format!("must be from 1 to the semaphore's {limit}, is {wanted}");
            return Err(Error::invalid("permits", message));
        }
        let base = Keys::new(prefix, name)?;
        let slots = SemaphoreSlots {
            limit,
            wanted,
            numbers: Vec::new(),
        };
        let multi_keys = MultiKeys {
            name: name.to_owned(),
            parts: Vec::new(),
            slots: Some(slots),
        };
        let stem = base.semaphore_base_key();
        Ok(Keys::from_parts(
            fnv_1a(&stem),
            prefix.len(),
            stem,
            Some(Box::new(multi_keys)),
        ))
    }

    /// Returns this semaphore's keys with the slots `numbers` chosen.
    pub fn with_slots(&self, numbers: &[u32]) -> Self {
        let Some(multi_keys) = self.multi_keys() else {
            return self.clone();
        };
        let (limit, wanted) = (self.total_permits(), self.requested_permits());
        let prefix_bytes = self.prefix().len();
        // Adjacent slots use different fencing counters, so that concurrent holders do not compete for one counter.
        let slot = |&number: &u32| {
            let hash = self.hash().wrapping_add(u64::from(number));
            Keys::from_parts(
                hash,
                prefix_bytes,
                self.companion(&number.to_string()),
                None,
            )
        };
        let picked = MultiKeys {
            name: multi_keys.name.clone(),
            parts: numbers.iter().map(slot).collect(),
            slots: Some(SemaphoreSlots {
                limit,
                wanted,
                numbers: numbers.to_vec(),
            }),
        };
        let stem = self.base_key().to_owned();
        Keys::from_parts(self.hash(), prefix_bytes, stem, Some(Box::new(picked)))
    }

    /// Returns the individual locks: one for a mutex, and none for a semaphore whose slots are not chosen yet.
    pub fn parts(&self) -> &[Keys] {
        match self.multi_keys() {
            None => std::slice::from_ref(self),
            Some(multi_keys) => &multi_keys.parts,
        }
    }

    /// Returns the locks that have a waiter queue. A semaphore has one queue for all its slots.
    pub fn queue_keys(&self) -> &[Keys] {
        match self.is_semaphore() {
            true => std::slice::from_ref(self),
            false => self.parts(),
        }
    }

    /// Returns the first individual lock, or `self` if there is none.
    pub(super) fn first(&self) -> &Keys {
        match self.multi_keys() {
            None => self,
            Some(multi_keys) => multi_keys.parts.first().unwrap_or(self),
        }
    }

    /// Returns only the first lock if `is_injected` is true, and all locks otherwise. Used by injected bugs.
    pub(crate) fn first_only_if(&self, planted: bool) -> Keys {
        if planted { self.first() } else { self }.clone()
    }

    /// Returns true for several locks, and for a semaphore whose slots are not chosen yet.
    pub fn is_multi(&self) -> bool {
        self.multi_keys()
            .is_some_and(|multi_keys| multi_keys.parts.len() != 1)
    }

    /// Returns true for a multi-resource lock. Each of its names has a separate queue, possibly on a different node.
    pub fn has_multiple_queues(&self) -> bool {
        self.is_multi() && !self.is_semaphore()
    }

    /// Returns true for a semaphore.
    pub fn is_semaphore(&self) -> bool {
        self.multi_keys()
            .is_some_and(|multi_keys| multi_keys.slots.is_some())
    }

    /// Returns true for a semaphore whose slots are not chosen yet.
    pub fn is_slot_choice_pending(&self) -> bool {
        self.multi_keys()
            .is_some_and(|multi_keys| multi_keys.parts.is_empty())
    }

    /// Returns the chosen slot numbers of a semaphore. Empty for other lock types.
    pub fn slots(&self) -> &[u32] {
        self.semaphore_slots().map_or(&[], |slots| &slots.numbers)
    }

    /// Returns the total number of slots of a semaphore, or 0 for other lock types.
    pub fn total_permits(&self) -> u32 {
        self.semaphore_slots().map_or(0, |slots| slots.limit)
    }

    /// Returns the number of slots requested from a semaphore, or 0 for other lock types.
    pub fn requested_permits(&self) -> u32 {
        self.semaphore_slots().map_or(0, |slots| slots.wanted)
    }

    /// Returns the identity under which callers wait. All requests for one semaphore share it, regardless of their
    /// slots.
    pub fn queue_key(&self) -> Keys {
        if self.is_semaphore() {
            Keys::from_parts(
                self.hash(),
                self.prefix().len(),
                self.base_key().to_owned(),
                None,
            )
        } else {
            self.clone()
        }
    }

    /// Returns the lock whose queue a waiter uses: the name at `index` of a multi-resource lock, and otherwise `self`.
    pub fn queue_at(&self, index: usize) -> &Keys {
        match self.multi_keys() {
            Some(multi_keys) if multi_keys.slots.is_none() => {
                multi_keys.parts.get(index).unwrap_or(self)
            }
            _ => self,
        }
    }

    fn semaphore_slots(&self) -> Option<&SemaphoreSlots> {
        self.multi_keys()?.slots.as_ref()
    }
}

impl fmt::Debug for MultiKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.slots {
            Some(slots) => write!(f, "{:?} of {}", slots.numbers, slots.limit),
            None => f.debug_list().entries(&self.parts[1..]).finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::FENCE_COUNTERS;

    #[test]
    fn names_are_checked_as_a_set() {
        let field = |names: &[&str]| {
            let error = Keys::multi("", names).expect_err("refused");
            error.field().map(str::to_owned)
        };
        assert_eq!(field(&[]).as_deref(), Some("names"));
        assert_eq!(field(&["a", "b", "a"]).as_deref(), Some("names"));
        assert_eq!(field(&["a", ""]).as_deref(), Some("names[1]"));
        let many: Vec<String> = (0..65).map(|number| number.to_string()).collect();
        assert!(Keys::multi("", &many[..64]).is_ok());
        assert_eq!(
            Keys::multi("", &many).expect_err("65").field(),
            Some("names")
        );
    }

    #[test]
    fn several_names_stand_in_their_own_order() {
        let keys = Keys::multi("p:", &["b", "a", "c"]).expect("valid");
        assert_eq!(keys.name(), "a, b, c");
        let locks: Vec<&str> = keys.parts().iter().map(Keys::lock).collect();
        assert_eq!(locks, ["p:a", "p:b", "p:c"]);
        assert_eq!(keys.queue_at(1).queue(), "p:quorlock:{p:b}:queue");
        assert!(keys.is_multi() && !keys.is_semaphore());
        let one = Keys::multi("p:", &["a"]).expect("valid");
        assert!(one == Keys::new("p:", "a").expect("valid"));
    }

    #[test]
    fn slots_have_keys_of_their_own_and_one_queue() {
        let semaphore = Keys::semaphore("p:", "s", 3, 2).expect("valid");
        assert!(semaphore.is_slot_choice_pending() && semaphore.parts().is_empty());
        let keys = semaphore.with_slots(&[2, 0]);
        let locks: Vec<&str> = keys.parts().iter().map(Keys::lock).collect();
        assert_eq!(
            locks,
            ["p:quorlock:{p:s}:slots:2", "p:quorlock:{p:s}:slots:0"]
        );
        assert_eq!(keys.queue(), "p:quorlock:{p:s}:slots:queue");
        assert_eq!(semaphore.queue(), keys.queue());
        let counters = [0, 1].map(|part| keys.parts()[part].counter(FENCE_COUNTERS));
        assert_ne!(counters[0], counters[1]);
        assert_eq!(
            (keys.name(), keys.slots(), keys.total_permits()),
            ("s", &[2, 0][..], 3)
        );
        assert!(semaphore.queue_key() == keys.queue_key() && semaphore.hash() == keys.hash());
        assert!(!semaphore.with_slots(&[1]).is_multi());
    }

    #[test]
    fn permits_are_bounded() {
        for (limit, wanted) in [(0, 1), (1001, 1), (3, 0), (3, 4)] {
            let error = Keys::semaphore("", "s", limit, wanted).expect_err("refused");
            assert_eq!(error.field(), Some("permits"));
        }
    }
}
