//! Servers that go and come, and nodes that end.

use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::node::{CancelFlag, ConnectionState, Node};
use quorlock::testing::protocol::{ReleaseStatus, Reply};
use quorlock_test_support::{
    Action, Flow, LyingServer, LyingServerOptions, NewConnections, Phase, PortReservation, Proxy,
    Server, ServerKind, ServerOptions, in_time_async,
};
use tokio::time::{Instant, sleep, timeout};

use crate::helpers::{Driven, LONG, NodeOptions, acquire, keys_left, release, token};

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn a_server_that_is_killed_and_started_again_is_found_again() {
    let server = Server::start_with(&ServerOptions::new(ServerKind::Valkey).append_only());
    let server = server.expect("starts");
    let node = Driven::to(&server.url());
    let mine = token();
    node.ask(acquire("a", &mine)).await.expect("granted");
    let mut epoch = node.up().await.0;
    for _ in 0..3 {
        server.kill();
        node.down(FaultClass::Unreachable).await;
        in_time_async(Duration::from_millis(200), "refused", async || {
            let begin = Instant::now();
            let fault = node.ask(acquire("a", &mine)).await.expect_err("down");
            assert!(!fault.may_have_run, "{fault}");
            begin.elapsed()
        })
        .await;
        server.start_again();
        let again = node.up().await.0;
        assert!(again > epoch);
        epoch = again;
    }
    assert_eq!(
        node.ask(release("a", &mine)).await,
        Ok(Reply::Released(ReleaseStatus::Done))
    );
}

#[tokio::test]
async fn a_broken_connection_is_replaced_at_once_and_nobody_is_refused() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = Driven::to(&proxy.url());
    for round in 0..20 {
        let mine = token();
        node.ask(acquire("a", &mine)).await.expect("granted");
        proxy.cut();
        let link = node.link(|link| *link != ConnectionState::Connecting).await;
        assert!(matches!(
            link,
            ConnectionState::Up { .. } | ConnectionState::Down(_)
        ));
        // Either the new connection is there already, or the command waits for it.
        let mut released = node.ask(release("a", &mine)).await;
        if released
            .as_ref()
            .is_err_and(|fault| fault.class == FaultClass::Disconnected)
        {
            released = node.ask(release("a", &mine)).await;
        }
        assert_eq!(
            released,
            Ok(Reply::Released(ReleaseStatus::Done)),
            "round {round}"
        );
    }
}

#[tokio::test]
async fn dials_are_rare_while_a_server_is_down() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    proxy.on_connect(NewConnections::Reset);
    let node = Driven::to(&proxy.url());
    sleep(Duration::from_millis(3000)).await;
    let dials = proxy.connections();
    // 0, 20, 60, 140, 300, 620 ms … at most twice as often, then once in half a second to a second.
    assert!((5..=16).contains(&dials), "{dials} dials");
    proxy.on_connect(NewConnections::Accept);
    node.up().await;
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn commands_wait_for_a_dial_no_longer_than_they_may() {
    let tarpit = LyingServer::tarpit(Phase::Hello);
    let connect_timeout = Duration::from_secs(3);
    let node = Driven::with(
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
    let fault = short.get().await.expect_err("late");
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
async fn every_phase_of_connecting_is_bounded() {
    for phase in [Phase::Connect, Phase::Hello, Phase::Setup, Phase::Commands] {
        let tarpit = LyingServer::tarpit(phase);
        let connect_timeout = Duration::from_millis(150);
        let url = format!("{}/1", tarpit.url());
        in_time_async(4 * connect_timeout, &format!("{phase:?}"), async || {
            let options = NodeOptions {
                connect_timeout,
                ..NodeOptions::default()
            };
            let (node, begin) = (Driven::with(&url, options), Instant::now());
            node.down(FaultClass::Timeout).await;
            begin.elapsed()
        })
        .await;
    }
}

#[tokio::test]
async fn an_unreachable_server_is_told_as_such() {
    let nobody = PortReservation::new().expect("a port");
    let cases = [
        format!("redis://{}", nobody.addr()),
        "redis://no-such-host.invalid".to_owned(),
        "unix:///nowhere/socket".to_owned(),
    ];
    for url in cases {
        let node = Driven::to(&url);
        node.down(FaultClass::Unreachable).await;
        let fault = node
            .ask(acquire("a", &token()))
            .await
            .expect_err("nobody there");
        assert_eq!(
            (fault.class, fault.may_have_run),
            (FaultClass::Unreachable, false),
            "{url}"
        );
    }
}

#[tokio::test]
async fn a_replica_is_told_and_the_name_resolved_again() {
    let (primary, other) = (
        Server::start(ServerKind::Valkey),
        Server::start(ServerKind::Valkey),
    );
    let proxy = Proxy::start(primary.addr());
    let node = Driven::to(&proxy.url());
    let (epoch, _) = node.up().await;
    let port = other.port().to_string();
    assert!(primary.command(&["REPLICAOF", "127.0.0.1", &port]).is_ok());
    let fault = node
        .ask(acquire("a", &token()))
        .await
        .expect_err("a replica");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Operator, false),
        "{fault}"
    );
    proxy.redirect(other.addr());
    node.link(|link| matches!(link, ConnectionState::Up { epoch: now, .. } if *now > epoch))
        .await;
    assert!(matches!(
        node.ask(acquire("a", &token())).await,
        Ok(Reply::Granted(_))
    ));
    // As long as the name leads to a replica, dials do not come in a storm.
    proxy.redirect(primary.addr());
    proxy.cut();
    let before = proxy.connections();
    let over = Instant::now() + Duration::from_secs(1);
    while Instant::now() < over {
        let _ = node.ask(acquire("b", &token())).await;
        sleep(Duration::from_millis(1)).await;
    }
    let dials = proxy.connections() - before;
    assert!(dials <= 16, "{dials} dials");
}

