//! The supported databases, and their tables.

use std::str::FromStr;

use crate::error::{Error, Result, words};

/// The table with the largest fencing token of each lock.
pub(super) const FENCES: &str = "quorlock_fences";
/// The table with one row for each job that is done.
pub(super) const DONE: &str = "quorlock_done";

/// The SQL dialect of the database that checks a fencing token. See [`Guard::start_fence`](crate::Guard::start_fence).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    #[default]
    Postgresql,
    /// MySQL or MariaDB.
    Mysql,
    /// SQLite.
    Sqlite,
}

impl Dialect {
    words! {
        /// Returns the dialect as a stable lower-case name.
        self;
        Dialect::Postgresql => "postgresql",
        Dialect::Mysql => "mysql",
        Dialect::Sqlite => "sqlite",
    }

    /// Returns the `CREATE TABLE` statements for your migrations.
    pub fn schema(self) -> Vec<String> {
        let (time, options) = match self {
            Dialect::Postgresql => ("TIMESTAMPTZ", ""),
            Dialect::Mysql => ("DATETIME", " ENGINE=InnoDB"),
            Dialect::Sqlite => ("TEXT", ""),
        };
        let columns =
            format!("name CHAR(32) PRIMARY KEY, token BIGINT NOT NULL, updated_at {time} NOT NULL");
        [FENCES, DONE]
            .map(|table| format!("CREATE TABLE {table} ({columns}){options}"))
            .into()
    }
}

impl FromStr for Dialect {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let all = [Dialect::Postgresql, Dialect::Mysql, Dialect::Sqlite];
        // SQLAlchemy uses this name.
        let text = if text == "mariadb" { "mysql" } else { text };
        let found = all.into_iter().find(|dialect| dialect.name() == text);
        found.ok_or_else(|| {
            let message = r#"must be "postgresql", "mysql" (also for MariaDB) or "sqlite""#;
            Error::invalid("fence.dialect", message)
        })
    }
}
