//! The baseline ("floor") of the handover benchmark: callers of the `redis` crate pass a lock on through a Redis list.
//!
//! The holder releases the lock on a majority and then notifies the longest waiter, which acquires the lock on a
//! majority. That takes three sequential round trips. No waiter is notified if a holder crashes.

use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client};

use crate::contention::{Turn, Workload};
use crate::floor::Floor;
use crate::usage::monotonic_ns;

/// The `BLPOP` timeout in seconds, after which a caller checks whether the run is over.
const BLPOP_TIMEOUT_SECONDS: f64 = 0.1;

/// Runs a workload with the `redis` crate only.
pub(crate) async fn contend(workload: &Workload) -> Vec<Turn> {
    let floor = Floor::connect(&workload.urls).await;
    let mut lists = Vec::new();
    for _ in 0..workload.waiters {
        lists.push(connect(&workload.urls[0]).await);
    }
    workload.begin().await;
    let waiters = lists.into_iter().enumerate();
    let turns = waiters.map(|(waiter, list)| take_turns(workload, &floor, waiter, list));
    join_all(turns).await.concat()
}

/// Opens a dedicated connection, because `BLPOP` blocks it.
async fn connect(url: &str) -> MultiplexedConnection {
    let patient = AsyncConnectionConfig::new().set_response_timeout(None);
    let client = Client::open(url).expect("the test server has a valid URL");
    let connected = client.get_multiplexed_async_connection_with_config(&patient);
    connected.await.expect("the server runs")
}

async fn take_turns(
    workload: &Workload,
    floor: &Floor,
    waiter: usize,
    mut list: MultiplexedConnection,
) -> Vec<Turn> {
    let list_key = format!("{}:baton", workload.name);
    let (mut lane, mut turns) = (floor.lane(), Vec::new());
    let mut begin = redis::cmd("SET");
    begin.arg(format!("{list_key}:made")).arg(1).arg("NX");
    let is_first: bool = begin.query_async(&mut list).await.expect("SET succeeds");
    let (mut wait, mut pass) = (redis::cmd("BLPOP"), redis::cmd("LPUSH"));
    wait.arg(&list_key).arg(BLPOP_TIMEOUT_SECONDS);
    pass.arg(&list_key).arg(1);
    if is_first {
        let _: i64 = pass
            .query_async(&mut list)
            .await
            .expect("the list command succeeds");
    }
    while monotonic_ns() < workload.end_ns {
        let called_ns = monotonic_ns();
        let called: Option<(String, i64)> = wait
            .query_async(&mut list)
            .await
            .expect("the list command succeeds");
        if called.is_none() {
            continue;
        }
        let lock = lane.acquire(&workload.name).await;
        let acquired_ns = monotonic_ns();
        let released_ns = monotonic_ns();
        lane.release(lock).await;
        let _: i64 = pass
            .query_async(&mut list)
            .await
            .expect("the list command succeeds");
        turns.push(Turn {
            waiter: (0, waiter),
            called_ns,
            acquired_ns,
            released_ns,
        });
    }
    lane.finish().await;
    turns
}
