//! The options of a fence.

use std::str::FromStr;

use crate::error::{Error, Result};
use crate::sql::dialect::Dialect;
use crate::types::{KEY_BYTES_MAX, reject_missing_id};

/// The options of [`Guard::start_fence`](crate::Guard::start_fence).
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct FenceOptions {
    pub(crate) dialect: Dialect,
    pub(crate) done: Option<String>,
    pub(super) unless_done: Option<String>,
    pub(super) snapshot: SnapshotCheck,
}

/// What a fence does if a MySQL or MariaDB transaction reads a snapshot from before the previous holder's commit.
///
/// With REPEATABLE READ, the first query of a transaction fixes the snapshot. If that query ran before the lock was
/// acquired, later reads return outdated rows unless they use `FOR UPDATE`. Other databases have no such fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SnapshotCheck {
    /// Fail with `Contended`, so that the caller retries the transaction. If the transaction has already written or
    /// fenced, the check can start its snapshot.
    #[default]
    Strict,
    /// Do not check. Use it if the transaction reads the protected rows with `FOR UPDATE`.
    Off,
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

    /// Sets how the fence handles an outdated snapshot in MySQL and MariaDB. Default: `Strict`.
    pub fn snapshot(mut self, check: SnapshotCheck) -> Self {
        self.snapshot = check;
        self
    }

    pub(super) fn job_id(&self) -> Option<&str> {
        self.done.as_deref().or(self.unless_done.as_deref())
    }

    /// Validates the options. `job_name` is the name of the guard's run-once job, if it has one.
    pub(crate) fn validate(&self, job_name: Option<&str>) -> Result<()> {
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
            // An earlier release may have queued a job with such a name, and that job must still run.
            Some(id) if Some(id) != job_name => reject_missing_id(field, id),
            _ => Ok(()),
        }
    }
}

impl FromStr for SnapshotCheck {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "strict" => Ok(SnapshotCheck::Strict),
            "off" => Ok(SnapshotCheck::Off),
            _ => {
                let message = r#"must be "strict" (the default) or "off""#;
                Err(Error::invalid("fence.snapshot", message))
            }
        }
    }
}
