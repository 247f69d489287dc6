//! TLS configuration: the certificate authorities (CAs) that a client trusts, and its client certificate.
//!
//! These are plain data types. The connection layer (`node/redis`) parses the certificates and loads the machine's CAs.
//! This file caches those CAs, and repairs PEM text that an environment variable or an editor has altered.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls_pki_types::CertificateDer;

use crate::config::node_list::is_padding;

/// The value of an option in PEM format. The `Debug` output omits it, because it can be a private key.
#[derive(Clone)]
pub struct Pem(pub String);

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pem(..)")
    }
}

/// The options for `rediss://` connections. The `Debug` output omits the private key.
#[derive(Clone)]
pub struct TlsSettings {
    /// Additional CA certificates to trust, in PEM format.
    pub ca_pem: Option<String>,
    /// The client certificate and its intermediate certificates, in PEM format.
    pub cert_pem: Option<String>,
    /// The private key of the client certificate, in PEM format.
    pub key_pem: Option<String>,
    /// Whether server certificates are verified.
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

/// Repairs PEM text that was passed through an environment variable or an editor.
///
/// Turns a literal `\n` into a line break. Removes byte-order marks, quotes and whitespace around each line.
pub fn normalize_pem(text: &str) -> String {
    let is_trimmed = |letter: char| is_padding(letter) || matches!(letter, '"' | '\'');
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let lines = text.lines().map(|line| line.trim_matches(is_trimmed));
    lines.collect::<Vec<_>>().join("\n")
}

/// A cache of the CAs that the machine trusts. Clones share the cache, which takes no lock and so is safe after a fork.
///
/// In WebAssembly the host runtime loads the CAs, so the cache stays empty.
#[derive(Clone, Default)]
#[cfg_attr(target_family = "wasm", allow(dead_code))]
pub struct MachineCas {
    /// Whether to also read `NODE_EXTRA_CA_CERTS`.
    pub is_node_js: bool,
    loaded: Arc<ArcSwapOption<LoadedCas>>,
}

/// The CAs from the system's store and from environment variables.
#[derive(Debug, Default)]
#[cfg_attr(target_family = "wasm", allow(dead_code))]
pub struct LoadedCas {
    /// The certificates that were loaded.
    pub certificates: Vec<CertificateDer<'static>>,
    /// One message for each unusable file or directory that an environment variable names.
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
