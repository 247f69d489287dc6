//! The certificate authorities (CAs) that the machine trusts, cached for one client.

// In WebAssembly the host runtime loads the CAs, so the cache stays empty.
#![cfg_attr(target_family = "wasm", allow(dead_code))]

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls_pki_types::CertificateDer;

/// Caches the machine's CAs. Clones share the cache, which needs no lock and so is safe after a fork.
#[derive(Clone, Default)]
pub struct MachineCas {
    /// Also read `NODE_EXTRA_CA_CERTS`.
    pub is_node_js: bool,
    loaded: Arc<ArcSwapOption<LoadedCas>>,
}

/// The CAs from the system's store and from environment variables.
#[derive(Debug, Default)]
pub struct LoadedCas {
    /// Their certificates.
    pub certificates: Vec<CertificateDer<'static>>,
    /// One message for each file or directory that a variable names and that cannot be used.
    pub problems: Vec<String>,
}

impl MachineCas {
    /// Returns the cached CAs, or calls `load` if there are none yet.
    pub fn get_or_load(&self, load: impl FnOnce() -> LoadedCas) -> Arc<LoadedCas> {
        self.loaded.load_full().unwrap_or_else(|| {
            let loaded = Arc::new(load());
            self.loaded.store(Some(Arc::clone(&loaded)));
            loaded
        })
    }

    /// Returns the problems found while loading as one message, if there were any.
    pub fn problems(&self) -> Option<String> {
        let loaded = self.loaded.load_full()?;
        (!loaded.problems.is_empty()).then(|| loaded.problems.join("; "))
    }
}
