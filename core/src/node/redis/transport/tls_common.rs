//! The parts of TLS that the native and the WebAssembly transport share: PEM parsing and error messages.
//!
//! Both transports validate options and describe handshake failures through this file, so users see the same errors on
//! every platform. The messages are fixed strings that never contain data from the server or from a key.

use std::fmt;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::config::{TlsSettings, normalize_pem};
use crate::error::{Error, Result};

/// The reason why a TLS session could not be established.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFailure {
    /// The connection closed during the handshake.
    Ended,
    /// The server's certificate has expired.
    Expired,
    /// The server's certificate is not valid yet.
    NotValidYet,
    /// The server's certificate is not signed by a trusted CA.
    Unknown,
    /// The server's certificate does not match the expected host name.
    OtherName,
    /// The server's certificate has no subjectAltName extension.
    NoAltName,
    /// The server's certificate was revoked.
    Revoked,
    /// The server presents a CA certificate as its own.
    Authority,
    /// The server's certificate is X.509 version 1.
    OldForm,
    /// The server's certificate is invalid for another reason.
    Invalid,
    /// The client and the server have no TLS version in common.
    Version,
    /// The server's reply is not TLS.
    NoTls,
    /// The server requires a client certificate.
    Wanted,
    /// The server rejected the client certificate.
    NotAccepted,
    /// The server sent a generic handshake failure, which in TLS 1.2 can mean that it requires a client certificate.
    MaybeWanted,
    /// The server sent another alert.
    Refused,
    /// The handshake failed for another reason.
    Other,
}

impl TlsFailure {
    pub(in crate::node::redis) const fn message(self) -> &'static str {
        match self {
            TlsFailure::Ended => {
                "the connection closed during the TLS handshake. Check that the port uses TLS, and that the server's \
                 certificate does not have a P-521 key, which the native engine does not support"
            }
            TlsFailure::Expired => "the server's certificate has expired",
            TlsFailure::NotValidYet => "the server's certificate is not valid yet",
            TlsFailure::Unknown => {
                "the server's certificate is not signed by a trusted CA. Set tls_ca_pem to the CA's certificate"
            }
            TlsFailure::OtherName => {
                "the server's certificate does not match the host name. Behind a tunnel or a \
                 CNAME, add ?tls_server_name=NAME to the URL"
            }
            TlsFailure::NoAltName => {
                "the server's certificate has no subjectAltName, and its common name (CN) is not used. Issue a \
                 certificate with the host name or IP address as subjectAltName"
            }
            TlsFailure::Revoked => "the server's certificate was revoked",
            TlsFailure::Authority => {
                "the server presents a CA certificate as its own. Set tls_ca_pem to that certificate, \
                 or use the CA to issue a server certificate"
            }
            TlsFailure::OldForm => {
                "the server's certificate is X.509 version 1, which is not supported. Issue a \
                 version 3 certificate with a subjectAltName"
            }
            TlsFailure::Invalid => "the server's certificate is not valid",
            TlsFailure::Version => "the server supports neither TLS 1.2 nor TLS 1.3",
            TlsFailure::NoTls => "the server does not use TLS on this port",
            TlsFailure::Wanted => {
                "the server asks for a client certificate: set tls_cert_pem and tls_key_pem"
            }
            TlsFailure::NotAccepted => "the server does not accept the client's certificate",
            TlsFailure::MaybeWanted => {
                "the server rejected the TLS handshake. It may require a client certificate, or its own certificate \
                 may have a P-521 key, which the native engine does not support"
            }
            TlsFailure::Refused => "the server rejected the TLS session",
            TlsFailure::Other => "the TLS handshake failed",
        }
    }
}

impl fmt::Display for TlsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for TlsFailure {}

/// A client certificate chain, and the private key of its first certificate.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Parses the client certificate and key. Returns `None` if neither is set, and an error if only one is.
pub(super) fn client_identity(settings: &TlsSettings) -> Result<Option<Identity>> {
    let (cert, key) = match (&settings.cert_pem, &settings.key_pem) {
        (None, None) => return Ok(None),
        (Some(cert), Some(key)) => (cert, key),
        (Some(_), None) => {
            let detail = "is required if tls_cert_pem is set";
            return Err(Error::config("tls_key_pem", detail));
        }
        (None, Some(_)) => {
            let detail = "is required if tls_key_pem is set";
            return Err(Error::config("tls_cert_pem", detail));
        }
    };
    let chain = certificates("tls_cert_pem", cert)?;
    let key = PrivateKeyDer::from_pem_slice(normalize_pem(key).as_bytes()).map_err(|_| {
        let detail = "contains no readable private key. If the key is encrypted, decrypt it first";
        Error::config("tls_key_pem", detail)
    })?;
    Ok(Some((chain, key)))
}

/// Parses the certificates in the option `field`. Returns an error if there are none or any of them is malformed.
pub(super) fn certificates(field: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(normalize_pem(pem).as_bytes()).collect();
    match all {
        Ok(all) if all.is_empty() => Err(Error::config(field, "contains no certificate")),
        Ok(all) => Ok(all),
        Err(_) => Err(Error::config(field, "is not valid PEM")),
    }
}

/// Returns the error for a certificate in the option `field` that is valid PEM but that the TLS library rejects.
pub(super) fn unusable(field: &'static str) -> Error {
    Error::config(field, "contains a malformed or unsupported certificate")
}

/// Returns the error for a private key that does not match the client certificate.
pub(super) fn mismatched_key() -> Error {
    let detail = "is not the key of the first certificate in tls_cert_pem";
    Error::config("tls_key_pem", detail)
}

/// Returns the error for a private key that the TLS library cannot use.
pub(super) fn unsupported_key() -> Error {
    Error::config("tls_key_pem", "has an unsupported key type or size")
}
