//! What a client trusts and what it shows of itself where it speaks TLS.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls_pki_types::CertificateDer;

use crate::config::node_list::is_padding;

/// Options of `rediss://`. The private key never stands in what `Debug` writes.
#[derive(Clone)]
pub struct TlsSettings {
    /// Certificates of authorities to trust beside the built-in roots, in PEM.
    pub ca_pem: Option<String>,
    /// The client's own certificate and those between it and its authority, in PEM.
    pub cert_pem: Option<String>,
    /// The private key of that certificate, in PEM.
    pub key_pem: Option<String>,
    /// False accepts any certificate of a server.
    pub verify: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        TlsSettings {
            ca_pem: None,
            cert_pem: None,
            key_pem: None,
            verify: true,
        }
    }
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("ca_pem", &self.ca_pem)
            .field("cert_pem", &self.cert_pem)
            .field("verify", &self.verify)
            .finish_non_exhaustive()
    }
}

/// A text in PEM as it was meant: without a byte-order mark, quotation marks and blanks around its lines, and with
/// line breaks where an environment variable has them as `\n`.
pub fn normalize_pem(text: &str) -> String {
    let around = |letter: char| is_padding(letter) || matches!(letter, '"' | '\'');
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let lines = text.lines().map(|line| line.trim_matches(around));
    lines.collect::<Vec<_>>().join("\n")
}

/// Caches the machine's CAs. Clones share the cache, which needs no lock and so is safe after a fork.
#[derive(Clone, Default)]
#[cfg_attr(target_family = "wasm", allow(dead_code))]
pub struct MachineCas {
    /// Also read `NODE_EXTRA_CA_CERTS`.
    pub is_node_js: bool,
    loaded: Arc<ArcSwapOption<LoadedCas>>,
}

/// The CAs from the system's store and from environment variables.
#[derive(Debug, Default)]
#[cfg_attr(target_family = "wasm", allow(dead_code))]
pub struct LoadedCas {
    /// Their certificates.
    pub certificates: Vec<CertificateDer<'static>>,
    /// One message for each file or directory that a variable names and that cannot be used.
    pub problems: Vec<String>,
}

#[cfg_attr(target_family = "wasm", allow(dead_code))]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_in_pem_is_read_however_it_came() {
        let plain = "-----BEGIN X-----\nab\n-----END X-----";
        for text in [
            "\u{feff}-----BEGIN X-----\r\nab\r\n-----END X-----",
            "  -----BEGIN X-----\n  ab\n  -----END X-----",
            "\"-----BEGIN X-----\\nab\\n-----END X-----\"",
        ] {
            assert_eq!(normalize_pem(text), plain);
        }
    }

    #[test]
    fn the_private_key_is_not_shown() {
        let settings = TlsSettings {
            key_pem: Some("secret".to_owned()),
            ..TlsSettings::default()
        };
        assert!(!format!("{settings:?}").contains("secret"));
    }
}
