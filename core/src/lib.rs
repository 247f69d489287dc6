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

mod client;
mod config;
mod error;
mod node;
#[cfg_attr(unix, path = "platform/unix.rs")]
#[cfg_attr(windows, path = "platform/windows.rs")]
#[cfg_attr(target_family = "wasm", path = "platform/hosted.rs")]
mod platform;
mod protocol;
mod quorum;
#[cfg(feature = "testing")]
pub mod testing;

#[doc(hidden)]
pub use client::lose_engine;
pub use client::{
    Canceller, Client, ClientBuilder, Election, Event, EventKind, FullInspection, Guard, Health,
    HeldSlot, Inspection, Lock, LockState, ModeLock, Multi, Mutex, NodeHealth, NodeView, Once,
    Pending, Process, Pulse, RwLock, Semaphore, SharerView, Stats, Warning, blocking, kind,
    span_from_ms, span_from_seconds,
};
#[doc(hidden)]
pub use config::CredentialsReply;
pub use config::{
    AcquireOptions, Credentials, CredentialsRequest, Fencing, FencingToken, Mode, RestartGuard,
    Ticket, split_nodes,
};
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
