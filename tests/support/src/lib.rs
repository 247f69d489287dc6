//! Shared test tools: real servers, a TCP fault proxy, a mock server and an emulator of managed services.
//!
//! * [`Server`] and [`Servers`] run real Valkey or Redis processes on reserved loopback ports. A test can pause, kill
//!   and restart them. [`Monitor`] records every command that they execute.
//! * [`Proxy`] forwards connections to one server. It can delay, hold, drop or cut the traffic in each direction.
//! * [`MockServer`] is a mock server. After the handshake, it sends any reply that a test specifies, or none.
//! * [`Service`] is a proxy that makes a real server behave like a managed service, according to [`Rule`]s.
//! * [`Example`] runs a program that users copy.
//! * [`eventually`] polls a condition with a timeout.
//! * [`repeat_if_paused`] and [`in_time`] repeat a failed round only if a [`PauseWatcher`] measured a pause of the
//!   machine that explains the failure.
//!
//! These tools need no async runtime, so blocking tests, async tests and the bindings' tests can all use them. All
//! traffic stays on the loopback interface.

mod binary;
mod cluster;
mod connection;
mod eventually;
mod example;
mod long;
mod mock_server;
mod monitor;
mod page_servers;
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
pub use mock_server::{Action, Hello, MockServer, MockServerOptions, Phase};
pub use monitor::{Monitor, Observed, Source};
pub use page_servers::PageServers;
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
pub use service::{Change, Decision, Rule, Service, ServiceOptions};
pub use temp_dir::TempDir;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even if it is poisoned, because a failing test must still stop its servers.
fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
