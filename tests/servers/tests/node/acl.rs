//! Tests invalid passwords, and the capabilities that a node detects for users with restricted ACL permissions.
//!
//! "Plain commands" are ordinary Redis commands, such as `SET NX`, that the client sends instead of a Lua script.

use std::time::Duration;

use quorlock::FaultClass;
use quorlock::testing::node::Node;
use quorlock::testing::protocol::{
    Command, CompareDelete, FenceStatus, RefusalKind, ReleaseStatus, Reply,
};
use quorlock_test_support::{Server, ServerKind, ServerOptions};

use crate::helpers::{NodeOptions, TestNode, acquire, claim, keys, position, release, token};

const SECRET: &str = "hunter2hunter2";
const MINIMAL_ACL: &str =
    "on >hunter2hunter2 ~app:* resetchannels -@all +set +get +del +pexpire +eval +evalsha";

fn with_user(kind: ServerKind, rules: &str) -> Server {
    Server::start_with(&ServerOptions::new(kind).user("lock", rules)).expect("the server starts")
}

#[tokio::test]
async fn invalid_password_is_reported_without_revealing_it() {
    for kind in ServerKind::tested() {
        let server = Server::start_with(&ServerOptions::new(kind).password(SECRET))
            .expect("the server starts");
        let wrong = "wrong-canary-7";
        for url in [
            server.url_as("", wrong),
            server.url_as("nobody", wrong),
            server.url(),
        ] {
            let node = TestNode::connect(&url);
            let state = node.down(FaultClass::Permission).await;
            let fault = node
                .run(acquire("a", &token()))
                .await
                .expect_err("authentication fails");
            assert_eq!(
                (fault.class, fault.may_have_run),
                (FaultClass::Permission, false)
            );
            let shown = format!(
                "{state} {state:?} {fault} {fault:?} {}",
                node.node.address()
            );
            assert!(!shown.contains(wrong) && !shown.contains(SECRET), "{shown}");
        }
        // The node keeps retrying, because an operator may correct the password on the server.
        let node = TestNode::connect(&server.url_as("", wrong));
        node.down(FaultClass::Permission).await;
        assert!(
            server
                .command(&["CONFIG", "SET", "requirepass", wrong])
                .is_ok()
        );
        node.up().await;
    }
}

#[tokio::test]
async fn locks_work_with_an_acl_of_six_commands() {
    for kind in ServerKind::tested() {
        let server = with_user(kind, MINIMAL_ACL);
        let node = TestNode::connect(&server.url_as("lock", SECRET));
        let (_, capabilities) = node.up().await;
        assert!(
            capabilities.scripts
                && !capabilities.time
                && !capabilities.fencing
                && !capabilities.queue
                && !capabilities.plain,
            "{kind:?}: {capabilities:?}"
        );
        let (mine, other) = (token(), token());
        let claim = quorlock::testing::protocol::Claim {
            proposal: Some(1 << 50),
            ..claim("a", &mine)
        };
        let Ok(Reply::Granted(grant)) = node.run(Command::Acquire(claim)).await else {
            panic!("{kind:?}: not granted")
        };
        assert_eq!(
            grant.fence,
            FenceStatus::Unused,
            "fencing needs ZADD and ZSCORE"
        );
        let Ok(Reply::Refused(refusal)) = node.run(acquire("a", &other)).await else {
            panic!("{kind:?}: not refused")
        };
        assert_eq!((refusal.kind, refusal.ttl_ms), (RefusalKind::Held, None));
        let poll = Command::Poll(crate::helpers::claim("a", &other), position(1, None));
        let fault = node.run(poll).await.expect_err("no queue");
        assert_eq!(fault.class, FaultClass::Unsupported, "{fault}");
        let Ok(Reply::Info(info)) = node.run(Command::Info).await else {
            panic!("expected an Info reply")
        };
        assert_eq!(info.version.as_deref(), Some(server.version().as_str()));
        assert_eq!(info.run_id, None);
        let Ok(Reply::Inspected(view)) = node.run(Command::Inspect { keys: keys("a") }).await
        else {
            panic!("{kind:?}: expected an Inspected reply")
        };
        assert_eq!(
            (view.value.as_deref(), view.waiters),
            (Some(mine.as_bytes()), None)
        );
        let released = node.run(release("a", &mine)).await;
        assert_eq!(released, Ok(Reply::Released(ReleaseStatus::Done)));
    }
}

