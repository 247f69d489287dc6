//! Tests locks for queued jobs: publishing, tickets, delivery, retries and run-once jobs.

#[cfg(feature = "testing")]
mod delivery;
#[cfg(feature = "testing")]
mod forget;
mod once;
#[cfg(feature = "testing")]
mod publish;
#[cfg(feature = "testing")]
mod publish_many;
#[cfg(feature = "testing")]
mod publish_round_trips;
mod retries;
#[cfg(feature = "testing")]
mod takeover;
mod tickets;
#[cfg(feature = "testing")]
mod turns;
#[cfg(feature = "testing")]
mod turns_under_load;
