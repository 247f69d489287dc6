//! The C binding: every `quorlock_…` function of `quorlock.h`. It converts, calls, maps errors and
//! frees; what a lock is lives in the engine.
//!
//! The documentation of the exported items is the header's text, so it speaks C.

mod acquire_options;
#[cfg(unix)]
mod apart;
mod boundary;
mod callback;
mod calm;
mod canceller;
mod client;
mod client_options;
mod credentials;
mod election;
mod error;
mod guard;
mod handle;
mod health;
mod inspection;
mod lock;
mod loss;
mod multi;
mod mutex;
mod nonblocking;
mod once;
mod outs;
mod pulse;
mod release;
mod report;
mod report_fields;
mod report_structs;
mod rwlock;
mod semaphore;
mod stats;
mod status;
mod text;
mod ticket;
mod version;
mod versioned;
mod wait;
mod zeroed;
