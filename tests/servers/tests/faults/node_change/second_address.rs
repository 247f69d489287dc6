//! Tests how `change_nodes` handles a second address of a server that is already on the list.
//!
//! A "ticket" is a string that hands a held lock to another process, usually inside a job.
//! A node "votes" if its reply counts towards the majority that a lock needs.

use std::time::Duration;

use quorlock::blocking::{Client, Guard};
use quorlock::{ErrorKind, RestartGuard};
use quorlock_server_tests::locks;
use quorlock_test_support::{
    NewConnections, Proxy, Server, ServerKind, ServerOptions, Servers, eventually,
};

use crate::helpers::{LONG, assert_nothing_held, blocking, mark_as_used, patient, value, within};

/// Longer than any test here, so a key that is gone was deleted.
const TTL: Duration = Duration::from_secs(120);

fn connect(nodes: &[String]) -> Client {
    let builder = patient().ttl(TTL);
    builder.connect(nodes).expect("valid").into()
}

/// Returns options for a server that reports no run id.
fn anonymous() -> ServerOptions {
    ServerOptions::new(ServerKind::Valkey).config("rename-command INFO \"\"")
}

fn localhost(server: &Server) -> String {
    format!("redis://localhost:{}", server.port())
}

fn disconnect(client: &Client, proxy: &Proxy) {
    proxy.on_connect(NewConnections::Refuse);
    proxy.cut();
    eventually(LONG, "the old address is unreachable", || {
        let health = client.health().expect("a report");
        health.nodes[0].fault.is_some()
    });
}

/// Acquires one lock of every type. Each entry is `None` if that lock is held by another client.
fn try_every_type(client: &Client, is_holder: bool) -> Vec<Option<Guard>> {
    let (read, write) = (client.rwlock("read"), client.rwlock("write"));
    let reader_or_writer = match is_holder {
        true => read.read().try_acquire(()),
        false => read.write().try_acquire(()),
    };
    let attempts = [
        client.mutex("mutex").try_acquire(()),
        client.multi(["one", "two"]).try_acquire(()),
        client.semaphore("semaphore", 1).try_acquire(()),
        reader_or_writer,
        write.write().try_acquire(()),
        client.rwlock("upgradeable").upgradeable().try_acquire(()),
    ];
    attempts.map(|attempt| attempt.expect("answered")).into()
}

/// Holds every type of lock while both clients take the `steps`. The locks must stay exclusive after each step, and a
/// release must free them.
#[track_caller]
fn locks_survive(first: &[String], steps: &[Vec<String>], prepare: impl Fn(&[Client; 2])) {
    let clients = [connect(first), connect(first)];
    let [holder, other] = &clients;
    for client in &clients {
        let guard = client.mutex("connected").acquire(within(20_000));
        guard.expect("free").release().expect("held");
    }
    let mut guards: Vec<Guard> = try_every_type(holder, true)
        .into_iter()
        .map(|guard| guard.expect("free"))
        .collect();
    let permit = holder.semaphore("adopted", 4).acquire(()).expect("free");
    let ticket = permit.detach().expect("held");
    guards.push(holder.adopt(&ticket).expect("the first delivery"));
    prepare(&clients);
    for step in steps {
        for client in &clients {
            client.change_nodes(step, LONG).expect("a valid step");
            // Repeating a step is allowed.
            client.change_nodes(step, LONG).expect("the same list");
        }
        for guard in &guards {
            guard.extend().expect("the key is still there");
        }
        let second = try_every_type(other, false);
        assert!(second.iter().all(Option::is_none), "{step:?}: {second:?}");
        let duplicate = other.adopt_with(&ticket, within(0).relock(true));
        duplicate.expect_err("the first delivery still runs");
        let free = other.mutex("free").acquire(within(20_000));
        free.expect("locks can be acquired")
            .release()
            .expect("held");
    }
    for guard in guards {
        guard.release().expect("held");
    }
    eventually(LONG, "every lock is free", || {
        try_every_type(other, false).iter().all(Option::is_some)
    });
}

#[test]
#[ignore = "long: slow"]
fn locks_survive_adding_the_new_address_and_removing_the_old_one() {
    for options in [
        ServerOptions::new(ServerKind::Redis62.or_default()),
        anonymous(),
    ] {
        let server = options.start().expect("starts");
        let (ip, name, socket) = (server.url(), localhost(&server), server.unix_url());
        let steps = [
            vec![ip.clone(), name.clone()],
            vec![name.clone()],
            vec![socket.clone(), name.clone()],
            // The operator changes their mind and keeps the previous address.
            vec![name],
            vec![socket],
        ];
        locks_survive(&[ip], &steps, |_| {});
    }
}

#[test]
fn locks_survive_a_rename_with_two_or_three_servers() {
    for count in [2, 3] {
        let servers = Servers::start(count, ServerKind::Valkey);
        let first = servers.urls();
        let both = [first.clone(), vec![localhost(&servers[0])]].concat();
        let renamed = both[1..].to_vec();
        let mut again = renamed.clone();
        again[0] = servers[1].unix_url();
        locks_survive(&first, &[both, renamed, again], |_| {});
    }
}

