//! The parts of TLS that the native and the WebAssembly transport share: PEM parsing and error messages.
//!
//! Both transports validate options and describe handshake failures through this file, so users see the same errors on
//! every platform. The messages are fixed strings that never contain data from the server or from a key.

use std::error::Error;
use std::fmt;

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
    pub(super) const fn message(self) -> &'static str {
        match self {
            TlsFailure::Ended => "the connection ended during the TLS handshake",
            TlsFailure::Expired => "the server's certificate has expired",
            TlsFailure::NotValidYet => "the server's certificate is not valid yet",
            TlsFailure::Unknown => {
                "the server's certificate is signed by nobody we trust: give its authority as tls_ca_pem"
            }
            TlsFailure::OtherName => {
                "the server's certificate is for another name. Behind a tunnel or a CNAME, add ?tls_server_name=NAME \
                 to the URL"
            }
            TlsFailure::NoAltName => {
                "the server's certificate has no subjectAltName, and its common name (CN) is not used. Issue a \
                 certificate with the host name or IP address as subjectAltName"
            }
            TlsFailure::Revoked => "the server's certificate was revoked",
            TlsFailure::Authority => {
                "the server's certificate is that of an authority: give the same as tls_ca_pem, or sign one for the \
                 server with it"
            }
            TlsFailure::OldForm => {
                "the server's certificate is of X.509 version 1: make one with a subjectAltName, which is version 3"
            }
            TlsFailure::Invalid => "the server's certificate is not valid",
            TlsFailure::Version => "the server offers no protocol version we use (TLS 1.2 or 1.3)",
            TlsFailure::NoTls => "the server does not speak TLS on this port",
            TlsFailure::Wanted => {
                "the server asks for a client certificate: set tls_cert_pem and tls_key_pem"
            }
            TlsFailure::NotAccepted => "the server does not accept the client's certificate",
            TlsFailure::MaybeWanted => {
                "the server refused the TLS handshake; it may ask for a client certificate"
            }
            TlsFailure::Refused => "the server refused the TLS session",
            TlsFailure::Other => "the TLS handshake failed",
        }
    }
}

impl fmt::Display for TlsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl Error for TlsFailure {}
