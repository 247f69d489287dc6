//! Quorlock against real Valkey and Redis servers and injected faults: what the tests and the
//! programs they start share.

mod audit;
mod occupancy;
mod process;
pub mod roles;
mod store;
pub mod worker;

pub use audit::{leftovers, locks, requests};
pub use occupancy::{Inside, Occupancy};
pub use process::{PauseHandle, Worker};
pub use store::{FencedStore, PlainStore};