#[test]
fn locks_survive_a_rename_after_the_old_address_became_unreachable() {
    for in_one_step in [false, true] {
        let server = Server::start(ServerKind::Valkey);
        mark_as_used(std::slice::from_ref(&server));
        let old = Proxy::start(server.addr());
        let steps = [vec![old.url(), server.url()], vec![server.url()]];
        locks_survive(
            &[old.url()],
            &steps[usize::from(in_one_step)..],
            |clients| {
                clients.iter().for_each(|client| disconnect(client, &old));
            },
        );
    }
}

#[test]
fn a_server_with_two_addresses_has_one_vote() {
    let servers = Servers::start(2, ServerKind::Valkey);
    let client = connect(&servers.urls());
    let guard = client.mutex("a").acquire(within(20_000)).expect("free");
    let mut both = [servers.urls(), vec![localhost(&servers[0])]].concat();
    client.change_nodes(&both, LONG).expect("a rename");
    both.remove(1);
    let error = client.change_nodes(&both, LONG).expect_err("unfinished");
    assert!(error.to_string().contains("same server"), "{error}");
    servers[1].kill();
    let error = guard.extend().expect_err("one of two servers");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

/// The new address cannot be identified, because the old one is unreachable and there is no run id.
#[test]
#[ignore = "long: slow"]
fn server_without_a_run_id_has_one_vote_after_its_old_address_is_reachable_again() {
    for is_same_server in [true, false] {
        let servers = Servers::start(3, anonymous());
        let old = Proxy::start(servers[0].addr());
        let new = &servers[if is_same_server { 0 } else { 2 }];
        // The lease moves to a new server after a sixth of its TTL.
        let builder = patient().ttl(TTL / 10).restart_guard(RestartGuard::Off);
        let mut nodes = vec![old.url(), servers[1].url()];
        let spares = Servers::start(1, anonymous());
        nodes.push(spares[0].url());
        let client: Client = builder.connect(&nodes).expect("valid").into();
        let guard = client.mutex("a").acquire(within(20_000)).expect("free");
        eventually(LONG, "the key", || value(&servers[0], "a").is_some());
        disconnect(&client, &old);
        nodes.push(new.url());
        client.change_nodes(&nodes, LONG).expect("one more node");
        old.on_connect(NewConnections::Accept);
        eventually(LONG, "the old address is reachable", || {
            let health = client.health().expect("a report");
            health.nodes[0].fault.is_none()
        });
        spares[0].kill();
        if !is_same_server {
            eventually(LONG, "three of four servers", || guard.extend().is_ok());
            continue;
        }
        let error = guard.extend().expect_err("two servers are not three votes");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
        client.change_nodes(&nodes[1..], LONG).expect("one less");
        guard.extend().expect("two of three servers");
        guard.release().expect("held");
        assert_nothing_held(&servers);
    }
}

#[test]
fn an_expired_ticket_is_reacquired_while_an_unidentified_address_is_listed() {
    let servers = Servers::start(3, anonymous());
    let old = Proxy::start(servers[0].addr());
    let mut nodes = vec![old.url(), servers[1].url(), servers[2].url()];
    let builder = patient().ttl(TTL).restart_guard(RestartGuard::Off);
    let client: Client = builder.connect(&nodes).expect("valid").into();
    let guard = client.mutex("a").acquire(within(20_000)).expect("free");
    let ticket = guard.detach().expect("held");
    for server in &servers {
        eventually(LONG, "the key", || value(server, "a").is_some());
        server.command(&["PEXPIRE", "a", "1"]);
    }
    disconnect(&client, &old);
    nodes.push(servers[0].url());
    client.change_nodes(&nodes, LONG).expect("one more node");
    // Three of the four entries must vote, so the new address is needed.
    let guard = client.adopt_with(&ticket, within(20_000).relock(true));
    guard.expect("free").release().expect("held");
}

#[test]
fn only_the_same_server_and_database_count_as_a_rename() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let replica = ServerOptions::new(ServerKind::Valkey)
        .config("replica-read-only no")
        .replica_of(&servers[0])
        .start()
        .expect("starts");
    let client = blocking(&[servers[0].url()]);
    let guard = client.mutex("a").acquire(within(20_000)).expect("free");
    servers[2].kill();
    let other_database = format!("{}/1", localhost(&servers[0]));
    for nodes in [
        vec![servers[1].url()],
        vec![servers[2].url()],
        vec![replica.url()],
        vec![other_database.clone()],
        vec![servers[0].url(), other_database],
    ] {
        let error = client.change_nodes(&nodes, LONG).expect_err("no rename");
        assert_eq!(error.kind(), ErrorKind::Config, "{nodes:?}: {error}");
    }
    guard.extend().expect("the list is unchanged");
}

#[test]
fn removing_a_server_deletes_the_key_of_a_held_lock_only_on_that_server() {
    let servers = Servers::start(2, ServerKind::Valkey);
    let client = connect(&servers.urls());
    let guard = client.mutex("a").acquire(within(20_000)).expect("free");
    client
        .change_nodes([servers[1].url()], LONG)
        .expect("one less");
    assert_nothing_held(&servers[..1]);
    assert_eq!(locks(&servers[1]), ["a"]);
    guard.release().expect("held");
}
