//! The platform layer for Windows, which has threads but no signals. `unix://` URLs are not supported.
//!
//! The standard library's clock uses the performance counter, which advances during system suspend.

mod non_unix;

use std::io;
pub(crate) use std::process::id as process_number;
use std::thread::{Builder, JoinHandle};

use tokio::net::TcpStream;
use tokio::runtime::Handle;

pub(crate) use non_unix::{
    off_standard_streams, since_boot, watch_descriptors, were_descriptors_closed,
};

/// Returns the host name.
pub(crate) fn machine_name() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}

/// Whether `unix://` URLs are supported.
pub(crate) const HAS_PATH_SOCKETS: bool = false;

/// Whether the engine can start threads.
pub(crate) const HAS_THREADS: bool = true;

/// Returns `None`, because the engine starts a dedicated thread.
pub(crate) fn runtime_of_host() -> Option<Handle> {
    None
}

/// Always fails. URL validation rejects `unix://` before this is called.
pub(crate) async fn connect_to_path(_: &str) -> io::Result<TcpStream> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Starts a thread. Windows has no signals to block.
pub(crate) fn spawn_without_signals(
    thread: Builder,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    thread.spawn(body)
}
