//! Tests that `CLIENT KILL` closes the node's previous connection, and never a connection of another program.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorlock_test_support::{
    Decision, Flow, Proxy, Rule, Server, ServerKind, ServerOptions, Service,
};

use crate::helpers::{CLIENT, NodeOptions, PREFIX, TestNode, acquire, token};

async fn reconnected(node: &TestNode, epoch: u64) {
    node.wait_for_state(|state| state.epoch().is_some_and(|now| now > epoch))
        .await;
}

/// Returns the ids of the server's subscribed connections, which all belong to the node.
fn subscribers(server: &Server) -> Vec<String> {
    let list = server.command(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
    let list = list.expect("a list");
    let ids = list.lines().filter_map(|line| line.split(' ').next());
    ids.map(str::to_owned).collect()
}

/// Returns a rule that counts the `CLIENT KILL` commands that name a connection.
fn counting_kills(kills: &Arc<AtomicUsize>) -> Rule {
    let kills = Arc::clone(kills);
    Rule::new(move |words| {
        if words.iter().any(|word| word == b"ADDR") {
            kills.fetch_add(1, Ordering::Relaxed);
        }
        Decision::Pass
    })
}

#[tokio::test]
async fn reconnect_over_a_unix_socket_does_not_kill_a_client_that_reuses_the_old_id() {
    for rules in ["+@all", "+@all -info"] {
        let options = ServerOptions::new(ServerKind::Valkey);
        let server = options.user("app", &format!("on >secret ~* &* {rules}"));
        let server = server.start().expect("the server starts");
        // Skip the ids that the test's own connections use after the restart.
        for _ in 0..10 {
            let mut connection = server.connect().expect("connects");
            connection.command(&["PING"]).expect("replies");
        }
        let node = TestNode::connect(&format!("{}?user=app&password=secret", server.unix_url()));
        let (epoch, _) = node.up().await;
        // The node runs on this thread, so it cannot reconnect before the other programs have connected.
        server.restart_empty();
        let connect = |_| {
            let mut other = server.connect().expect("connects");
            other.command(&["PING"]).expect("replies");
            other
        };
        let others: Vec<_> = (0..40).map(connect).collect();
        reconnected(&node, epoch).await;
        for mut other in others {
            assert!(other.command(&["PING"]).is_ok(), "{rules}");
        }
    }
}

#[tokio::test]
async fn abandoned_connection_behind_a_proxy_is_killed() {
    // Without INFO, the subscription identifies the connection.
    for rules in ["+@all", "+@all -info"] {
        let options = ServerOptions::new(ServerKind::Valkey);
        let server = options.user("app", &format!("on >secret ~* &* {rules}"));
        let server = server.start().expect("the server starts");
        let proxy = Proxy::start(server.addr());
        let options = NodeOptions {
            stall_after: std::time::Duration::from_millis(100),
            ..NodeOptions::default()
        };
        let url = format!("{}?user=app&password=secret", proxy.url());
        let node = TestNode::connect_with(&url, options);
        let (epoch, _) = node.up().await;
        let old = subscribers(&server);
        proxy.existing().both(Flow::Discard);
        node.run(acquire("a", &token()))
            .await
            .expect_err("the proxy drops the command");
        reconnected(&node, epoch).await;
        let now = subscribers(&server);
        assert!(now.len() == 1 && now != old, "{rules}: {old:?}, {now:?}");
    }
}

#[tokio::test]
async fn nothing_is_killed_on_another_server_behind_the_same_address() {
    let servers = [(); 2].map(|()| Server::start(ServerKind::Valkey));
    let kills = Arc::default();
    let services = servers
        .each_ref()
        .map(|server| Service::start(server, counting_kills(&kills)));
    let proxy = Proxy::start(services[0].addr());
    let node = TestNode::connect(&proxy.url());
    let (epoch, _) = node.up().await;
    proxy.redirect(services[1].addr());
    proxy.cut();
    reconnected(&node, epoch).await;
    assert_eq!(kills.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn reconnect_sends_no_kill_if_it_finds_only_an_interrupted_handshakes_subscription() {
    // Without INFO, the node cannot see that the second server is another one.
    let servers = [(); 2].map(|()| {
        let options = ServerOptions::new(ServerKind::Valkey);
        let server = options.user("app", "on >secret ~* &* +@all -info");
        server.start().expect("the server starts")
    });
    let kills = Arc::default();
    let services = servers
        .each_ref()
        .map(|server| Service::start(server, counting_kills(&kills)));
    let proxy = Proxy::start(services[0].addr());
    let node = TestNode::connect(&format!("{}?user=app&password=secret", proxy.url()));
    let (epoch, _) = node.up().await;
    // This is what a handshake leaves on the second server if its connection breaks after the first round trip.
    let mut interrupted = servers[1].connect().expect("connects");
    let channel = format!("{PREFIX}quorlock:wake:{CLIENT}");
    interrupted
        .command(&["SUBSCRIBE", &channel])
        .expect("replies");
    proxy.redirect(services[1].addr());
    proxy.cut();
    reconnected(&node, epoch).await;
    assert_eq!(kills.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn connection_of_a_proxys_pool_is_not_killed() {
    let server = Server::start(ServerKind::Valkey);
    let pooled = Rule::new(|words| match words {
        [client, info] if client == b"CLIENT" && info == b"INFO" => {
            Decision::change_text(|text| text.replace(" age=", " age=100"))
        }
        _ => Decision::Pass,
    });
    let kills = Arc::default();
    let service = Service::start(&server, pooled.and(counting_kills(&kills)));
    let proxy = Proxy::start(service.addr());
    let options = NodeOptions {
        stall_after: std::time::Duration::from_millis(100),
        plain_claims: true,
        ..NodeOptions::default()
    };
    let node = TestNode::connect_with(&proxy.url(), options);
    let (epoch, capabilities) = node.up().await;
    assert!(!capabilities.plain, "plain commands rely on CLIENT KILL");
    proxy.existing().both(Flow::Discard);
    node.run(acquire("a", &token()))
        .await
        .expect_err("the proxy drops the command");
    reconnected(&node, epoch).await;
    assert_eq!(kills.load(Ordering::Relaxed), 0);
}
