//! Decides which statement a fence runs next, from the failures of the earlier statements.
//!
//! With default options, a fence must not change what a correct transaction does. It therefore runs no plain read, which
//! would start a MySQL snapshot, and a statement fails only if the fence fails too. `SnapshotCheck::Strict` does both.
//! Its read can start the snapshot, so the later fences of that transaction must check too. `SnapshotCheck::Warn` reads
//! only after another held guard has fenced on the same connection.
//! See "SQL tables" in `docs/internals/wire-format.md` for the sequences.

use std::collections::VecDeque;
use std::fmt;

use crate::error::{Error, ErrorKind, Result};
use crate::sql::dialect::Dialect;
use crate::sql::failure::{explain_failure, future_token, is_overflow, rejecting_token};
use crate::sql::options::{FenceOptions, SnapshotCheck};
use crate::sql::statements::{LOCK_TABLE, RELEASE, ROLLBACK_TO, SAVEPOINT, Statements};
use crate::types::FencingToken;

/// A fence in progress. See [`Guard::start_fence`](crate::Guard::start_fence).
#[must_use = "a fence checks nothing until you run its statements"]
pub struct Fence {
    sql: Statements,
    options: FenceOptions,
    resource: String,
    steps: VecDeque<Step>,
    /// The step that the caller is running, and the database's message if it has failed.
    running: Option<(Step, Option<String>)>,
    /// The error to return after the remaining steps.
    error: Option<Error>,
}

struct Step {
    purpose: Purpose,
    statement: String,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// Must succeed.
    Run,
    /// Restores the transaction after a failure that the fence has already explained.
    Recover,
    /// MySQL: fails if a strict fence precedes this fence.
    TestAfterStrict,
    /// MySQL: fails if the token is stale, or if a row has changed since the snapshot was read.
    StoreIfUnchanged,
    /// MySQL: fails if the snapshot is outdated.
    CompareSnapshot,
    /// MySQL: fails if the caller has rolled back after the previous failure.
    TestTransaction,
    /// Fails if the job ID is recorded.
    TestJob,
}

impl Fence {
    /// `strict_holders` has the tokens of the held guards whose strict fence may precede this fence. `warn_holders` has
    /// the tokens of the other held guards whose `Warn` fence may precede this fence.
    pub(crate) fn new(
        sql: Statements,
        resource: &str,
        options: FenceOptions,
        strict_holders: &[FencingToken],
        warn_holders: &[FencingToken],
    ) -> Self {
        let mut fence = Fence {
            sql,
            options,
            resource: resource.to_owned(),
            steps: VecDeque::new(),
            running: None,
            error: None,
        };
        fence.steps = fence.token_steps(strict_holders, warn_holders).into();
        fence.steps.extend(fence.job_steps());
        fence
    }

    /// Returns the next statement to run, or `None` if the fence has succeeded. The previous statement counts as
    /// successful unless you have called [`Fence::report_failure`].
    ///
    /// # Errors
    /// * `AlreadyDone` for a repeated job. The transaction is still usable. Roll back after any other error.
    /// * `LeaseLost` for a stale token.
    /// * `Contended` if the [`SnapshotCheck`] finds an outdated snapshot. Retry the transaction.
    /// * `Config` for a missing table, and `InvalidArgument` for an incorrect dialect or, except in SQLite, autocommit.
    /// * `Cancelled` if the last failure has another cause, such as a deadlock. Handle your driver's error as usual.
    pub fn next_statement(&mut self) -> Result<Option<String>> {
        if let Some((step, Some(message))) = self.running.take() {
            self.on_failure(&step, &message);
        }
        if let Some(step) = self.steps.pop_front() {
            let statement = step.statement.clone();
            self.running = Some((step, None));
            return Ok(Some(statement));
        }
        match self.error.clone() {
            Some(error) => Err(error.with_operation("fence").with_resource(&self.resource)),
            None => Ok(None),
        }
    }

    /// Reports that the last statement failed. Then call [`Fence::next_statement`] again, which explains the failure.
    ///
    /// `message` is the database's error. Put its SQLSTATE or MySQL error number first, because servers can translate
    /// the text.
    pub fn report_failure(&mut self, message: &str) {
        if let Some((_, failure)) = &mut self.running {
            *failure = Some(message.to_owned());
        }
    }

    /// Returns the steps that check for a transaction and store the token.
    fn token_steps(
        &self,
        strict_holders: &[FencingToken],
        warn_holders: &[FencingToken],
    ) -> Vec<Step> {
        let store = Purpose::Run.of(self.sql.store_token());
        match self.sql.dialect {
            // One savepoint checks for a transaction, and keeps it usable after a repeated job.
            Dialect::Postgresql if self.options.job_id().is_some() => {
                vec![Purpose::Run.of(SAVEPOINT), store]
            }
            Dialect::Postgresql => vec![Purpose::Run.of(LOCK_TABLE), store],
            // SQLite reveals an open transaction only through a statement that fails in it.
            Dialect::Sqlite => vec![store],
            Dialect::Mysql if self.options.snapshot == Some(SnapshotCheck::Strict) => {
                self.strict_steps()
            }
            Dialect::Mysql => {
                let mut steps = vec![Purpose::Run.of(SAVEPOINT), Purpose::Run.of(RELEASE)];
                if !strict_holders.is_empty() {
                    let test = Statements::test_after_strict(strict_holders);
                    steps.insert(1, Purpose::TestAfterStrict.of(test));
                }
                if self.options.snapshot == Some(SnapshotCheck::Warn) {
                    steps.push(Purpose::Run.of(self.sql.list_holders(warn_holders)));
                    if !warn_holders.is_empty() {
                        // The read comes after the wait for the rows, so a snapshot that it starts is current.
                        steps.push(Purpose::Run.of(self.sql.lock_rows()));
                        steps.push(
                            Purpose::CompareSnapshot.of(self.sql.compare_snapshot_if_second()),
                        );
                    }
                }
                steps.push(store);
                steps
            }
        }
    }

