//! The SQL that lets a user's database reject a stale holder and a repeated job.
//!
//! The engine never connects to a database. It generates statements, and interprets the database's error messages. The
//! tables and their row names are a stored format (`docs/internals/wire-format.md`).

mod dialect;
mod failure;
mod fence;
mod options;
mod statements;

pub use dialect::Dialect;
pub use fence::Fence;
pub use options::{FenceOptions, SnapshotCheck};
pub(crate) use statements::Statements;
