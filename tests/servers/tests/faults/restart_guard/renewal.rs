//! A node that the restart guard keeps from voting still renews the locks that it had confirmed.
//!
//! The "restart guard" excludes a server that may have lost data from the majority until its locks have expired.

use std::time::Duration;

use quorlock::{ErrorKind, RestartGuard, blocking};
use quorlock_test_support::{
    Proxy, Server, ServerKind, ServerOptions, Servers, ServiceOptions, eventually,
};

use crate::helpers::{LONG, patient, set_foreign, value, within};

/// The guard lasts for this long, so it never ends during a test.
const HOUR: Duration = Duration::from_secs(3600);

fn client(urls: &[String]) -> blocking::Client {
    let builder = patient().ttl(HOUR).restart_guard(RestartGuard::On);
    builder.connect(urls).expect("valid").into()
}

fn wait_until_guarded(client: &blocking::Client, node: usize) {
    eventually(LONG, "the node is guarded", || {
        client.health().expect("a report").nodes[node]
            .guarded
            .is_some()
    });
}

/// Restarts a server from a snapshot of its current data.
fn restart_from_snapshot(server: &Server) {
    assert!(server.command(&["SAVE"]).is_ok());
    server.restart();
}

#[test]
#[ignore = "long: needs another server version"]
fn locks_of_every_type_survive_a_lossless_failover() {
    let primary = Server::start(ServerKind::Redis62);
    let replica = ServerOptions::new(ServerKind::Redis62).replica_of(&primary);
    let replica = replica.start().expect("starts");
    let service = ServiceOptions::new(&primary).start();
    let client = client(&[service.url()]);
    let options = || within(10_000);
    let ticket = client.mutex("e").acquire(options()).expect("free").detach();
    let reader = client.rwlock("h").read().acquire(options());
    let reader_ticket = reader.expect("free").detach();
    let guards = [
        // A reader's ticket also has a worker lock.
        client.adopt(&reader_ticket.expect("detached")),
        client.mutex("a").acquire(options()),
        client.multi(["b", "c"]).acquire(options()),
        client.semaphore("d", 3).acquire(options().permits(2)),
        client.adopt(&ticket.expect("detached")),
        client.rwlock("f").write().acquire(options()),
        client.rwlock("g").read().acquire(options()),
    ]
    .map(|guard| guard.expect("free"));
    primary.command(&["SET", "replicated", "yes"]);
    eventually(LONG, "the replica has all locks", || {
        value(&replica, "replicated").is_some()
    });
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    service.switch_to(&replica);
    eventually(LONG, "the client reconnects", || guards[0].extend().is_ok());
    wait_until_guarded(&client, 0);
    // The second renewal builds on a confirmation of the guarded node.
    for guard in guards.iter().chain(&guards) {
        guard.extend().expect("the new primary has the key");
    }
    let acquired = client.mutex("new").try_acquire(()).map(drop);
    let detached = guards[1].detach().map(drop);
    for result in [acquired, detached] {
        let error = result.expect_err("a guarded node creates no keys");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    }
}

#[test]
fn guarded_node_neither_confirms_nor_restores_a_missing_key() {
    let server = Server::start(ServerKind::Valkey);
    let client = client(&[server.url()]);
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    server.command(&["DEL", "a"]);
    restart_from_snapshot(&server);
    wait_until_guarded(&client, 0);
    let error = guard.extend().expect_err("the key is missing");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    assert!(guard.is_held(), "the guard protects the current deadline");
    client.health().expect("a report");
    assert_eq!(value(&server, "a"), None);
}

/// Node 2 granted the lock to another client, then lost that grant and came back with a key of the holder.
#[test]
fn stale_key_on_a_guarded_node_does_not_confirm_a_renewal() {
    let servers = Servers::start(3, ServerKind::Valkey);
    set_foreign(&servers[2], "a", 3_600_000);
    let client = client(&servers.urls());
    let guard = client
        .mutex("a")
        .acquire(within(10_000))
        .expect("two votes");
    let owner = value(&servers[0], "a").expect("held");
    servers[2].command(&["SET", "a", &owner, "PX", "3600000"]);
    restart_from_snapshot(&servers[2]);
    wait_until_guarded(&client, 2);
    servers[1].kill();
    let error = guard.extend().expect_err("only node 0 counts");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

#[test]
fn lock_survives_failovers_back_to_earlier_primaries() {
    let options = ServerOptions::new(ServerKind::Valkey).config("repl-diskless-sync-delay 0");
    let servers = Servers::start(2, options);
    let proxy = Proxy::start(servers[0].addr());
    let client = client(&[proxy.url()]);
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    for turn in 0..4 {
        let (old, new) = (&servers[turn % 2], &servers[1 - turn % 2]);
        old.command(&["SET", "turn", &turn.to_string()]);
        new.command(&["REPLICAOF", "127.0.0.1", &old.port().to_string()]);
        eventually(LONG, "the replica has all data", || {
            new.command(&["GET", "turn"]).text() == Some(turn.to_string())
        });
        new.command(&["REPLICAOF", "NO", "ONE"]);
        proxy.redirect(new.addr());
        old.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        eventually(LONG, "the new primary renews the lock", || {
            guard.extend().is_ok()
        });
        client.mutex("b").try_acquire(()).expect_err("guarded");
    }
}
