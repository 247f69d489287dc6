//! The options of the calls with which an operator lists and breaks locks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{Error, Result, check_duration};
use crate::types::{KEY_BYTES_MAX, PERMITS_MAX};

/// The maximum length of the reason for a break. It is stored in the lock's key.
const REASON_BYTES_MAX: usize = 200;
const DEFAULT_BREAK_WAIT: Duration = Duration::from_secs(30);
const BREAK_WAIT_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The progress of [`Client::locks`](crate::Client::locks).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListProgress {
    /// The approximate number of keys that were examined, on the node with the most.
    pub keys_scanned: u64,
    /// The number of locks that were found so far.
    pub locks_found: usize,
}

/// The options of [`Client::locks`](crate::Client::locks). Pass `()` for the defaults.
#[derive(Clone, Default)]
pub struct ListOptions {
    pub(crate) held_over: Option<Duration>,
    pub(crate) on_progress: Option<Arc<dyn Fn(ListProgress) + Send + Sync>>,
    pub(crate) partial_clusters: bool,
    pub(crate) unheld_pauses: bool,
}

impl ListOptions {
    /// Returns the default options, which list every lock.
    pub fn new() -> Self {
        Self::default()
    }

    /// Lists only the locks that have been held for at least `duration`.
    #[must_use]
    pub fn held_over(mut self, duration: Duration) -> Self {
        self.held_over = Some(duration);
        self
    }

    /// Calls `callback` after each page of the scan. It runs on the engine thread, so it must not block.
    #[must_use]
    pub fn on_progress(mut self, callback: impl Fn(ListProgress) + Send + Sync + 'static) -> Self {
        self.on_progress = Some(Arc::new(callback));
        self
    }

    /// Lists the locks of a cluster's other shards if a shard is down. The caller must check the faults of the listed
    /// nodes, because locks can be missing. Only the `quorlock` command needs this method.
    #[doc(hidden)]
    #[must_use]
    pub fn partial_clusters(mut self) -> Self {
        self.partial_clusters = true;
        self
    }

    /// Also lists the paused jobs whose lock is free. Only the `quorlock` command needs this method.
    #[doc(hidden)]
    #[must_use]
    pub fn unheld_pauses(mut self) -> Self {
        self.unheld_pauses = true;
        self
    }
}

impl From<()> for ListOptions {
    fn from((): ()) -> Self {
        Self::new()
    }
}

impl fmt::Debug for ListOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListOptions")
            .field("held_over", &self.held_over)
            .finish_non_exhaustive()
    }
}

/// Returns an error if no lock name can start with `prefix` because of its length.
pub(crate) fn check_name_prefix(prefix: &str) -> Result<()> {
    if prefix.len() <= KEY_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "must be at most {KEY_BYTES_MAX} bytes, got {}",
        prefix.len()
    );
    Err(Error::invalid("prefix", message))
}

/// The options of [`Client::break_lock`](crate::Client::break_lock). Pass a string to set only the reason.
#[derive(Debug, Clone)]
pub struct BreakOptions {
    pub(crate) reason: String,
    pub(crate) wait: Duration,
    pub(crate) holder: Option<String>,
    pub(crate) slot: Option<u32>,
    pub(crate) force: bool,
}

impl BreakOptions {
    /// Returns the default options with `reason`, from 1 to 200 bytes. The holder's error shows the reason, and so
    /// does the list of locks.
    pub fn new(reason: impl Into<String>) -> Self {
        BreakOptions {
            reason: reason.into(),
            wait: DEFAULT_BREAK_WAIT,
            holder: None,
            slot: None,
            force: false,
        }
    }

    /// Sets how long to wait until the lock is free. The call fails without changing anything if a holder's lease has
    /// more time left than this. Default: 30 s.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Breaks only the holders whose owner starts with these fields of `host/pid/language/label`, such as `web-3` or
    /// `web-3/4711`. By default, all holders are broken.
    #[must_use]
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.holder = Some(holder.into());
        self
    }

    /// Breaks only the holder of the semaphore permit with this number.
    #[must_use]
    pub fn slot(mut self, slot: u32) -> Self {
        self.slot = Some(slot);
        self
    }

    /// Deletes the lock's keys immediately. **A holder that is still running then shares the lock with the next
    /// holder.** Use this option only if you know that the holder has stopped.
    #[must_use]
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    pub(crate) fn validate(&self) -> Result<()> {
        if self.reason.trim().is_empty() {
            let message = "must not be empty. Tell the holder why you break its lock";
            return Err(Error::invalid("break.reason", message));
        }
        if self.reason.len() > REASON_BYTES_MAX {
            let message = format!(
                "must be at most {REASON_BYTES_MAX} bytes, got {}",
                self.reason.len()
            );
            return Err(Error::invalid("break.reason", message));
        }
        if self
            .holder
            .as_deref()
            .is_some_and(|holder| holder.trim().is_empty())
        {
            let message = "must not be empty. Omit it to break all holders";
            return Err(Error::invalid("break.holder", message));
        }
        if let Some(slot) = self.slot.filter(|slot| *slot >= PERMITS_MAX) {
            let message = format!("must be less than {PERMITS_MAX}, got {slot}");
            return Err(Error::invalid("break.slot", message));
        }
        check_duration("break.wait_ms", self.wait, Duration::ZERO, BREAK_WAIT_MAX)
    }

    /// Returns true if the options select the holder `owner`, which has the semaphore permit `slot`, if any.
    pub(crate) fn selects(&self, owner: &str, slot: Option<u32>) -> bool {
        let starts_with = |fields: &str| {
            let rest = owner.strip_prefix(fields);
            rest.is_some_and(|rest| {
                rest.is_empty() || rest.starts_with('/') || fields.ends_with('/')
            })
        };
        self.holder.as_deref().is_none_or(starts_with) && (self.slot.is_none() || self.slot == slot)
    }
}

impl From<&str> for BreakOptions {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}
