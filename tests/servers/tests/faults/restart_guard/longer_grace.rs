//! Behind a proxy or with a credentials provider, a new server waits 3 s for its holders. No call fails in that grace.

use std::thread;
use std::time::{Duration, Instant};

use quorlock::{
    Client, ClientBuilder, Credentials, Error, ErrorKind, LockState, PublishOptions, blocking,
};
use quorlock_test_support::{NewConnections, Proxy, Server, ServerKind, ServerOptions, eventually};

use crate::helpers::{LONG, impatient, value, within};

const GRACE: Duration = Duration::from_secs(3);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

fn connect(builder: ClientBuilder, url: String) -> blocking::Client {
    builder.connect([url]).expect("valid").into()
}

fn wait_for_marker(server: &Server, text: &str) {
    let is_stored = || value(server, "quorlock:marker").is_some_and(|marker| marker.contains(text));
    eventually(LONG, text, is_stored);
}

/// The call with an explicit node timeout also shows that a grace which becomes a pause does not make it wait for that pause.
#[test]
fn holder_whose_reconnect_takes_a_second_keeps_its_lock() {
    let server = Server::start(ServerKind::Valkey);
    let proxies = [(); 2].map(|()| Proxy::start(server.addr()));
    connect(Client::builder(), server.url())
        .admit(&server.url())
        .expect("reachable");
    let holder = connect(Client::builder().ttl(HOUR), proxies[0].url());
    let held = holder.mutex("a").acquire(within(10_000)).expect("free");
    proxies[0].on_connect(NewConnections::Refuse);
    server.restart_empty();
    let distant = connect(impatient(), proxies[1].url());
    wait_for_marker(&server, "n ");
    let local = connect(impatient(), server.url());
    thread::scope(|scope| {
        for rival in [&distant, &local] {
            scope.spawn(move || {
                let error = rival.mutex("a").try_acquire(()).expect_err("paused");
                assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
            });
        }
        thread::sleep(SECOND);
        proxies[0].on_connect(NewConnections::Accept);
    });
    assert!(!distant.health().expect("a report").has_quorum());
    eventually(LONG, "the key is back", || value(&server, "a").is_some());
    held.release().expect("held");
}

#[test]
fn no_call_fails_during_the_grace_and_a_flush_starts_none() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    // The pause of the machine that this timeout allows is still shorter than the grace.
    let strict = || Client::builder().node_timeout(2 * SECOND);
    let clients = [Client::builder(), strict()].map(|builder| connect(builder, proxy.url()));
    let reader = connect(strict().reader(), proxy.url());
    wait_for_marker(&server, " grace:3000");
    thread::scope(|scope| {
        for (index, client) in clients.iter().enumerate() {
            let name = move |name: &str| format!("{name}{index}");
            scope.spawn(move || {
                client
                    .mutex(name("a"))
                    .try_acquire(())
                    .expect("a")
                    .expect("free")
            });
            scope.spawn(move || client.mutex(name("b")).acquire(within(0)).expect("b"));
            scope.spawn(move || {
                client
                    .semaphore(name("c"), 2)
                    .acquire(within(1))
                    .expect("c")
            });
            scope.spawn(move || client.once(name("d"), HOUR).begin(within(0)).expect("d"));
            scope.spawn(move || {
                let ticket = client
                    .mutex(name("e"))
                    .publish(PublishOptions::new(), Ok::<_, Error>);
                ticket.expect("sent").expect("free")
            });
            for _ in 0..2 {
                scope.spawn(|| {
                    let guard = client
                        .mutex("contended")
                        .acquire(within(2_000))
                        .expect("in turn");
                    guard.release().expect("held");
                });
            }
        }
        for client in clients.iter().chain([&reader]) {
            scope.spawn(|| assert!(client.health().expect("a report").has_quorum()));
            scope.spawn(|| assert_eq!(client.inspect("f").expect("f").state(), LockState::Free));
            scope.spawn(|| client.locks("", ()).expect("a listing"));
        }
    });
    server.expect_ok(&["FLUSHALL"]);
    let began = Instant::now();
    let later = connect(Client::builder(), proxy.url());
    let _guard = later.mutex("a").acquire(within(0)).expect("free");
    assert!(began.elapsed() < GRACE, "the flush started a grace");
}

#[test]
fn short_pause_does_not_fail_a_call_before_the_grace_ends() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    connect(Client::builder().ttl(SECOND), server.url())
        .admit(&server.url())
        .expect("reachable");
    let client = connect(impatient().ttl(SECOND), proxy.url());
    eventually(LONG, "connected", || {
        client.health().expect("a report").has_quorum()
    });
    server.restart_empty();
    wait_for_marker(&server, " grace:3000");
    eventually(LONG, "reconnected", || {
        client.health().expect("a report").nodes[0].fault.is_none()
    });
    let _guard = client.mutex("a").acquire(within(0)).expect("free");
}

#[test]
fn grace_is_short_only_if_nothing_can_delay_a_connection() {
    let provider = || {
        Client::builder()
            .credentials_blocking(|_| Some(Credentials::new().password("secret").user("all")))
    };
    let options = ServerOptions::new(ServerKind::Valkey)
        .user("all", "on >secret ~* &* +@all")
        .user("blind", "on >secret ~* &* +@all -client");
    for (case, is_longer) in [
        ("loopback", false),
        ("socket", false),
        ("provider", true),
        ("blind", true),
    ] {
        let server = options.start().expect("starts");
        let client = match case {
            "loopback" => connect(Client::builder(), server.url()),
            "socket" => connect(Client::builder(), server.unix_url()),
            "provider" => connect(provider(), server.url()),
            _ => connect(Client::builder(), server.url_as("blind", "secret")),
        };
        wait_for_marker(&server, " told:");
        let marker = value(&server, "quorlock:marker").expect("stored");
        assert_eq!(marker.contains(" grace:"), is_longer, "{case}: {marker}");
        drop(client);
    }
}
