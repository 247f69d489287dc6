//! The platform layer for WebAssembly, which has no sockets or threads.
//!
//! The program that embeds the engine implements [`Host`] to provide connections, TLS and a task runtime. The clock,
//! timers and randomness come from the same libraries as on other platforms.

mod non_unix;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;
use std::thread::{Builder, JoinHandle};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;

pub(crate) use non_unix::{
    off_standard_streams, since_boot, watch_descriptors, were_descriptors_closed,
};

/// The services that a WebAssembly embedder provides to the engine. Register an implementation with [`install`].
pub trait Host: Send + Sync {
    /// Returns the Tokio runtime that runs the engine's tasks.
    fn runtime(&self) -> Handle;

    /// Returns the host name, which identifies this machine in lock inspections.
    fn machine_name(&self) -> Option<String>;

    /// Returns the process ID, which identifies this process in lock inspections.
    fn process_number(&self) -> u32;

    /// Opens a connection to a server. The host resolves the server's name.
    fn connect(&self, to: Place) -> Connecting;

    /// Validates the TLS certificates and key. Returns `None` if they are usable.
    fn objection(&self, terms: &TlsTerms) -> Option<TlsObjection>;
}

/// The address of a server.
#[derive(Debug, Clone)]
pub enum Place {
    /// A host name or IP address, and a TCP port.
    Port(String, u16),
    /// The path of a Unix domain socket.
    Path(String),
}

/// A future that resolves to an open connection.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send>>;

/// A connection that the host provides.
pub type Socket = Box<dyn HostStream>;

/// A byte stream to a server. Its I/O errors can wrap a [`TlsFailure`](crate::host::TlsFailure).
pub trait HostStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the local address. The server sees the same address unless there is a proxy or NAT.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Performs a TLS handshake on this connection and returns the encrypted stream.
    fn secure(self: Box<Self>, terms: &TlsTerms) -> Connecting;
}

/// The TLS settings for one connection.
#[derive(Clone, Default)]
pub struct TlsTerms {
    /// The host name or IP address of the server.
    pub server: String,
    /// Additional names that are accepted in the server's certificate.
    pub names: Vec<String>,
    /// CA certificates to trust in addition to the host's defaults, in PEM format.
    pub ca_pem: Option<String>,
    /// The client certificate, in PEM format.
    pub cert_pem: Option<String>,
    /// The client's private key, in PEM format.
    pub key_pem: Option<String>,
    /// Whether to verify the server's certificate. `false` accepts any certificate.
    pub verify: bool,
}

/// The reason why the host cannot use a [`TlsTerms`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsObjection {
    /// A CA certificate is invalid.
    Authority,
    /// The client certificate is invalid.
    Certificate,
    /// The private key is invalid.
    Key,
    /// The private key does not match the client certificate.
    AnotherKey,
}

static HOST: OnceLock<Box<dyn Host>> = OnceLock::new();

/// Registers the host. Call this once, before you create a client. Later calls are ignored.
pub fn install(host: impl Host + 'static) {
    // Keep the first host, because existing connections belong to it.
    let _ = HOST.set(Box::new(host));
}

/// Returns the registered host, or an error if [`install`] was not called.
pub(crate) fn host() -> io::Result<&'static dyn Host> {
    let installed = HOST.get().map(|host| &**host);
    installed.ok_or_else(|| {
        io::Error::other("no WebAssembly host is registered; call host::install first")
    })
}

/// Returns the host name.
pub(crate) fn machine_name() -> Option<String> {
    host().ok()?.machine_name()
}

/// Returns the process ID, or 0 if no host is registered.
pub(crate) fn process_number() -> u32 {
    host().map_or(0, |host| host.process_number())
}

/// Whether `unix://` URLs are supported.
pub(crate) const HAS_PATH_SOCKETS: bool = true;

/// Whether the engine can start threads.
pub(crate) const HAS_THREADS: bool = false;

/// Connects to the Unix domain socket at `path`.
pub(crate) async fn connect_to_path(path: &str) -> io::Result<Socket> {
    host()?.connect(Place::Path(path.to_owned())).await
}

/// Returns the host's runtime, which replaces the engine's thread.
pub(crate) fn runtime_of_host() -> Option<Handle> {
    host().ok().map(|host| host.runtime())
}

/// Always fails, because WebAssembly has no threads.
pub(crate) fn spawn_without_signals(
    _: Builder,
    _: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Err(io::ErrorKind::Unsupported.into())
}
