//! With default options, calls wait for slow nodes that the majority needs. An explicit node timeout is strict.
//!
//! The "queue node" of a lock is the node that stores its queue of waiters.
//! A node "votes" if its reply counts towards the majority that a lock needs.

use std::thread::{scope, sleep};
use std::time::Duration;

use quorlock::blocking::Client;
use quorlock::testing::quorum::NodeRanking;
use quorlock::testing::types::Keys;
use quorlock::{ErrorKind, FaultClass, Released};
use quorlock_test_support::{Flow, ServerKind, Servers, eventually, repeat_if_paused};

use crate::helpers::{LONG, assert_unavailable, proxies, urls, within};

fn connected(builder: quorlock::ClientBuilder, nodes: &[String]) -> Client {
    let client = Client::from(builder.connect(nodes).expect("valid"));
    eventually(LONG, "all nodes respond", || {
        let health = client.health().expect("open");
        health.nodes.iter().all(|node| node.fault.is_none())
    });
    client
}

/// Makes every kind of call concurrently, while `slow_down` has its effect and until `recover` returns.
fn every_call_succeeds(client: &Client, slow_down: impl FnOnce(), recover: impl FnOnce()) {
    let held = |name: &str| client.mutex(name).acquire(()).expect("free");
    let (extended, detached, released) = (held("extend"), held("detach"), held("release"));
    let ticket = held("adopt").detach().expect("held");
    let now = || within(0);
    let calls: [&(dyn Fn() + Sync); 12] = [
        &|| assert!(client.mutex("a").try_acquire(()).expect("try").is_some()),
        &|| drop(client.mutex("b").acquire(now()).expect("acquire")),
        &|| drop(client.multi(["c", "d"]).acquire(now()).expect("multi")),
        &|| drop(client.semaphore("e", 2).acquire(now()).expect("permit")),
        &|| drop(client.rwlock("f").write().acquire(now()).expect("write")),
        &|| assert!(client.once("g", LONG).begin(now()).expect("once").is_some()),
        &|| assert!(!client.once("h", LONG).is_done().expect("is_done")),
        &|| extended.extend().expect("extend"),
        &|| drop(detached.detach().expect("detach")),
        &|| drop(client.adopt_with(&ticket, now()).expect("adopt")),
        &|| assert_ne!(released.release().expect("release"), Released::StillHeld),
        // This call begins when the connection already counts as stalled.
        &|| {
            sleep(Duration::from_millis(300));
            assert!(client.mutex("i").try_acquire(()).expect("late").is_some());
        },
    ];
    slow_down();
    scope(|scope| {
        for call in calls {
            scope.spawn(call);
        }
        recover();
    });
}

/// The longest stall makes the client replace its connection.
#[test]
fn calls_succeed_if_a_majority_is_paused_for_up_to_1500_ms() {
    for (nodes, stall_ms) in [(1, 150), (3, 500), (1, 1500)] {
        let servers = Servers::start(nodes, ServerKind::Valkey);
        let client = connected(Client::builder(), &servers.urls());
        let majority = &servers[..nodes / 2 + 1];
        let resume = || {
            sleep(Duration::from_millis(stall_ms));
            majority.iter().for_each(|server| server.resume());
        };
        let pause = || majority.iter().for_each(|server| server.pause());
        every_call_succeeds(&client, pause, resume);
    }
}

