//! Tests which TLS certificates a node accepts, and that each handshake failure has a specific error message.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::config::{SecretFile, SecretSources, TlsSettings};
use quorlock::testing::node::ConnectionState;
use quorlock::testing::protocol::Reply;
use quorlock_test_support::{
    Action, MockServerOptions, Server, ServerKind, ServerOptions, TempDir,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::helpers::{LONG, NodeOptions, TestNode, acquire, token};

/// A self-signed certificate authority (CA) for one test.
pub(crate) struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    pub(crate) fn new() -> TestCa {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        TestCa(CertifiedIssuer::self_signed(params, key).expect("signed"))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// Returns an acceptor whose certificate is issued for `name` and expires at the start of `year`.
    pub(crate) fn acceptor(&self, name: &str, year: i32) -> TlsAcceptor {
        self.acceptor_for(name, year, WebPkiClientVerifier::no_client_auth())
    }

    /// Returns an acceptor like [`Self::acceptor`] that checks client certificates with `clients`.
    fn acceptor_for(
        &self,
        name: &str,
        year: i32,
        clients: Arc<dyn ClientCertVerifier>,
    ) -> TlsAcceptor {
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("valid");
        params.not_before = date_time_ymd(2001, 1, 1);
        params.not_after = date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        accepting(clients, certificate.der().clone(), &key)
    }

    /// Returns an acceptor whose certificate has `name` as its common name and no subjectAltName.
    pub(crate) fn acceptor_without_alt_name(&self, name: &str) -> TlsAcceptor {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("valid");
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::ExplicitNoCa;
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        let clients = WebPkiClientVerifier::no_client_auth();
        accepting(clients, certificate.der().clone(), &key)
    }

    /// Returns an acceptor that presents the CA certificate as its server certificate.
    fn acceptor_with_ca_certificate(&self) -> TlsAcceptor {
        let clients = WebPkiClientVerifier::no_client_auth();
        accepting(clients, self.0.der().clone(), self.0.key())
    }
}

fn accepting(
    clients: Arc<dyn ClientCertVerifier>,
    certificate: CertificateDer<'static>,
    key: &KeyPair,
) -> TlsAcceptor {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    #[allow(deprecated, reason = "the engine also uses ring")]
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("valid")
        .with_client_cert_verifier(clients)
        .with_single_cert(vec![certificate], key)
        .expect("the key matches the certificate");
    TlsAcceptor::from(Arc::new(config))
}

/// Returns a new client certificate and its key in PEM format.
fn identity(test_ca: &TestCa) -> (String, String) {
    let params = CertificateParams::new(Vec::<String>::new()).expect("valid");
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &test_ca.0).expect("signed");
    (certificate.pem(), key.serialize_pem())
}

/// Starts a proxy that terminates TLS in front of `upstream`, and returns the proxy's URL.
pub(crate) async fn tls_proxy(acceptor: TlsAcceptor, upstream: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("rediss://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                // The handshake fails if the client rejects the certificate.
                let Ok(mut stream) = acceptor.accept(stream).await else {
                    return;
                };
                let mut server = TcpStream::connect(upstream)
                    .await
                    .expect("the server is running");
                let _ = copy_bidirectional(&mut stream, &mut server).await;
            });
        }
    });
    url
}

pub(crate) fn trusting(pem: Option<String>) -> NodeOptions {
    NodeOptions {
        tls: TlsSettings {
            ca_pem: pem,
            ..TlsSettings::default()
        },
        ..NodeOptions::default()
    }
}

