//! Tests each lock type, rates and leader election.

mod election;
mod lock_types;
mod multi;
mod mutex;
mod rate;
mod rate_line;
mod rate_load;
mod rate_pause;
mod rwlock;
mod semaphore;
