//! Native TLS with rustls: trusted CAs, client certificates, and the mapping of handshake errors to messages.
//!
//! Verification is standard WebPKI with three exceptions, all in [`CertVerifier`]. A certificate may match any host
//! name in the node's URL. A trusted self-signed CA certificate may be used as the server's certificate. The URL can
//! turn off the name check alone.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{env, fs, io};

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
use rustls_pki_types::pem::{Error as PemError, PemObject};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::config::{LoadedCas, MachineCas, TlsName, TlsSettings};
use crate::error::{Error, Fault, FaultClass, Result, excerpt};
use crate::node::redis::limited_read::{PEM_BYTES_MAX, read_limited};
use crate::node::redis::transport::tls_common::{
    TlsFailure, certificates, client_identity, mismatched_key, unsupported_key, unusable,
};

/// Validates the TLS options without connecting. An error names the invalid option.
pub(in crate::node::redis) fn check_tls(settings: &TlsSettings) -> Result<()> {
    roots(settings)?;
    identity(settings, &provider())?;
    Ok(())
}

/// Returns the cryptography for TLS. rustls deprecates ring because it has no post-quantum key exchange, but the
/// alternative, aws-lc, would make the packages larger and slower to build.
#[allow(deprecated)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads the machine's CAs now, so that the engine's thread does not block on it later.
pub(in crate::node::redis) fn preload(machine: &MachineCas) {
    machine_cas(machine);
}

/// Opens TLS sessions to one node.
#[derive(Clone)]
pub(in crate::node::redis) struct Tls {
    connector: TlsConnector,
    /// The connector's verifier, or `None` if certificates are not verified.
    verifier: Option<Arc<CertVerifier>>,
}

