//! Finds the lock that a Redis key belongs to. This is the inverse of the naming rules in `keys.rs`.

use crate::types::keys::{PERMITS_MAX, RESERVED_PREFIX};

/// What can follow [`RESERVED_PREFIX`] in a key that stores data about users' locks.
const LOCK_DATA: [&str; 4] = ["{", "=", "%", "fence"];
/// What can follow it in a key that describes only a server.
const CLIENT_DATA: [&str; 5] = ["marker", "evictions", "trial", "identity:", "addresses"];

/// The end of the key that records that a run-once job is done.
const COMPLETION_RECORD: &str = ":spent:once";

/// The way in which a lock is stored. Each name of a multi-resource lock is stored like a mutex.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Storage {
    /// One key with the lock's name.
    Mutex,
    /// One key for each held permit.
    Semaphore,
    /// One key for the writer, and a set of readers.
    RwLock,
}

/// The meaning of a Redis key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredKey<'a> {
    /// The key of a mutex with this name, or a key of another application. Only its value shows which.
    MaybeMutex(&'a str),
    /// A key that stores holders or waiters of a lock.
    Part {
        /// The lock's name.
        name: &'a str,
        /// The lock's type.
        storage: Storage,
        /// The number of the permit that the key stores. 0 for all other keys.
        slot: u32,
    },
    /// The crash record of the run-once job with this name. The job is running, has crashed or is paused.
    CrashRecord(&'a str),
    /// An internal key of a client that has this longer key prefix.
    OtherPrefix(&'a str),
}

impl<'a> StoredKey<'a> {
    /// Interprets `key` for a client with the key prefix `prefix`. Returns `None` if the key cannot show a holder, a
    /// waiter or a pause.
    pub fn parse(prefix: &str, key: &'a str) -> Option<Self> {
        let name = key.strip_prefix(prefix)?;
        if let Some(companion) = name.strip_prefix(RESERVED_PREFIX) {
            return Self::parse_companion(prefix, companion);
        }
        let (more, rest) = name.split_once(RESERVED_PREFIX).unwrap_or_default();
        let starts_with_any = |starts: &[&str]| starts.iter().any(|start| rest.starts_with(start));
        if starts_with_any(&LOCK_DATA) {
            return Some(StoredKey::OtherPrefix(&key[..prefix.len() + more.len()]));
        }
        (!starts_with_any(&CLIENT_DATA)).then_some(StoredKey::MaybeMutex(name))
    }

    fn parse_companion(prefix: &str, companion: &'a str) -> Option<Self> {
        let (base, suffix) = companion.rsplit_once(':')?;
        let (lock, is_semaphore) = match base.split_at_checked(1)? {
            ("=", lock) => (lock, false),
            ("%", rest) => (rest.strip_suffix(":slots")?, true),
            ("{", rest) => match rest.strip_suffix("}:slots") {
                Some(lock) => (lock, true),
                None => (rest.strip_suffix('}')?, false),
            },
            _ => return None,
        };
        let (storage, slot) = match (is_semaphore, suffix) {
            (true, "queue" | "turns" | "parked") => (Storage::Semaphore, 0),
            (true, number) => (Storage::Semaphore, number.parse().ok()?),
            (false, "queue" | "turns" | "parked") => (Storage::Mutex, 0),
            (false, "seat" | "readers" | "readqueue" | "writequeue") => (Storage::RwLock, 0),
            (false, "unfinished") => return lock.strip_prefix(prefix).map(StoredKey::CrashRecord),
            (false, _) => return None,
        };
        let name = lock.strip_prefix(prefix)?;
        (slot < PERMITS_MAX).then_some(StoredKey::Part {
            name,
            storage,
            slot,
        })
    }
}

/// Returns a `SCAN` pattern that matches at least all keys of the locks whose names start with `name_prefix`.
pub fn scan_pattern(key_prefix: &str, name_prefix: &str) -> String {
    let mut pattern = String::new();
    // In a companion key, the name does not directly follow the key prefix.
    for literal in [key_prefix, name_prefix] {
        pattern.push_str(&escape(literal));
        if !literal.is_empty() || pattern.is_empty() {
            pattern.push('*');
        }
    }
    pattern
}

/// Returns a `SCAN` pattern for the completion records of the run-once jobs whose names start with `name_prefix`.
pub fn completion_pattern(key_prefix: &str, name_prefix: &str) -> String {
    let (key_prefix, name_prefix) = (escape(key_prefix), escape(name_prefix));
    format!("{key_prefix}{RESERVED_PREFIX}?{key_prefix}{name_prefix}*{COMPLETION_RECORD}")
}

/// Returns a `SCAN` pattern for the keys of a cluster's fencing counters, of which each slot has one.
pub fn slot_fence_pattern(key_prefix: &str) -> String {
    format!("{}:{{*}}", escape(&super::fence_key(key_prefix)))
}

/// Returns the name of the run-once job whose completion record is `key`, or `None` for any other key.
pub fn completed_job<'a>(prefix: &str, key: &'a str) -> Option<&'a str> {
    let companion = key.strip_prefix(prefix)?.strip_prefix(RESERVED_PREFIX)?;
    let lock = match companion
        .strip_suffix(COMPLETION_RECORD)?
        .split_at_checked(1)?
    {
        ("=", lock) => lock,
        ("{", rest) => rest.strip_suffix('}')?,
        _ => return None,
    };
    lock.strip_prefix(prefix)
}