/// New servers vote only after the restart guard has admitted them. Here that takes longer than the connect timeout.
#[test]
#[ignore = "long: tight time limit"]
fn first_acquire_succeeds_if_new_servers_start_voting_after_the_connect_timeout() {
    repeat_if_paused("the first call", || {
        let servers = Servers::start(3, ServerKind::Valkey);
        servers[2].pause();
        let client = Client::connect(servers.urls()).expect("valid");
        scope(|scope| {
            let call = scope.spawn(|| client.mutex("a").try_acquire(()));
            sleep(Duration::from_millis(500));
            servers[..2].iter().for_each(|server| server.pause());
            servers[2].resume();
            sleep(Duration::from_millis(700));
            servers[..2].iter().for_each(|server| server.resume());
            match call.join().expect("no panic") {
                Ok(Some(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    });
}

#[test]
fn calls_succeed_with_default_options_at_a_round_trip_time_of_70_ms() {
    for nodes in [1, 3] {
        let servers = Servers::start(nodes, ServerKind::Valkey);
        let proxies = proxies(&servers);
        for proxy in &proxies {
            proxy.both(Flow::delay(Duration::from_millis(35)));
        }
        // The first call of a client, then a waiter, then everything else.
        let [client, other] = [(); 2].map(|()| Client::connect(urls(&proxies)).expect("valid"));
        let held = client.mutex("queue").try_acquire(()).expect("first call");
        scope(|scope| {
            let waiter = scope.spawn(|| other.mutex("queue").acquire(()));
            eventually(LONG, "the waiter is queued", || {
                let nodes = client.inspect("queue").expect("open").nodes;
                nodes.iter().any(|node| node.waiters == Some(1))
            });
            let released = held.expect("free").release().expect("held");
            assert_eq!(released, Released::Released);
            drop(
                waiter
                    .join()
                    .expect("no panic")
                    .expect("acquired after waiting"),
            );
        });
        every_call_succeeds(&client, || {}, || {});
    }
}

/// After contention a client asks the queue node first, and a call without a wait has time for only that attempt.
#[test]
fn acquire_without_waiting_succeeds_if_the_queue_node_hangs() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let [holder, client] = [(); 2].map(|()| connected(Client::builder(), &servers.urls()));
    let ranking = NodeRanking::new(servers.urls().iter().map(String::as_str));
    for is_semaphore in [false, true] {
        let (keys, wait) = (Keys::semaphore("", "a", 1, 1), within(30_000));
        let keys = if is_semaphore {
            keys
        } else {
            Keys::new("", "a")
        };
        let keys = keys.expect("valid");
        let queue_node = &servers[ranking.first(keys.hash(), |_| true).expect("three nodes")];
        let acquire = |client: &Client, options| match is_semaphore {
            true => client.semaphore("a", 1).acquire(options),
            false => client.mutex("a").acquire(options),
        };
        let held = acquire(&holder, wait.clone()).expect("free");
        scope(|scope| {
            let waiter = scope.spawn(|| acquire(&client, wait.clone()));
            eventually(LONG, "the waiter is queued", || {
                queue_node.command(&["ZCARD", &keys.queue()]).int() == Some(1)
            });
            held.release().expect("held");
            let guard = waiter
                .join()
                .expect("no panic")
                .expect("acquired after waiting");
            guard.release().expect("held");
        });
        queue_node.pause();
        let guard = match is_semaphore {
            true => client.semaphore("a", 1).try_acquire(()),
            false => acquire(&client, within(0)).map(Some),
        };
        queue_node.resume();
        let guard = guard.expect("two nodes are healthy").expect("free");
        guard.release().expect("held");
    }
}

#[test]
#[ignore = "long: tight time limit"]
fn try_acquire_fails_after_one_attempt_if_an_explicit_node_timeout_expires() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let builder = Client::builder().node_timeout(Duration::from_millis(100));
    let client = connected(builder, &servers.urls());
    servers[0].pause();
    let error = client.mutex("a").try_acquire(()).expect_err("no response");
    assert_unavailable(&error, 1, 1, &[FaultClass::Timeout]);
    assert_eq!(error.attempts(), 1);
}

#[test]
fn try_acquire_fails_with_quorum_unavailable_if_a_majority_never_replies() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let builder = Client::builder().ttl(Duration::from_secs(1));
    let client = connected(builder, &servers.urls());
    servers[0].pause();
    for _ in 0..2 {
        let error = client.mutex("a").try_acquire(()).expect_err("no response");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    }
}

#[test]
fn a_server_that_refuses_connections_is_not_waited_for() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let client = connected(Client::builder(), &servers.urls());
    servers[0].kill();
    eventually(LONG, "the client notices", || {
        let health = client.health().expect("open");
        let fault = health.nodes[0].fault.as_ref();
        fault.is_some_and(|fault| fault.class == FaultClass::Unreachable)
    });
    let error = client.mutex("a").try_acquire(()).expect_err("no server");
    assert_eq!(error.attempts(), 1, "{error}");
}
