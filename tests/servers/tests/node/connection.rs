//! Tests how a node connects, reconnects and closes when its server fails or is slow.

use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::node::{CancelFlag, ConnectionState, Node};
use quorlock::testing::protocol::{ReleaseStatus, Reply};
use quorlock_test_support::{
    Action, Flow, MockServer, MockServerOptions, NewConnections, Phase, PortReservation, Proxy,
    Server, ServerKind, ServerOptions, in_time_async,
};
use tokio::time::{Instant, sleep, timeout};

use crate::helpers::{LONG, NodeOptions, TestNode, acquire, keys_left, release, token};

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn node_reconnects_after_a_server_restart() {
    let server = Server::start_with(&ServerOptions::new(ServerKind::Valkey).append_only());
    let server = server.expect("the server starts");
    let node = TestNode::connect(&server.url());
    let mine = token();
    node.run(acquire("a", &mine)).await.expect("granted");
    let mut epoch = node.up().await.0;
    for _ in 0..3 {
        server.kill();
        node.down(FaultClass::Unreachable).await;
        in_time_async(Duration::from_millis(200), "refused", async || {
            let begin = Instant::now();
            let fault = node
                .run(acquire("a", &mine))
                .await
                .expect_err("the server is down");
            assert!(!fault.may_have_run, "{fault}");
            begin.elapsed()
        })
        .await;
        server.restart();
        let again = node.up().await.0;
        assert!(again > epoch);
        epoch = again;
    }
    assert_eq!(
        node.run(release("a", &mine)).await,
        Ok(Reply::Released(ReleaseStatus::Done))
    );
}

#[tokio::test]
async fn broken_connection_is_replaced_without_backoff() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = TestNode::connect(&proxy.url());
    for round in 0..20 {
        let mine = token();
        node.run(acquire("a", &mine)).await.expect("granted");
        proxy.cut();
        let state = node
            .wait_for_state(|state| *state != ConnectionState::Connecting)
            .await;
        assert!(matches!(
            state,
            ConnectionState::Up { .. } | ConnectionState::Down(_)
        ));
        // The new connection is either ready, or the command waits for it.
        let mut released = node.run(release("a", &mine)).await;
        if released
            .as_ref()
            .is_err_and(|fault| fault.class == FaultClass::Disconnected)
        {
            released = node.run(release("a", &mine)).await;
        }
        assert_eq!(
            released,
            Ok(Reply::Released(ReleaseStatus::Done)),
            "round {round}"
        );
    }
}

#[tokio::test]
async fn reconnects_back_off_while_a_server_is_down() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    proxy.on_connect(NewConnections::Reset);
    let node = TestNode::connect(&proxy.url());
    sleep(Duration::from_millis(3000)).await;
    let dials = proxy.connections();
    // The node dials at about 0, 20, 60, 140, 300 and 620 ms, and then every 0.5 to 1 s. Jitter can halve each delay.
    assert!((5..=16).contains(&dials), "{dials} dials");
    proxy.on_connect(NewConnections::Accept);
    node.up().await;
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn command_waits_for_a_connection_only_until_its_deadline() {
    let tarpit = MockServer::tarpit(Phase::Hello);
    let connect_timeout = Duration::from_secs(3);
    let node = TestNode::connect_with(
        &tarpit.url(),
        NodeOptions {
            connect_timeout,
            ..NodeOptions::default()
        },
    );
    let begin = Instant::now();
    let wait = Duration::from_millis(100);
    let short = node.submit_within(wait, acquire("a", &token()), &CancelFlag::default());
    let long = node.submit_within(LONG, acquire("b", &token()), &CancelFlag::default());
    let fault = short.get().await.expect_err("the deadline has passed");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Timeout, false)
    );
    assert!(
        begin.elapsed() < connect_timeout * 2 / 3,
        "{:?}",
        begin.elapsed()
    );
    let fault = long.get().await.expect_err("the dial failed");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Timeout, false)
    );
    assert!(
        begin.elapsed() < connect_timeout * 2,
        "{:?}",
        begin.elapsed()
    );
    node.down(FaultClass::Timeout).await;
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn every_phase_of_connecting_times_out() {
    for phase in [Phase::Connect, Phase::Hello, Phase::Setup, Phase::Commands] {
        let tarpit = MockServer::tarpit(phase);
        let connect_timeout = Duration::from_millis(150);
        let url = format!("{}/1", tarpit.url());
        in_time_async(4 * connect_timeout, &format!("{phase:?}"), async || {
            let options = NodeOptions {
                connect_timeout,
                ..NodeOptions::default()
            };
            let (node, begin) = (TestNode::connect_with(&url, options), Instant::now());
            node.down(FaultClass::Timeout).await;
            begin.elapsed()
        })
        .await;
    }
}

