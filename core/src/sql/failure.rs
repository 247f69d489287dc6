//! Converts a database's error for a fence statement to Quorlock's error.

use crate::error::{Error, ErrorKind};
use crate::sql::dialect::{DONE, FENCES};
use crate::sql::statements::{MYSQL_TRANSACTION_CHECK, POSTGRESQL_TRANSACTION_CHECK};

/// The errors of the statements' failing expressions in MySQL and SQLite.
const OVERFLOW: [&str; 2] = ["value is out of range in", "integer overflow"];
/// The SQLSTATE codes cover servers that translate their messages.
const NO_TRANSACTION: [&str; 3] = [
    "25p01",
    "only be used in transaction blocks",
    "savepoint quorlock does not exist",
];
const NO_TABLE: [&str; 6] = [
    "42p01",
    "no such table",
    "quorlock_fences\" does not exist",
    "quorlock_done\" does not exist",
    "quorlock_fences' doesn't exist",
    "quorlock_done' doesn't exist",
];
const INVALID_SYNTAX: [&str; 2] = ["syntax error", "error in your sql syntax"];

/// Returns the error for a `statement` that failed with `message`. Returns `None` for other failures, such as a
/// deadlock, which the application must handle as usual.
pub(crate) fn explain_failure(statement: &str, message: &str) -> Option<Error> {
    let message = message.to_ascii_lowercase();
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    // PostgreSQL's error names the table, because a pipelining driver can report it for a later statement.
    let is_rejected_by = |table: &str| {
        message.contains(&format!("{table}_rejected_"))
            || statement.contains(&format!("INTO {table} ")) && mentions(&OVERFLOW)
    };
    let checks_transaction =
        statement == POSTGRESQL_TRANSACTION_CHECK || MYSQL_TRANSACTION_CHECK.contains(&statement);
    if is_rejected_by(FENCES) {
        let message = "the database has a newer holder's fencing token, so the lock was lost. Roll back the transaction";
        Some(Error::new(ErrorKind::LeaseLost, message))
    } else if is_rejected_by(DONE) {
        let message = "the database has already recorded this job as done. Roll back the transaction, and do not retry the job";
        Some(Error::new(ErrorKind::AlreadyDone, message))
    } else if checks_transaction && mentions(&NO_TRANSACTION) {
        let message = "ran outside a transaction, in which a fence protects nothing. Begin a transaction, and run the \
                       statements on its connection instead of the pool";
        Some(Error::invalid("fence.execute", message))
    } else if mentions(&NO_TABLE) {
        let message = "the table quorlock_fences or quorlock_done is missing, or lacks a column. Add the output of \
                       `quorlock schema` to your migrations";
        Some(Error::new(ErrorKind::Config, message))
    } else if mentions(&INVALID_SYNTAX) {
        let message = r#"does not match the database, which reported a syntax error. Use "postgresql" (the default), "mysql" or "sqlite""#;
        Some(Error::invalid("fence.dialect", message))
    } else {
        None
    }
}
