//! Finds the names of locks, or of completed run-once jobs, by scanning the keys of every server.
//!
//! There is no index of locks, because it would add a command to every acquire and miss the locks of other libraries.
//! Each page of keys is discarded after it was checked, so memory use depends only on the number of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout};

use crate::config::{ListOptions, ListProgress};
use crate::error::{Fault, FaultClass};
use crate::node::{CancelFlag, ConnectionState, Mailbox, Node, Responder, Submission};
use crate::protocol::{Command, Reply, Scan, scan_count};
use crate::quorum::NodeSet;
use crate::runtime::{locked, run_user_callback};
use crate::types::{
    Keys, Storage, StoredKey, completed_job, completion_pattern, fence_key, scan_pattern,
    slot_fence_pattern,
};

/// The number of keys whose values are checked in one round trip.
const FILTER_BATCH: usize = 256;

/// The number of a shard's slots whose copies of completion records are read concurrently.
const SLOTS_BATCH: usize = 32;

/// The keys that a scan searches for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The keys of holders, waiters and pauses.
    Locks,
    /// The completion records of run-once jobs.
    CompletionRecords,
}

/// The result of scanning all nodes.
pub(super) struct Scanned {
    /// The locks that have a key on at least one node.
    pub(super) locks: Vec<Keys>,
    /// The jobs that have a crash record on at least one node. No other job can be paused.
    pub(super) crash_records: BTreeSet<String>,
    /// True if the scan has omitted locks because it had reached its limit.
    pub(super) has_more: bool,
    /// For each node, the fault that prevented a complete scan.
    pub(super) faults: Vec<Option<Fault>>,
    /// The number of nodes on which at least one server or shard was scanned completely.
    pub(super) nodes_reached: usize,
    /// A different key prefix under which a node has Quorlock's data.
    pub(super) other_key_prefix: Option<String>,
}

/// Scans all `nodes` concurrently for at most `limit` locks whose names start with `name_prefix`.
pub(super) async fn scan(
    nodes: &NodeSet,
    (target, name_prefix, limit): (Target, &str, usize),
    options: &ListOptions,
) -> Scanned {
    let key_prefix = &nodes.env.settings.key_prefix;
    let scanner = Scanner {
        nodes,
        name_prefix,
        options,
        target,
        pattern: match target {
            Target::Locks => scan_pattern(key_prefix, name_prefix),
            Target::CompletionRecords => completion_pattern(key_prefix, name_prefix),
        },
        found: Mutex::new(Found {
            limit,
            ..Found::default()
        }),
    };
    let results = join_all(nodes.all.iter().map(|node| scanner.scan_node(node))).await;
    let found = std::mem::take(&mut *locked(&scanner.found));
    let keys = |((name, storage), slot): ((String, Storage), u32)| match storage {
        Storage::Mutex => Keys::new(key_prefix, &name).ok(),
        Storage::RwLock => Keys::rwlock(key_prefix, &name).ok(),
        // The nodes do not store a semaphore's limit.
        Storage::Semaphore => Keys::semaphore(key_prefix, &name, slot + 1, 1).ok(),
    };
    Scanned {
        other_key_prefix: found.most_used_prefix(key_prefix),
        nodes_reached: found.nodes_reached,
        has_more: found.has_more,
        crash_records: found.crash_records,
        locks: found.locks.into_iter().filter_map(keys).collect(),
        faults: results.into_iter().map(Result::err).collect(),
    }
}

struct Scanner<'a> {
    nodes: &'a NodeSet,
    name_prefix: &'a str,
    options: &'a ListOptions,
    target: Target,
    pattern: String,
    found: Mutex<Found>,
}

#[derive(Default)]
struct Found {
    /// The name and type of each lock, with the highest semaphore slot that was seen.
    locks: BTreeMap<(String, Storage), u32>,
    crash_records: BTreeSet<String>,
    /// The maximum size of `locks`.
    limit: usize,
    has_more: bool,
    /// The number of internal keys under each other key prefix.
    other_prefixes: BTreeMap<String, usize>,
    nodes_reached: usize,
    keys_scanned: u64,
}

