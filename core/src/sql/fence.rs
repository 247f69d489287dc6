//! Decides which statement a fence runs next, from the failures of the earlier statements.
//!
//! Statements return no results, so the fence asks the database a question with a statement that fails for one answer.
//! See "SQL tables" in `docs/internals/wire-format.md` for the sequences.

use std::collections::VecDeque;
use std::fmt;

use crate::error::{Error, ErrorKind, Result};
use crate::sql::dialect::Dialect;
use crate::sql::failure::{explain_failure, is_overflow, no_transaction, rejecting_token};
use crate::sql::options::{FenceOptions, SnapshotCheck};
use crate::sql::statements::{LOCK_TABLE, RELEASE, ROLLBACK_TO, SAVEPOINT, Statements};
use crate::types::{FencingToken, Keys};

/// How far a stored token may be ahead of the local clock and of the holder's token, in microseconds.
const CLOCK_SKEW_MAX: u64 = 60_000_000;

/// MySQL: the savepoint that shows a later fence that this transaction has already been fenced.
const MARK_FENCED: &str = "SAVEPOINT quorlock_fenced";
const TEST_FENCED: &str = "RELEASE SAVEPOINT quorlock_fenced";

/// A fence in progress. See [`Guard::start_fence`](crate::Guard::start_fence).
#[must_use = "a fence checks nothing until you run its statements"]
pub struct Fence {
    sql: Statements,
    options: FenceOptions,
    resource: String,
    /// No holder can have a larger token, unless a clock was wrong.
    token_max: u64,
    warn: Box<dyn Fn(FenceWarning) + Send + Sync>,
    steps: VecDeque<Step>,
    /// The step that the caller is running, and the database's message if it has failed.
    running: Option<(Step, Option<String>)>,
    /// The error to return after the remaining steps.
    error: Option<Error>,
    stops_batch: bool,
}

/// What a fence needs to know about its guard.
pub(crate) struct Holder<'a> {
    pub(crate) keys: &'a Keys,
    pub(crate) token: FencingToken,
    pub(crate) wall_micros: u64,
    pub(crate) warn: Box<dyn Fn(FenceWarning) + Send + Sync>,
}

/// A mistake that a fence cannot tell apart from a correct program.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FenceWarning {
    OldSnapshot,
    IgnoredFailure,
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
    /// MySQL: fails if the token is stale, or if a row has changed since the snapshot was read.
    StoreIfUnchanged,
    /// MySQL: fails if the snapshot is outdated.
    CompareSnapshot,
    /// MySQL: succeeds if an earlier fence ran in this transaction.
    TestFenced,
    /// Fails if the token that rejected this holder is far in the future.
    TestFutureToken,
    /// SQLite: fails inside a transaction.
    Begin,
    /// SQLite: fails unless the caller ignores failures.
    BeginAgain,
    /// Fails if the job ID is recorded.
    TestJob,
    /// Fails if an earlier attempt of the job has passed more IDs after this one.
    TestBatch,
    /// Fails unless the caller runs no statements.
    TestCaller,
}

impl Fence {
    pub(crate) fn new(holder: Holder<'_>, options: FenceOptions) -> Self {
        let newest = holder.wall_micros.max(holder.token.get());
        let mut fence = Fence {
            sql: Statements::new(options.dialect, holder.keys, holder.token),
            options,
            resource: holder.keys.name().to_owned(),
            token_max: newest.saturating_add(CLOCK_SKEW_MAX),
            warn: holder.warn,
            steps: VecDeque::new(),
            running: None,
            error: None,
            stops_batch: false,
        };
        fence.steps.extend(fence.token_steps());
        fence.steps.extend(fence.job_steps());
        fence
    }

