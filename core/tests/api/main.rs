//! The public API over embedded nodes. One program, since each would link the whole engine; what counts the threads and
//! files of its process (`../lifetimes.rs`) has one of its own.

mod breaking;
mod bridge;
mod callbacks;
#[cfg(feature = "testing")]
mod clocks;
mod closing;
mod cohort;
#[cfg(feature = "testing")]
mod delivery;
mod election;
#[cfg(feature = "testing")]
mod fleet;
#[cfg(feature = "testing")]
mod forget;
mod formats;
#[cfg(feature = "testing")]
mod interleavings;
#[cfg(feature = "testing")]
mod job_states;
mod kinds;
mod listing;
mod multi;
mod mutex;
#[cfg(feature = "testing")]
mod names;
mod once;
mod positions;
#[cfg(feature = "testing")]
mod publishing;
#[cfg(feature = "testing")]
mod publishing_many;
#[cfg(feature = "testing")]
mod publishing_round_trips;
mod reenter;
mod refusals;
mod relisting;
mod retries;
mod runtimes;
mod rwlock;
#[cfg(feature = "testing")]
mod schedule;
#[cfg(feature = "testing")]
mod schedule_history;
mod semaphore;
#[cfg(feature = "testing")]
mod setting_warnings;
mod slow_nodes;
mod spawning;
#[cfg(feature = "testing")]
mod sql;
#[cfg(feature = "testing")]
mod takeover;
mod telemetry;
mod terms;
mod tickets;
#[cfg(feature = "testing")]
mod token_clocks;
#[cfg(feature = "testing")]
mod turn_feedback;
#[cfg(feature = "testing")]
mod turns;
#[cfg(feature = "testing")]
mod vectors;
