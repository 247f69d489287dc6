//! The names of all Redis keys and channels that belong to a lock.
//!
//! The lock key is the client's key prefix followed by the caller's name for the lock. Other Redlock libraries that use
//! the same key therefore exclude Quorlock, and are excluded by it.
//!
//! All other state of a lock, such as its waiter queue, is stored in *companion keys*. They start with the same prefix,
//! so one ACL pattern covers them, and they hash to the same Redis Cluster slot as the lock key.
//!
//! Key names and hashes are part of the stored format (`docs/wire-format.md`). Changing them would stop clients of
//! different versions from excluding each other.
//!
//! "Slot" has two meanings here: a *semaphore slot* is one permit, and a *cluster slot* is a Redis Cluster hash slot.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::types::multi_keys::MultiKeys;
use crate::types::slot::{slot_of, tag_for_slot};
use crate::types::{OwnerToken, TicketId};

/// The maximum length of a lock key in bytes, including the prefix.
pub const KEY_BYTES_MAX: usize = 1024;

/// The start of every internal key, after the client's prefix. Lock names must not start with it, because they could
/// collide with another lock's queue or with the fencing counters.
const RESERVED_PREFIX: &str = "quorlock:";

/// The name of the sorted set that stores the fencing counters.
const FENCE: &str = "fence";

/// The number of fencing counters per node and prefix. They are the members of one sorted set.
///
/// Locks share counters by hash. Memory use is therefore bounded, so counters never have to expire and tokens never
/// decrease.
pub const FENCE_COUNTERS: u64 = 4096;

/// The number of fencing counters per cluster slot. In a cluster, a counter must be in the same slot as its lock.
pub const FENCE_COUNTERS_PER_SLOT: u64 = 4;

/// The identity of a lock, from which all its key names are derived. Cheap to clone.
///
/// One type covers mutexes, read/write locks, multi-resource locks and semaphores, so that voting, renewal and release
/// work the same way for all of them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys(Arc<Inner>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Inner {
    hash: u64,
    /// The length of the prefix within `lock`.
    prefix_bytes: usize,
    lock: String,
    /// Set for multi-resource locks and semaphores.
    multi_keys: Option<Box<MultiKeys>>,
    /// True for a read/write lock, which is independent of the mutex with the same name.
    is_rwlock: bool,
}

impl Keys {
    /// Returns the keys of the mutex `name`. Fails if the name is empty, too long, or starts with `quorlock:`.
    pub fn new(prefix: &str, name: &str) -> Result<Self> {
        if name.is_empty() {
            return Err(Error::invalid("name", "must not be empty"));
        }
        let bytes = prefix.len() + name.len();
        if bytes > KEY_BYTES_MAX {
            let message =
                format!("must be at most {KEY_BYTES_MAX} bytes with its prefix, is {bytes}");
            return Err(Error::invalid("name", message));
        }
        if name.starts_with(RESERVED_PREFIX) {
            let message =
                "must not begin with quorlock: which is where Quorlock keeps its own keys";
            return Err(Error::invalid("name", message));
        }
        let mut lock = String::with_capacity(bytes);
        lock.push_str(prefix);
        lock.push_str(name);
        Ok(Keys::from_parts(fnv_1a(&lock), prefix.len(), lock, None))
    }

    /// Returns the keys of the trial lock of `health`. `key` is a [`trial_key`], followed by a hash tag in a cluster.
    pub(crate) fn trial(key: &str) -> Self {
        let prefix_bytes = key.rfind(RESERVED_PREFIX).unwrap_or(0);
        Keys::from_parts(fnv_1a(key), prefix_bytes, key.to_owned(), None)
    }

    /// Returns the keys of the short-lived lock that shows whether two addresses are the same server.
    pub fn identity_probe(prefix: &str, id: &str) -> Self {
        let lock = format!("{prefix}{RESERVED_PREFIX}identity:{id}");
        Keys::from_parts(fnv_1a(&lock), prefix.len(), lock, None)
    }

    pub(super) fn from_parts(
        hash: u64,
        prefix_bytes: usize,
        lock: String,
        multi_keys: Option<Box<MultiKeys>>,
    ) -> Self {
        Keys(Arc::new(Inner {
            hash,
            prefix_bytes,
            lock,
            multi_keys,
            is_rwlock: false,
        }))
    }

    pub(super) fn multi_keys(&self) -> Option<&MultiKeys> {
        self.0.multi_keys.as_deref()
    }

    /// Returns the keys of the read/write lock `name`. It does not exclude the mutex with the same name.
    pub fn rwlock(prefix: &str, name: &str) -> Result<Self> {
        let Keys(mutex) = Keys::new(prefix, name)?;
        Ok(Keys(Arc::new(Inner {
            hash: mutex.hash,
            prefix_bytes: mutex.prefix_bytes,
            lock: mutex.lock.clone(),
            multi_keys: None,
            is_rwlock: true,
        })))
    }