    /// Returns the next statement to run, or `None` if the fence has succeeded. The previous statement counts as
    /// successful unless you have called [`Fence::report_failure`].
    ///
    /// # Errors
    /// * `AlreadyDone` for a repeated job. The transaction is still usable. Roll back after any other error.
    /// * `LeaseLost` for a stale token.
    /// * `Contended` for an outdated snapshot. Retry the transaction.
    /// * `Config` for a missing table, and `InvalidArgument` for autocommit or an incorrect dialect.
    /// * `Cancelled` if the last failure has another cause, such as a deadlock. Handle your driver's error as usual.
    pub fn next_statement(&mut self) -> Result<Option<String>> {
        match self.running.take() {
            Some((step, Some(message))) => self.on_failure(&step, &message),
            Some((step, None)) => self.on_success(step.purpose),
            None => {}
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

    /// Reports that the last statement failed. Some statements are meant to fail, so do not roll back yet.
    ///
    /// `message` is the database's error. Put its SQLSTATE or MySQL error number first, because servers can translate
    /// the text.
    pub fn report_failure(&mut self, message: &str) {
        if let Some((_, failure)) = &mut self.running {
            *failure = Some(message.to_owned());
        }
    }

    /// Returns true if the fence found a repeated ID after which an earlier attempt of the job passed more IDs. If the
    /// error ends the job, that later work may be unfinished.
    #[doc(hidden)]
    pub fn stops_batch(&self) -> bool {
        self.stops_batch
    }

    /// Adds a statement that must fail, for a caller whose function may not run statements at all.
    #[doc(hidden)]
    pub fn verify_caller(&mut self) {
        let mut steps =
            vec![Purpose::TestCaller.of("SELECT quorlock_checks_that_errors_are_raised")];
        if self.sql.dialect == Dialect::Postgresql {
            steps.insert(0, Purpose::Run.of(SAVEPOINT));
            steps.extend([Purpose::Run.of(ROLLBACK_TO), Purpose::Run.of(RELEASE)]);
        }
        self.run_next(steps);
    }

    /// Returns the steps that check for a transaction and store the token.
    fn token_steps(&self) -> Vec<Step> {
        let store = Purpose::Run.of(self.sql.store_token());
        match self.sql.dialect {
            // One savepoint checks for a transaction, and keeps it usable after a repeated job.
            Dialect::Postgresql if self.options.job_id().is_some() => {
                vec![Purpose::Run.of(SAVEPOINT), store]
            }
            Dialect::Postgresql => vec![Purpose::Run.of(LOCK_TABLE), store],
            // Drivers such as Python's begin the transaction implicitly, before the first write.
            Dialect::Sqlite => vec![store, Purpose::Begin.of("BEGIN")],
            Dialect::Mysql if self.options.snapshot == SnapshotCheck::Off => {
                vec![Purpose::Run.of(SAVEPOINT), Purpose::Run.of(RELEASE), store]
            }
            // If the read is the transaction's first query, the rollback discards the snapshot that it has started.
            Dialect::Mysql => vec![
                Purpose::Run.of(SAVEPOINT),
                Purpose::Run.of(self.sql.read_snapshot()),
                Purpose::Run.of(ROLLBACK_TO),
                Purpose::StoreIfUnchanged.of(self.sql.store_token_if_unchanged()),
                Purpose::Run.of(MARK_FENCED),
            ],
        }
    }

    /// Returns the steps that test or record the job ID.
    fn job_steps(&self) -> Vec<Step> {
        let later = self.options.batch.as_ref().filter(|batch| !batch.is_first);
        let statement = match (&self.options.done, &self.options.unless_done) {
            (Some(id), _) => self.sql.record(id, later.map(|batch| &*batch.marker)),
            (None, Some(id)) => self.sql.test_recorded(id),
            (None, None) => return Vec::new(),
        };
        let test = Purpose::TestJob.of(statement);
        match self.sql.dialect {
            Dialect::Postgresql => vec![test, Purpose::Run.of(RELEASE)],
            _ => vec![test],
        }
    }

    fn on_success(&mut self, purpose: Purpose) {
        match purpose {
            Purpose::Begin => self.run_next(vec![Purpose::BeginAgain.of("BEGIN")]),
            // This may be a stub in the application's unit tests.
            Purpose::BeginAgain => (self.warn)(FenceWarning::IgnoredFailure),
            Purpose::TestFenced => self.reject_snapshot(),
            Purpose::TestCaller => {
                let message = "did not report the failure of an invalid statement, so it runs no statements or hides \
                               their errors. Return or await the result of the query";
                self.fail(Error::invalid("fence.execute", message), Vec::new());
            }
            _ => {}
        }
    }

    fn on_failure(&mut self, step: &Step, message: &str) {
        let explained = explain_failure(&step.statement, message);
        let kind = explained.as_ref().map(Error::kind);
        match step.purpose {
            Purpose::Begin | Purpose::TestCaller => {}
            Purpose::BeginAgain => {
                self.fail(no_transaction(), vec![Purpose::Recover.of("ROLLBACK")])
            }
            Purpose::Recover => self.steps.clear(),
            // The previous holder may also have committed while the upsert waited, which is harmless without a snapshot.
            Purpose::StoreIfUnchanged if is_overflow(message) => self.run_next(vec![
                Purpose::Run.of(self.sql.lock_rows()),
                Purpose::CompareSnapshot.of(self.sql.compare_snapshot()),
                Purpose::Run.of(self.sql.store_token()),
            ]),
            Purpose::CompareSnapshot if is_overflow(message) => match self.options.snapshot {
                SnapshotCheck::Strict => self.reject_snapshot(),
                // After an earlier fence, our own read may have started the snapshot. That must not lose an update.
                _ => self.run_next(vec![Purpose::TestFenced.of(TEST_FENCED)]),
            },
            Purpose::TestFenced => (self.warn)(FenceWarning::OldSnapshot),
            Purpose::TestFutureToken if is_overflow(message) => self.error = Some(future_token()),
            Purpose::TestFutureToken => {}
            Purpose::TestJob if kind == Some(ErrorKind::AlreadyDone) => {
                self.steps = self.steps_after_repeat().into();
                self.error = explained;
            }
            Purpose::TestBatch if kind == Some(ErrorKind::AlreadyDone) => {
                self.stops_batch = true;
                if self.sql.dialect == Dialect::Postgresql {
                    self.run_next(vec![Purpose::Recover.of(ROLLBACK_TO)]);
                }
            }
            _ => match explained {
                Some(error) if kind == Some(ErrorKind::LeaseLost) => {
                    self.reject_token(error, message)
                }
                Some(error) => self.fail(error, Vec::new()),
                None => {
                    let message = "the database reported an error";
                    self.fail(Error::new(ErrorKind::Cancelled, message), Vec::new());
                }
            },
        }
    }

    /// Returns the steps that make the transaction usable again, and that determine [`Fence::stops_batch`].
    fn steps_after_repeat(&self) -> Vec<Step> {
        let first = self.options.batch.iter().filter(|batch| batch.is_first);
        let mut steps: Vec<Step> = first
            .map(|batch| Purpose::TestBatch.of(self.sql.test_marker(&batch.marker)))
            .collect();
        if self.sql.dialect == Dialect::Postgresql {
            steps.insert(0, Purpose::Recover.of(ROLLBACK_TO));
            // The rollback has also removed the token, and the caller may continue to write.
            steps.push(Purpose::Run.of(self.sql.store_token()));
            steps.push(Purpose::Recover.of(RELEASE));
        }
        steps
    }

    fn reject_token(&mut self, error: Error, message: &str) {
        if self.sql.dialect == Dialect::Postgresql {
            let is_future = rejecting_token(message).is_some_and(|token| token > self.token_max);
            self.fail(if is_future { future_token() } else { error }, Vec::new());
        } else {
            let test = self.sql.test_token_above(self.token_max);
            self.fail(error, vec![Purpose::TestFutureToken.of(test)]);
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

impl FenceWarning {
    pub(crate) fn name(self) -> &'static str {
        match self {
            FenceWarning::OldSnapshot => "fence_old_snapshot",
            FenceWarning::IgnoredFailure => "fence_ignores_errors",
        }
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            FenceWarning::OldSnapshot => {
                "a fenced transaction reads a snapshot from before the previous holder's commit, so updates are lost \
                 unless it reads with FOR UPDATE. Begin the transaction after acquiring the lock, and set the fence's \
                 option snapshot to \"strict\". If you read with FOR UPDATE, set it to \"off\""
            }
            FenceWarning::IgnoredFailure => {
                "the fence protects nothing, because its function did not report an error for a second BEGIN. Run all \
                 statements in one transaction, and let their errors propagate"
            }
        }
    }
}

fn future_token() -> Error {
    let message = "the database has a fencing token that is more than a minute ahead of this machine's clock, so a clock \
                   is or was wrong, and retrying will not help. Correct the clocks of the lock servers and clients. \
                   Then stop all holders, and delete the rows of quorlock_fences whose token is larger than the \
                   current Unix time in microseconds";
    Error::new(ErrorKind::LeaseLost, message)
}