#[tokio::test]
async fn valid_certificate_is_accepted_and_each_invalid_one_has_a_specific_error() {
    let server = Server::start(ServerKind::Valkey);
    let test_ca = TestCa::new();
    let good = tls_proxy(test_ca.acceptor("127.0.0.1", 2100), server.addr()).await;
    let node = TestNode::connect_with(&good, trusting(Some(test_ca.pem())));
    assert!(matches!(
        node.run(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));

    let expired = tls_proxy(test_ca.acceptor("127.0.0.1", 2002), server.addr()).await;
    let other = tls_proxy(test_ca.acceptor("elsewhere.example", 2100), server.addr()).await;
    let cases = [
        (
            &expired,
            trusting(Some(test_ca.pem())),
            "the server's certificate has expired",
        ),
        (
            &other,
            trusting(Some(test_ca.pem())),
            "the server's certificate does not match the host name. Behind a tunnel or a CNAME, add ?tls_server_name=NAME to the URL",
        ),
        (
            &good,
            trusting(None),
            "the server's certificate is not signed by a trusted CA. Set tls_ca_pem to the CA's certificate",
        ),
        (
            &good,
            trusting(Some(TestCa::new().pem())),
            "the server's certificate is not signed by a trusted CA. Set tls_ca_pem to the CA's certificate",
        ),
        (
            &good,
            trusting(Some("no PEM".to_owned())),
            "tls_ca_pem: contains no certificate",
        ),
    ];
    for (url, options, detail) in cases {
        let fault = TestNode::connect_with(url, options)
            .down(FaultClass::Tls)
            .await;
        assert_eq!((&*fault.detail, fault.may_have_run), (detail, false));
    }
    // Servers are often configured with the CA certificate as their server certificate.
    let own = tls_proxy(test_ca.acceptor_with_ca_certificate(), server.addr()).await;
    TestNode::connect_with(&own, trusting(Some(test_ca.pem())))
        .up()
        .await;
    let others = trusting(Some(TestCa::new().pem()));
    let fault = TestNode::connect_with(&own, others)
        .down(FaultClass::Tls)
        .await;
    let detail =
        "the server presents a CA certificate as its own. Set tls_ca_pem to that certificate";
    assert!(fault.detail.starts_with(detail), "{fault}");
    let unverified = NodeOptions {
        tls: TlsSettings {
            verify: false,
            ..TlsSettings::default()
        },
        ..NodeOptions::default()
    };
    TestNode::connect_with(&expired, unverified).up().await;
}

#[tokio::test]
async fn health_names_the_ca_option_that_the_user_set() {
    let server = Server::start(ServerKind::Valkey);
    let acceptor = TestCa::new().acceptor("127.0.0.1", 2100);
    let url = tls_proxy(acceptor, server.addr()).await;
    let directory = TempDir::new().expect("a directory");
    let other_ca = directory.join("ca.pem");
    std::fs::write(&other_ca, TestCa::new().pem()).expect("written");
    let builder = quorlock::Client::builder().connect_timeout(Duration::from_secs(20));
    let client = builder
        .tls_ca_file(&other_ca)
        .connect([url])
        .expect("valid");
    let warning = client.health().await.expect("open").warnings[0].to_string();
    assert!(
        warning.contains("tls_ca_file") && !warning.contains("tls_ca_pem"),
        "{warning}"
    );
}

#[tokio::test]
async fn client_certificate_is_presented_and_its_errors_are_explained() {
    let server = Server::start(ServerKind::Valkey);
    let (test_ca, untrusted_ca) = (TestCa::new(), TestCa::new());
    let mut trusted = RootCertStore::empty();
    trusted.add(test_ca.0.der().clone()).expect("usable");
    #[allow(deprecated, reason = "the engine also uses ring")]
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
    let clients = clients.build().expect("valid");
    let acceptor = test_ca.acceptor_for("127.0.0.1", 2100, clients);
    let url = tls_proxy(acceptor, server.addr()).await;
    let with_identity = |identity: Option<(String, String)>| {
        let (cert_pem, key_pem) = identity.unzip();
        let tls = TlsSettings {
            ca_pem: Some(test_ca.pem()),
            cert_pem,
            key_pem,
            verify: true,
        };
        NodeOptions {
            tls,
            ..NodeOptions::default()
        }
    };
    let node = TestNode::connect_with(&url, with_identity(Some(identity(&test_ca))));
    assert!(matches!(
        node.run(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));

    let asks = "the server asks for a client certificate: set tls_cert_pem and tls_key_pem";
    let refuses = "the server does not accept the client's certificate";
    for (shown, detail) in [(None, asks), (Some(identity(&untrusted_ca)), refuses)] {
        let fault = TestNode::connect_with(&url, with_identity(shown))
            .down(FaultClass::Tls)
            .await;
        assert_eq!(fault.detail, detail);
    }
    let ((cert, _), (_, other_key)) = (identity(&test_ca), identity(&test_ca));
    let fault = TestNode::connect_with(&url, with_identity(Some((cert, other_key))))
        .down(FaultClass::Tls)
        .await;
    let detail = "tls_key_pem: is not the key of the first certificate in tls_cert_pem";
    assert_eq!(fault.detail, detail);
}

#[tokio::test]
async fn rotated_certificate_files_are_reloaded() {
    let server = Server::start(ServerKind::Valkey);
    let (old, new) = (TestCa::new(), TestCa::new());
    let mut trusted = RootCertStore::empty();
    trusted.add(new.0.der().clone()).expect("usable");
    #[allow(deprecated, reason = "the engine also uses ring")]
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
    let clients = clients.build().expect("valid");
    let url = tls_proxy(new.acceptor_for("127.0.0.1", 2100, clients), server.addr()).await;
    let directory = TempDir::new().expect("a directory");
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| directory.join(name));
    let write = |test_ca: &TestCa, own: (String, String)| {
        for (path, text) in [(&ca, test_ca.pem()), (&cert, own.0), (&key, own.1)] {
            std::fs::write(path, text).expect("written");
        }
    };
    write(&old, identity(&old));
    let file = |option, path: &std::path::PathBuf| SecretFile {
        option,
        path: path.clone(),
        cached: None,
    };
    let sources = SecretSources {
        files: vec![
            file("tls_ca_file", &ca),
            file("tls_cert_file", &cert),
            file("tls_key_file", &key),
        ],
        ..SecretSources::default()
    };
    let options = NodeOptions {
        sources,
        ..NodeOptions::default()
    };
    let node = TestNode::connect_with(&url, options);
    let fault = node.down(FaultClass::Tls).await;
    assert!(
        fault.detail.contains("not signed by a trusted CA"),
        "{fault}"
    );
    write(&new, identity(&old));
    node.wait_for_state(
        |state| matches!(state, ConnectionState::Down(fault) if fault.detail.contains("accept the client")),
    )
    .await;
    // Simulate a half-finished rotation: the key does not match the certificate.
    std::fs::write(&key, identity(&new).1).expect("written");
    let fault = node.down(FaultClass::Operator).await;
    assert!(fault.detail.starts_with("tls_key_file: "), "{fault}");
    write(&new, identity(&new));
    node.up().await;
}

#[tokio::test]
async fn tls_is_used_for_both_sentinels_and_their_primary() {
    let primary = Server::start(ServerKind::Valkey);
    let test_ca = TestCa::new();
    let front = tls_proxy(test_ca.acceptor("127.0.0.1", 2100), primary.addr()).await;
    let port = front.rsplit(':').next().expect("a port");
    // This sentinel cannot monitor the TLS port of `main`, but it still announces that address.
    let sentinel = ServerOptions::new(ServerKind::Valkey)
        .sentinel("other", &primary, 1)
        .config(format!("sentinel monitor main 127.0.0.1 {port} 1"));
    let sentinel = sentinel.start().expect("the server starts");
    let proxy_url = tls_proxy(test_ca.acceptor("127.0.0.1", 2100), sentinel.addr()).await;
    let url = |name| {
        format!(
            "{}/{name}",
            proxy_url.replace("rediss:", "rediss+sentinel:")
        )
    };
    let node = TestNode::connect_with(&url("main"), trusting(Some(test_ca.pem())));
    assert!(matches!(
        node.run(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));
    TestNode::connect_with(&url("main"), trusting(None))
        .down(FaultClass::Tls)
        .await;
    // The primary named `other` does not use TLS.
    let options = NodeOptions {
        connect_timeout: Duration::from_millis(500),
        ..trusting(Some(test_ca.pem()))
    };
    let fault = TestNode::connect_with(&url("other"), options)
        .down(FaultClass::Tls)
        .await;
    assert!(fault.detail.contains("the primary"), "{fault}");
}

#[tokio::test]
async fn old_tls_version_and_missing_tls_have_different_errors() {
    // A TLS 1.0 record with the fatal alert `protocol_version`.
    let alert = vec![0x15, 3, 1, 0, 2, 2, 70];
    let old = MockServerOptions::table(&[])
        .greeting(Action::send(alert))
        .start();
    let plain = MockServerOptions::table(&[])
        .greeting(Action::send("-ERR hello\r\n"))
        .start();
    let details = [
        (old.url(), "the server supports neither TLS 1.2 nor TLS 1.3"),
        (plain.url(), NO_TLS),
    ];
    for (url, detail) in details {
        let node = TestNode::connect(&url.replace("redis://", "rediss://"));
        assert_eq!(node.down(FaultClass::Tls).await.detail, detail);
    }
}

const NO_TLS: &str = "the port does not use TLS: begin the URL with redis://";

#[tokio::test]
async fn tls_mismatch_error_names_the_correct_url_scheme() {
    for kind in ServerKind::tested() {
        // A server without TLS reads the TLS handshake as an incomplete command, and waits for the rest.
        let server = Server::start_with(&ServerOptions::new(kind).password("pw"))
            .expect("the server starts");
        let node = TestNode::connect(&server.url().replace("redis://", "rediss://"));
        assert_eq!(node.down(FaultClass::Tls).await.detail, NO_TLS);
        let url = format!("rediss+cluster://{}", server.addr());
        wait_for_client_error(&url, "redis+cluster://").await;
    }
    let server = Server::start(ServerKind::Valkey);
    let acceptor = TestCa::new().acceptor("127.0.0.1", 2100);
    let proxy_url = tls_proxy(acceptor, server.addr()).await;
    let node = TestNode::connect(&proxy_url.replace("rediss:", "redis:"));
    let named = "the port requires TLS: begin the URL with rediss://";
    assert_eq!(node.down(FaultClass::Tls).await.detail, named);
    let sentinels = proxy_url.replace("rediss:", "redis+sentinel:") + "/main";
    let fault = TestNode::connect(&sentinels).down(FaultClass::Tls).await;
    assert!(fault.detail.contains("rediss+sentinel://"), "{fault}");
}

#[tokio::test]
async fn topology_mismatch_error_names_the_correct_url_scheme() {
    let server = Server::start(ServerKind::Valkey);
    let sentinel = ServerOptions::new(ServerKind::Valkey).sentinel("main", &server, 1);
    let sentinel = sentinel.start().expect("the server starts");
    let fault = TestNode::connect(&format!("redis://{}/1", sentinel.addr()));
    let fault = fault.down(FaultClass::Topology).await;
    assert!(fault.detail.contains("redis+sentinel://"), "{fault}");
    let fault = TestNode::connect(&format!("redis+sentinel://{}/main", server.addr()));
    let fault = fault.down(FaultClass::Topology).await;
    assert!(fault.detail.contains("redis://"), "{fault}");
    for (at, named) in [
        (server.addr(), "redis://"),
        (sentinel.addr(), "redis+sentinel://"),
    ] {
        wait_for_client_error(&format!("redis+cluster://{at}"), named).await;
    }
}

/// Waits until a client whose only node is `url` has diagnosed the node, so that its acquire errors contain `text`.
async fn wait_for_client_error(url: &str, text: &str) {
    let client = quorlock::Client::connect([url]).expect("valid");
    let began = std::time::Instant::now();
    loop {
        let wait = quorlock::AcquireOptions::new().wait(Duration::from_millis(50));
        let result = client.mutex("a").acquire(wait).await;
        let error = result.expect_err("the node is unusable").to_string();
        if error.contains(text) {
            return;
        }
        assert!(began.elapsed() < LONG, "{error}");
    }
}