    /// Returns true for a read/write lock.
    pub fn is_rwlock(&self) -> bool {
        self.0.is_rwlock
    }

    /// Returns the key from which the names of the companion keys are derived.
    pub fn base_key(&self) -> &str {
        &self.0.lock
    }

    /// Returns the name without the prefix. The names of a multi-resource lock are joined by commas.
    pub fn name(&self) -> &str {
        match self.multi_keys() {
            None => &self.0.lock[self.0.prefix_bytes..],
            Some(multi_keys) => multi_keys.name(),
        }
    }

    /// Returns the lock key. If there are several, returns the first.
    pub fn lock(&self) -> &str {
        &self.first().0.lock
    }

    /// Returns the key of the fencing counters on a standalone server.
    pub fn fence(&self) -> String {
        fence_key(self.prefix())
    }

    /// Returns the key of the fencing counters in a cluster, which is in the lock's cluster slot.
    pub fn fence_in_slot(&self) -> String {
        format!(
            "{}:{{{}}}",
            self.fence(),
            tag_for_slot(slot_of(self.base_key()))
        )
    }

    /// Returns the index of this lock's fencing counter, if there are `counters` in total.
    pub fn counter(&self, counters: u64) -> u64 {
        self.first().hash() % counters
    }

    /// Returns the key of the waiter queue, a sorted set in arrival order.
    pub fn queue(&self) -> String {
        self.queue_segments().concat()
    }

    /// Returns [`Keys::queue`] as segments to concatenate, which avoids an allocation.
    pub fn queue_segments(&self) -> [&str; 6] {
        self.companion_segments("queue")
    }

    /// Returns the key of the waiting flag as segments to concatenate. A lock's queue is stored on only one node. The
    /// flag shows on other nodes that the lock has waiters.
    pub fn waiting_flag(&self) -> [&str; 6] {
        self.companion_segments("waiting")
    }

    /// Returns the key of the sorted set that stores when each waiter's heartbeat expires.
    pub fn heartbeats(&self) -> String {
        self.companion("beats")
    }

    /// Returns the base key of the semaphore with this name.
    pub(super) fn semaphore_base_key(&self) -> String {
        let (prefix, lock) = (self.prefix(), self.base_key());
        match hash_tag(lock) {
            // The usual "=" separator would collide with the companion keys of a lock named "{tag}:slots".
            Some(_) => [prefix, RESERVED_PREFIX, "%", lock, ":slots"].concat(),
            None => self.companion("slots"),
        }
    }

    /// Returns the key that counts how many times each semaphore waiter was bypassed by requests for fewer slots.
    pub fn bypass_counts(&self) -> String {
        self.companion("passes")
    }

    /// Returns the key that stores the writer or upgradeable holder of a read/write lock.
    pub fn exclusive(&self) -> String {
        self.companion("seat")
    }

    /// Returns the key of the sorted set that stores each reader with its expiry time.
    pub fn readers(&self) -> String {
        self.companion("readers")
    }

    /// Returns the key that stores each reader's latest operation number, and whether readers go before the next
    /// writer.
    pub fn operations(&self) -> String {
        self.companion("operations")
    }

    /// Returns the key of the queue of waiting readers.
    pub fn reader_queue(&self) -> String {
        self.companion("readqueue")
    }

    /// Returns the key of the queue of waiting writers. A waiting writer blocks new readers.
    pub fn writer_queue(&self) -> String {
        self.companion("writequeue")
    }

    /// Returns the key that stores the heartbeat expiry of waiting readers and writers.
    pub fn rwlock_heartbeats(&self) -> String {
        self.companion("sharedbeats")
    }

    /// Returns the key of an owner's tombstone. A release sets it so that an acquire that arrives later is rejected.
    pub fn tombstone(&self, token: &OwnerToken) -> String {
        self.companion(&["tomb:", token.id()].concat())
    }

    /// Returns the key that stores the sequence number of an owner's latest renewal. Like a tombstone, the key stops
    /// commands that arrive late.
    pub fn renewal_sequence(&self, token: &OwnerToken) -> String {
        self.companion(&["tomb:", token.id(), ":renewal"].concat())
    }

    /// Returns the key that stores the state of a ticket: `seen`, `taken` or `spent`.
    pub fn ticket_mark(&self, ticket: &TicketId) -> String {
        self.companion(&["spent:", ticket.as_str()].concat())
    }