#[tokio::test]
async fn zadd_and_zscore_permissions_enable_fencing_tokens() {
    for kind in ServerKind::tested() {
        let server = with_user(kind, &format!("{MINIMAL_ACL} +zadd +zscore"));
        let node = TestNode::connect(&server.url_as("lock", SECRET));
        let (_, capabilities) = node.up().await;
        assert!(
            capabilities.fencing
                && !capabilities.time
                && !capabilities.queue
                && !capabilities.plain,
            "{kind:?}: {capabilities:?}"
        );
        let claim = quorlock::testing::protocol::Claim {
            proposal: Some(1 << 50),
            ..claim("a", &token())
        };
        let Ok(Reply::Granted(grant)) = node.run(Command::Acquire(claim)).await else {
            panic!("{kind:?}: not granted")
        };
        let first = quorlock::FencingToken::new(1).expect("a token");
        assert_eq!(
            grant.fence,
            FenceStatus::Raised(first),
            "without TIME, the proposal is ignored"
        );
    }
}

#[tokio::test]
async fn plain_commands_require_client_info_and_client_kill() {
    let rules = "on >hunter2hunter2 ~app:* &app:quorlock:wake:* -@all +@read +@write +@scripting \
                 +@pubsub +time +info";
    let faster = format!("{rules} +client|info +client|kill");
    for (rules, plain) in [(rules, false), (&faster, true)] {
        let server = with_user(ServerKind::Valkey, rules);
        let node = TestNode::connect_with(
            &server.url_as("lock", SECRET),
            NodeOptions {
                plain_claims: true,
                ..NodeOptions::default()
            },
        );
        let (_, capabilities) = node.up().await;
        assert!(
            capabilities.fencing && capabilities.queue && capabilities.wake,
            "{capabilities:?}"
        );
        assert_eq!(capabilities.plain, plain, "{capabilities:?}");
    }
}

#[tokio::test]
async fn queue_is_available_without_channel_permissions() {
    let all =
        "on >hunter2hunter2 ~app:* resetchannels -@all +@read +@write +@scripting +@pubsub +time";
    for kind in ServerKind::tested() {
        for (channel, has_channel) in [("", false), (" &app:quorlock:wake:*", true)] {
            let server = with_user(kind, &format!("{all}{channel}"));
            let node = TestNode::connect(&server.url_as("lock", SECRET));
            let (_, capabilities) = node.up().await;
            let found = (capabilities.queue, capabilities.publish, capabilities.wake);
            assert_eq!(
                found,
                (true, has_channel, has_channel),
                "{kind:?}: {capabilities:?}"
            );
            let released = node.run(release("a", &token())).await;
            assert_eq!(released, Ok(Reply::Released(ReleaseStatus::Missing)));
        }
    }
}

#[tokio::test]
#[ignore = "long: needs Valkey 9"]
async fn locks_work_with_only_set_and_delifeq_on_valkey_9() {
    let rules = "on >hunter2hunter2 ~app:* resetchannels -@all +set +delifeq";
    let server = with_user(ServerKind::Valkey, rules);
    let node = TestNode::connect(&server.url_as("lock", SECRET));
    let (_, capabilities) = node.up().await;
    assert!(
        !capabilities.scripts && !capabilities.queue && !capabilities.wake,
        "{capabilities:?}"
    );
    assert_eq!(capabilities.compare_delete, Some(CompareDelete::DelIfEq));
    let (mine, other) = (token(), token());
    // `SET … GET` needs read access to the key, which this ACL rule grants.
    assert!(
        matches!(node.run(acquire("a", &mine)).await, Ok(Reply::Granted(g)) if !g.already_owned)
    );
    assert!(
        matches!(node.run(acquire("a", &mine)).await, Ok(Reply::Granted(g)) if g.already_owned)
    );
    assert!(matches!(
        node.run(acquire("a", &other)).await,
        Ok(Reply::Refused(_))
    ));
    let leases = vec![quorlock::testing::protocol::Renewal {
        keys: keys("a"),
        token: mine.clone(),
        ttl: quorlock::testing::types::Ttl::from_millis(90_000).expect("in bounds"),
        holder_ttl: quorlock::testing::types::Ttl::from_millis(90_000).expect("in bounds"),
        needs_script: false,
        is_touch: false,
        records: None,
        sequence: 1,
        is_exact: false,
        worker_lock: None,
        fence: None,
        rw_state: None,
    }];
    let extended = node
        .run(Command::Extend {
            leases,
            restore_for: None,
        })
        .await;
    assert_eq!(
        extended,
        Ok(Reply::Extended(vec![
            quorlock::testing::protocol::RenewStatus::Renewed
        ]))
    );
    assert!(server.command(&["PTTL", "app:a"]).int() > Some(60_000));
    assert_eq!(
        node.run(release("a", &other)).await,
        Ok(Reply::Released(ReleaseStatus::Missing))
    );
    assert_eq!(
        node.run(release("a", &mine)).await,
        Ok(Reply::Released(ReleaseStatus::Done))
    );
    let Ok(Reply::Info(info)) = node.run(Command::Info).await else {
        panic!("expected an Info reply")
    };
    assert_eq!(info.server.as_deref(), Some("valkey"));
}

