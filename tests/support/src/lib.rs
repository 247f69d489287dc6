//! Real servers, a TCP fault proxy, a lying server and rented services for Quorlock's tests.
//!
//! * [`Server`] and [`Servers`] run real Valkey or Redis processes on loopback ports of their own; they can be paused,
//!   killed and started again, and [`Monitor`] records every command they execute.
//! * [`Proxy`] stands between a client and one server and delays, holds, loses or cuts what passes, each direction apart.
//! * [`LyingServer`] speaks the handshake of a server and then answers whatever a test wants, down to garbage and silence.
//! * [`Service`] stands before a real server and answers as a rented service does, by the [`Rule`]s that it gets.
//! * [`Example`] runs a program that users copy.
//! * [`eventually`] waits for a condition instead of sleeping for a guess.
//! * [`repeat_if_paused`] and [`in_time`] repeat a failed round only if a [`PauseWatcher`] measured a pause of the
//!   machine that explains the failure.
//!
//! Everything here is synchronous for its user: no call needs a runtime, so that the tests of the blocking facade, of the
//! engine with its own runtime and of the bindings all use the same tools. Nothing leaves the loopback interface.

mod binary;
mod cluster;
mod connection;
mod eventually;
mod example;
mod long;
mod lying_server;
mod monitor;
mod pages;
mod pause;
mod port;
mod proxy;
mod reaper;
mod repeat;
mod reply;
mod rng;
mod server;
mod server_options;
mod server_process;
mod servers;
mod service;
mod socket;
mod temp_dir;

pub use binary::ServerKind;
pub use cluster::Cluster;
pub use connection::RespConnection;
pub use eventually::{eventually, eventually_async, holds_within};
pub use example::Example;
pub use long::is_long_run;
pub use lying_server::{Action, Hello, LyingServer, LyingServerOptions, Phase};
pub use monitor::{Monitor, Observed, Source};
pub use pages::{CodeBlock, read_source, repository, source_files};
pub use pause::{Delays, PauseWatcher};
pub use port::PortReservation;
pub use proxy::{Flow, Mark, NewConnections, Proxy, Scope, Verdict};
pub use repeat::{
    in_measured_time, in_time, in_time_async, repeat_if_paused, try_repeat_if_paused,
};
pub use reply::Reply;
pub use rng::Rng;
pub use server::Server;
pub use server_options::{ServerOptions, TlsFiles};
pub use servers::Servers;
pub use service::{Change, Rule, Ruling, Service, ServiceOptions};
pub use temp_dir::TempDir;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks, also after a panic elsewhere: a failing test must still stop its servers.
fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
