//! TLS: what is trusted, and each way a handshake fails, told apart.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::config::{SecretFile, SecretSources, TlsSettings};
use quorlock::testing::node::ConnectionState;
use quorlock::testing::protocol::Reply;
use quorlock_test_support::{
    Action, LyingServerOptions, Server, ServerKind, ServerOptions, TempDir,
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

use crate::helpers::{Driven, NodeOptions, acquire, token};

/// An authority of a test.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Authority {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Authority(CertifiedIssuer::self_signed(params, key).expect("signed"))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// What a server with a certificate for `name` until `year` accepts connections by.
    pub(crate) fn acceptor(&self, name: &str, year: i32) -> TlsAcceptor {
        self.acceptor_for(name, year, WebPkiClientVerifier::no_client_auth())
    }

    /// The same for a server that has a look at its clients.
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

    /// The same for a server that shows the authority's own certificate.
    fn own_acceptor(&self) -> TlsAcceptor {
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
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("valid")
        .with_client_cert_verifier(clients)
        .with_single_cert(vec![certificate], key)
        .expect("fits");
    TlsAcceptor::from(Arc::new(config))
}

/// A certificate and its key, in PEM.
fn identity(authority: &Authority) -> (String, String) {
    let params = CertificateParams::new(Vec::<String>::new()).expect("valid");
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &authority.0).expect("signed");
    (certificate.pem(), key.serialize_pem())
}

