//! Tests the URL options `tls_server_name` and `sentinel_tls_server_name`.

use quorlock::FaultClass;
use quorlock::testing::config::NodeAddress;
use quorlock_test_support::{Server, ServerKind, ServerOptions};

use crate::helpers::TestNode;
use crate::tls::{TestCa, tls_proxy, trusting};

#[tokio::test]
async fn certificate_is_checked_against_the_server_name_instead_of_the_host() {
    let (server, test_ca) = (Server::start(ServerKind::Valkey), TestCa::new());
    let connect = |url: &str| TestNode::connect_with(url, trusting(Some(test_ca.pem())));
    let tunnel = tls_proxy(test_ca.acceptor("cache.test", 2100), server.addr()).await;
    let fault = connect(&tunnel).down(FaultClass::Tls).await;
    assert!(fault.detail.contains("tls_server_name"), "{fault}");
    let option = "?tls_server_name=cache.test";
    connect(&format!("{tunnel}{option}")).up().await;
    let other = tls_proxy(test_ca.acceptor("127.0.0.1", 2100), server.addr()).await;
    let node = connect(&format!("{other}{option}"));
    let fault = node.down(FaultClass::Tls).await;
    let cause = "does not match \"cache.test\", the TLS server name in the URL";
    assert!(fault.detail.contains(cause), "{fault}");
}

#[tokio::test]
async fn sentinels_use_the_server_name_unless_they_have_a_separate_one() {
    let (primary, test_ca) = (Server::start(ServerKind::Valkey), TestCa::new());
    let front = tls_proxy(test_ca.acceptor("cache.test", 2100), primary.addr()).await;
    let port = front.rsplit(':').next().expect("a port");
    let sentinel = ServerOptions::new(ServerKind::Valkey)
        .sentinel("other", &primary, 1)
        .config(format!("sentinel monitor main 127.0.0.1 {port} 1"));
    let sentinel = sentinel.start().expect("the server starts");
    for (name, option) in [
        ("cache.test", ""),
        ("sentinel.test", "&sentinel_tls_server_name=sentinel.test"),
    ] {
        let url = tls_proxy(test_ca.acceptor(name, 2100), sentinel.addr()).await;
        let url = url.replace("rediss:", "rediss+sentinel:");
        let url = format!("{url}/main?tls_server_name=cache.test{option}");
        let node = TestNode::connect_with(&url, trusting(Some(test_ca.pem())));
        node.up().await;
    }
}

#[test]
fn cluster_members_inherit_the_server_name() {
    let cluster = NodeAddress::parse("node", "rediss+cluster://a,b?tls_server_name=c.test");
    let cluster = cluster.expect("valid");
    let at = &cluster.target.seeds()[1];
    assert_eq!(
        cluster.member_address(at.clone()).tls_name(at).host,
        "c.test"
    );
}

#[test]
fn invalid_server_names_are_rejected() {
    for (url, why) in [
        ("redis://h?tls_server_name=a", "rediss://"),
        ("rediss://h?tls_server_name=", "invalid TLS server name"),
        ("rediss://h?tls_server_name=a:1", "invalid TLS server name"),
        ("rediss://h?tls_server_name=*.a", "invalid TLS server name"),
        (
            "rediss://h?tls_server_name=a&servername=b",
            "has two different",
        ),
        ("redis://h?tls_check_hostname=false", "rediss://"),
        ("rediss://h?tls_check_hostname=flase", "true or false"),
        ("rediss://h?sentinel_tls_server_name=a", "rediss+sentinel"),
    ] {
        let error = NodeAddress::parse("node", url).expect_err(url);
        assert!(error.to_string().contains(why), "{url}: {error}");
    }
}
