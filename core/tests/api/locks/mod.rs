//! Tests each lock type, and leader election.

mod election;
mod lock_types;
mod multi;
mod mutex;
mod rwlock;
mod semaphore;
