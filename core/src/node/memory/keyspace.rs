//! The embedded (`memory://`) server's key-value storage, with expiry.
//!
//! Every method takes the current time and treats expired keys as missing. There is no background task: writes remove
//! expired keys incrementally.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// A Redis string. It is reference-counted, so that scripts can read it without copying.
pub(super) type Text = Arc<[u8]>;

/// The number of writes between two sweeps for expired keys. Each sweep checks twice that many keys, so removal keeps
/// up even if every write creates a key that is never read again.
const WRITES_PER_SWEEP: usize = 16;

/// A sorted set, as a map from member to score. Most lookups are by member, so members are sorted by score on demand.
pub(super) type Scores = BTreeMap<Text, f64>;

/// The value of a key.
#[derive(Debug, Clone)]
pub(super) enum Data {
    Text(Text),
    Sorted(Scores),
    /// Any other type. Tests use it to imitate another library's lock format.
    #[cfg(any(test, feature = "testing"))]
    Other,
}

#[derive(Debug, Clone)]
struct Entry {
    value: Data,
    /// The expiry as Unix time in milliseconds. The entry is already expired at exactly this time.
    expires_ms: Option<u64>,
}

impl Entry {
    fn is_live(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|at| now_ms < at)
    }
}

/// All keys of one server.
#[derive(Debug, Default, Clone)]
pub(super) struct Keyspace {
    entries: BTreeMap<Box<[u8]>, Entry>,
    writes: usize,
    /// The key at which the next sweep starts.
    sweep_cursor: Box<[u8]>,
}

impl Keyspace {
    pub(super) fn get(&self, key: &[u8], now_ms: u64) -> Option<&Data> {
        let entry = self.entries.get(key)?;
        entry.is_live(now_ms).then_some(&entry.value)
    }

    /// Returns a key's value for modification. Its expiry does not change.
    pub(super) fn get_mut(&mut self, key: &[u8], now_ms: u64) -> Option<&mut Data> {
        let entry = self.entries.get_mut(key)?;
        entry.is_live(now_ms).then_some(&mut entry.value)
    }

    /// Returns a key's expiry time: `None` if the key does not exist, and `Some(None)` if it never expires.
    pub(super) fn expiry(&self, key: &[u8], now_ms: u64) -> Option<Option<u64>> {
        let entry = self.entries.get(key)?;
        entry.is_live(now_ms).then_some(entry.expires_ms)
    }

    /// Sets a key's expiry time. Returns false if the key does not exist.
    pub(super) fn expire(&mut self, key: &[u8], at_ms: u64, now_ms: u64) -> bool {
        let entry = self.entries.get_mut(key);
        let Some(entry) = entry.filter(|entry| entry.is_live(now_ms)) else {
            return false;
        };
        entry.expires_ms = Some(at_ms);
        true
    }

    /// Sets a key, replacing any previous value and expiry.
    pub(super) fn set(&mut self, key: &[u8], value: Data, expires_ms: Option<u64>, now_ms: u64) {
        self.sweep(now_ms);
        let new = Entry { value, expires_ms };
        match self.entries.get_mut(key) {
            Some(entry) => *entry = new,
            None => drop(self.entries.insert(key.into(), new)),
        }
    }

    /// Removes a key. Returns false if it did not exist.
    pub(super) fn remove(&mut self, key: &[u8], now_ms: u64) -> bool {
        let entry = self.entries.remove(key);
        entry.is_some_and(|entry| entry.is_live(now_ms))
    }

    /// Returns all unexpired keys in order, with their values and expiry times.
    pub(super) fn iter(&self, now_ms: u64) -> impl Iterator<Item = (&[u8], &Data, Option<u64>)> {
        let live = self.entries.iter();
        let live = live.filter(move |(_, entry)| entry.is_live(now_ms));
        live.map(|(key, entry)| (&**key, &entry.value, entry.expires_ms))
    }

    fn sweep(&mut self, now_ms: u64) {
        self.writes += 1;
        if !self.writes.is_multiple_of(WRITES_PER_SWEEP) {
            return;
        }
        let from = (Bound::Included(&*self.sweep_cursor), Bound::Unbounded);
        let mut next = self.entries.range::<[u8], _>(from);
        let seen = next.by_ref().take(2 * WRITES_PER_SWEEP);
        let expired = seen.filter(|(_, entry)| !entry.is_live(now_ms));
        let expired: Vec<_> = expired.map(|(key, _)| key.clone()).collect();
        // After the last key, wrap around to the first.
        self.sweep_cursor = next.next().map(|(key, _)| key.clone()).unwrap_or_default();
        for key in expired {
            self.entries.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_used_once_do_not_stay() {
        let mut keys = Keyspace::default();
        for now_ms in 0..10_000_u64 {
            let key = now_ms.wrapping_mul(0x9e37_79b9).to_string();
            keys.set(
                key.as_bytes(),
                Data::Text(Text::default()),
                Some(now_ms + 50),
                now_ms,
            );
            assert!(
                keys.entries.len() < 200,
                "{} at {now_ms}",
                keys.entries.len()
            );
        }
        assert!(keys.iter(9_999).count() == 50);
    }
}
