//! Commands and library calls that only read must not let empty servers vote.

use std::thread::sleep;
use std::time::Duration;

use quorlock::blocking::Client;
use quorlock::{AcquireOptions, ClientBuilder, ErrorKind, RestartGuard};
use quorlock_test_support::{Cluster, ServerKind, Servers, eventually};

use crate::rig::{LONG, run};

/// A TTL that outlasts every test. A server that waits this long never votes.
const HOUR: Duration = Duration::from_secs(3600);

fn connect(servers: &Servers, builder: ClientBuilder) -> Client {
    let builder = builder.connect_timeout(LONG);
    builder.connect(servers.urls()).expect("valid").into()
}

fn with_long_ttl() -> ClientBuilder {
    quorlock::Client::builder().ttl(HOUR)
}

/// Returns a builder for a client that waits briefly before it uses empty servers.
fn with_short_wait() -> ClientBuilder {
    let ttl = Duration::from_secs(2);
    let builder = quorlock::Client::builder().ttl(ttl).node_timeout(ttl);
    builder.assume_fresh(false)
}

fn wait_for_all_votes(client: &Client) {
    eventually(LONG, "all nodes can vote", || {
        let health = client.health().expect("a report");
        health.nodes.iter().all(|node| node.votes())
    });
}

fn assert_can_lock(client: &Client) {
    let options = AcquireOptions::new().ttl(HOUR).wait(LONG);
    let guard = client.mutex("new").acquire(options).expect("free");
    guard.release().expect("held");
}

/// Flushes the servers under a held lock and calls `read`. Another running client must not get that lock.
fn assert_one_holder(reader: &str, read: impl FnOnce(&Servers)) {
    let servers = &Servers::start(3, ServerKind::Valkey);
    let [first, second] = [(); 2].map(|()| connect(servers, with_long_ttl()));
    for client in [&first, &second] {
        wait_for_all_votes(client);
        assert_can_lock(client);
    }
    let options = AcquireOptions::new().wait(LONG);
    let guard = first.mutex("a").acquire(options).expect("free");
    eventually(LONG, "all servers have the lock", || {
        let mut all = servers.iter();
        all.all(|server| server.command(&["EXISTS", "a"]).int() == Some(1))
    });
    for server in servers {
        server.expect_ok(&["FLUSHALL"]);
    }
    // A client relies on its last check for data loss for 100 ms.
    sleep(Duration::from_millis(110));
    read(servers);
    let outcome = second.mutex("a").try_acquire(());
    let outcome = outcome.map(|guard| guard.is_some());
    assert_eq!(
        outcome.map_err(|error| error.kind()),
        Err(ErrorKind::QuorumUnavailable),
        "after {reader}"
    );
    assert!(guard.is_held());
}

#[test]
fn reading_after_a_flush_creates_no_second_holder() {
    for words in [
        &["health", "--all", "--wait", "30s"][..],
        &["inspect", "a"],
        &["ls"],
        &["watch", "a", "--count", "1"],
    ] {
        assert_one_holder(words[0], |servers| {
            let nodes = servers.urls().join(",");
            let ran = run(&[words, &["--nodes", &nodes]].concat());
            assert_eq!(ran.code, Some(0), "{ran:?}");
        });
    }
    for (name, builder) in [
        ("library calls", quorlock::Client::builder()),
        ("a reader's own wait", with_short_wait()),
    ] {
        assert_one_holder(name, |servers| {
            let reader = connect(servers, builder);
            wait_for_all_votes(&reader);
            reader.inspect("a").expect("a report");
            reader.locks("", ()).expect("a listing");
            assert!(!reader.once("job", HOUR).is_done().expect("a majority"));
        });
    }
}

/// Starts new servers, and returns them with a client that has checked their health.
fn check_new_servers(builder: ClientBuilder) -> (Servers, Client) {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = connect(&servers, builder);
    wait_for_all_votes(&client);
    (servers, client)
}

#[test]
fn another_client_can_use_new_servers_after_a_health_check() {
    let (servers, _reader) = check_new_servers(with_long_ttl());
    assert_can_lock(&connect(&servers, with_long_ttl()));
}

#[test]
fn a_server_can_fail_between_the_health_check_and_the_first_lock() {
    let (servers, client) = check_new_servers(with_long_ttl());
    servers[2].kill();
    assert_can_lock(&client);
}

#[test]
fn the_ttl_of_the_first_lock_does_not_prolong_a_wait_that_is_over() {
    let (_servers, client) = check_new_servers(with_short_wait());
    assert_can_lock(&client);
}

#[test]
fn admitting_one_new_server_does_not_make_the_others_wait() {
    let (servers, operator) = check_new_servers(with_long_ttl());
    operator.admit(&servers[0].url()).expect("admitted");
    assert_can_lock(&connect(&servers, with_long_ttl()));
}

#[test]
fn the_first_lock_opens_every_shard_of_a_new_cluster() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    let builder = with_long_ttl().restart_guard(RestartGuard::On);
    let builder = builder.connect_timeout(LONG);
    let client = Client::from(builder.connect([cluster.url("")]).expect("valid"));
    wait_for_all_votes(&client);
    assert_can_lock(&client);
    for server in cluster.servers.iter() {
        let key = server.command(&["KEYS", "quorlock:marker*"]).items()[0].text();
        let key = key.expect("a marker");
        eventually(LONG, "the shard is open", || {
            let marker = server.command(&["GET", &key]).text();
            marker.is_some_and(|marker| marker.starts_with("o "))
        });
    }
}
