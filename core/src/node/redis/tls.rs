//! TLS to a node: what is trusted, and how a failed handshake is told.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::{LoadedCas, MachineCas, TlsName, TlsSettings};
use crate::error::{Error, Fault, FaultClass, Result};
use crate::node::redis::machine_cas::machine_cas;
use crate::node::redis::pem;
use crate::node::redis::tls_failure::TlsFailure;

/// Checks the options of TLS without connecting; the error names the one that is wrong.
pub(super) fn check_tls(settings: &TlsSettings) -> Result<()> {
    roots(settings)?;
    identity(settings, &Arc::new(ring::default_provider()))?;
    Ok(())
}

/// Reads the machine's CAs now, so that the engine's thread does not block on it later.
pub(super) fn preload(machine: &MachineCas) {
    machine_cas(machine);
}

/// Opens TLS sessions to one node.
#[derive(Clone)]
pub(super) struct Tls {
    connector: TlsConnector,
    /// The connector's verifier, or `None` if certificates are not verified.
    verifier: Option<Arc<CertVerifier>>,
}

impl Tls {
    /// Trusts the bundled CAs, the machine's and those of the settings, or any if nothing is verified. A certificate
    /// for one of `hosts`, which the node's URL names, is as good as one for the server that is asked: the services of
    /// a group name their servers by address, and have one certificate for the name that they are rented by.
    pub(super) fn new(
        settings: &TlsSettings,
        machine: &MachineCas,
        hosts: &[String],
    ) -> Result<Tls, Fault> {
        let provider = Arc::new(ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|_| fault("TLS 1.2 and 1.3 cannot be used"))?;
        let unfit = |error: Error| Fault::refused(FaultClass::Tls, error.to_string());
        let mut roots = roots(settings).map_err(unfit)?;
        let identity = identity(settings, &provider).map_err(unfit)?;
        let verifier = if settings.verify {
            let machine = machine_cas(machine);
            // System stores contain old certificates that cannot be parsed.
            let borrowed = machine
                .certificates
                .iter()
                .map(|der| CertificateDer::from(&der[..]));
            roots.add_parsable_certificates(borrowed);
            let usual =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            let usual = usual
                .build()
                .map_err(|_| fault("no authority is trusted"))?;
            let names = hosts
                .iter()
                .filter_map(|host| ServerName::try_from(host.clone()).ok());
            let given = settings.ca_pem.as_deref();
            let given = given.map(|text| pem::certificates("tls_ca_pem", text));
            Some(Arc::new(CertVerifier {
                webpki: usual,
                checks_name: true,
                names: names.collect(),
                user_cas: given.transpose().map_err(unfit)?.unwrap_or_default(),
                machine,
            }))
        } else {
            None
        };
        let custom: Arc<dyn ServerCertVerifier> = match verifier.clone() {
            Some(verifier) => verifier,
            None => Arc::new(AcceptAny(provider)),
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(custom);
        let config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        Ok(Tls {
            connector: TlsConnector::from(Arc::new(config)),
            verifier,
        })
    }

    /// Returns a connector that verifies everything about a certificate except its name.
    fn connector_for_any_name(&self) -> TlsConnector {
        let Some(verifier) = &self.verifier else {
            return self.connector.clone();
        };
        let verifier = CertVerifier {
            checks_name: false,
            ..CertVerifier::clone(verifier)
        };
        let mut config = ClientConfig::clone(self.connector.config());
        // A resumed session is not verified again, so the other connector must not find these sessions.
        config.resumption = Resumption::disabled();
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(verifier));
        TlsConnector::from(Arc::new(config))
    }

    /// Runs the handshake with the server `name`.
    pub(super) async fn handshake(
        &self,
        name: TlsName<'_>,
        stream: TcpStream,
    ) -> Result<TlsStream<NoSigpipe>, Fault> {
        let connector = match name.is_checked {
            true => self.connector.clone(),
            false => self.connector_for_any_name(),
        };
        let name = ServerName::try_from(name.host.to_owned())
            .map_err(|_| fault("the host's name cannot stand in a certificate"))?;
        connector
            .connect(name, NoSigpipe(stream))
            .await
            .map_err(|error| describe(&error))
    }

    /// True where the server knows TLS, whatever it thinks of this client; nothing where the host cannot be asked.
    pub(super) async fn is_spoken(&self, host: &str, stream: TcpStream) -> Option<bool> {
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let Err(error) = self.connector.connect(name, NoSigpipe(stream)).await else {
            return Some(true);
        };
        let inner = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        Some(!matches!(inner, rustls::Error::InvalidMessage(_)))
    }
}

