use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::config::{TlsSettings, normalize_pem};
use crate::error::{Error, Result};

/// A client certificate chain, and the private key of its first certificate.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Parses the client certificate and key. Returns `None` if neither is set, and an error if only one is.
pub(super) fn client_identity(settings: &TlsSettings) -> Result<Option<Identity>> {
    let (cert, key) = match (&settings.cert_pem, &settings.key_pem) {
        (None, None) => return Ok(None),
        (Some(cert), Some(key)) => (cert, key),
        (Some(_), None) => {
            let detail = "is missing: tls_cert_pem needs its private key";
            return Err(Error::config("tls_key_pem", detail));
        }
        (None, Some(_)) => {
            let detail = "is missing: tls_key_pem needs its certificate";
            return Err(Error::config("tls_cert_pem", detail));
        }
    };
    let chain = certificates("tls_cert_pem", cert)?;
    let key = PrivateKeyDer::from_pem_slice(normalize_pem(key).as_bytes()).map_err(|_| {
        let detail =
            "holds no private key that can be read; an encrypted one has to be decrypted first";
        Error::config("tls_key_pem", detail)
    })?;
    Ok(Some((chain, key)))
}

/// Parses the certificates in the option `field`. Returns an error if there are none or any of them is malformed.
pub(super) fn certificates(field: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(normalize_pem(pem).as_bytes()).collect();
    match all {
        Ok(all) if all.is_empty() => Err(Error::config(field, "holds no certificate")),
        Ok(all) => Ok(all),
        Err(_) => Err(Error::config(field, "is not valid PEM")),
    }
}

pub(super) fn unusable(field: &'static str) -> Error {
    Error::config(field, "holds a certificate that cannot be used")
}

pub(super) fn mismatched_key() -> Error {
    let detail = "is not the key of the first certificate in tls_cert_pem";
    Error::config("tls_key_pem", detail)
}

pub(super) fn unsupported_key() -> Error {
    Error::config("tls_key_pem", "is of a kind that is not supported")
}
