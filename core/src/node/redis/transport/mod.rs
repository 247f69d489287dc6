//! DNS, TCP and TLS for the current platform.
//!
//! Native builds use `tcp` and `tls`. WebAssembly has no sockets, so `hosted` provides the same names through the host
//! runtime. The rest of the engine imports them from here and does not depend on the platform.

#[cfg(target_family = "wasm")]
mod hosted;
#[cfg(not(target_family = "wasm"))]
mod tcp;
#[cfg(not(target_family = "wasm"))]
mod tls;
mod tls_common;

#[cfg(target_family = "wasm")]
pub(super) use hosted::{Resolver, TcpStream, Tls, check_tls, connect, preload, tls_error_message};
#[cfg(not(target_family = "wasm"))]
pub(super) use tcp::{Resolver, TcpStream, connect};
#[cfg(not(target_family = "wasm"))]
pub(super) use tls::{Tls, check_tls, preload, tls_error_message};
pub use tls_common::TlsFailure;