impl Tls {
    /// Creates a configuration that trusts the bundled CAs, the machine's CAs and those in `settings`, or any
    /// certificate if verification is off.
    ///
    /// A certificate for one of `hosts`, the names in the node's URL, is accepted for any server of the node. Managed
    /// services announce shards and primaries by IP address, but have one certificate for the service's name.
    pub(in crate::node::redis) fn new(
        settings: &TlsSettings,
        machine: &MachineCas,
        hosts: &[String],
    ) -> Result<Tls, Fault> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|_| fault("TLS 1.2 and 1.3 cannot be used"))?;
        let to_fault = |error: Error| Fault::refused(FaultClass::Tls, error.to_string());
        let mut roots = roots(settings).map_err(to_fault)?;
        let identity = identity(settings, &provider).map_err(to_fault)?;
        let verifier = if settings.verify {
            let machine = machine_cas(machine);
            // System stores contain old certificates that cannot be parsed.
            let borrowed = machine
                .certificates
                .iter()
                .map(|der| CertificateDer::from(&der[..]));
            roots.add_parsable_certificates(borrowed);
            let webpki =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            let webpki = webpki
                .build()
                .map_err(|_| fault("no trusted CA certificates were found"))?;
            let names = hosts
                .iter()
                .filter_map(|host| ServerName::try_from(host.clone()).ok());
            let given = settings.ca_pem.as_deref();
            let given = given.map(|text| certificates("tls_ca_pem", text));
            Some(Arc::new(CertVerifier {
                webpki,
                checks_name: true,
                names: names.collect(),
                user_cas: given.transpose().map_err(to_fault)?.unwrap_or_default(),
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
    pub(in crate::node::redis) async fn handshake(
        &self,
        name: TlsName<'_>,
        stream: TcpStream,
    ) -> Result<TlsStream<NoSigpipe>, Fault> {
        let connector = match name.is_checked {
            true => self.connector.clone(),
            false => self.connector_for_any_name(),
        };
        let name = ServerName::try_from(name.host.to_owned())
            .map_err(|_| fault("the host name is not a valid TLS server name"))?;
        connector
            .connect(name, NoSigpipe(stream))
            .await
            .map_err(|error| describe(&error))
    }

    /// Returns whether the server uses TLS, even if it rejects this client. Returns `None` if that is unknown.
    pub(in crate::node::redis) async fn uses_tls(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Option<bool> {
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let Err(error) = self.connector.connect(name, NoSigpipe(stream)).await else {
            return Some(true);
        };
        let inner = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        Some(!matches!(inner, rustls::Error::InvalidMessage(_)))
    }
}

/// A TCP stream without vectored writes. A plain write to a closed peer uses `send`, which suppresses SIGPIPE. `writev`
/// raises the signal, which kills a C program that does not ignore it.
pub(in crate::node::redis) struct NoSigpipe(TcpStream);

impl AsyncRead for NoSigpipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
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

/// Returns the bundled CAs and those in `tls_ca_pem`.
fn roots(settings: &TlsSettings) -> Result<RootCertStore> {
    let mut roots = RootCertStore {
        roots: webpki_roots::TLS_SERVER_ROOTS.to_vec(),
    };
    if let Some(text) = &settings.ca_pem {
        for certificate in certificates("tls_ca_pem", text)? {
            let added = roots.add(certificate);
            added.map_err(|_| unusable("tls_ca_pem"))?;
        }
    }
    Ok(roots)
}

/// Returns the client certificate and key, if they are configured.
fn identity(
    settings: &TlsSettings,
    provider: &CryptoProvider,
) -> Result<Option<Arc<SingleCertAndKey>>> {
    let Some((chain, key)) = client_identity(settings)? else {
        return Ok(None);
    };
    match CertifiedKey::from_der(chain, key, provider) {
        Ok(certified) => Ok(Some(Arc::new(SingleCertAndKey::from(certified)))),
        Err(rustls::Error::InconsistentKeys(_)) => Err(mismatched_key()),
        Err(rustls::Error::InvalidCertificate(_)) => Err(unusable("tls_cert_pem")),
        Err(_) => Err(unsupported_key()),
    }
}

fn fault(detail: &'static str) -> Fault {
    Fault::refused(FaultClass::Tls, detail)
}

/// Converts a handshake error to a fault.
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
            // A bad signature means an unknown CA that has the same name as a trusted one.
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

/// The verifier's error for a server that presents a CA certificate as its own. Other TLS libraries accept that.
const CA_USED_AS_LEAF: &str = "CaUsedAsEndEntity";

/// Returns the message for a read error that was caused by a TLS alert. In TLS 1.3 a server rejects a client
/// certificate only after the client has finished the handshake, so the alert arrives instead of the first reply.
pub(in crate::node::redis) fn tls_error_message(error: &io::Error) -> Option<&'static str> {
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
        // The certificate's CA is unknown, but has the same name as a trusted one.
        | AlertDescription::DecryptError
        | AlertDescription::UnknownCA => TlsFailure::NotAccepted,
        AlertDescription::HandshakeFailure => TlsFailure::MaybeWanted,
        _ => TlsFailure::Refused,
    }
}

/// Verifies a certificate with WebPKI, for the server's own name or for any of `names`.
#[derive(Debug, Clone)]
struct CertVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    /// If false, a certificate is accepted when a name mismatch is its only problem.
    checks_name: bool,
    names: Vec<ServerName<'static>>,
    /// The certificates in `tls_ca_pem`. A server may present one of them as its own, because self-signed certificates
    /// are often marked as CAs.
    user_cas: Vec<CertificateDer<'static>>,
    /// The machine's CAs, which a server may also present as its own certificate.
    machine: Arc<LoadedCas>,
}

impl CertVerifier {
    /// Returns true if `error` only objects that `certificate` is a CA, and that exact certificate is trusted.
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
        is_authority && trusted.any(|user_cas| user_cas == certificate)
    }
}

impl ServerCertVerifier for CertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |name: &ServerName<'_>| {
            let webpki =
                self.webpki
                    .verify_server_cert(certificate, intermediates, name, ocsp, now);
            match webpki {
                Err(error) if self.is_trusted_ca_as_leaf(certificate, &error) => {
                    let own = ParsedCertificate::try_from(certificate)?;
                    verify_server_name(&own, name).map(|()| ServerCertVerified::assertion())
                }
                webpki => webpki,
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

/// Accepts any certificate, for users who turn verification off. Handshake signatures are not checked either, because
/// that would require parsing the certificate, which fails for old formats.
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

/// Returns the machine's CAs. Reads them on the first call for a client, which blocks.
fn machine_cas(machine: &MachineCas) -> Arc<LoadedCas> {
    machine.get_or_load(|| {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let (file, directories) = (variable("SSL_CERT_FILE"), variable("SSL_CERT_DIR"));
        let mut cas = LoadedCas::default();
        // As in OpenSSL, the system's store is replaced only if both variables are set.
        match (&file, &directories) {
            (None, None) => cas.certificates = system_store(),
            (Some(_), Some(_)) => {}
            _ => cas.certificates = system_files(),
        }
        if let Some(file) = file {
            add_file(&mut cas, "SSL_CERT_FILE", file.as_ref());
        }
        for directory in directories.iter().flat_map(env::split_paths) {
            if !directory.as_os_str().is_empty() {
                add_directory(&mut cas, "SSL_CERT_DIR", &directory);
            }
        }
        if let Some(file) = variable("NODE_EXTRA_CA_CERTS").filter(|_| machine.is_node_js) {
            add_file(&mut cas, "NODE_EXTRA_CA_CERTS", file.as_ref());
        }
        cas
    })
}

/// Returns the operating system's store. A missing store is not an error: many containers have none.
#[cfg(not(target_os = "macos"))]
fn system_store() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The keychain is not read: Apple's Security framework is unsafe in a forked process, and linking it requires
/// Apple's SDK.
#[cfg(target_os = "macos")]
fn system_store() -> Vec<CertificateDer<'static>> {
    system_files()
}

