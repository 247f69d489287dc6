//! The transport for WebAssembly, where the host runtime (such as Node.js) provides DNS, TCP and TLS.
//!
//! This file has the same interface as `tcp` and `tls`, and replaces both. It validates the same options and reports
//! the same errors.

use crate::config::Endpoint;

#[derive(Default)]
pub(super) struct Resolver;

impl Resolver {
    /// Returns false: the host runtime looks up names while it connects.
    pub(super) fn is_busy(&self) -> bool {
        false
    }

    /// Returns the endpoint unchanged, for the host runtime to resolve.
    pub(super) async fn addresses(&self, of: &Endpoint) -> Result<Vec<Endpoint>, &'static str> {
        Ok(vec![of.clone()])
    }
}