#[tokio::test]
async fn missing_permissions_cause_a_permission_fault() {
    let cases = [
        ("on >hunter2hunter2 ~app:* resetchannels -@all +set", true),
        (
            "on >hunter2hunter2 ~other:* resetchannels -@all +set +get +del +pexpire +eval +evalsha",
            false,
        ),
    ];
    for kind in ServerKind::tested() {
        for (rules, connects) in cases {
            let server = with_user(kind, rules);
            let node = TestNode::connect(&server.url_as("lock", SECRET));
            if connects {
                node.up().await;
            } else {
                let fault = node.down(FaultClass::Permission).await;
                assert!(fault.detail.contains("key prefix"), "{kind:?}: {fault}");
            }
            let fault = node
                .run(acquire("a", &token()))
                .await
                .expect_err("the ACL denies the command");
            assert_eq!(
                (fault.class, fault.may_have_run),
                (FaultClass::Permission, false)
            );
        }
        // The ACL denies commands that are called only inside the script.
        let server = with_user(
            kind,
            &MINIMAL_ACL.replace("+pexpire ", "").replace("+set ", ""),
        );
        let node = TestNode::connect(&server.url_as("lock", SECRET));
        node.up().await;
        let fault = node
            .run(acquire("a", &token()))
            .await
            .expect_err("the ACL denies the command");
        assert_eq!(fault.class, FaultClass::Permission, "{kind:?}: {fault}");
    }
}

#[tokio::test]
async fn capabilities_are_detected_on_a_server_that_is_out_of_memory() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        for line in [["maxmemory-policy", "noeviction"], ["maxmemory", "1"]] {
            assert!(server.command(&["CONFIG", "SET", line[0], line[1]]).is_ok());
        }
        let node = TestNode::connect(&server.url());
        let (_, capabilities) = node.up().await;
        assert!(
            capabilities.scripts && capabilities.time && capabilities.queue,
            "{kind:?}: {capabilities:?}"
        );
        // Redis 8.8 rejects SUBSCRIBE when it is out of memory. Waiters then poll.
        let mut connection = server.connect().expect("connects");
        let reply = connection
            .command(&["SUBSCRIBE", "any"])
            .expect("the server replies");
        let subscribes = reply.error().is_none();
        assert_eq!(capabilities.wake, subscribes, "{kind:?}: {capabilities:?}");
        let fault = node
            .run(acquire("a", &token()))
            .await
            .expect_err("the server is out of memory");
        assert_eq!(fault.class, FaultClass::Operator, "{kind:?}: {fault}");
        assert!(server.command(&["CONFIG", "SET", "maxmemory", "0"]).is_ok());
        let mine = token();
        node.run(acquire("a", &mine)).await.expect("granted");
        assert!(server.command(&["CONFIG", "SET", "maxmemory", "1"]).is_ok());
        let released = node.run(release("a", &mine)).await;
        assert_eq!(
            released,
            Ok(Reply::Released(ReleaseStatus::Done)),
            "{kind:?}"
        );
    }
}

#[tokio::test]
async fn busy_server_is_not_mistaken_for_one_without_scripts() {
    for kind in ServerKind::tested() {
        let options = ServerOptions::new(kind).config("lua-time-limit 10");
        let server = Server::start_with(&options).expect("the server starts");
        let mut busy = server.connect().expect("connects");
        busy.set_timeout(Duration::from_secs(10)).expect("set");
        let spinning =
            std::thread::spawn(move || busy.command(&["EVAL", "while true do end", "0"]));
        while server.command(&["PING"]).error().is_none() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let node = TestNode::connect_with(&server.url(), NodeOptions::default());
        node.down(FaultClass::Transient).await;
        assert!(server.command(&["SCRIPT", "KILL"]).is_ok());
        let _ = spinning.join().expect("no panic");
        let (_, capabilities) = node.up().await;
        assert!(
            capabilities.scripts && capabilities.queue,
            "{kind:?}: {capabilities:?}"
        );
    }
}