#[tokio::test]
async fn unreachable_server_is_reported_as_unreachable() {
    let closed_port = PortReservation::new().expect("a port");
    let cases = [
        format!("redis://{}", closed_port.addr()),
        "redis://no-such-host.invalid".to_owned(),
        "unix:///nowhere/socket".to_owned(),
    ];
    for url in cases {
        let node = TestNode::connect(&url);
        node.down(FaultClass::Unreachable).await;
        let fault = node
            .run(acquire("a", &token()))
            .await
            .expect_err("the server is unreachable");
        assert_eq!(
            (fault.class, fault.may_have_run),
            (FaultClass::Unreachable, false),
            "{url}"
        );
    }
}

#[tokio::test]
async fn node_reports_a_replica_and_reconnects_to_find_the_primary() {
    let (primary, other) = (
        Server::start(ServerKind::Valkey),
        Server::start(ServerKind::Valkey),
    );
    let proxy = Proxy::start(primary.addr());
    let node = TestNode::connect(&proxy.url());
    let (epoch, _) = node.up().await;
    let port = other.port().to_string();
    assert!(primary.command(&["REPLICAOF", "127.0.0.1", &port]).is_ok());
    let fault = node
        .run(acquire("a", &token()))
        .await
        .expect_err("a replica rejects writes");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Operator, false),
        "{fault}"
    );
    proxy.redirect(other.addr());
    node.wait_for_state(
        |state| matches!(state, ConnectionState::Up { epoch: now, .. } if *now > epoch),
    )
    .await;
    assert!(matches!(
        node.run(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));
    // While the address points to a replica, the node backs off between dials.
    proxy.redirect(primary.addr());
    proxy.cut();
    let before = proxy.connections();
    let over = Instant::now() + Duration::from_secs(1);
    while Instant::now() < over {
        let _ = node.run(acquire("b", &token())).await;
        sleep(Duration::from_millis(1)).await;
    }
    let dials = proxy.connections() - before;
    assert!(dials <= 16, "{dials} dials");
}

#[tokio::test]
async fn close_completes_submitted_commands_and_stops_the_driver() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = TestNode::connect(&proxy.url());
    node.up().await;
    proxy.replies(Flow::delay(Duration::from_millis(100)));
    let mine = token();
    let before = node.submit(acquire("a", &mine), &CancelFlag::default());
    let also = node.submit(release("a", &mine), &CancelFlag::default());
    node.node.close();
    let after = node.submit(acquire("b", &mine), &CancelFlag::default());
    assert!(matches!(before.get().await, Ok(Reply::Granted(_))));
    assert_eq!(also.get().await, Ok(Reply::Released(ReleaseStatus::Done)));
    let fault = after.get().await.expect_err("closed");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Closed, false)
    );
    timeout(LONG, node.driver)
        .await
        .expect("the driver stops")
        .expect("no panic");
    assert!(
        matches!(&*node.node.connection_state().borrow(), ConnectionState::Down(f) if f.class == FaultClass::Closed)
    );
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn close_times_out_if_the_server_does_not_reply() {
    in_time_async(
        Duration::from_millis(500),
        "closed",
        close_with_paused_server,
    )
    .await;
}

/// Returns how long it takes to close a node while a command waits for the reply of a paused server.
async fn close_with_paused_server() -> Duration {
    let server = Server::start(ServerKind::Valkey);
    let connect_timeout = Duration::from_millis(200);
    let node = TestNode::connect_with(
        &server.url(),
        NodeOptions {
            connect_timeout,
            ..NodeOptions::default()
        },
    );
    node.up().await;
    server.pause();
    let pending = node.submit(acquire("a", &token()), &CancelFlag::default());
    sleep(Duration::from_millis(20)).await;
    let begin = Instant::now();
    node.node.close();
    let fault = pending.get().await.expect_err("no reply");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Closed, true)
    );
    timeout(LONG, node.driver)
        .await
        .expect("the driver stops")
        .expect("no panic");
    begin.elapsed()
}

