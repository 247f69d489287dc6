//! Commands that callers collect, to send them in one write.

use std::time::Duration;

use quorlock::testing::node::{Batch, CancelFlag};
use quorlock::testing::protocol::Reply;
use quorlock_test_support::{Flow, Proxy, Server, ServerKind};

use crate::helpers::{Driven, Pending, acquire, keys, token};

/// A node whose connection has worked, so that the next one is dialled at once.
async fn in_use(proxy: &Proxy) -> Driven {
    let node = Driven::to(&proxy.url());
    node.ask(acquire("first", &token())).await.expect("free");
    node
}

/// An acquire of `name` that waits for its batch.
fn collected(node: &Driven, name: &str) -> (Pending, Batch) {
    Batch::collect(50, || {
        node.submit(acquire(name, &token()), &CancelFlag::default())
    })
}

#[tokio::test]
async fn an_answer_does_not_cut_a_batch() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = in_use(&proxy).await;
    proxy.replies(Flow::Hold);
    let before = node.submit(acquire("a", &token()), &CancelFlag::default());
    let (waiting, batch) = collected(&node, "b");
    proxy.pass();
    before.get().await.expect("free");
    // Nothing is to happen, so there is nothing to wait for.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(server.command(&["EXISTS", &key("b")]).int(), Some(0));
    drop(batch);
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
}

#[tokio::test]
async fn a_batch_whose_connection_ends_leaves_on_the_next() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = in_use(&proxy).await;
    let (first, _) = node.up().await;
    let (waiting, batch) = collected(&node, "a");
    proxy.cut();
    node.link(|link| link.epoch().is_some_and(|epoch| epoch > first))
        .await;
    drop(batch);
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
    assert_eq!(server.command(&["EXISTS", &key("a")]).int(), Some(1));
}

/// Its caller may be stuck, and a renewal must not wait for it.
#[tokio::test]
async fn any_other_command_takes_a_batch_along() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let node = in_use(&proxy).await;
    let (waiting, _stuck) = collected(&node, "a");
    let behind = node.ask(acquire("a", &token())).await;
    assert!(matches!(behind, Ok(Reply::Refused(_))), "{behind:?}");
    assert!(matches!(waiting.get().await, Ok(Reply::Granted(_))));
}

fn key(name: &str) -> String {
    keys(name).lock().to_owned()
}