    /// Returns the steps that store the token in MySQL unless the snapshot is outdated.
    fn strict_steps(&self) -> Vec<Step> {
        // If the read is the transaction's first query, the rollback discards the snapshot that it has started.
        vec![
            Purpose::Run.of(SAVEPOINT),
            Purpose::Run.of(self.sql.read_snapshot()),
            Purpose::Run.of(ROLLBACK_TO),
            Purpose::StoreIfUnchanged.of(self.sql.store_token_if_unchanged()),
        ]
    }

    /// Returns the steps that test or record the job ID.
    fn job_steps(&self) -> Vec<Step> {
        let statement = match (&self.options.done, &self.options.unless_done) {
            (Some(id), _) => self.sql.record(id),
            (None, Some(id)) => self.sql.test_recorded(id),
            (None, None) => return Vec::new(),
        };
        let test = Purpose::TestJob.of(statement);
        match self.sql.dialect {
            Dialect::Postgresql => vec![test, Purpose::Run.of(RELEASE)],
            _ => vec![test],
        }
    }

    fn on_failure(&mut self, step: &Step, message: &str) {
        let explained = explain_failure(&step.statement, message);
        let kind = explained.as_ref().map(Error::kind);
        match step.purpose {
            Purpose::Recover => self.steps.clear(),
            Purpose::TestAfterStrict if is_overflow(message) => {
                self.steps = VecDeque::from([Purpose::TestTransaction.of(RELEASE)]);
                self.steps.extend(self.strict_steps());
                self.steps.extend(self.job_steps());
            }
            // The previous holder may also have committed while the upsert waited, which is harmless without a snapshot.
            Purpose::StoreIfUnchanged if is_overflow(message) => self.run_next(vec![
                Purpose::TestTransaction.of(RELEASE),
                Purpose::Run.of(self.sql.lock_rows()),
                Purpose::CompareSnapshot.of(self.sql.compare_snapshot()),
                Purpose::Run.of(self.sql.store_token()),
            ]),
            Purpose::CompareSnapshot if is_overflow(message) => self.reject_snapshot(),
            // The transaction's earlier writes are gone, so the caller must repeat them.
            Purpose::TestTransaction if kind == Some(ErrorKind::InvalidArgument) => {
                self.reject_snapshot();
            }
            Purpose::TestJob if kind == Some(ErrorKind::AlreadyDone) => {
                self.steps = self.steps_after_repeat().into();
                self.error = explained;
            }
            _ if rejecting_token(message).is_some_and(|token| token > self.sql.token_max) => {
                self.fail(future_token(), Vec::new());
            }
            _ => {
                let other = || Error::new(ErrorKind::Cancelled, "the database reported an error");
                self.fail(explained.unwrap_or_else(other), Vec::new());
            }
        }
    }

    /// Returns the steps that make the transaction usable again.
    fn steps_after_repeat(&self) -> Vec<Step> {
        match self.sql.dialect {
            // The rollback also removes the token, and the caller may continue to write.
            Dialect::Postgresql => vec![
                Purpose::Recover.of(ROLLBACK_TO),
                Purpose::Run.of(self.sql.store_token()),
                Purpose::Recover.of(RELEASE),
            ],
            _ => Vec::new(),
        }
    }

    /// Fails the fence, but first checks the token, because a stale holder must not be invited to retry.
    fn reject_snapshot(&mut self) {
        let message = "this transaction reads a snapshot from before the previous holder's commit, so its reads are \
                       outdated. Roll back and retry it. To prevent this, begin the transaction after acquiring the lock. \
                       If you read with FOR UPDATE, set the option snapshot to \"off\"";
        let store = Purpose::Run.of(self.sql.store_token());
        self.fail(Error::new(ErrorKind::Contended, message), vec![store]);
    }

    /// Replaces the remaining steps with `steps`, after which the fence returns `error`.
    fn fail(&mut self, error: Error, steps: Vec<Step>) {
        self.steps = steps.into();
        self.error = Some(error);
    }

    fn run_next(&mut self, steps: Vec<Step>) {
        for step in steps.into_iter().rev() {
            self.steps.push_front(step);
        }
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Fence");
        fields
            .field("resource", &self.resource)
            .finish_non_exhaustive()
    }
}

impl Purpose {
    fn of(self, statement: impl Into<String>) -> Step {
        Step {
            purpose: self,
            statement: statement.into(),
        }
    }
}
