//! If `INFO` hides `maxmemory`, as on Redis Cloud, a new client still detects recent evictions, and ignores old ones.

use quorlock::blocking;
use quorlock_test_support::{Rule, Server, ServerKind, Service, eventually};

use super::cache::{self, add_pages, assert_explains, configure};
use crate::helpers::{LONG, short_lived, value, within};

fn start(kind: ServerKind) -> (Server, Service) {
    let server = cache::start(kind, "volatile-lru");
    let service = Service::start(&server, Rule::without_info(&["maxmemory"]));
    (server, service)
}

fn connect(service: &Service) -> blocking::Client {
    short_lived(&[service.url()], 3_000)
}

/// Adds jobs until the server has evicted every key with a TTL. Then removes a few, so that writes succeed again.
fn fill(server: &Server) {
    let job = "x".repeat(10_000);
    let mut connection = server.connect().expect("connects");
    for number in 0.. {
        let reply = connection.command(&["SET", &format!("job:{number}"), &job]);
        if !reply.expect("replies").is_ok() {
            break;
        }
    }
    for number in 0..12 {
        server.command(&["DEL", &format!("job:{number}")]);
    }
}

/// Raises the limit, and lets the data grow beyond its earlier peak.
fn move_to_larger_plan(server: &Server) {
    configure(server, "maxmemory", "1gb");
    for _ in 0..40 {
        server.command(&["RPUSH", "backlog", &"x".repeat(100_000)]);
    }
}

#[test]
fn new_client_does_not_get_an_evicted_lock() {
    for kind in ServerKind::tested() {
        let (server, service) = start(kind);
        let holder = connect(&service);
        let _held = holder.mutex("a").acquire(within(30_000)).expect("free");
        fill(&server);
        assert_eq!(value(&server, "a"), None);
        // The second client finds the count that the first one has recorded.
        for _ in 0..2 {
            let result = connect(&service).mutex("a").try_acquire(());
            assert_explains(&result.expect_err("rejected"), "second holder");
        }
    }
}

#[test]
fn short_lived_clients_get_locks_one_ttl_after_a_move_to_a_larger_plan() {
    let (server, service) = start(ServerKind::Valkey);
    let first = connect(&service);
    drop(first.mutex("a").acquire(within(30_000)).expect("free"));
    first.close(LONG).expect("closes");
    add_pages(&server, 10);
    fill(&server);
    move_to_larger_plan(&server);
    let is_granted = || {
        let client = connect(&service);
        let is_granted = client.mutex("a").try_acquire(()).is_ok();
        client.close(LONG).expect("closes");
        is_granted
    };
    assert!(!is_granted());
    eventually(LONG, "the recorded count is trusted", is_granted);
}

#[test]
fn evictions_before_the_first_client_are_ignored() {
    let (server, service) = start(ServerKind::Valkey);
    add_pages(&server, 10);
    fill(&server);
    move_to_larger_plan(&server);
    let clients = [(); 3].map(|()| connect(&service));
    for client in &clients {
        // A wait that is shorter than the TTL.
        drop(client.mutex("a").acquire(within(2_000)).expect("granted"));
    }
}

#[test]
fn server_that_shows_its_limit_gets_no_record() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    add_pages(&server, 3_000);
    let client = short_lived(&[server.url()], 3_000);
    drop(client.mutex("a").acquire(within(30_000)).expect("free"));
    assert_eq!(value(&server, "quorlock:evictions"), None);
}
