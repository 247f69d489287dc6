//! Slots of a cluster: which of its servers a key is on.

use std::sync::LazyLock;

use crate::types::Keys;
use crate::types::name::hash_tag;

/// The number of hash slots in a Redis Cluster.
pub const CLUSTER_SLOTS: u16 = 16384;

/// The hash tags of the first and last cluster slots. They are precomputed because every handshake needs them, and
/// building the full table takes milliseconds.
pub const FIRST_AND_LAST_SLOT_TAGS: [u32; 2] = [3560, 39296];

/// For each cluster slot, the smallest number whose decimal form hashes to that slot.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    const NONE: u32 = u32::MAX;
    let mut tags = vec![NONE; usize::from(CLUSTER_SLOTS)];
    let mut missing = tags.len();
    for number in 0_u32.. {
        let tag = &mut tags[usize::from(slot_of(&number.to_string()))];
        if *tag == NONE {
            *tag = number;
            missing -= 1;
        }
        if missing == 0 {
            break;
        }
    }
    tags
});

/// Returns the cluster slot of `key`, as defined by the Redis Cluster specification.
pub fn slot_of(key: &str) -> u16 {
    crc16(hash_tag(key).unwrap_or(key).as_bytes()) % CLUSTER_SLOTS
}

/// Returns a hash tag that places a key in `slot`: the smallest number whose decimal form hashes to it.
///
/// The first call builds a table under a lock, which a concurrent `fork` would leave locked in the child. Make that
/// call before the engine's thread can.
pub fn tag_for_slot(slot: u16) -> u32 {
    TAGS[usize::from(slot % CLUSTER_SLOTS)]
}

impl Keys {
    /// Returns the cluster slot of all lock keys and companion keys, or `None` if they are not in the same slot.
    pub fn cluster_slot(&self) -> Option<u16> {
        // Without a hash tag, companion keys use the whole lock key as their tag. A "}" would end that tag early.
        let own = |keys: &Keys| {
            let stem = keys.base_key();
            (hash_tag(stem).is_some() || !stem.contains('}')).then(|| slot_of(stem))
        };
        let Some((first, others)) = self.parts().split_first() else {
            return own(self);
        };
        let slot = own(first)?;
        others
            .iter()
            .all(|part| own(part) == Some(slot))
            .then_some(slot)
    }
}

/// Computes CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    const TABLE: [u16; 256] = {
        let mut table = [0; 256];
        let mut index = 0;
        while index < table.len() {
            let mut value = (index as u16) << 8;
            let mut bit = 0;
            while bit < 8 {
                let carry = value & 0x8000 != 0;
                value <<= 1;
                if carry {
                    value ^= 0x1021;
                }
                bit += 1;
            }
            table[index] = value;
            index += 1;
        }
        table
    };
    bytes.iter().fold(0, |crc, byte| {
        (crc << 8) ^ TABLE[usize::from((crc >> 8) as u8 ^ byte)]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::FENCE_COUNTERS_PER_SLOT;

    #[test]
    fn slots_are_those_of_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(slot_of("foo"), 12182);
        assert_eq!(slot_of("a{foo}b{bar}"), 12182);
        assert_ne!(slot_of("{}foo"), slot_of("foo"));
        assert_eq!(
            FIRST_AND_LAST_SLOT_TAGS,
            [0, CLUSTER_SLOTS - 1].map(tag_for_slot)
        );
        for slot in 0..CLUSTER_SLOTS {
            assert_eq!(slot_of(&format!("x:{{{}}}:1", tag_for_slot(slot))), slot);
        }
    }

    #[test]
    fn everything_of_one_lock_is_in_one_slot() {
        for name in ["a", "invoice:42", "{user}:1", "x{a}y{b}", "a{", "{a"] {
            let keys = Keys::new("app:", name).expect("valid");
            let slot = keys.cluster_slot().expect(name);
            for key in [
                keys.lock(),
                &keys.queue(),
                &keys.exclusive(),
                &keys.fence_in_slot(),
            ] {
                assert_eq!(slot_of(key), slot, "{name}: {key}");
            }
            let semaphore = Keys::semaphore("app:", name, 9, 2).expect("valid");
            let slots = semaphore.with_slots(&[1, 7]);
            assert_eq!(slots.cluster_slot(), semaphore.cluster_slot(), "{name}");
            let [one, other] = slots.parts() else {
                panic!("two")
            };
            let counters = [one, other].map(|slot| slot.counter(FENCE_COUNTERS_PER_SLOT));
            assert_ne!(counters[0], counters[1]);
            for key in [
                one.lock(),
                other.lock(),
                &slots.queue(),
                &other.fence_in_slot(),
            ] {
                assert_eq!(
                    Some(slot_of(key)),
                    semaphore.cluster_slot(),
                    "{name}: {key}"
                );
            }
        }
        for name in ["a}", "a}b{", "{}a"] {
            assert_eq!(
                Keys::new("", name).expect("valid").cluster_slot(),
                None,
                "{name}"
            );
        }
        let together = |names: &[&str]| Keys::multi("", names).expect("valid").cluster_slot();
        assert_eq!(together(&["a", "b"]), None);
        assert_eq!(together(&["{u}:a", "{u}:b", "u"]), Some(slot_of("u")));
    }
}
