//! Tests how a node handles malformed, oversized, unsolicited and truncated replies.

use quorlock::FaultClass;
use quorlock::testing::node::{CancelFlag, ConnectionState};
use quorlock::testing::protocol::Reply;
use quorlock_test_support::{Action, MockServer, MockServerOptions};

use crate::helpers::{TestNode, acquire, token};

/// The reply to the capability probe if the ACL allows every command.
const ALL_ALLOWED: &str = "*5\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n";
const PROBE_MARK: &[u8] = b"Detects which commands the ACL allows";

/// Starts a fake server that completes the handshake and responds to all other scripts with `reply`.
fn fake_server(reply: Action) -> MockServer {
    MockServer::start(move |command: &[Vec<u8>]| {
        let is_probe = command.get(1).is_some_and(|body| {
            body.windows(PROBE_MARK.len())
                .any(|part| part == PROBE_MARK)
        });
        match command[0].to_ascii_uppercase().as_slice() {
            b"EVAL" if is_probe => Action::send(ALL_ALLOWED),
            // The probe for a sharding proxy is the only script here that has two keys.
            b"EVAL" | b"EVALSHA" if command[2] == b"2" => Action::send(":0\r\n"),
            b"EVALSHA" if command[1].iter().all(|digit| *digit == b'0') => {
                Action::send("-NOSCRIPT No matching script\r\n")
            }
            b"SUBSCRIBE" => Action::send(">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"),
            b"DELIFEQ" | b"DELEX" | b"ZADD" | b"EXISTS" | b"MSETEX" | b"SET" | b"PEXPIRE"
            | b"MGET" | b"ZRANGE" | b"TIME" | b"INFO" => Action::send("-ERR unknown command\r\n"),
            _ => reply.clone(),
        }
    })
}

#[tokio::test]
async fn malformed_reply_is_a_protocol_fault_and_causes_a_reconnect() {
    let long = format!("+{}\r\n", "x".repeat(20_000));
    let deep = format!("{}:1\r\n", "*1\r\n".repeat(200));
    let cases: Vec<Action> = [
        "+OK\r\n",
        "_\r\n",
        ":1\r\n",
        "*0\r\n",
        "*2\r\n:3\r\n$0\r\n\r\n",
        "*1\r\n:1\r\n",
        "#t\r\n",
        ",1.5\r\n",
        "*2\r\n:1\r\n$3\r\nabc\r\n",
        "*5\r\n:0\r\n$4\r\nwhat\r\n:1\r\n:1\r\n$0\r\n\r\n",
        "%1\r\n+a\r\n+b\r\n",
        "*2\r\n:1\r\n-ERR no\r\n",
        "$-5\r\n",
        "$999999999999\r\n",
        "*1000000000\r\n",
        "%1000000000\r\n",
        "*1\r\n>1\r\n",
        "garbage\r\n",
        "\0\0\0\0",
        "HTTP/1.1 400 Bad Request\r\n\r\n",
        &long,
        &deep,
        ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n",
    ]
    .into_iter()
    .map(Action::send)
    .chain([
        Action::SendForever(b"*1\r\n".to_vec()),
        Action::SendForever(b"$5\r\nhello\r\n".to_vec()),
        Action::SendForever(b"xxxxxxxx".to_vec()),
    ])
    .collect();
    for action in cases {
        let server = fake_server(action.clone());
        let node = TestNode::connect(&server.url());
        let (epoch, _) = node.up().await;
        let fault = node
            .run(acquire("a", &token()))
            .await
            .expect_err("the reply is malformed");
        assert_eq!(
            (fault.class, fault.may_have_run),
            (FaultClass::Protocol, true),
            "{action:?}"
        );
        node.wait_for_state(
            |state| matches!(state, ConnectionState::Up { epoch: now, .. } if *now > epoch),
        )
        .await;
    }
}

#[tokio::test]
async fn unsolicited_reply_is_not_matched_to_the_next_command() {
    let server = fake_server(Action::send("*2\r\n:1\r\n$0\r\n\r\n*2\r\n:1\r\n$0\r\n\r\n"));
    let node = TestNode::connect(&server.url());
    let (epoch, _) = node.up().await;
    // The first reply may count as the result. The second must never be matched to a later command.
    let _ = node.run(acquire("a", &token())).await;
    node.wait_for_state(|state| match state {
        ConnectionState::Down(fault) => fault.class == FaultClass::Protocol,
        ConnectionState::Up { epoch: now, .. } => *now > epoch,
        ConnectionState::Connecting => false,
    })
    .await;
}

