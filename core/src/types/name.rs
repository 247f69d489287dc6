//! What is locked, and the keys that stand for it on a server.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::types::multi_keys::MultiKeys;
use crate::types::slot::{slot_of, tag_for_slot};
use crate::types::{OwnerToken, TicketId};

/// The longest key, prefix included.
pub const KEY_BYTES_MAX: usize = 1024;

/// How everything that Quorlock keeps beside locks begins, behind the prefix. No lock may be named so:
/// it would be another lock's queue or counter.
const RESERVED_PREFIX: &str = "quorlock:";

/// What the fencing counters are named.
const FENCE: &str = "fence";

/// Fencing counters of one node behind one prefix, members of one sorted set. Resources share them, so that
/// they need neither expire nor be remembered elsewhere: the memory they take is bounded, and a token never
/// goes back.
pub const FENCE_COUNTERS: u64 = 4096;

/// The same in a cluster, for each of its slots: a counter must be where the lock is.
pub const FENCE_COUNTERS_PER_SLOT: u64 = 4;

/// The keys of one resource on one node.
///
/// The lock key is what the caller named, behind the prefix, so that other libraries on the same
/// key exclude us and we them. What Quorlock adds for the resource stands in companion keys with the
/// lock key's hash tag and prefix, so that an ACL on the prefix covers them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys(Arc<Inner>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Inner {
    hash: u64,
    /// How much of the lock key is the prefix.
    prefix_bytes: usize,
    lock: String,
    /// Where they stand for several locks held as one.
    multi_keys: Option<Box<MultiKeys>>,
    /// True where they are a read/write lock's, which is another resource than the mutex of the name.
    is_rwlock: bool,
}

impl Keys {
    /// The keys of `name` behind `prefix`; refuses an empty or too long name.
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

    /// The keys of the read/write lock `name`. They stand beside the mutex of that name, which they do
    /// not exclude.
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

    /// True where they are a read/write lock's.
    pub fn is_rwlock(&self) -> bool {
        self.0.is_rwlock
    }

    /// The key that everything else here is named by.
    pub fn base_key(&self) -> &str {
        &self.0.lock
    }

    /// The name as the caller gave it; of several, all of them.
    pub fn name(&self) -> &str {
        match self.multi_keys() {
            None => &self.0.lock[self.0.prefix_bytes..],
            Some(multi_keys) => multi_keys.name(),
        }
    }

    /// The lock key itself; of several, the first.
    pub fn lock(&self) -> &str {
        &self.first().0.lock
    }

    /// The fencing counters behind this prefix.
    pub fn fence(&self) -> String {
        fence_key(self.prefix())
    }

    /// The same in a cluster: counters in the slot of the lock.
    pub fn fence_in_slot(&self) -> String {
        format!(
            "{}:{{{}}}",
            self.fence(),
            tag_for_slot(slot_of(self.base_key()))
        )
    }

    /// Which of `counters` is this resource's, and that of all that share it.
    pub fn counter(&self, counters: u64) -> u64 {
        self.first().hash() % counters
    }

    /// The waiters in order of arrival.
    pub fn queue(&self) -> String {
        self.queue_segments().concat()
    }

    /// The same for who need not have it in one piece.
    pub fn queue_segments(&self) -> [&str; 6] {
        self.companion_segments("queue")
    }

    /// The flag that shows on other nodes than the queue node that the lock has waiters, in pieces to concatenate.
    pub fn waiting_flag(&self) -> [&str; 6] {
        self.companion_segments("waiting")
    }

    /// Until when each waiter counts as alive.
    pub fn heartbeats(&self) -> String {
        self.companion("beats")
    }

    /// What the slots of the semaphore of this name are named by, and all that is kept beside them.
    pub(super) fn semaphore_base_key(&self) -> String {
        let (prefix, lock) = (self.prefix(), self.base_key());
        match hash_tag(lock) {
            // Behind the mark of other locks it would be what is kept for the lock "{tag}:slots".
            Some(_) => [prefix, RESERVED_PREFIX, "%", lock, ":slots"].concat(),
            None => self.companion("slots"),
        }
    }

    /// How often each waiter of a semaphore that wants much was passed.
    pub fn bypass_counts(&self) -> String {
        self.companion("passes")
    }

    /// Who writes, or is upgradeable, in a read/write lock.
    pub fn exclusive(&self) -> String {
        self.companion("seat")
    }

    /// Until when each reader of a read/write lock has its place.
    pub fn readers(&self) -> String {
        self.companion("readers")
    }

    /// What each reader did last, and whose turn it is.
    pub fn operations(&self) -> String {
        self.companion("operations")
    }

    /// Readers that wait, in order of arrival.
    pub fn reader_queue(&self) -> String {
        self.companion("readqueue")
    }

    /// Writers that wait, in order of arrival: while one does, no new reader comes in.
    pub fn writer_queue(&self) -> String {
        self.companion("writequeue")
    }

    /// Until when each of both counts as alive.
    pub fn rwlock_heartbeats(&self) -> String {
        self.companion("sharedbeats")
    }

    /// The mark left where a release came before its acquire.
    pub fn tombstone(&self, token: &OwnerToken) -> String {
        self.companion(&["tomb:", token.id()].concat())
    }

    /// Returns the key that stores the sequence number of an owner's latest renewal. Like a tombstone, the key stops
    /// commands that arrive late.
    pub fn renewal_sequence(&self, token: &OwnerToken) -> String {
        self.companion(&["tomb:", token.id(), ":renewal"].concat())
    }

    /// The mark that a ticket was seen, and that its work is done.
    pub fn ticket_mark(&self, ticket: &TicketId) -> String {
        self.companion(&["spent:", ticket.as_str()].concat())
    }

    /// The marks that tell that a message about a hand-over came late: what became of the ticket, and that the
    /// owner gave the lock back.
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

    /// What the channels of waiting clients begin with.
    pub fn wake_channel_prefix(&self) -> String {
        wake_channel(self.prefix(), "")
    }

    /// A stable number from the key, which chooses the resource's home node and its counter.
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
            // The semaphore is a companion itself.
            return [lock, ":", what, "", "", ""];
        }
        // The mark keeps "a" and "{a}" apart.
        let (open, close) = if hash_tag(lock).is_some() {
            ("=", ":")
        } else {
            ("{", "}:")
        };
        [prefix, RESERVED_PREFIX, open, lock, close, what]
    }
}

impl Hash for Keys {
    /// Of the stem alone, which tells nearly all apart: there may be many names behind it.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.base_key().hash(state);
    }
}

/// The same in every version and language, which a standard hasher does not promise.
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

/// The fencing counters behind a prefix.
pub fn fence_key(prefix: &str) -> String {
    [prefix, RESERVED_PREFIX, FENCE].concat()
}

/// The channel on which nodes call the waiters of one client.
pub fn wake_channel(prefix: &str, client: &str) -> String {
    format!("{prefix}quorlock:wake:{client}")
}

/// The key of a node's marker, one for each prefix.
pub fn marker_key(prefix: &str) -> String {
    format!("{prefix}{RESERVED_PREFIX}marker")
}

/// A key that is no lock's, for trying what a server takes.
pub fn trial_key(prefix: &str) -> String {
    format!("{prefix}{RESERVED_PREFIX}trial")
}

/// The part of `key` that a cluster hashes alone, as the cluster specification defines it.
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