/// Stands before a server and speaks TLS; gives its URL.
pub(crate) async fn terminator(acceptor: TlsAcceptor, upstream: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("rediss://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                // A client that does not like the certificate leaves.
                let Ok(mut stream) = acceptor.accept(stream).await else {
                    return;
                };
                let mut server = TcpStream::connect(upstream)
                    .await
                    .expect("the server is there");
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
async fn a_good_certificate_is_accepted_and_bad_ones_are_told_apart() {
    let server = Server::start(ServerKind::Valkey);
    let authority = Authority::new();
    let good = terminator(authority.acceptor("127.0.0.1", 2100), server.addr()).await;
    let node = Driven::with(&good, trusting(Some(authority.pem())));
    assert!(matches!(
        node.ask(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));

    let expired = terminator(authority.acceptor("127.0.0.1", 2002), server.addr()).await;
    let other = terminator(authority.acceptor("elsewhere.example", 2100), server.addr()).await;
    let cases = [
        (
            &expired,
            trusting(Some(authority.pem())),
            "the server's certificate has expired",
        ),
        (
            &other,
            trusting(Some(authority.pem())),
            "the server's certificate does not match the host name. Behind a tunnel or a CNAME, add ?tls_server_name=NAME to the URL",
        ),
        (
            &good,
            trusting(None),
            "the server's certificate is not signed by a trusted CA. Set tls_ca_pem to the CA's certificate",
        ),
        (
            &good,
            trusting(Some(Authority::new().pem())),
            "the server's certificate is not signed by a trusted CA. Set tls_ca_pem to the CA's certificate",
        ),
        (
            &good,
            trusting(Some("no PEM".to_owned())),
            "tls_ca_pem: contains no certificate",
        ),
    ];
    for (url, options, detail) in cases {
        let fault = Driven::with(url, options).down(FaultClass::Tls).await;
        assert_eq!((&*fault.detail, fault.may_have_run), (detail, false));
    }
    // Servers are often given the authority's own certificate.
    let own = terminator(authority.own_acceptor(), server.addr()).await;
    Driven::with(&own, trusting(Some(authority.pem())))
        .up()
        .await;
    let others = trusting(Some(Authority::new().pem()));
    let fault = Driven::with(&own, others).down(FaultClass::Tls).await;
    let detail =
        "the server presents a CA certificate as its own. Set tls_ca_pem to that certificate";
    assert!(fault.detail.starts_with(detail), "{fault}");
    let careless = NodeOptions {
        tls: TlsSettings {
            verify: false,
            ..TlsSettings::default()
        },
        ..NodeOptions::default()
    };
    Driven::with(&expired, careless).up().await;
}

#[tokio::test]
async fn health_names_the_ca_option_that_the_user_set() {
    let server = Server::start(ServerKind::Valkey);
    let acceptor = Authority::new().acceptor("127.0.0.1", 2100);
    let url = terminator(acceptor, server.addr()).await;
    let directory = TempDir::new().expect("a directory");
    let other_ca = directory.join("ca.pem");
    std::fs::write(&other_ca, Authority::new().pem()).expect("written");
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
async fn a_server_that_asks_for_a_client_certificate_gets_it() {
    let server = Server::start(ServerKind::Valkey);
    let (authority, stranger) = (Authority::new(), Authority::new());
    let mut trusted = RootCertStore::empty();
    trusted.add(authority.0.der().clone()).expect("usable");
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
    let clients = clients.build().expect("valid");
    let acceptor = authority.acceptor_for("127.0.0.1", 2100, clients);
    let url = terminator(acceptor, server.addr()).await;
    let showing = |identity: Option<(String, String)>| {
        let (cert_pem, key_pem) = identity.unzip();
        let tls = TlsSettings {
            ca_pem: Some(authority.pem()),
            cert_pem,
            key_pem,
            verify: true,
        };
        NodeOptions {
            tls,
            ..NodeOptions::default()
        }
    };
    let node = Driven::with(&url, showing(Some(identity(&authority))));
    assert!(matches!(
        node.ask(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));

    let asks = "the server asks for a client certificate: set tls_cert_pem and tls_key_pem";
    let refuses = "the server does not accept the client's certificate";
    for (shown, detail) in [(None, asks), (Some(identity(&stranger)), refuses)] {
        let fault = Driven::with(&url, showing(shown))
            .down(FaultClass::Tls)
            .await;
        assert_eq!(fault.detail, detail);
    }
    let ((cert, _), (_, other_key)) = (identity(&authority), identity(&authority));
    let fault = Driven::with(&url, showing(Some((cert, other_key))))
        .down(FaultClass::Tls)
        .await;
    let detail = "tls_key_pem: is not the key of the first certificate in tls_cert_pem";
    assert_eq!(fault.detail, detail);
}

#[tokio::test]
async fn certificates_that_are_renewed_in_their_files_are_taken() {
    let server = Server::start(ServerKind::Valkey);
    let (old, new) = (Authority::new(), Authority::new());
    let mut trusted = RootCertStore::empty();
    trusted.add(new.0.der().clone()).expect("usable");
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
    let clients = clients.build().expect("valid");
    let url = terminator(new.acceptor_for("127.0.0.1", 2100, clients), server.addr()).await;
    let folder = TempDir::new().expect("a folder");
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| folder.join(name));
    let write = |authority: &Authority, own: (String, String)| {
        for (path, text) in [(&ca, authority.pem()), (&cert, own.0), (&key, own.1)] {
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
    let node = Driven::with(&url, options);
    let fault = node.down(FaultClass::Tls).await;
    assert!(
        fault.detail.contains("not signed by a trusted CA"),
        "{fault}"
    );
    write(&new, identity(&old));
    node.link(
        |link| matches!(link, ConnectionState::Down(fault) if fault.detail.contains("accept the client")),
    )
    .await;
    // Half of the renewal: the key belongs to another certificate.
    std::fs::write(&key, identity(&new).1).expect("written");
    let fault = node.down(FaultClass::Operator).await;
    assert!(fault.detail.starts_with("tls_key_file: "), "{fault}");
    write(&new, identity(&new));
    node.up().await;
}

#[tokio::test]
async fn sentinels_and_their_primary_are_both_asked_with_tls() {
    let primary = Server::start(ServerKind::Valkey);
    let authority = Authority::new();
    let front = terminator(authority.acceptor("127.0.0.1", 2100), primary.addr()).await;
    let port = front.rsplit(':').next().expect("a port");
    // It cannot watch a server with TLS, and tells all the same where it is.
    let sentinel = ServerOptions::new(ServerKind::Valkey)
        .sentinel("other", &primary, 1)
        .config(format!("sentinel monitor main 127.0.0.1 {port} 1"));
    let sentinel = sentinel.start().expect("starts");
    let door = terminator(authority.acceptor("127.0.0.1", 2100), sentinel.addr()).await;
    let url = |name| format!("{}/{name}", door.replace("rediss:", "rediss+sentinel:"));
    let node = Driven::with(&url("main"), trusting(Some(authority.pem())));
    assert!(matches!(
        node.ask(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));
    Driven::with(&url("main"), trusting(None))
        .down(FaultClass::Tls)
        .await;
    // The one it names speaks none.
    let options = NodeOptions {
        connect_timeout: Duration::from_millis(500),
        ..trusting(Some(authority.pem()))
    };
    let fault = Driven::with(&url("other"), options)
        .down(FaultClass::Tls)
        .await;
    assert!(fault.detail.contains("the primary"), "{fault}");
}

#[tokio::test]
async fn old_protocols_and_plain_servers_are_told_apart() {
    // A fatal alert in the dress of TLS 1.0: protocol_version.
    let alert = vec![0x15, 3, 1, 0, 2, 2, 70];
    let old = LyingServerOptions::table(&[])
        .greeting(Action::send(alert))
        .start();
    let plain = LyingServerOptions::table(&[])
        .greeting(Action::send("-ERR hello\r\n"))
        .start();
    let details = [
        (old.url(), "the server supports neither TLS 1.2 nor TLS 1.3"),
        (plain.url(), NO_TLS),
    ];
    for (url, detail) in details {
        let node = Driven::to(&url.replace("redis://", "rediss://"));
        assert_eq!(node.down(FaultClass::Tls).await.detail, detail);
    }
}

const NO_TLS: &str = "the port does not use TLS: begin the URL with redis://";

#[tokio::test]
async fn the_scheme_that_fits_the_port_is_named() {
    for kind in ServerKind::tested() {
        // A server without TLS waits for the end of what it takes for a command.
        let server = Server::start_with(&ServerOptions::new(kind).password("pw")).expect("starts");
        let node = Driven::to(&server.url().replace("redis://", "rediss://"));
        assert_eq!(node.down(FaultClass::Tls).await.detail, NO_TLS);
        let url = format!("rediss+cluster://{}", server.addr());
        let group = client_error(&url).await;
        assert!(group.contains("redis+cluster://"), "{group}");
    }
    let server = Server::start(ServerKind::Valkey);
    let acceptor = Authority::new().acceptor("127.0.0.1", 2100);
    let door = terminator(acceptor, server.addr()).await;
    let node = Driven::to(&door.replace("rediss:", "redis:"));
    let named = "the port requires TLS: begin the URL with rediss://";
    assert_eq!(node.down(FaultClass::Tls).await.detail, named);
    let sentinels = door.replace("rediss:", "redis+sentinel:") + "/main";
    let fault = Driven::to(&sentinels).down(FaultClass::Tls).await;
    assert!(fault.detail.contains("rediss+sentinel://"), "{fault}");
}

#[tokio::test]
async fn a_group_is_not_taken_for_a_server_nor_the_reverse() {
    let server = Server::start(ServerKind::Valkey);
    let sentinel = ServerOptions::new(ServerKind::Valkey).sentinel("main", &server, 1);
    let sentinel = sentinel.start().expect("starts");
    let fault = Driven::to(&format!("redis://{}/1", sentinel.addr()));
    let fault = fault.down(FaultClass::Topology).await;
    assert!(fault.detail.contains("redis+sentinel://"), "{fault}");
    let fault = Driven::to(&format!("redis+sentinel://{}/main", server.addr()));
    let fault = fault.down(FaultClass::Topology).await;
    assert!(fault.detail.contains("redis://"), "{fault}");
    for (at, named) in [
        (server.addr(), "redis://"),
        (sentinel.addr(), "redis+sentinel://"),
    ] {
        let error = client_error(&format!("redis+cluster://{at}")).await;
        assert!(error.contains(named), "{error}");
    }
}

/// What a client over this node says when it wants a lock.
async fn client_error(url: &str) -> String {
    let client = quorlock::Client::connect([url]).expect("valid");
    let wait = quorlock::AcquireOptions::new().wait(Duration::from_secs(1));
    let error = client.mutex("a").acquire(wait).await;
    error.expect_err("no such node").to_string()
}