#[tokio::test]
async fn closed_connection_fails_all_pending_commands() {
    for action in [Action::Close, Action::send_and_close("$100\r\nabc")] {
        let server = fake_server(action);
        let node = TestNode::connect(&server.url());
        node.up().await;
        let answers: Vec<_> = (0..5)
            .map(|_| node.submit(acquire("a", &token()), &CancelFlag::default()))
            .collect();
        for answer in answers {
            let fault = answer.get().await.expect_err("the connection is closed");
            assert!(fault.class == FaultClass::Disconnected, "{fault}");
        }
    }
}

#[tokio::test]
async fn invalid_handshake_replies_are_classified() {
    let hellos = ["+OK\r\n", "*1\r\n:1\r\n", "x", "$-7\r\n", "%99999999\r\n"];
    for hello in hellos {
        let options = MockServerOptions::table(&[]).hello_reply(Action::send(hello));
        let server = options.start();
        let node = TestNode::connect(&server.url());
        node.down(FaultClass::Protocol).await;
    }
    let full = MockServerOptions::table(&[])
        .greeting(Action::send_and_close(
            "-ERR max number of clients reached\r\n",
        ))
        .start();
    TestNode::connect(&full.url())
        .down(FaultClass::Transient)
        .await;
    let old = MockServerOptions::table(&[])
        .hello_reply(Action::send(
            "-ERR unknown command `HELLO`, with args beginning with: `3`\r\n",
        ))
        .start();
    TestNode::connect(&old.url())
        .down(FaultClass::Unsupported)
        .await;
    let resp2 = MockServerOptions::table(&[])
        .hello_reply(Action::send("-NOPROTO unsupported protocol version\r\n"))
        .start();
    TestNode::connect(&resp2.url())
        .down(FaultClass::Unsupported)
        .await;
}

#[tokio::test]
async fn error_replies_are_classified_and_their_text_is_dropped() {
    let cases = [
        ("-LOADING canary\r\n", FaultClass::Transient),
        ("-BUSY canary\r\n", FaultClass::Transient),
        ("-OOM canary\r\n", FaultClass::Operator),
        ("-MISCONF canary\r\n", FaultClass::Operator),
        ("-NOREPLICAS canary\r\n", FaultClass::Operator),
        ("-READONLY canary\r\n", FaultClass::Operator),
        ("-NOPERM canary\r\n", FaultClass::Permission),
        ("-MOVED 1 canary:1\r\n", FaultClass::Topology),
        ("-CROSSSLOT canary\r\n", FaultClass::Topology),
        ("-WRONGTYPE canary\r\n", FaultClass::ForeignFormat),
        (
            "-ERR unknown command 'EVAL', with args beginning with: 'canary'\r\n",
            FaultClass::Unsupported,
        ),
        ("-ERR canary\r\n", FaultClass::Unknown),
        ("-CANARY canary\r\n", FaultClass::Unknown),
        ("!10\r\nERR canary\r\n", FaultClass::Unknown),
        ("-\r\n", FaultClass::Unknown),
    ];
    for (reply, class) in cases {
        let server = fake_server(Action::send(reply));
        let node = TestNode::connect(&server.url());
        let fault = node
            .run(acquire("a", &token()))
            .await
            .expect_err("an error");
        assert_eq!(fault.class, class, "{reply:?}");
        assert!(
            !format!("{fault} {fault:?}")
                .to_lowercase()
                .contains("canary"),
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn reply_between_push_messages_is_delivered() {
    let push = ">3\r\n$7\r\nmessage\r\n$1\r\nx\r\n$1\r\ny\r\n>2\r\n+invalidate\r\n_\r\n";
    let server = fake_server(Action::send(format!("{push}*2\r\n:1\r\n$0\r\n\r\n{push}")));
    let node = TestNode::connect(&server.url());
    for _ in 0..3 {
        assert!(matches!(
            node.run(acquire("a", &token())).await,
            Ok(Reply::Granted(_))
        ));
    }
    assert_eq!(server.connections(), 1);
}
