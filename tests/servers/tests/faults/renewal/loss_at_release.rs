//! Tests releasing a lock after a server was flushed, restarted or stopped, before the first renewal.
//!
//! `using` runs a closure under the lock, and fails if the lock's key has disappeared.

use std::time::Duration;

use quorlock::{Client, ClientBuilder, ErrorKind, Guard, Released, RestartGuard};
use quorlock_test_support::{Server, ServerKind};

use crate::helpers::LONG;

/// After an outage of this length, the client pauses for at least 0.5 s between connection attempts.
const OUTAGE: Duration = Duration::from_millis(1300);

/// Returns the builder of a client that renews no lock during a test.
fn builder() -> ClientBuilder {
    Client::builder().ttl(10 * LONG).node_timeout(LONG)
}

fn connect(server: &Server) -> Client {
    builder().connect([server.url()]).expect("valid nodes")
}

fn lost(client: &Client) -> u64 {
    client.stats().expect("not forked").lost
}

#[tokio::test]
async fn using_fails_with_lease_lost_if_the_database_is_flushed_during_the_work() {
    let server = Server::start(ServerKind::Valkey);
    let client = connect(&server);
    let mutex = client.mutex("a");
    assert_eq!(mutex.using((), async |_: &Guard| 7).await.expect("held"), 7);
    let flush = async |_: &Guard| server.expect_ok(&["FLUSHDB"]);
    let error = mutex.using((), flush).await.expect_err("lost");
    assert_eq!((error.kind(), lost(&client)), (ErrorKind::LeaseLost, 1));
}

#[tokio::test]
async fn work_that_ends_right_after_a_restart_loses_its_lock_only_without_the_restart_guard() {
    let lease_lost = (Err(ErrorKind::LeaseLost), 1);
    for (guard, expected) in [
        (RestartGuard::On, (Ok(()), 0)),
        (RestartGuard::Off, lease_lost),
    ] {
        let server = Server::start(ServerKind::Valkey);
        let client = builder().restart_guard(guard).connect([server.url()]);
        let client = client.expect("valid nodes");
        let restart = async |_: &Guard| {
            server.kill();
            tokio::time::sleep(OUTAGE).await;
            server.restart();
        };
        let result = client.mutex("a").using((), restart).await;
        assert_eq!(
            (result.map_err(|error| error.kind()), lost(&client)),
            expected
        );
    }
}

#[tokio::test]
async fn release_does_not_wait_for_a_server_that_stays_down() {
    let server = Server::start(ServerKind::Valkey);
    let client = connect(&server);
    let guard = client.mutex("a").acquire(()).await.expect("free");
    server.kill();
    tokio::time::sleep(OUTAGE).await;
    let released = tokio::time::timeout(LONG / 2, guard.release()).await;
    assert!(
        matches!(released, Ok(Ok(Released::Unknown(_)))),
        "{released:?}"
    );
    assert_eq!((guard.loss(), lost(&client)), (None, 0));
}
