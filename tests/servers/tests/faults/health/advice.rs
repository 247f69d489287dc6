//! Follows the advice in each health warning about data loss or availability, and then fails over or restarts.
//!
//! A node "votes" if its reply counts towards the majority that a lock needs.

use std::time::Duration;

use quorlock::{Client, ClientBuilder, blocking};
use quorlock_test_support::{Cluster, Server, ServerKind, ServerOptions, Servers, eventually};

use crate::helpers::{LONG, impatient, patient, patient_with_ttl, within};
use crate::sentinel::failures::{Group, info};
use crate::sentinel::planned_failover::{connect, start_failover, warning};

fn with_ttl(seconds: u64) -> ClientBuilder {
    patient_with_ttl(Duration::from_secs(seconds))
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
    // On Redis 7.0, a replica can report that its link is up before it receives writes. The additional replicas would
    // then confirm a lock that the promoted replica lacks. `PUBLISH` is replicated, but stores no key.
    let mut connection = primary.connect().expect("connects");
    eventually(LONG, "every replica confirms a write", || {
        connection
            .command(&["PUBLISH", "test", "write"])
            .expect("replies");
        let confirmed = connection.command(&["WAIT", &replicas.to_string(), "100"]);
        confirmed.expect("replies").int() == i64::try_from(replicas).ok()
    });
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
    let client = connect(patient(), &group.url(""));
    assert_lock_survives(&client, &group.replica, || start_failover(&group));
}