/// Returns a `SCAN` pattern that matches only `literal`.
fn escape(literal: &str) -> String {
    let mut pattern = String::new();
    for character in literal.chars() {
        if "*?[]\\".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Keys, TicketId};

    #[test]
    fn keys_of_holders_and_waiters_lead_back_to_their_lock() {
        let names = ["a", "a:b", "{t}", "{t}:slots", "a}:slots", "a:queue", "é{"];
        for (prefix, name) in ["", "app:", "{app}:"]
            .iter()
            .flat_map(|p| names.map(|n| (*p, n)))
        {
            let part = |storage, slot| {
                Some(StoredKey::Part {
                    name,
                    storage,
                    slot,
                })
            };
            let mutex = Keys::new(prefix, name).expect("valid");
            let semaphore = Keys::semaphore(prefix, name, 9, 1)
                .expect("valid")
                .with_slots(&[7]);
            for (key, expected) in [
                (mutex.lock().to_owned(), Some(StoredKey::MaybeMutex(name))),
                (mutex.queue(), part(Storage::Mutex, 0)),
                (mutex.exclusive(), part(Storage::RwLock, 0)),
                (mutex.readers(), part(Storage::RwLock, 0)),
                (mutex.writer_queue(), part(Storage::RwLock, 0)),
                (semaphore.lock().to_owned(), part(Storage::Semaphore, 7)),
                (semaphore.queue(), part(Storage::Semaphore, 0)),
                (mutex.turns(), part(Storage::Mutex, 0)),
                (semaphore.turns(), part(Storage::Semaphore, 0)),
                (mutex.crash_record(), Some(StoredKey::CrashRecord(name))),
                (mutex.runs(), None),
                (mutex.heartbeats(), None),
                (mutex.fence(), None),
                (mutex.ticket_mark(&TicketId::firing(5)), None),
                (semaphore.ticket_mark(&TicketId::firing(5)), None),
            ] {
                assert_eq!(StoredKey::parse(prefix, &key), expected, "{key}");
                assert_eq!(completed_job(prefix, &key), None, "{key}");
            }
            let record = mutex.ticket_mark(&TicketId::once());
            assert_eq!(completed_job(prefix, &record), Some(name));
        }
    }

    #[test]
    fn internal_keys_of_a_longer_prefix_are_not_locks() {
        let slot = Keys::semaphore("app:", "a", 9, 1)
            .expect("valid")
            .with_slots(&[7]);
        for key in [slot.lock(), &slot.fence()] {
            assert_eq!(
                StoredKey::parse("", key),
                Some(StoredKey::OtherPrefix("app:"))
            );
        }
    }

    #[test]
    fn marker_of_a_mistyped_prefix_is_ignored() {
        assert_eq!(StoredKey::parse("", &crate::types::marker_key("ap:")), None);
    }

    #[test]
    fn prefixes_are_literal() {
        assert_eq!(scan_pattern("", ""), "*");
        assert_eq!(scan_pattern("app:", ""), "app:*");
        assert_eq!(scan_pattern("", "a"), "*a*");
        assert_eq!(scan_pattern("[a]", "b*\\"), r"\[a\]*b\*\\*");
    }
}
