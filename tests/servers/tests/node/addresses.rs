//! Tests the ways to connect (Unix socket, database number, Sentinel, host name) and the wake-up subscription.

use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::protocol::{Command, Reply};
use quorlock_test_support::{Server, ServerKind, ServerOptions};
use tokio::time::timeout;

use crate::helpers::{LONG, TestNode, acquire, claim, position, release, token};

#[tokio::test]
async fn database_number_is_selected_over_unix_socket_and_tcp() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let urls = [
            format!("{}?db=3", server.unix_url()),
            format!("{}/3", server.url()),
        ];
        for url in urls {
            let node = TestNode::connect(&url);
            let mine = token();
            assert!(
                matches!(node.run(acquire("a", &mine)).await, Ok(Reply::Granted(_))),
                "{url}"
            );
            assert_eq!(
                server.command(&["DBSIZE"]).int(),
                Some(0),
                "not in database 0"
            );
            node.run(release("a", &mine)).await.expect("released");
        }
        let node = TestNode::connect(&format!("{}/99", server.url()));
        node.down(FaultClass::Permission).await;
    }
}

#[tokio::test]
async fn primary_is_found_through_sentinels_with_a_separate_password() {
    for kind in ServerKind::tested() {
        let options = ServerOptions::new(kind);
        let primary = options
            .clone()
            .password("one")
            .start()
            .expect("the server starts");
        let sentinel = options
            .sentinel("main", &primary, 1)
            .password("two")
            .start();
        let sentinel = sentinel.expect("the server starts");
        let url = |password| {
            let options = format!("db=3&sentinel_password={password}");
            format!("redis+sentinel://:one@{}/main?{options}", sentinel.addr())
        };
        let node = TestNode::connect(&url("two"));
        assert!(matches!(
            node.run(acquire("a", &token())).await,
            Ok(Reply::Granted(_))
        ));
        let keys = primary.command(&["DBSIZE"]).int();
        assert_eq!(keys, Some(0), "not in database 0");
        let refused = TestNode::connect(&url("three"))
            .down(FaultClass::Permission)
            .await;
        assert!(refused.detail.starts_with("sentinel error: "), "{refused}");
    }
}

#[tokio::test]
async fn host_name_is_resolved() {
    let server = Server::start(ServerKind::Valkey);
    let node = TestNode::connect(&format!("redis://localhost:{}", server.port()));
    node.up().await;
}

#[tokio::test]
async fn release_wakes_the_first_waiter_of_this_client() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let mut node = TestNode::connect(&server.url());
        let (holder, waiting) = (token(), token());
        node.run(acquire("w", &holder)).await.expect("granted");
        let poll = Command::Poll(claim("w", &waiting), position(41, None));
        assert!(matches!(
            node.run(poll.clone()).await,
            Ok(Reply::Refused(_))
        ));
        node.run(release("w", &holder)).await.expect("released");
        let woken = timeout(LONG, node.woken.recv()).await.expect("woken");
        assert_eq!(woken, Some(41));
        assert!(matches!(node.run(poll).await, Ok(Reply::Granted(_))));
        // The node ignores malformed messages and messages on another client's channel.
        server.command(&["PUBLISH", "app:quorlock:wake:c1", "nonsense"]);
        server.command(&["PUBLISH", "app:quorlock:wake:c2", "c2:7:s"]);
        server.command(&["PUBLISH", "app:quorlock:wake:c1", "c1:8:s"]);
        let woken = timeout(LONG, node.woken.recv()).await.expect("woken");
        assert_eq!(woken, Some(8));
    }
}

#[tokio::test]
async fn half_open_connection_is_killed_after_reconnecting() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = quorlock_test_support::Proxy::start(server.addr());
    let stall_after = Duration::from_millis(50);
    let options = crate::helpers::NodeOptions {
        stall_after,
        ..Default::default()
    };
    let node = TestNode::connect_with(&proxy.url(), options);
    let (epoch, _) = node.up().await;
    let clients = || {
        let list = server
            .command(&["CLIENT", "LIST", "TYPE", "PUBSUB"])
            .text()
            .unwrap_or_default();
        list.lines().count()
    };
    assert_eq!(clients(), 1);
    // Make the connection half-open: the server receives neither the command nor the close.
    proxy.existing().both(quorlock_test_support::Flow::Discard);
    let fault = node
        .run(acquire("a", &token()))
        .await
        .expect_err("the proxy drops the command");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Disconnected, true)
    );
    node.wait_for_state(
        |state| matches!(state, quorlock::testing::node::ConnectionState::Up { epoch: now, .. } if *now > epoch),
    )
    .await;
    quorlock_test_support::eventually_async(LONG, "the old connection is closed", || {
        clients() == 1
    })
    .await;
}