    /// Returns the ticket's mark and the owner's tombstone. Scripts read both to detect a delayed hand-over command.
    pub fn late_command_markers(&self, ticket: &TicketId, owner: &OwnerToken) -> [String; 2] {
        [self.ticket_mark(ticket), self.tombstone(owner)]
    }

    /// Returns true if the lock admits several holders, so that holding it does not exclude a ticket's other workers.
    pub fn needs_worker_lock(&self) -> bool {
        self.is_rwlock() || self.is_semaphore()
    }

    /// Returns the mutex that the one worker of `ticket` holds, if the lock type [needs it](Keys::needs_worker_lock).
    pub fn worker_lock(&self, ticket: &TicketId) -> Keys {
        let [_, lock] = self.worker_keys(ticket);
        Keys::from_parts(self.hash(), self.0.prefix_bytes, lock, None)
    }

    /// Returns the key that records the last adopter of `ticket`, and the key of its worker lock.
    pub fn worker_keys(&self, ticket: &TicketId) -> [String; 2] {
        let mark = self.ticket_mark(ticket);
        [format!("{mark}:adopter"), format!("{mark}:worker")]
    }

    /// Returns the common prefix of all clients' wake-up channels.
    pub fn wake_channel_prefix(&self) -> String {
        wake_channel(self.prefix(), "")
    }

    /// Returns a stable hash of the key. It selects the lock's fencing counter and the node that stores its queue.
    pub fn hash(&self) -> u64 {
        self.0.hash
    }

    pub(super) fn prefix(&self) -> &str {
        &self.0.lock[..self.0.prefix_bytes]
    }

    pub(super) fn companion(&self, what: &str) -> String {
        self.companion_segments(what).concat()
    }

    fn companion_segments<'a>(&'a self, what: &'a str) -> [&'a str; 6] {
        let (prefix, lock) = (self.prefix(), self.base_key());
        if self.is_semaphore() {
            // A semaphore's base key is already a companion key, so it has the prefix and the hash tag.
            return [lock, ":", what, "", "", ""];
        }
        // A lock key with a hash tag needs no braces. The "=" keeps the companions of "a" and "{a}" distinct.
        let (open, close) = if hash_tag(lock).is_some() {
            ("=", ":")
        } else {
            ("{", "}:")
        };
        [prefix, RESERVED_PREFIX, open, lock, close, what]
    }
}

impl Hash for Keys {
    /// Hashes only the base key. That distinguishes nearly all locks, and is cheap for a lock with many names.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.base_key().hash(state);
    }
}

/// Computes the 64-bit FNV-1a hash. Unlike Rust's default hasher, it is the same in every version and language.
pub(crate) fn fnv_1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0.lock)?;
        match self.multi_keys() {
            None => Ok(()),
            Some(multi_keys) => multi_keys.fmt(f),
        }
    }
}

/// Returns the key of the fencing counters for `prefix`.
pub fn fence_key(prefix: &str) -> String {
    [prefix, RESERVED_PREFIX, FENCE].concat()
}

/// Returns the Pub/Sub channel on which nodes notify the waiters of `client`.
pub fn wake_channel(prefix: &str, client: &str) -> String {
    format!("{prefix}quorlock:wake:{client}")
}

/// Returns the key of the restart marker, which reveals whether a node has lost its data.
pub fn marker_key(prefix: &str) -> String {
    format!("{prefix}{RESERVED_PREFIX}marker")
}

/// Returns the reserved key on which the health check tries locking.
pub fn trial_key(prefix: &str) -> String {
    format!("{prefix}{RESERVED_PREFIX}trial")
}

/// Returns the hash tag of `key`, as defined by the Redis Cluster specification.
pub(super) fn hash_tag(key: &str) -> Option<&str> {
    let (_, rest) = key.split_once('{')?;
    let (tag, _) = rest.split_once('}')?;
    Some(tag).filter(|tag| !tag.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn companions_share_hash_tag_and_prefix() {
        let keys = Keys::new("app:", "invoice:42").expect("valid");
        assert_eq!(keys.lock(), "app:invoice:42");
        assert_eq!(keys.name(), "invoice:42");
        assert_eq!(keys.heartbeats(), "app:quorlock:{app:invoice:42}:beats");
        assert_eq!(keys.fence(), "app:quorlock:fence");
        assert_eq!(keys.wake_channel_prefix(), "app:quorlock:wake:");
        let keys = Keys::new("", "a{b}c").expect("valid");
        assert_eq!(keys.queue(), "quorlock:=a{b}c:queue");
    }

    #[test]
    fn length_counts_the_prefix() {
        assert!(Keys::new("", &"x".repeat(1024)).is_ok());
        let error = Keys::new("p", &"x".repeat(1024)).expect_err("too long");
        assert_eq!(error.field(), Some("name"));
        assert!(Keys::new("p", "").is_err());
    }
}