impl Found {
    fn add(&mut self, name: &str, storage: Storage, slot: u32) {
        let lock = (name.to_owned(), storage);
        if self.locks.len() >= self.limit && !self.locks.contains_key(&lock) {
            self.has_more = true;
            return;
        }
        let highest = self.locks.entry(lock).or_default();
        *highest = slot.max(*highest);
    }

    /// Returns the other key prefix with the most internal keys, preferring one under which a mutex is held. The first
    /// prefix in scan order could be a mistyped one, because every client creates the fencing key when it connects.
    fn most_used_prefix(&self, own_prefix: &str) -> Option<String> {
        let has_mutex = |prefix: &str| {
            let start = &prefix[own_prefix.len()..];
            let mut later = self.locks.range((start.to_owned(), Storage::Mutex)..);
            later
                .next()
                .is_some_and(|((name, _), _)| name.starts_with(start))
        };
        // On a tie, the last prefix wins, so "app:" is preferred to "app".
        let prefixes = self.other_prefixes.iter();
        let best = prefixes.max_by_key(|(prefix, keys)| (has_mutex(prefix), **keys));
        best.map(|(prefix, _)| prefix.clone())
    }
}

impl Scanner<'_> {
    /// Scans a single server, or each shard of a cluster. A shard that fails does not stop the scan of the others.
    async fn scan_node(&self, node: &Arc<dyn Node>) -> Result<(), Fault> {
        self.wait_until_connected(node).await?;
        let mut servers = node.shards();
        if servers.is_empty() {
            servers.push(Arc::clone(node));
        }
        let (mut keys_scanned, mut results) = (0, Vec::new());
        for server in servers {
            let mut result = self.scan_server(&*server, &mut keys_scanned).await;
            if result.is_ok() && self.target == Target::CompletionRecords {
                result = Box::pin(self.scan_copies(&**node, &*server)).await;
            }
            results.push(result);
        }
        locked(&self.found).nodes_reached += usize::from(results.iter().any(Result::is_ok));
        results.into_iter().collect()
    }

    async fn wait_until_connected(&self, node: &Arc<dyn Node>) -> Result<(), Fault> {
        let mut state = node.connection_state();
        let limit = 2 * self.nodes.env.settings.connect_timeout;
        let decided = state.wait_for(|state| *state != ConnectionState::Connecting);
        match timeout(limit, decided).await {
            Ok(Ok(state)) => match &*state {
                ConnectionState::Down(fault) => Err(fault.clone()),
                _ => Ok(()),
            },
            _ => Err(Fault::refused(FaultClass::Timeout, "still connecting")),
        }
    }

    async fn scan_server(&self, server: &dyn Node, keys_scanned: &mut u64) -> Result<(), Fault> {
        let (mut next, mut is_first) = (Some("0".to_owned()), true);
        let mut candidates = Vec::new();
        while let Some(cursor) = next {
            let pattern = self.pattern.clone();
            let page;
            (page, next) = self
                .ask(server, Command::Scan(Scan::Page { pattern, cursor }))
                .await?;
            candidates.extend(page.into_iter().filter(|key| self.record(key)));
            if !candidates.is_empty() && (next.is_none() || candidates.len() >= FILTER_BATCH) {
                let keys = std::mem::take(&mut candidates);
                let (locks, _) = self
                    .ask(server, Command::Scan(Scan::Filter { keys, is_first }))
                    .await?;
                is_first = false;
                let prefix_bytes = self.nodes.env.settings.key_prefix.len();
                let mut found = locked(&self.found);
                for key in locks {
                    found.add(&key[prefix_bytes..], Storage::Mutex, 0);
                }
            }
            *keys_scanned += scan_count(&self.pattern);
            self.report_progress(*keys_scanned);
        }
        Ok(())
    }

    /// Finds the completion records of which `server` has only a copy. `server` is `node` or one of its shards.
    async fn scan_copies(&self, node: &dyn Node, server: &dyn Node) -> Result<(), Fault> {
        let key_prefix = &self.nodes.env.settings.key_prefix;
        match server.capabilities() {
            // A user without these permissions neither writes nor reads copies.
            Some(caps) if !caps.queue => return Ok(()),
            Some(caps) if !caps.sharded => {
                return self.read_copies(node, fence_key(key_prefix)).await;
            }
            Some(_) => {}
            None => {
                return Err(Fault::refused(
                    FaultClass::Disconnected,
                    "the connection has closed",
                ));
            }
        }
        let (mut next, mut fences) = (Some("0".to_owned()), BTreeSet::new());
        while let Some(cursor) = next {
            let pattern = slot_fence_pattern(key_prefix);
            let step = Command::Scan(Scan::Page { pattern, cursor });
            let keys;
            (keys, next) = self.ask(server, step).await?;
            fences.extend(keys);
        }
        // The node routes each read, because a slot can move during the scan.
        let reads = stream::iter(fences).map(|fence| self.read_copies(node, fence));
        reads.buffer_unordered(SLOTS_BATCH).try_collect().await
    }

    /// Records the jobs that have a copy among the fencing counters at the key `fence`.
    async fn read_copies(&self, node: &dyn Node, fence: String) -> Result<(), Fault> {
        let (keys, mut next) = (Keys::trial(&fence), Some("0".to_owned()));
        while let Some(cursor) = next {
            let keys = keys.clone();
            let marks;
            (marks, next) = self.ask(node, Command::ListCopies { keys, cursor }).await?;
            for mark in marks {
                self.record(&mark);
            }
        }
        Ok(())
    }

    /// Records the lock that `key` belongs to. Returns true if only the key's value can show whether it is a lock.
    fn record(&self, key: &str) -> bool {
        let key_prefix = &self.nodes.env.settings.key_prefix;
        if self.target == Target::CompletionRecords {
            let name = completed_job(key_prefix, key);
            if let Some(name) = name.filter(|name| name.starts_with(self.name_prefix)) {
                locked(&self.found).add(name, Storage::Mutex, 0);
            }
            return false;
        }
        match StoredKey::parse(key_prefix, key) {
            Some(StoredKey::MaybeMutex(name)) => return name.starts_with(self.name_prefix),
            Some(StoredKey::Part {
                name,
                storage,
                slot,
            }) if name.starts_with(self.name_prefix) => {
                locked(&self.found).add(name, storage, slot);
            }
            Some(StoredKey::CrashRecord(name)) if name.starts_with(self.name_prefix) => {
                let mut found = locked(&self.found);
                found.add(name, Storage::Mutex, 0);
                found.crash_records.insert(name.to_owned());
            }
            Some(StoredKey::OtherPrefix(prefix)) => {
                let mut found = locked(&self.found);
                *found.other_prefixes.entry(prefix.to_owned()).or_default() += 1;
            }
            Some(StoredKey::Part { .. } | StoredKey::CrashRecord(_)) | None => {}
        }
        false
    }

    fn report_progress(&self, keys_scanned: u64) {
        let Some(callback) = &self.options.on_progress else {
            return;
        };
        let mut found = locked(&self.found);
        found.keys_scanned = found.keys_scanned.max(keys_scanned);
        let progress = ListProgress {
            keys_scanned: found.keys_scanned,
            locks_found: found.locks.len(),
        };
        drop(found);
        run_user_callback(|| callback(progress));
    }

    /// Runs one step on `server`. Returns its keys, and the cursor if there is another page.
    async fn ask(
        &self,
        server: &dyn Node,
        step: Command,
    ) -> Result<(Vec<String>, Option<String>), Fault> {
        let settings = &self.nodes.env.settings;
        // No lease depends on this call, so a short node timeout does not apply.
        let limit = settings
            .node_timeout(settings.ttl)
            .max(settings.connect_timeout);
        let mailbox = Mailbox::new();
        server.submit(Submission {
            command: step.into(),
            connect_by: Instant::now() + limit,
            cancelled: CancelFlag::never(),
            responder: Responder::new(0, Arc::clone(&mailbox) as _),
        });
        let response = timeout(limit, mailbox.next()).await.ok();
        match response.map(|response| response.result).transpose()? {
            Some(Reply::Keys { keys, cursor }) => Ok((keys, cursor)),
            _ => Err(Fault::refused(
                FaultClass::Timeout,
                "no response within the node timeout",
            )),
        }
    }
}