#[test]
#[ignore = "long: slow"]
fn weak_vote_advice_for_two_replicas_keeps_locks_in_a_planned_failover() {
    let (group, _second) = start_group(2);
    let advice = warning(&connect(impatient(), &group.url("")), "weak_vote").expect("a warning");
    assert!(
        advice.contains("two or more replicas, add ?min_replicas=1"),
        "{advice}"
    );
    let client = connect(impatient(), &group.url("?min_replicas=1"));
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
    let client = connect(patient(), &server.url());
    let advice = warning(&client, "no_persistence").expect("a warning");
    assert!(advice.contains("while the server is running"), "{advice}");
    assert_lock_survives(&client, &server, || {
        server.expect_ok(&["CONFIG", "SET", "appendonly", "yes"]);
        eventually(LONG, "the AOF is written", || {
            info(&server, "aof_rewrite_scheduled:0") && info(&server, "aof_rewrite_in_progress:0")
        });
        server.restart();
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

#[test]
#[ignore = "long: slow"]
fn slow_failover_advice_keeps_locks_in_a_cluster_crash() {
    let settings = "cluster-node-timeout 1500\nrepl-diskless-sync-delay 0";
    let cluster = Cluster::start_with(ServerKind::Valkey, 3, 3, settings);
    let client = connect(with_ttl(10), &cluster.url(""));
    assert_eq!(warning(&client, "slow_failover"), None);
    // The key `a` is in the last shard.
    let (primary, replica) = (&cluster.servers[2], &cluster.servers[5]);
    eventually(LONG, "every primary knows the replicas", || {
        cluster.servers[..3].iter().all(|server| {
            let nodes = server.command(&["CLUSTER", "NODES"]).text();
            nodes.is_some_and(|nodes| nodes.matches("slave").count() == 3)
        })
    });
    assert_lock_survives(&client, replica, || {
        eventually(LONG, "the lock is replicated", || {
            let keys = replica.command(&["CLUSTER", "COUNTKEYSINSLOT", "15495"]);
            keys.int().is_some_and(|keys| keys > 0)
        });
        primary.kill();
    });
}

/// Writes entries with a TTL, as a cache does, until the server has evicted or rejected some of them.
fn fill_memory(server: &Server) {
    let value = "x".repeat(100_000);
    for number in 0..200 {
        server.command(&["SET", &format!("cache:{number}"), &value, "EX", "3600"]);
    }
}

#[test]
#[ignore = "long: slow"]
fn evicts_advice_keeps_locks_in_a_full_server_and_its_restart() {
    let start = |policy: &str| {
        let options = ServerOptions::new(ServerKind::Valkey).append_only();
        let options = options.config(format!("maxmemory 8mb\nmaxmemory-policy {policy}"));
        let server = options.start().expect("starts");
        (connect(with_ttl(60), &server.url()), server)
    };
    let (client, server) = start("volatile-ttl");
    let advice = warning(&client, "evicts").expect("a warning");
    assert!(advice.contains("noeviction"), "{advice}");
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    fill_memory(&server);
    assert!(guard.extend().is_err(), "the control must lose its lock");

    let (client, server) = start("noeviction");
    assert_eq!(warning(&client, "evicts"), None);
    assert_lock_survives(&client, &server, || {
        fill_memory(&server);
        assert!(warning(&client, "low_memory").is_some());
        server.restart();
        // This is the advice of `low_memory`.
        server.expect_ok(&["CONFIG", "SET", "maxmemory", "64mb"]);
    });
    assert_eq!(warning(&client, "low_memory"), None);
}

#[test]
#[ignore = "long: slow"]
fn sentinel_down_advice_for_a_removed_sentinel_keeps_locks_in_a_failover() {
    let group = Group::start(ServerKind::Valkey);
    group.sentinels[0].kill();
    let remaining = &group.sentinels[1..];
    let url = format!(
        "redis+sentinel://{},{}/main",
        remaining[0].addr(),
        remaining[1].addr()
    );
    let client = connect(with_ttl(20), &url);
    eventually(LONG, "the advice", || {
        warning(&client, "sentinel_down").is_some_and(|advice| advice.contains("SENTINEL RESET"))
    });
    assert_lock_survives(&client, &group.replica, || {
        for sentinel in remaining {
            let reset = sentinel.command(&["SENTINEL", "RESET", "main"]);
            assert_eq!(reset.int(), Some(1));
            // The advised 30 s are an upper limit for this wait.
            eventually(LONG, "the sentinel knows the group again", || {
                info(sentinel, "slaves=1,sentinels=2")
            });
        }
        eventually(LONG, "the warning ends", || {
            warning(&client, "sentinel_down").is_none()
        });
        start_failover(&group);
    });
}

/// Follows "Grow to three servers" in `docs/operations/changing-servers.md`, with one deployment for each server.
#[test]
#[ignore = "long: slow"]
fn no_spare_advice_adds_servers_without_downtime_and_keeps_locks_in_a_restart() {
    let options = ServerOptions::new(ServerKind::Valkey).config("repl-diskless-sync-delay 0");
    let servers = Servers::start(3, options);
    let deploy = |count: usize| -> blocking::Client {
        let builder = with_ttl(4);
        let client = builder.connect(&servers.urls()[..count]);
        client.expect("valid").into()
    };
    let retention = Duration::from_secs(600);
    let mut old = deploy(1);
    assert!(warning(&old, "no_spare").is_some());
    let job = old.once("job", retention).begin(within(10_000));
    job.expect("free").expect("new").complete().expect("held");

    for count in [2, 3] {
        let added = &servers[count - 1];
        added.expect_ok(&["REPLICAOF", "127.0.0.1", &servers[0].port().to_string()]);
        eventually(LONG, "a copy", || info(added, "master_link_status:up"));
        added.expect_ok(&["REPLICAOF", "NO", "ONE"]);
        let held = old.mutex("held").acquire(within(10_000)).expect("free");
        let checker = deploy(count);
        eventually(LONG, "the added server votes", || {
            let health = checker.health().expect("a report");
            health.has_quorum() && warning(&checker, "guarded").is_none()
        });
        let new = deploy(count);
        for client in [&old, &new] {
            let free = client.mutex("free").try_acquire(()).expect("no pause");
            free.expect("free").release().expect("held");
        }
        assert!(new.mutex("held").try_acquire(()).expect("votes").is_none());
        held.release().expect("held");
        old = new;
    }

    assert_eq!(warning(&old, "no_spare"), None);
    assert_lock_survives(&old, &servers[0], || servers[0].restart_empty());
    assert!(old.once("job", retention).is_done().expect("a majority"));
}

#[test]
#[ignore = "long: slow"]
fn even_nodes_advice_keeps_locks_in_a_restart() {
    let servers = Servers::start(4, ServerKind::Valkey);
    let client: blocking::Client = patient().connect(servers.urls()).expect("valid").into();
    let advice = warning(&client, "even_nodes").expect("a warning");
    assert!(advice.contains("odd number"), "{advice}");
    assert_lock_survives(&client, &servers[0], || {
        let changed = client.change_nodes(&servers.urls()[..3], LONG);
        changed.expect("changes");
        eventually(LONG, "the lock is on all servers", || {
            let has_lock = |server: &Server| server.command(&["EXISTS", "a"]).int() == Some(1);
            servers[..3].iter().all(has_lock)
        });
        servers[0].restart_empty();
    });
    assert_eq!(warning(&client, "even_nodes"), None);
}
