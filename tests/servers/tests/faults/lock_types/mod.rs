//! The exclusion guarantee of each lock type, with several processes and failing servers.

mod election;
mod mutex;
mod rwlock;
mod semaphore_and_multi;