#[tokio::test]
async fn close_answers_what_was_submitted_and_ends_the_driver() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = Driven::to(&proxy.url());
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
        .expect("ends")
        .expect("no panic");
    assert!(
        matches!(&*node.node.connection_state().borrow(), ConnectionState::Down(f) if f.class == FaultClass::Closed)
    );
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn close_is_bounded_whatever_the_server_does() {
    in_time_async(Duration::from_millis(500), "closed", close_in_silence).await;
}

/// Gives the time that it takes to close a node whose server owes it an answer.
async fn close_in_silence() -> Duration {
    let server = Server::start(ServerKind::Valkey);
    let connect_timeout = Duration::from_millis(200);
    let node = Driven::with(
        &server.url(),
        NodeOptions {
            connect_timeout,
            ..NodeOptions::default()
        },
    );
    node.up().await;
    server.pause();
    let asked = node.submit(acquire("a", &token()), &CancelFlag::default());
    sleep(Duration::from_millis(20)).await;
    let begin = Instant::now();
    node.node.close();
    let fault = asked.get().await.expect_err("no reply");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Closed, true)
    );
    timeout(LONG, node.driver)
        .await
        .expect("ends")
        .expect("no panic");
    begin.elapsed()
}

#[tokio::test]
async fn the_driver_ends_with_its_node_and_the_node_survives_its_driver() {
    let server = Server::start(ServerKind::Valkey);
    let Driven { node, driver, .. } = Driven::to(&server.url());
    drop(node);
    timeout(LONG, driver)
        .await
        .expect("ends")
        .expect("no panic");

    let tarpit = LyingServer::tarpit(Phase::Commands);
    let node = Driven::to(&tarpit.url());
    let asked = node.submit(acquire("a", &token()), &CancelFlag::default());
    node.driver.abort();
    let fault = asked.get().await.expect_err("the driver is gone");
    assert_eq!(fault.class, FaultClass::Closed);
    let fault = node
        .ask(acquire("a", &token()))
        .await
        .expect_err("the driver is gone");
    assert_eq!(
        (fault.class, fault.may_have_run),
        (FaultClass::Closed, false)
    );
}

#[tokio::test]
async fn what_was_given_up_while_it_waited_is_not_sent() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    proxy.both(Flow::delay(Duration::from_millis(100)));
    let node = Driven::to(&proxy.url());
    let (void, mine) = (CancelFlag::default(), token());
    let asked = node.submit(acquire("a", &mine), &void);
    void.set();
    let undone = node.submit(release("a", &mine), &void);
    let fault = asked.get().await.expect_err("given up");
    assert!(!fault.may_have_run, "{fault}");
    assert_eq!(
        undone.get().await,
        Ok(Reply::Released(ReleaseStatus::Missing))
    );
    assert_eq!(keys_left(&server), 0);
}

#[tokio::test]
async fn the_old_connection_is_ended_whatever_its_number_was() {
    let numberings: [fn(usize) -> usize; 3] = [
        |connection| 7 + connection,
        |connection| 7_000 - connection,
        |_| 7,
    ];
    for numbers in numberings {
        let info = ("INFO", Action::send("$8\r\nrun_id:a\r\n"));
        let server = LyingServerOptions::table(&[info]).numbers(numbers).start();
        let node = Driven::to(&server.url());
        let (first, _) = node.up().await;
        // What no command may be answered ends the connection.
        server.send_to_all(b"+unasked\r\n");
        node.link(|link| link.epoch().is_some_and(|epoch| epoch > first))
            .await;
        let number = numbers(0);
        let kill = format!("CLIENT KILL ID {number} ADDR 127.0.0.1:{number}");
        let said = server.commands();
        let said = said.iter().map(|words| words.join(&b' '));
        assert_eq!(said.filter(|said| said == kill.as_bytes()).count(), 1);
    }
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn replicas_that_are_told_late_are_missed_in_time() {
    // With `hz 10` a server looks ten times a second whether the time of a `WAIT` is up.
    let late = Action::SendAfter(Duration::from_millis(1200), b":0\r\n".to_vec());
    let rows = [
        ("SET", Action::send("+OK\r\n")),
        ("GET", Action::send("_\r\n")),
        ("DELIFEQ", Action::send(":0\r\n")),
        ("WAIT", late),
    ];
    let server = LyingServerOptions::table(&rows).start();
    let stall_after = Duration::from_millis(400);
    let options = NodeOptions {
        stall_after,
        ..NodeOptions::default()
    };
    let node = Driven::with(&format!("{}?min_replicas=1", server.url()), options);
    node.up().await;
    // Long before the server tells.
    let in_time = Duration::from_millis(1100);
    let begin = Instant::now();
    let fault = node.ask(acquire("a", &token())).await.expect_err("none");
    assert!(begin.elapsed() < in_time, "{:?}", begin.elapsed());
    assert!(
        fault.may_have_run && fault.detail.contains("replicas"),
        "{fault}"
    );
    // Whoever comes before the server has answered is told the same at once, and was not sent.
    let fault = node.ask(acquire("b", &token())).await.expect_err("none");
    assert!(begin.elapsed() < in_time, "{:?}", begin.elapsed());
    assert!(
        !fault.may_have_run && fault.detail.contains("replicas"),
        "{fault}"
    );
    assert_eq!(fault.class, FaultClass::Operator);
    // Clean-up goes on behind it, on the same connection.
    let released = node.ask(release("a", &token())).await;
    assert_eq!(released, Ok(Reply::Released(ReleaseStatus::Missing)));
    assert_eq!(server.connections(), 1);
}
