//! Generates the statements of a fence.
//!
//! The statements have no parameters and no results, so that any driver can run them. They contain only digests and
//! numbers, and never a user's text. Each dialect's first statements are invalid in the other databases.

use crate::error::{Error, Result};
use crate::sql::dialect::{DONE, Dialect, FENCES};
use crate::types::{FencingToken, KEY_BYTES_MAX, Keys};

/// Fails outside a transaction. The upsert takes the same lock anyway.
pub(super) const POSTGRESQL_TRANSACTION_CHECK: &str =
    "LOCK TABLE quorlock_fences IN ROW EXCLUSIVE MODE";
/// The second statement fails outside a transaction.
pub(super) const MYSQL_TRANSACTION_CHECK: [&str; 2] =
    ["SAVEPOINT quorlock", "RELEASE SAVEPOINT quorlock"];

/// Returns the statements that store `token` for the lock `keys`, and record the job `done`.
pub(crate) fn fence_statements(
    dialect: Dialect,
    keys: &Keys,
    token: FencingToken,
    done: Option<&str>,
) -> Result<Vec<String>> {
    if done.is_some_and(|id| id.is_empty() || id.len() > KEY_BYTES_MAX) {
        let message = format!("must be a job ID of 1 to {KEY_BYTES_MAX} bytes");
        return Err(Error::invalid("fence.done", message));
    }
    let mut statements: Vec<String> = match dialect {
        Dialect::Postgresql => vec![POSTGRESQL_TRANSACTION_CHECK.into()],
        Dialect::Mysql => MYSQL_TRANSACTION_CHECK.map(String::from).into(),
        Dialect::Sqlite => Vec::new(),
    };
    let stale = failing_expression(dialect, FENCES);
    let newest = format!("CASE WHEN {FENCES}.token <= {token} THEN {token} ELSE {stale} END");
    statements.push(upsert(dialect, FENCES, &row_names(keys), token, &newest));
    if let Some(id) = done {
        let repeated = failing_expression(dialect, DONE);
        statements.push(upsert(dialect, DONE, &[digest(id)], token, &repeated));
    }
    Ok(statements)
}

/// Returns one name for each part of the lock that has its own sequence of tokens. The order prevents deadlocks.
fn row_names(keys: &Keys) -> Vec<String> {
    let name_of = |kind: &str, lock: &Keys| digest(&[kind, lock.prefix(), lock.name()].concat());
    let mut names: Vec<String> = if keys.is_semaphore() {
        let slots = keys.slots().iter();
        slots
            .map(|slot| name_of(&format!("slot:{slot}:"), keys))
            .collect()
    } else if keys.is_rwlock() {
        vec![name_of("rwlock:", keys)]
    } else {
        let parts = keys.parts().iter();
        parts.map(|part| name_of("mutex:", part)).collect()
    };
    names.sort();
    names
}

/// Returns the first 32 hex digits of the SHA-256 of `text`.
fn digest(text: &str) -> String {
    let hash = hmac_sha256::Hash::hash(text.as_bytes());
    hash[..16]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Returns an expression that raises an error, which `failure.rs` recognises.
///
/// A `CHECK` constraint would be simpler, but older MySQL versions ignore it, and migrations that an ORM generates can
/// omit it. The expression reads a column, so that the database evaluates it only for an existing row. It must not
/// contain the error's text, because some drivers quote the statement in every error.
fn failing_expression(dialect: Dialect, table: &str) -> String {
    let (token, max) = (format!("{table}.token"), i64::MAX);
    match dialect {
        Dialect::Postgresql => format!("CAST('{table}_' || 'rejected_' || {token} AS BIGINT)"),
        Dialect::Mysql => format!("({token} + 4) * {max}"),
        Dialect::Sqlite => format!("abs({token} - {token} - {max} - 1)"),
    }
}

/// Returns a statement that inserts a row for each name, and sets the token of an existing row to `updated`.
fn upsert(
    dialect: Dialect,
    table: &str,
    names: &[String],
    token: FencingToken,
    updated: &str,
) -> String {
    let on_conflict = "ON CONFLICT (name) DO UPDATE SET";
    let (insert, otherwise, now) = match dialect {
        Dialect::Postgresql => ("INSERT", on_conflict, "CURRENT_TIMESTAMP"),
        Dialect::Mysql => ("INSERT", "ON DUPLICATE KEY UPDATE", "UTC_TIMESTAMP()"),
        Dialect::Sqlite => ("INSERT OR ABORT", on_conflict, "CURRENT_TIMESTAMP"),
    };
    let rows: Vec<String> = names
        .iter()
        .map(|name| format!("('{name}', {token}, {now})"))
        .collect();
    format!(
        "{insert} INTO {table} (name, token, updated_at) VALUES {} {otherwise} token = {updated}, updated_at = {now}",
        rows.join(", ")
    )
}
