//! From the call to the guard: acquiring a lock, waiting for it, adopting and upgrading one.

mod acquisition;
mod adopt;
mod recheck;
mod upgrade;
mod waiter;

pub(crate) use acquisition::{LockRequest, MAJORITY_REJECTED, acquire, try_acquire};
pub(crate) use adopt::adopt;
pub(crate) use upgrade::{downgrade, upgrade};
