//! Helpers shared by the tests against real Valkey and Redis servers and by the programs that those tests start.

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
