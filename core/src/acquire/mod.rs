//! Turns a lock request into a lease: by acquiring the lock, adopting a ticket (taking over a lock from another
//! process) or upgrading a read lock. It also breaks locks, which can involve adopting a ticket.
//!
//! The `quorum` module runs single attempts. This module decides when to attempt, how to wait in between, and which
//! error to return. `acquisition.rs` has the main loop. The result is a `Share` (one guard's handle to the lease),
//! which the caller wraps in a public `Guard`.

mod acquisition;
mod adopt;
mod break_lock;
mod upgrade;
mod waiter;
mod without_waiting;

pub(crate) use acquisition::{LockRequest, acquire, upgrade};
pub(crate) use adopt::adopt;
pub(crate) use break_lock::{break_lock, locks_named};
pub(crate) use upgrade::downgrade;
pub(crate) use without_waiting::try_acquire;
