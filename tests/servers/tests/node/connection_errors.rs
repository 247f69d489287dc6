//! Connection errors name their cause.

use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::node::ConnectionState;
use quorlock_test_support::{
    Action, LyingServerOptions, PortReservation, Server, ServerKind, ServerOptions, eventually,
};

use crate::helpers::{Driven, LONG};
use crate::tls::{Authority, terminator, trusting};

#[tokio::test]
async fn sentinel_announces_an_unreachable_primary() {
    let primary = Server::start(ServerKind::Valkey);
    primary.kill();
    let sentinel = ServerOptions::new(ServerKind::Valkey).sentinel("main", &primary, 2);
    let sentinel = sentinel.start().expect("starts");
    let node = Driven::to(&format!("redis+sentinel://{}/main", sentinel.addr()));
    let fault = node.down(FaultClass::Unreachable).await;
    let cause = format!("the sentinels announce the primary at {}", primary.addr());
    assert!(fault.detail.starts_with(&cause), "{fault}");
}

#[tokio::test]
async fn cluster_announces_an_unreachable_server() {
    let [bus, announced] = [(); 2].map(|()| PortReservation::new().expect("a port"));
    let server = ServerOptions::new(ServerKind::Valkey)
        .config("cluster-enabled yes")
        .config(format!("cluster-port {}", bus.port()))
        .config("cluster-announce-ip 127.0.0.1")
        .config(format!("cluster-announce-port {}", announced.port()));
    let server = server.start().expect("starts");
    server.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually(LONG, "the server has its slots", || {
        let info = server.command(&["CLUSTER", "INFO"]).text();
        info.is_some_and(|info| info.contains("cluster_slots_assigned:16384"))
    });
    // With one seed, the client would use the seed's address for the only server.
    let url = format!(
        "redis+cluster://{},localhost:{}",
        server.addr(),
        server.port()
    );
    let client = quorlock::Client::connect([url]).expect("valid");
    let wait = quorlock::AcquireOptions::new().wait(Duration::from_millis(300));
    let error = client.mutex("a").acquire(wait).await.expect_err("no node");
    let cause = format!(
        "the cluster announces a server at 127.0.0.1:{}",
        announced.port()
    );
    assert!(error.to_string().contains(&cause), "{error}");
}

#[tokio::test]
async fn certificate_has_no_subject_alt_name() {
    let (server, authority) = (Server::start(ServerKind::Valkey), Authority::new());
    let acceptor = authority.acceptor_without_alt_name("localhost");
    let url = terminator(acceptor, server.addr()).await;
    for url in [url.replace("127.0.0.1", "localhost"), url] {
        let node = Driven::with(&url, trusting(Some(authority.pem())));
        let fault = node.down(FaultClass::Tls).await;
        assert!(fault.detail.contains("no subjectAltName"), "{fault}");
    }
}

#[tokio::test]
async fn proxy_does_not_support_hello() {
    for action in [
        Action::send_and_close(""),
        Action::send("-ERR unknown command 'HELLO'\r\n"),
        Action::send("-unsupported command 'HELLO'\r\n"),
        Action::send("-ERR command 'HELLO' is not allowed\r\n"),
        Action::send("+OK\r\n"),
    ] {
        let proxy = LyingServerOptions::table(&[]).hello_instead(action).start();
        let node = Driven::to(&proxy.url());
        let link = node.link(|link| matches!(link, ConnectionState::Down(_)));
        let link = format!("{:?}", link.await);
        assert!(link.contains("RESP3"), "{link}");
    }
}
