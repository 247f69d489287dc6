//! Tests command batches, which a caller collects so that the node sends them in one write.

use std::time::Duration;

use quorlock::testing::node::{Batch, CancelFlag};
use quorlock::testing::protocol::Reply;
use quorlock_test_support::{Flow, Proxy, Server, ServerKind};

use crate::helpers::{Pending, TestNode, acquire, keys, token};

/// Returns a node that has completed a command, so it reconnects without a backoff delay.
async fn connected_node(proxy: &Proxy) -> TestNode {
    let node = TestNode::connect(&proxy.url());
    node.run(acquire("first", &token()))
        .await
        .expect("the lock is free");
    node
}

/// Submits an acquire of `name` in a new batch. Dropping the batch sends the command.
fn batched_acquire(node: &TestNode, name: &str) -> (Pending, Batch) {
    Batch::collect(50, || {
        node.submit(acquire(name, &token()), &CancelFlag::default())
    })
}

#[tokio::test]
async fn incoming_reply_does_not_flush_an_open_batch() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = connected_node(&proxy).await;
    proxy.replies(Flow::Hold);
    let before = node.submit(acquire("a", &token()), &CancelFlag::default());
    let (waiting, batch) = batched_acquire(&node, "b");
    proxy.pass();
    before.get().await.expect("the lock is free");
    // The batch must stay unsent, so there is no event to wait for.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(server.command(&["EXISTS", &key("b")]).int(), Some(0));
    drop(batch);
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
}

#[tokio::test]
async fn open_batch_is_sent_on_the_new_connection_after_a_disconnect() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = connected_node(&proxy).await;
    let (first, _) = node.up().await;
    let (waiting, batch) = batched_acquire(&node, "a");
    proxy.cut();
    node.wait_for_state(|state| state.epoch().is_some_and(|epoch| epoch > first))
        .await;
    drop(batch);
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
    assert_eq!(server.command(&["EXISTS", &key("a")]).int(), Some(1));
}

/// The caller that collects the batch may be blocked, and a renewal must not wait for that caller.
#[tokio::test]
async fn unbatched_command_flushes_an_open_batch() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = connected_node(&proxy).await;
    let (waiting, _stuck) = batched_acquire(&node, "a");
    let behind = node.run(acquire("a", &token())).await;
    assert!(matches!(behind, Ok(Reply::Refused(_))), "{behind:?}");
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
}

fn key(name: &str) -> String {
    keys(name).lock().to_owned()
}
