//! Health reports, warnings, node events and metrics.

mod advice;
mod node_events;
mod reports;
mod trial_lock;
pub(crate) mod warnings;