#[tokio::test]
async fn driver_stops_with_its_node_and_commands_fail_without_a_driver() {
    let server = Server::start(ServerKind::Valkey);
    let TestNode { node, driver, .. } = TestNode::connect(&server.url());
    drop(node);
    timeout(LONG, driver)
        .await
        .expect("the driver stops")
        .expect("no panic");

    let tarpit = MockServer::tarpit(Phase::Commands);
    let node = TestNode::connect(&tarpit.url());
    let pending = node.submit(acquire("a", &token()), &CancelFlag::default());
    node.driver.abort();
    let fault = pending.get().await.expect_err("the driver has stopped");
    assert_eq!(fault.class, FaultClass::Closed);
    let fault = node
        .run(acquire("a", &token()))
        .await
        .expect_err("the driver has stopped");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Closed, false)
    );
}

#[tokio::test]
async fn command_cancelled_while_connecting_is_not_sent() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    proxy.both(Flow::delay(Duration::from_millis(100)));
    let node = TestNode::connect(&proxy.url());
    let (cancelled, mine) = (CancelFlag::default(), token());
    let pending = node.submit(acquire("a", &mine), &cancelled);
    cancelled.set();
    let undone = node.submit(release("a", &mine), &cancelled);
    let fault = pending.get().await.expect_err("the command was cancelled");
    assert!(!fault.may_have_run, "{fault}");
    assert_eq!(
        undone.get().await,
        Ok(Reply::Released(ReleaseStatus::Missing))
    );
    assert_eq!(keys_left(&server), 0);
}

#[tokio::test]
async fn previous_connection_is_killed_however_the_server_assigns_ids() {
    let numberings: [fn(usize) -> usize; 3] = [
        |connection| 7 + connection,
        |connection| 7_000 - connection,
        |_| 7,
    ];
    for numbers in numberings {
        let info = ("INFO", Action::send("$8\r\nrun_id:a\r\n"));
        let server = MockServerOptions::table(&[info]).numbers(numbers).start();
        let node = TestNode::connect(&server.url());
        let (first, _) = node.up().await;
        // An unsolicited reply makes the node close the connection.
        server.send_to_all(b"+unasked\r\n");
        node.wait_for_state(|state| state.epoch().is_some_and(|epoch| epoch > first))
            .await;
        let number = numbers(0);
        let kill = format!("CLIENT KILL ID {number} ADDR 127.0.0.1:{number}");
        let received = server.commands();
        let received = received.iter().map(|words| words.join(&b' '));
        assert_eq!(
            received
                .filter(|command| command == kill.as_bytes())
                .count(),
            1
        );
    }
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn missing_replicas_are_reported_before_a_late_wait_reply() {
    // A server checks `WAIT` timeouts only `hz` times per second, so its reply can be late.
    let late = Action::SendAfter(Duration::from_millis(1200), b":0\r\n".to_vec());
    let rows = [
        ("SET", Action::send("+OK\r\n")),
        ("GET", Action::send("_\r\n")),
        ("DELIFEQ", Action::send(":0\r\n")),
        ("WAIT", late),
    ];
    let server = MockServerOptions::table(&rows).start();
    let stall_after = Duration::from_millis(400);
    let options = NodeOptions {
        stall_after,
        ..NodeOptions::default()
    };
    let node = TestNode::connect_with(&format!("{}?min_replicas=1", server.url()), options);
    node.up().await;
    // This limit is shorter than the delay of the `WAIT` reply.
    let in_time = Duration::from_millis(1100);
    let begin = Instant::now();
    let fault = node
        .run(acquire("a", &token()))
        .await
        .expect_err("no replica acknowledges the write");
    assert!(begin.elapsed() < in_time, "{:?}", begin.elapsed());
    assert!(
        fault.may_have_run && fault.detail.contains("replicas"),
        "{fault}"
    );
    // Until the server replies, further acquires fail immediately with the same error and are not sent.
    let fault = node
        .run(acquire("b", &token()))
        .await
        .expect_err("no replica acknowledges the write");
    assert!(begin.elapsed() < in_time, "{:?}", begin.elapsed());
    assert!(
        !fault.may_have_run && fault.detail.contains("replicas"),
        "{fault}"
    );
    assert_eq!(fault.class, FaultClass::Operator);
    // A release is still sent, on the same connection.
    let released = node.run(release("a", &token())).await;
    assert_eq!(released, Ok(Reply::Released(ReleaseStatus::Missing)));
    assert_eq!(server.connections(), 1);
}
