//! From the call to the guard: acquiring a lock, waiting for it, adopting and upgrading one.

mod acquiring;
mod adopting;
mod doubt;
mod intents;
mod taking_over;
mod upgrading;
mod waiter;

pub(crate) use acquiring::{LockRequest, MAJORITY_REJECTED, acquire, try_acquire};
pub(crate) use adopting::adopt;
pub(crate) use upgrading::{downgrade, upgrade};
