//! The floor of a hand-over: callers of the bare client library that pass a lock on by a list.
//!
//! Who releases waits for a majority, then tells whoever has waited longest, which acquires at a majority: three
//! round trips, one after the other. Nobody is told where a holder dies.

use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client};

use crate::contention::{Leg, Turn};
use crate::floor::Floor;
use crate::usage::monotonic_ns;

/// How long a caller waits at the list before it looks at the time, in seconds.
const LOOK_EVERY: f64 = 0.1;

/// Runs a leg with the bare client library.
pub(crate) async fn contend(leg: &Leg) -> Vec<Turn> {
    let floor = Floor::connect(&leg.urls).await;
    let mut lists = Vec::new();
    for _ in 0..leg.waiters {
        lists.push(connect(&leg.urls[0]).await);
    }
    leg.begin().await;
    let waiters = lists.into_iter().enumerate();
    let turns = waiters.map(|(waiter, list)| take_turns(leg, &floor, waiter, list));
    join_all(turns).await.concat()
}

/// A connection of its own: waiting at a list blocks it.
async fn connect(url: &str) -> MultiplexedConnection {
    let patient = AsyncConnectionConfig::new().set_response_timeout(None);
    let client = Client::open(url).expect("a URL of the test support");
    let connected = client.get_multiplexed_async_connection_with_config(&patient);
    connected.await.expect("the server runs")
}

async fn take_turns(
    leg: &Leg,
    floor: &Floor,
    waiter: usize,
    mut list: MultiplexedConnection,
) -> Vec<Turn> {
    let baton = format!("{}:baton", leg.name);
    let (mut lane, mut turns) = (floor.lane(), Vec::new());
    let mut begin = redis::cmd("SET");
    begin.arg(format!("{baton}:made")).arg(1).arg("NX");
    let is_first: bool = begin.query_async(&mut list).await.expect("a free name");
    let (mut wait, mut pass) = (redis::cmd("BLPOP"), redis::cmd("LPUSH"));
    wait.arg(&baton).arg(LOOK_EVERY);
    pass.arg(&baton).arg(1);
    if is_first {
        let _: i64 = pass.query_async(&mut list).await.expect("a list");
    }
    while monotonic_ns() < leg.end_ns {
        let called_ns = monotonic_ns();
        let called: Option<(String, i64)> = wait.query_async(&mut list).await.expect("a list");
        if called.is_none() {
            continue;
        }
        let taken = lane.acquire(&leg.name).await;
        let acquired_ns = monotonic_ns();
        let released_ns = monotonic_ns();
        lane.release(taken).await;
        let _: i64 = pass.query_async(&mut list).await.expect("a list");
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
