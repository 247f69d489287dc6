//! Why there is no TLS session, in fixed words, whoever speaks TLS for the engine.

use std::error::Error;
use std::fmt;

/// What went wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFailure {
    /// The connection ended.
    Ended,
    /// The server's certificate has expired.
    Expired,
    /// It is not valid yet.
    NotValidYet,
    /// It is signed by nobody who is trusted.
    Unknown,
    /// It is for another name.
    OtherName,
    /// It has no subjectAltName extension.
    NoAltName,
    /// It was revoked.
    Revoked,
    /// It is an authority's, which the server shows as its own.
    Authority,
    /// It is of X.509 version 1.
    OldForm,
    /// Something else is wrong with it.
    Invalid,
    /// No protocol version in common.
    Version,
    /// What no server says that knows TLS.
    NoTls,
    /// The server wants to see the client's certificate.
    Wanted,
    /// It does not accept the client's certificate.
    NotAccepted,
    /// What TLS 1.2 has to say to a client without a certificate, among other things.
    MaybeWanted,
    /// Another refusal.
    Refused,
    /// Anything else.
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
