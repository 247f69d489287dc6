//! The C binding: every `quorlock_…` function of `quorlock.h`. It converts, calls, maps errors and
//! frees; what a lock is lives in the engine.
//!
//! The documentation of the exported items is the header's text, so it speaks C.

mod boundary;
mod call_error;
mod callback;
mod canceller;
mod client;
mod convert;
mod credentials;
mod election;
mod guard;
mod handle;
mod health;
mod inspection;
mod last_error;
mod lock;
mod loss;
mod mutex;
mod nonblocking;
mod once;
#[rustfmt::skip]
mod option_structs;
mod options;
mod out_params;
mod panic_hook;
mod pulse;
mod release;
mod report_fields;
mod report_structs;
mod rwlock;
mod semaphore;
mod stats;
mod status;
mod ticket;
#[cfg(unix)]
mod tokio_features;
mod version;
mod versioned;
mod wait;
