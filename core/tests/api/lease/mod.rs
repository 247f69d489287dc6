//! Tests a lock while it is held: its deadline, its limits, re-entry and handover within a client.

#[cfg(feature = "testing")]
pub(crate) mod clocks;
mod limits;
mod local_handover;
mod reenter;
