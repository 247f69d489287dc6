//! The real engine in a simulated world: virtual time, faulty network, clocks that drift, frozen
//! processes, all drawn from a seed; and oracles that see whether a promise is broken.

mod breaker;
mod broker;
pub mod bugs;
pub mod campaign;
mod clock;
pub mod counts;
mod judge;
mod net;
mod operator;
pub mod plan;
mod process;
mod queue;
mod replica;
mod rng;
mod run;
pub mod scenario;
mod sharing;
mod sockets;
mod trace;
mod truth;
mod user;
mod wanted;
mod world;

pub use judge::{Oracle, Violation};
pub use run::{Outcome, run};
