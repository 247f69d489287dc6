//! Quorlock: distributed locks over N independent Redis or Valkey servers.
//!
//! One Redlock engine that keeps its promises on real servers: a lock is held on a majority of the
//! nodes or not at all, its validity is counted from before the first byte was sent, waiters stand
//! in a queue and are woken instead of polling, renewal goes on while the caller is blocked, and
//! every lease carries a fencing token. What locks cannot promise is in
//! [Guarantees](https://github.com/quorlock/quorlock/blob/main/docs/guarantees.md).
//!
//! ```
//! # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
//! # runtime.block_on(async {
//! use quorlock::{AcquireOptions, Client};
//! use std::time::Duration;
//!
//! // Five servers in production; here one embedded node, no server needed.
//! let client = Client::connect(["memory://"])?;
//! let options = AcquireOptions::new().ttl(Duration::from_secs(5)).wait(Duration::from_secs(1));
//! let guard = client.mutex("invoice:42").acquire(options).await?;
//! // … the work, with guard.fencing_token() on every write …
//! guard.check()?;
//! guard.release().await?;
//! # Ok::<(), quorlock::Error>(())
//! # }).unwrap();
//! ```
//!
//! For code that blocks, [`blocking::Client`] is the same from any thread. To hand a held lock to
//! another process, [`Guard::detach`] gives a [`Ticket`] and [`Client::adopt`] takes it.
#![forbid(unsafe_code)]

mod acquire;
pub mod blocking;
mod client;
mod config;
mod engine;
mod error;
mod guard;
mod lease;
mod locks;
mod node;
#[cfg_attr(unix, path = "platform/unix.rs")]
#[cfg_attr(windows, path = "platform/windows.rs")]
#[cfg_attr(target_family = "wasm", path = "platform/hosted.rs")]
mod platform;
mod protocol;
mod quorum;
mod report;
mod runtime;
#[cfg(feature = "testing")]
pub mod testing;
mod types;

pub use crate::client::{Client, ClientBuilder, span_from_ms, span_from_seconds};
#[doc(hidden)]
pub use crate::config::CredentialsReply;
pub use crate::config::{
    AcquireOptions, Credentials, CredentialsRequest, RestartGuard, split_nodes,
};
pub use crate::guard::Guard;
pub use crate::locks::{Election, Lock, ModeLock, Multi, Mutex, Once, RwLock, Semaphore, kind};
pub use crate::report::{
    Event, EventKind, FullInspection, Health, HeldSlot, Inspection, LockState, NodeHealth,
    NodeView, SharerView, Stats, Warning,
};
#[doc(hidden)]
pub use crate::runtime::lose_engine;
pub use crate::runtime::{Canceller, Pending, Process, Pulse};
pub use crate::types::{Fencing, FencingToken, Mode, Ticket};
pub use error::{
    Error, ErrorKind, Fault, FaultClass, NodeOutcome, NodeStatus, Renamed, Result, TicketState,
};
pub use quorum::{Loss, Released};

/// What an engine in WebAssembly needs of whoever embeds it.
#[cfg(target_family = "wasm")]
pub mod host {
    pub use crate::node::TlsFailure;
    pub use crate::platform::{
        Connecting, Host, HostStream, Place, Socket, TlsObjection, TlsTerms, install,
    };
}
