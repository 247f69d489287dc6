//! Renewal and validity against real servers: what must not be sent after a release, what must not
//! stop renewal, and that the holder's clock always stops first.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorlock::testing::types::{FENCE_COUNTERS, Keys};
use quorlock::{AcquireOptions, Client, ErrorKind, Guard, Loss};
use quorlock_test_support::{
    Flow, Monitor, Proxy, Server, ServerKind, Servers, eventually, eventually_async,
};

use crate::helpers::{LONG, client, nothing_held, patient, proxies, urls, value};

/// Once an owner's key was deleted, nothing of that owner comes any more.
#[tokio::test]
#[ignore = "long: tight time limit"]
async fn no_renewal_of_a_lease_is_sent_after_its_release() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let monitors: Vec<Monitor> = servers.iter().map(Server::monitor).collect();
    let client = client(&servers.urls());
    let tasks: Vec<_> = (0..12)
        .map(|task| {
            let client = client.clone();
            tokio::spawn(async move {
                // Due every 30 ms, and released at every point of that.
                let short = AcquireOptions::new().ttl(Duration::from_millis(90));
                for turn in 0..12 {
                    let mutex = client.mutex(format!("r-{task}"));
                    let Ok(guard) = mutex.acquire(short.clone()).await else {
                        continue;
                    };
                    tokio::time::sleep(Duration::from_millis(24 + (task + turn) % 12)).await;
                    guard.release().await.expect("ours");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic");
    }
    nothing_held(&servers);
    let mut renewals = 0;
    for monitor in &monitors {
        let mut free = HashSet::new();
        for command in monitor.commands() {
            let Some(key) = command.args.get(1).filter(|key| key.starts_with("r-")) else {
                continue;
            };
            match command.name().as_str() {
                "SET" => drop(free.remove(key)),
                "DEL" | "DELIFEQ" | "DELEX" => drop(free.insert(key.clone())),
                "PEXPIRE" => {
                    assert!(!free.contains(key), "after its release: {command:?}");
                    renewals += 1;
                }
                _ => {}
            }
        }
        assert!(!free.is_empty());
    }
    assert!(renewals > 0, "the race was run");
}

/// Renewals carry it where it may be missing: to begin with, and where a server was restarted.
#[tokio::test]
async fn a_server_that_lost_the_fencing_token_is_told_it_again() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = client(&servers.urls());
    let short = AcquireOptions::new().ttl(Duration::from_millis(900));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    let token = guard.fencing_token().expect("counted").to_string();
    let keys = Keys::new("", "a").expect("valid");
    let (counters, counter) = (keys.fence(), keys.counter(FENCE_COUNTERS).to_string());
    let at = |server: &Server| server.command(&["ZSCORE", &counters, &counter]).text();
    let monitors: Vec<Monitor> = servers.iter().map(Server::monitor).collect();
    let said = |monitor: &Monitor, name| {
        let said = monitor.tcp_commands();
        said.iter().filter(|said| said.name() == name).count()
    };
    eventually(LONG, "renewals without it", || {
        let has_it = |monitor| said(monitor, "PEXPIRE") > said(monitor, "ZADD");
        monitors.iter().all(has_it)
    });
    servers[0].restart_empty();
    assert_eq!(at(&servers[0]), None);
    eventually(LONG, "it is told", || {
        at(&servers[0]).as_ref() == Some(&token)
    });
    assert!(guard.is_held());
}

/// It is on a minority, and would else have no vote for as long as anybody has the lock.
#[tokio::test]
async fn a_dead_owners_key_ends_though_others_renew_the_lock() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let set = servers[2].command(&["SET", "a", "dead", "PX", "1500"]);
    assert!(set.is_ok(), "{set:?}");
    let client = client(&servers.urls());
    let short = AcquireOptions::new().ttl(Duration::from_millis(900));
    let guard = client
        .mutex("a")
        .acquire(short)
        .await
        .expect("two of three");
    let owner = |server: &Server| server.command(&["GET", "a"]).text();
    eventually(LONG, "all three have it", || {
        owner(&servers[2]) == owner(&servers[0])
    });
    assert!(guard.is_held());
}

/// As where the server's clock was set back: else others would wait for that long, should the holder die.
#[tokio::test]
async fn a_key_that_lives_too_long_is_shortened_again() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = client(&servers.urls());
    let short = AcquireOptions::new().ttl(Duration::from_millis(900));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    let hour = "3600000";
    assert_eq!(servers[0].command(&["PEXPIRE", "a", hour]).int(), Some(1));
    let left = || servers[0].command(&["PTTL", "a"]).int().unwrap_or(-1);
    eventually(LONG, "it is shortened", || (0..=900).contains(&left()));
    assert!(guard.is_held());
}

/// Also where a renewal is under way at that moment, whose answer says it again.
#[tokio::test]
async fn a_loss_is_told_once() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let client = patient().connect(urls(&proxies)).expect("valid");
    let short = AcquireOptions::new().ttl(Duration::from_millis(600));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    proxies.iter().for_each(|proxy| proxy.replies(Flow::Hold));
    assert_eq!(guard.lost().await, Loss::Expired);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(client.stats().expect("open").lost, 1);
}

