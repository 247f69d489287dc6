//! Tests how a client reaches a majority if nodes are slow, unreachable or have incorrect clocks.

mod false_contention;
#[cfg(feature = "testing")]
pub(crate) mod races;
pub(crate) mod slow_nodes;
#[cfg(feature = "testing")]
mod token_clocks;
