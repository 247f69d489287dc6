//! Tests releases that share one script call, on servers without a compare-and-delete command.

use quorlock::testing::node::CancelFlag;
use quorlock::testing::protocol::{Command, Release, ReleaseStatus, Reply, Wake};
use quorlock::testing::types::OwnerToken;
use quorlock::{Fault, FaultClass};
use quorlock_test_support::{Server, ServerKind, ServerOptions};

use crate::helpers::{
    NodeOptions, TestNode, acquire, claim, fence, keys, keys_left, position, release_of, token,
};

const KINDS: [ServerKind; 2] = [ServerKind::Redis82, ServerKind::Redis62];
const DONE: Result<Reply, Fault> = Ok(Reply::Released(ReleaseStatus::Done));
const MISSING: Result<Reply, Fault> = Ok(Reply::Released(ReleaseStatus::Missing));

/// Returns options for a server without `DELEX`, which Redis has since 8.4.
fn without_compare_delete(kind: ServerKind) -> ServerOptions {
    match Server::start(kind).compare_delete() {
        Some(name) => ServerOptions::new(kind).config(format!("rename-command {name} \"\"")),
        None => ServerOptions::new(kind),
    }
}

async fn connected(url: &str) -> TestNode {
    let options = NodeOptions {
        plain_claims: true,
        ..NodeOptions::default()
    };
    let node = TestNode::connect_with(url, options);
    node.up().await;
    node
}

fn plain(name: &str, owner: &OwnerToken, wake: Wake) -> Release {
    Release {
        wake,
        ..release_of(name, owner)
    }
}

/// Sends `releases` as one batch, and returns their replies.
///
/// The node batches releases only while other commands are in flight, so five other commands are submitted first.
async fn release_as_batch(node: &TestNode, releases: Vec<Release>) -> Vec<Result<Reply, Fault>> {
    let submit = |command| node.submit(command, &CancelFlag::default());
    for _ in 0..5 {
        submit(Command::CheckQueue { keys: keys("any") });
    }
    let releases = releases.into_iter().map(Command::Release);
    let mut answers = Vec::new();
    for pending in releases.map(submit).collect::<Vec<_>>() {
        answers.push(pending.get().await);
    }
    answers
}

#[tokio::test]
async fn each_release_gets_its_reply_and_deletes_only_its_key() {
    for kind in ServerKind::tested_among(&KINDS) {
        let server = without_compare_delete(kind)
            .start()
            .expect("the server starts");
        let node = connected(&server.url()).await;
        let [a, b, c, other] = [(); 4].map(|()| token());
        for (name, owner) in [("a", &a), ("b", &b), ("c", &c), ("taken", &other)] {
            node.run(acquire(name, owner))
                .await
                .expect("the lock is free");
        }
        let waiter = Command::Poll(claim("b", &other), position(1, None));
        node.run(waiter).await.expect("the server replies");
        let monitor = server.monitor();
        let releases = vec![
            plain("a", &a, Wake::Skip),
            // This release has the owner token of another lock in the batch.
            plain("taken", &a, Wake::CheckQueue),
            plain("b", &b, Wake::CheckQueue),
            plain("gone", &b, Wake::Skip),
            Release {
                fence: Some(fence(77)),
                ..plain("c", &c, Wake::CheckQueue)
            },
        ];
        let with_waiters = Ok(Reply::ReleasedWithWaiters(ReleaseStatus::Done));
        assert_eq!(
            release_as_batch(&node, releases).await,
            [DONE, MISSING, with_waiters, MISSING, DONE]
        );
        let seen = monitor.tcp_commands();
        let calls = seen.iter().filter(|seen| seen.name().starts_with("EVAL"));
        assert_eq!(calls.count(), 1, "{kind:?}");
        let exist = |names: &[&str]| server.command(&[&["EXISTS"], names].concat()).int();
        assert_eq!(exist(&["app:a", "app:b", "app:c"]), Some(0));
        assert_eq!(exist(&["app:taken"]), Some(1));
        let raised = server.command(&["ZCOUNT", &keys("c").fence(), "77", "77"]);
        assert_eq!(raised.int(), Some(1));
    }
}

#[tokio::test]
async fn large_batch_is_released_even_after_script_flush() {
    for kind in ServerKind::tested_among(&KINDS) {
        let server = without_compare_delete(kind)
            .start()
            .expect("the server starts");
        let node = connected(&server.url()).await;
        for _ in 0..2 {
            let mut releases = Vec::new();
            for number in 0..129 {
                let (name, owner) = (number.to_string(), token());
                node.run(acquire(&name, &owner))
                    .await
                    .expect("the lock is free");
                releases.push(plain(&name, &owner, Wake::CheckQueue));
            }
            assert_eq!(release_as_batch(&node, releases).await, [DONE; 129]);
            assert_eq!(keys_left(&server), 0);
            server.command(&["SCRIPT", "FLUSH"]);
        }
    }
}

#[tokio::test]
async fn key_denied_by_the_acl_fails_only_its_release() {
    for kind in ServerKind::tested_among(&KINDS) {
        let rules = "on >hunter2hunter2 ~app:own:* ~app:quorlock:* ~app:any allchannels +@all";
        let server = Server::start_with(&without_compare_delete(kind).user("lock", rules));
        let server = server.expect("the server starts");
        let node = connected(&server.url_as("lock", "hunter2hunter2")).await;
        let owner = token();
        for name in ["own:a", "own:b"] {
            node.run(acquire(name, &owner))
                .await
                .expect("the lock is free");
        }
        let releases = ["own:a", "forbidden", "own:b"].map(|name| plain(name, &owner, Wake::Skip));
        let answers = release_as_batch(&node, releases.into()).await;
        let classes = answers.into_iter().map(|one| one.map_err(|why| why.class));
        let done = || Ok(Reply::Released(ReleaseStatus::Done));
        assert_eq!(
            classes.collect::<Vec<_>>(),
            [done(), Err(FaultClass::Permission), done()]
        );
        assert_eq!(keys_left(&server), 0);
    }
}
