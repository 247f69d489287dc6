//! Tests what a client reports: lock listings, job states, statistics, events and warnings.

#[cfg(feature = "testing")]
mod job_states;
mod listing;
#[cfg(feature = "testing")]
mod setting_warnings;
mod telemetry;