/// A socket that is written to piece by piece. What is sent so raises no SIGPIPE where the peer is gone; several
/// pieces in one call would, and end a program that is not Rust's, Python's or Node's.
pub(super) struct NoSigpipe(TcpStream);

impl AsyncRead for NoSigpipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, room)
    }
}

impl AsyncWrite for NoSigpipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The authorities to trust.
fn roots(settings: &TlsSettings) -> Result<RootCertStore> {
    let mut roots = RootCertStore {
        roots: webpki_roots::TLS_SERVER_ROOTS.to_vec(),
    };
    if let Some(text) = &settings.ca_pem {
        for certificate in pem::certificates("tls_ca_pem", text)? {
            let added = roots.add(certificate);
            added.map_err(|_| pem::unusable("tls_ca_pem"))?;
        }
    }
    Ok(roots)
}

/// What the client shows of itself, if it has anything to show.
fn identity(
    settings: &TlsSettings,
    provider: &CryptoProvider,
) -> Result<Option<Arc<SingleCertAndKey>>> {
    let Some((chain, key)) = pem::client_identity(settings)? else {
        return Ok(None);
    };
    match CertifiedKey::from_der(chain, key, provider) {
        Ok(certified) => Ok(Some(Arc::new(SingleCertAndKey::from(certified)))),
        Err(rustls::Error::InconsistentKeys(_)) => Err(pem::mismatched_key()),
        Err(rustls::Error::InvalidCertificate(_)) => Err(pem::unusable("tls_cert_pem")),
        Err(_) => Err(pem::unsupported_key()),
    }
}

fn fault(detail: &'static str) -> Fault {
    Fault::refused(FaultClass::Tls, detail)
}

/// Why a handshake failed.
fn describe(error: &io::Error) -> Fault {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(inner) = inner else {
        return fault(TlsFailure::Ended.message());
    };
    let failure = match inner {
        rustls::Error::InvalidCertificate(why) => match why {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                TlsFailure::Expired
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                TlsFailure::NotValidYet
            }
            // A wrong signature is that of a stranger with a trusted authority's name.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsFailure::Unknown,
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                TlsFailure::NoAltName
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsFailure::OtherName
            }
            CertificateError::Revoked => TlsFailure::Revoked,
            CertificateError::Other(why) => match &*why.to_string() {
                CA_USED_AS_LEAF => TlsFailure::Authority,
                "UnsupportedCertVersion" => TlsFailure::OldForm,
                _ => TlsFailure::Invalid,
            },
            _ => TlsFailure::Invalid,
        },
        rustls::Error::PeerIncompatible(_)
        | rustls::Error::AlertReceived(AlertDescription::ProtocolVersion) => TlsFailure::Version,
        rustls::Error::InvalidMessage(_) => TlsFailure::NoTls,
        rustls::Error::AlertReceived(alert) => alert_failure(*alert),
        _ => TlsFailure::Other,
    };
    fault(failure.message())
}

/// What the verifier calls an authority's certificate that a server shows as its own. Other libraries let that pass.
const CA_USED_AS_LEAF: &str = "CaUsedAsEndEntity";

/// What a server says that ends a session over the client's certificate. With TLS 1.3 it says so only after the
/// client's end of the handshake, instead of its first answer.
pub(super) fn complaint(error: &io::Error) -> Option<&'static str> {
    let inner = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    match inner {
        rustls::Error::AlertReceived(alert) => Some(alert_failure(*alert).message()),
        _ => None,
    }
}

fn alert_failure(alert: AlertDescription) -> TlsFailure {
    match alert {
        AlertDescription::CertificateRequired => TlsFailure::Wanted,
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        // Signed by a stranger with a trusted authority's name.
        | AlertDescription::DecryptError
        | AlertDescription::UnknownCA => TlsFailure::NotAccepted,
        AlertDescription::HandshakeFailure => TlsFailure::MaybeWanted,
        _ => TlsFailure::Refused,
    }
}

/// Accepts what the usual checks accept for the server that is asked, or for one of the names.
#[derive(Debug, Clone)]
struct CertVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    /// False accepts a certificate whose only fault is its name.
    checks_name: bool,
    names: Vec<ServerName<'static>>,
    /// What the user gave to be trusted. A server may show just that: one that signed its certificate itself, which
    /// then often says that it is an authority's.
    user_cas: Vec<CertificateDer<'static>>,
    /// A server may show one of these certificates as its own, too.
    machine: Arc<LoadedCas>,
}

