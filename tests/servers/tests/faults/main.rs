//! Tests Quorlock against real servers and injected faults, with one directory per engine subject.
//!
//! All subjects share one test binary. It is linked once, and its tests, which mostly wait, run concurrently.
//! `helpers` and `counting` contain shared code and no tests.

mod cleanup;
mod cluster;
mod compatibility;
mod counting;
mod credentials;
mod eviction;
mod health;
mod helpers;
mod jobs;
mod lock_types;
mod managed_services;
mod node_change;
mod operator;
mod protocol;
mod quorum;
mod renewal;
mod restart_guard;
mod runtime;
mod sentinel;
mod waiting;