/// An extension by hand that fails must not keep the background renewal from trying again.
#[tokio::test]
async fn a_failed_extension_does_not_cost_the_lease() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let client = patient().connect(urls(&proxies)).expect("valid");
    let ttl = Duration::from_secs(3);
    let lease = AcquireOptions::new().ttl(ttl);
    let guard = client.mutex("a").acquire(lease).await.expect("free");
    let began = Instant::now();
    // Under way when the first renewal is due, and over long after.
    tokio::time::sleep(ttl.mul_f64(0.3)).await;
    proxies[..2]
        .iter()
        .for_each(|proxy| proxy.replies(Flow::Hold));
    let error = guard.extend().await.expect_err("a majority is silent");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    proxies.iter().for_each(Proxy::pass);
    tokio::time::sleep((ttl + Duration::from_millis(500)).saturating_sub(began.elapsed())).await;
    assert!(guard.is_held(), "{:?}", guard.loss());
    guard.release().await.expect("held");
}

/// Servers that answer later than a caller would wait still renew: an answer counts while the lease
/// is valid, and in the background nobody waits for it.
#[tokio::test]
#[ignore = "long: slow"]
async fn slow_servers_cost_no_lease() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let client = Client::connect(urls(&proxies)).expect("valid");
    let ttl = Duration::from_secs(3);
    let lease = AcquireOptions::new().ttl(ttl);
    let guard = client.mutex("a").acquire(lease).await.expect("free");
    let late = Duration::from_millis(120);
    for proxy in &proxies {
        proxy.replies(Flow::Delay {
            min: late,
            max: late,
        });
    }
    // More than twice the node timeout of 50 ms, and well below the time between two renewals.
    tokio::time::sleep(ttl * 2).await;
    assert!(guard.is_held(), "{:?}", guard.loss());
    proxies.iter().for_each(Proxy::pass);
    guard.release().await.expect("held");
}

/// Whenever a holder looks, every server of its majority keeps the key for longer.
#[tokio::test]
#[ignore = "long: slow"]
async fn the_holders_clock_stops_before_any_server_of_its_majority() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let client = patient().connect(urls(&proxies)).expect("valid");
    for proxy in &proxies {
        // Long enough to show an hour-glass that was turned when the answers came.
        proxy.replies(Flow::delay_between(
            Duration::from_millis(10),
            Duration::from_millis(40),
        ));
    }
    for ttl_ms in [200, 1_000, 5_000, 60_000] {
        let options = AcquireOptions::new()
            .ttl(Duration::from_millis(ttl_ms))
            .renew(false);
        for _ in 0..10 {
            let guard = client
                .mutex("a")
                .acquire(options.clone())
                .await
                .expect("free");
            outlived(&servers, &guard);
            if ttl_ms >= 1_000 {
                guard.extend().await.expect("held");
                outlived(&servers, &guard);
            }
            guard.release().await.expect("held");
        }
    }
}

#[track_caller]
fn outlived(servers: &[Server], guard: &Guard) {
    let looked = Instant::now();
    let remaining = guard.remaining();
    let longer = servers.iter().filter(|server| {
        let left = server
            .command(&["PTTL", guard.resource()])
            .int()
            .unwrap_or(-1);
        let left = Duration::from_millis(u64::try_from(left).unwrap_or(0));
        // The server was asked later than the guard.
        left + looked.elapsed() > remaining
    });
    let longer = longer.count();
    assert!(
        longer >= 2,
        "{longer} of 3 keep it for longer than {remaining:?}"
    );
}

/// Every node receives the acquire while all replies are still held back.
#[tokio::test]
async fn all_nodes_are_asked_at_once() {
    let servers = Servers::start(5, ServerKind::Valkey);
    let proxies = proxies(&servers);
    // No timeout lets the client continue with the next node during this test.
    let builder = patient().ttl(20 * LONG).node_timeout(4 * LONG);
    let client = builder.connect(urls(&proxies)).expect("valid");
    let is_on_all = |key: &str| servers.iter().all(|server| value(server, key).is_some());
    // A new client may acquire without a node that is still connecting.
    client.health().await.expect("open");
    let first = client.mutex("first").acquire(()).await.expect("free");
    eventually_async(LONG, "all nodes vote", || is_on_all("first")).await;
    first.release().await.expect("held");

    proxies.iter().for_each(|proxy| proxy.replies(Flow::Hold));
    let mutex = client.mutex("a");
    let acquiring = tokio::spawn(async move { mutex.acquire(()).await });
    eventually_async(LONG, "all nodes have the key", || is_on_all("a")).await;
    assert!(!acquiring.is_finished());
    proxies.iter().for_each(Proxy::pass);
    let guard = acquiring.await.expect("no panic").expect("free");
    guard.release().await.expect("held");
}
