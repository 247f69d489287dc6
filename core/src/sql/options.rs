//! The options of a fence.

use std::str::FromStr;

use crate::error::{Error, Result};
use crate::sql::dialect::Dialect;
use crate::types::KEY_BYTES_MAX;

/// The options of [`Guard::start_fence`](crate::Guard::start_fence).
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct FenceOptions {
    pub(super) dialect: Dialect,
    pub(crate) done: Option<String>,
    pub(super) unless_done: Option<String>,
    pub(super) snapshot: SnapshotCheck,
    pub(super) batch: Option<Batch>,
}

/// What a fence does if a MySQL or MariaDB transaction reads a snapshot from before the previous holder's commit.
///
/// With REPEATABLE READ, the first query of a transaction fixes the snapshot. If that query ran before the lock was
/// acquired, later reads return outdated rows unless they use `FOR UPDATE`. Other databases have no such fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SnapshotCheck {
    /// Emit a warning, once for each client. Fail like `Strict` if an earlier fence may have fixed the snapshot.
    #[default]
    Warn,
    /// Fail with `Contended`, so that the caller retries the transaction.
    Strict,
    /// Do not check, because the transaction reads with `FOR UPDATE`.
    Off,
}

/// How a job's fence relates to the first job ID that the job passes.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    /// The text whose digest names the row that records that more IDs follow the first.
    pub(super) marker: String,
    pub(super) is_first: bool,
}

impl FenceOptions {
    /// Returns the options of a fence that only checks the fencing token.
    pub fn new(dialect: Dialect) -> Self {
        FenceOptions {
            dialect,
            ..Self::default()
        }
    }

    /// Records the job ID `id` in the transaction. The fence fails with `AlreadyDone` if it is already recorded.
    pub fn done(mut self, id: impl Into<String>) -> Self {
        self.done = Some(id.into());
        self
    }

    /// Makes the fence fail with `AlreadyDone` if the job ID `id` is recorded, without recording it.
    pub fn unless_done(mut self, id: impl Into<String>) -> Self {
        self.unless_done = Some(id.into());
        self
    }

    /// Sets how the fence handles an outdated snapshot in MySQL and MariaDB.
    pub fn snapshot(mut self, check: SnapshotCheck) -> Self {
        self.snapshot = check;
        self
    }

    /// Declares that the fence is part of the queued job `name`, which has already recorded the ID `first` if given.
    /// Call it after `done` or `unless_done`. See [`Fence::stops_batch`](crate::Fence::stops_batch).
    #[doc(hidden)]
    pub fn in_job(mut self, name: &str, first: Option<&str>) -> Self {
        self.batch = self.job_id().map(|id| Batch {
            // The NUL characters keep the text distinct from the IDs that applications build.
            marker: format!("batch\0{name}\0{}", first.unwrap_or(id)),
            is_first: first.is_none(),
        });
        self
    }

    pub(super) fn job_id(&self) -> Option<&str> {
        self.done.as_deref().or(self.unless_done.as_deref())
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let field = match (&self.done, &self.unless_done) {
            (Some(_), Some(_)) => {
                let message = "cannot be combined with done, which also tests the ID";
                return Err(Error::invalid("fence.unless_done", message));
            }
            (Some(_), None) => "fence.done",
            (None, _) => "fence.unless_done",
        };
        match self.job_id() {
            Some(id) if id.is_empty() || id.len() > KEY_BYTES_MAX => {
                let message = format!("must be a job ID of 1 to {KEY_BYTES_MAX} bytes");
                Err(Error::invalid(field, message))
            }
            _ => Ok(()),
        }
    }
}

impl FromStr for SnapshotCheck {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "warn" => Ok(SnapshotCheck::Warn),
            "strict" => Ok(SnapshotCheck::Strict),
            "off" => Ok(SnapshotCheck::Off),
            _ => {
                let message = r#"must be "warn", "strict" or "off""#;
                Err(Error::invalid("fence.snapshot", message))
            }
        }
    }
}
