//! The embedded server behind `memory://name` URLs, for tests and for locks within a single process.
//!
//! It receives the same commands and runs the same Lua scripts as a real server, so the locking logic has only one
//! implementation. The deterministic simulation test (`tests/simulation`) also uses it.
//!
//! From top to bottom: `server` handles clients and the clock, `store` runs encoded requests, `commands` implements the
//! Redis commands, `lua` interprets scripts, and `keyspace` stores the data.

mod commands;
mod keyspace;
mod lua;
mod server;
mod store;
#[cfg(test)]
mod tests;

#[cfg(any(test, feature = "testing"))]
pub use server::MemoryNode;
pub use server::MemoryServer;
#[cfg(any(test, feature = "testing"))]
pub use store::{LiveLock, MemoryStore};
