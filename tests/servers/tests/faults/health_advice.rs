//! Follows the advice in each health warning about replication or persistence, and then fails over or restarts.

use std::time::Duration;

use quorlock::{Client, ClientBuilder, RestartGuard, blocking};
use quorlock_test_support::{Cluster, Server, ServerKind, ServerOptions, Servers, eventually};

use crate::rig::{LONG, patient, within};
use crate::sentinel::{Group, info};
use crate::sentinel_planned::{connect, start_failover, warning};

fn with_ttl(seconds: u64) -> ClientBuilder {
    patient().ttl(Duration::from_secs(seconds))
}

/// Starts a group with one sentinel, whose election never has to be repeated. Also returns the additional replicas,
/// which are never promoted.
fn start_group(replicas: usize) -> (Group, Servers) {
    let options = ServerOptions::new(ServerKind::Valkey).config("repl-diskless-sync-delay 0");
    let primary = options.start().expect("starts");
    let options = options.replica_of(&primary);
    let replica = options.start().expect("starts");
    let others = Servers::start(replicas - 1, options.config("replica-priority 0"));
    for server in others.iter().chain([&replica]) {
        eventually(LONG, "a replica", || info(server, "master_link_status:up"));
    }
    let sentinels = Servers::start(
        1,
        ServerOptions::new(ServerKind::Valkey).sentinel("main", &primary, 1),
    );
    eventually(LONG, "a sentinel that knows the replicas", || {
        info(&sentinels[0], &format!("slaves={replicas},"))
    });
    (
        Group {
            primary,
            replica,
            sentinels,
        },
        others,
    )
}

/// Holds a lock while `disrupt` runs. The lock must then be renewed on `primary`, and never get a second holder.
fn assert_lock_survives(client: &blocking::Client, primary: &Server, disrupt: impl FnOnce()) {
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    disrupt();
    eventually(LONG, "a primary", || info(primary, "role:master"));
    eventually(LONG, "a renewal", || {
        assert!(guard.is_held(), "the lock was lost");
        guard.extend().is_ok()
    });
    assert!(!matches!(client.mutex("a").try_acquire(()), Ok(Some(_))));
    guard.release().expect("held");
}

#[test]
#[ignore = "long: slow"]
fn weak_vote_advice_for_one_replica_keeps_locks_in_a_planned_failover() {
    let (group, _) = start_group(1);
    let advice = warning(&connect(patient(), &group.url("")), "weak_vote").expect("a warning");
    assert!(advice.contains("With one replica, do not"), "{advice}");
    assert!(advice.contains("restart_guard on"), "{advice}");
    let client = connect(patient().restart_guard(RestartGuard::On), &group.url(""));
    assert_lock_survives(&client, &group.replica, || start_failover(&group));
}

#[test]
#[ignore = "long: slow"]
fn weak_vote_advice_for_two_replicas_keeps_locks_in_a_planned_failover() {
    let (group, _second) = start_group(2);
    let advice = warning(&connect(patient(), &group.url("")), "weak_vote").expect("a warning");
    assert!(
        advice.contains("two or more replicas, add ?min_replicas=1"),
        "{advice}"
    );
    let client = connect(patient(), &group.url("?min_replicas=1"));
    assert_lock_survives(&client, &group.replica, || start_failover(&group));
    assert_eq!(warning(&client, "weak_vote"), None);
}

#[test]
#[ignore = "long: slow"]
fn no_persistence_advice_keeps_locks_in_a_restart() {
    // The configuration file already has the advised settings, which the running server gets from `CONFIG SET`.
    let server = ServerOptions::new(ServerKind::Valkey)
        .append_only()
        .start()
        .expect("starts");
    server.expect_ok(&["CONFIG", "SET", "appendonly", "no"]);
    let client = connect(patient().restart_guard(RestartGuard::On), &server.url());
    let advice = warning(&client, "no_persistence").expect("a warning");
    assert!(advice.contains("while the server is running"), "{advice}");
    assert_lock_survives(&client, &server, || {
        server.expect_ok(&["CONFIG", "SET", "appendonly", "yes"]);
        eventually(LONG, "the AOF is written", || {
            info(&server, "aof_rewrite_scheduled:0") && info(&server, "aof_rewrite_in_progress:0")
        });
        server.start_again();
    });
    assert_eq!(warning(&client, "no_persistence"), None);
}

#[test]
#[ignore = "long: slow"]
fn slow_failover_advice_keeps_locks_in_a_crash() {
    let (group, _) = start_group(1);
    let advice =
        warning(&connect(with_ttl(9), &group.url("")), "slow_failover").expect("a warning");
    assert!(advice.contains("down-after-milliseconds 2500"), "{advice}");
    assert!(advice.contains("at least 10 s"), "{advice}");
    let client = connect(with_ttl(10), &group.url(""));
    assert_eq!(warning(&client, "slow_failover"), None);
    assert_lock_survives(&client, &group.replica, || {
        eventually(LONG, "the lock is replicated", || {
            group.replica.command(&["EXISTS", "a"]).int() == Some(1)
        });
        group.primary.kill();
    });
}

#[test]
fn slow_failover_is_reported_for_a_cluster_that_is_needed_for_a_majority() {
    let cluster = Cluster::start_with(ServerKind::Valkey, 1, 0, "cluster-node-timeout 15000");
    let client = connect(patient(), &cluster.url(""));
    // The second check uses cached server information.
    for _ in 0..2 {
        let advice = warning(&client, "slow_failover").expect("a warning");
        assert!(advice.contains("cluster-node-timeout 15000"), "{advice}");
        assert!(advice.contains("at least 40 s"), "{advice}");
    }
    assert!(client.health().expect("a report").has_quorum());
    let sufficient = connect(with_ttl(40), &cluster.url(""));
    assert_eq!(warning(&sufficient, "slow_failover"), None);
    let mut nodes = vec![cluster.url("")];
    let others = Servers::start(2, ServerKind::Valkey);
    nodes.extend(others.urls());
    let of_three = Client::builder().connect(nodes).expect("valid").into();
    assert_eq!(warning(&of_three, "slow_failover"), None);
    cluster.servers[0].expect_ok(&["CONFIG", "SET", "cluster-node-timeout", "1500"]);
    assert_eq!(warning(&client, "slow_failover"), None);
}
