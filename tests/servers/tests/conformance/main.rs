//! Tests that the embedded node (`memory://`) behaves like a real server.
//!
//! Each test runs the same steps on the in-memory store and on every kind of server. The harness fails the test if the
//! replies, the notified waiters or the lock's state differ, so many tests need no assertion.

mod clock;
mod copies;
mod full_memory;
mod harness;
mod job_records;
mod list_and_break;
mod marker;
mod multi_and_semaphore;
mod mutex;
mod newer_formats;
mod random;
mod read_many;
mod run_history;
mod rwlock;
mod shortcuts;
mod step;
mod target;
mod turns;

/// Returns the number of random steps for one seed: `long` in `make test-long`, and otherwise a fifth of that.
fn step_count(long: usize) -> usize {
    match quorlock_test_support::is_long_run() {
        true => long,
        false => long / 5,
    }
}