impl CertVerifier {
    /// True where nothing is wrong with a certificate but that it is an authority's, which the user gave.
    fn is_trusted_ca_as_leaf(
        &self,
        certificate: &CertificateDer<'_>,
        error: &rustls::Error,
    ) -> bool {
        let is_authority = matches!(
            error,
            rustls::Error::InvalidCertificate(CertificateError::Other(why)) if why.to_string() == CA_USED_AS_LEAF
        );
        let mut trusted = self.user_cas.iter().chain(&self.machine.certificates);
        is_authority && trusted.any(|given| given == certificate)
    }
}

impl ServerCertVerifier for CertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |name: &ServerName<'_>| {
            let usual = self
                .webpki
                .verify_server_cert(certificate, between, name, ocsp, now);
            match usual {
                Err(error) if self.is_trusted_ca_as_leaf(certificate, &error) => {
                    let own = ParsedCertificate::try_from(certificate)?;
                    verify_server_name(&own, name).map(|()| ServerCertVerified::assertion())
                }
                usual => usual,
            }
        };
        let verified = verify(server);
        let is_for_another = matches!(
            verified,
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
            ))
        );
        let named = |name: &ServerName<'_>| verify(name).ok();
        match is_for_another {
            // The name is verified last, after the chain and the validity period.
            true if !self.checks_name => Ok(ServerCertVerified::assertion()),
            true => self.names.iter().find_map(named).map_or(verified, Ok),
            false => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Accepts any certificate: the user asked for it, and it is logged. Its key is not looked at either: an old
/// certificate could not even be read for that.
#[derive(Debug)]
struct AcceptAny(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_peer_that_is_gone_raises_no_signal() {
        let raised = Arc::<AtomicBool>::default();
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::clone(&raised))
            .expect("a handler");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await;
        let mut stream = NoSigpipe(stream.expect("connected"));
        drop(listener.accept().await.expect("somebody"));
        let pieces = [IoSlice::new(b"a"), IoSlice::new(b"b")];
        while stream.write_vectored(&pieces).await.is_ok() {
            tokio::task::yield_now().await;
        }
        // Its handler would have run before the call returned.
        assert!(!raised.load(Ordering::SeqCst), "SIGPIPE");
    }

    #[test]
    fn a_wrong_option_is_named_before_any_dial() {
        const BROKEN: &str = "-----BEGIN CERTIFICATE-----\n????\n-----END CERTIFICATE-----\n";
        const EMPTY: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let cases = [
            ([Some(""), None, None], "tls_ca_pem: holds no certificate"),
            (
                [Some("hello"), None, None],
                "tls_ca_pem: holds no certificate",
            ),
            ([Some(BROKEN), None, None], "tls_ca_pem: is not valid PEM"),
            (
                [Some(EMPTY), None, None],
                "tls_ca_pem: holds a certificate that cannot be used",
            ),
            (
                [None, Some(EMPTY), None],
                "tls_key_pem: is missing: tls_cert_pem needs its private key",
            ),
            (
                [None, None, Some("secret")],
                "tls_cert_pem: is missing: tls_key_pem needs its certificate",
            ),
            (
                [None, Some("hello"), Some("secret")],
                "tls_cert_pem: holds no certificate",
            ),
            (
                [None, Some(EMPTY), Some("secret")],
                "tls_key_pem: holds no private key that can be read; an encrypted one has to be decrypted first",
            ),
        ];
        for ([ca, cert, key], message) in cases {
            let settings = TlsSettings {
                ca_pem: ca.map(str::to_owned),
                cert_pem: cert.map(str::to_owned),
                key_pem: key.map(str::to_owned),
                verify: true,
            };
            let error = check_tls(&settings).expect_err(message);
            assert_eq!(error.to_string(), message);
            assert!(Tls::new(&settings, &MachineCas::default(), &[]).is_err());
        }
        assert!(check_tls(&TlsSettings::default()).is_ok());
    }

    #[test]
    fn failures_are_told_apart() {
        let of = |error: rustls::Error| describe(&io::Error::other(error)).detail;
        let details = [
            of(rustls::Error::InvalidCertificate(CertificateError::Expired)),
            of(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer,
            )),
            of(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName,
            )),
            of(rustls::Error::AlertReceived(
                AlertDescription::ProtocolVersion,
            )),
            of(rustls::Error::DecryptError),
        ];
        for (index, detail) in details.iter().enumerate() {
            assert!(!details[..index].contains(detail), "{detail}");
        }
    }
}
