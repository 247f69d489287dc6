//! Tests that health reports, warnings, node events and metrics reflect the state of the servers.

mod advice;
mod node_events;
mod reports;
mod trial_lock;
pub(crate) mod warnings;