/// Returns the CAs in OpenSSL's default locations. `rustls_native_certs` skips them if either variable is set.
fn system_files() -> Vec<CertificateDer<'static>> {
    let mut cas = LoadedCas::default();
    if cfg!(unix) {
        add_file(&mut cas, "", Path::new("/etc/ssl/cert.pem"));
        add_directory(&mut cas, "", Path::new("/etc/ssl/certs"));
    }
    cas.certificates
}

fn add_file(cas: &mut LoadedCas, variable: &str, path: &Path) {
    if read_certificates(cas, variable, path) == Some(0) {
        record_problem(cas, variable, path, "it contains no PEM certificate");
    }
}

/// Files without certificates, such as revocation lists, are normal in a directory.
fn add_directory(cas: &mut LoadedCas, variable: &str, path: &Path) {
    match fs::read_dir(path) {
        Ok(entries) => {
            let paths = entries.flatten().map(|entry| entry.path());
            for path in paths.filter(|path| path.is_file()) {
                read_certificates(cas, variable, &path);
            }
        }
        Err(error) => record_problem(cas, variable, path, &error.to_string()),
    }
}

/// Adds the certificates of a file. Returns their number, or `None` after noting a problem.
fn read_certificates(cas: &mut LoadedCas, variable: &str, path: &Path) -> Option<usize> {
    let before = cas.certificates.len();
    let mut failure = None;
    match fs::File::open(path).and_then(|file| read_limited(file, PEM_BYTES_MAX)) {
        Ok(bytes) => {
            let results: Vec<Result<_, PemError>> =
                CertificateDer::pem_slice_iter(&bytes).collect();
            if results.iter().any(Result::is_err) {
                failure = Some("it is not valid PEM".to_owned());
            }
            cas.certificates.extend(results.into_iter().flatten());
        }
        Err(error) => failure = Some(error.to_string()),
    }
    if let Some(why) = failure {
        record_problem(cas, variable, path, &why);
        return None;
    }
    Some(cas.certificates.len() - before)
}

fn record_problem(cas: &mut LoadedCas, variable: &str, path: &Path, why: &str) {
    // A value with PEM text instead of a path may contain a private key.
    let path = path.to_string_lossy();
    let problem = match path.contains("-----") {
        true => format!("{variable} must be a path, not PEM text"),
        false => format!("cannot use {:?} from {variable}: {why}", excerpt(&path)),
    };
    cas.problems.push(problem);
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn write_to_a_closed_peer_raises_no_sigpipe() {
        let raised = Arc::<AtomicBool>::default();
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::clone(&raised))
            .expect("a handler");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await;
        let mut stream = NoSigpipe(stream.expect("connected"));
        drop(listener.accept().await.expect("a connection"));
        let pieces = [IoSlice::new(b"a"), IoSlice::new(b"b")];
        while stream.write_vectored(&pieces).await.is_ok() {
            tokio::task::yield_now().await;
        }
        // The signal handler would have run before the write returned.
        assert!(!raised.load(Ordering::SeqCst), "SIGPIPE");
    }

    #[test]
    fn invalid_option_is_named_before_connecting() {
        const BROKEN: &str = "-----BEGIN CERTIFICATE-----\n????\n-----END CERTIFICATE-----\n";
        const EMPTY: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let cases = [
            (
                [Some(""), None, None],
                "tls_ca_pem: contains no certificate",
            ),
            (
                [Some("hello"), None, None],
                "tls_ca_pem: contains no certificate",
            ),
            ([Some(BROKEN), None, None], "tls_ca_pem: is not valid PEM"),
            (
                [Some(EMPTY), None, None],
                "tls_ca_pem: contains a malformed or unsupported certificate",
            ),
            (
                [None, Some(EMPTY), None],
                "tls_key_pem: is required if tls_cert_pem is set",
            ),
            (
                [None, None, Some("secret")],
                "tls_cert_pem: is required if tls_key_pem is set",
            ),
            (
                [None, Some("hello"), Some("secret")],
                "tls_cert_pem: contains no certificate",
            ),
            (
                [None, Some(EMPTY), Some("secret")],
                "tls_key_pem: contains no readable private key. If the key is encrypted, decrypt it first",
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
