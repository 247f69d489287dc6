//! Servers of which another run takes the place unseen: with an older state, behind a proxy that keeps its clients'
//! connections, or by turns.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorlock::{
    ErrorKind, Event, EventKind, FaultClass, NodeStatus, RestartGuard, Warning, blocking,
};
use quorlock_test_support::{
    Monitor, Rule, Server, ServerKind, ServerOptions, Servers, Service, ServiceOptions, eventually,
};

use crate::helpers::{LONG, nothing_held, patient, value, within};

/// Longer than any test lasts.
const HOUR: Duration = Duration::from_secs(3600);

fn client(services: &[Service], guard: RestartGuard) -> blocking::Client {
    let urls: Vec<String> = services.iter().map(Service::url).collect();
    let builder = patient().ttl(HOUR).restart_guard(guard);
    blocking::Client::from(builder.connect(&urls).expect("valid"))
}

fn lock_once(client: &blocking::Client, name: &str) {
    let guard = client.mutex(name).acquire(within(10_000)).expect("free");
    guard.release().expect("held");
}

fn warned(client: &blocking::Client, is_meant: impl Fn(&Warning) -> bool) -> usize {
    let health = client.health().expect("a report");
    health.warnings.iter().filter(|one| is_meant(one)).count()
}

fn is_run_unknown(warning: &Warning) -> bool {
    matches!(warning, Warning::RunUnknown(_))
}

fn uptime_s(server: &Server) -> u64 {
    let said = server.command(&["INFO", "server"]).text().expect("a text");
    let mut lines = said.lines();
    let uptime = lines.find_map(|line| line.strip_prefix("uptime_in_seconds:"));
    uptime.expect("told").parse().expect("a number")
}

/// Whether two of three nodes that come back with an older state let somebody in beside the holder.
fn comes_in(kind: ServerKind, hidden: &[&str]) -> bool {
    let servers = Servers::start(3, kind);
    let hide = |server: &Server| Service::start(server, Rule::without_info(hidden));
    let services: Vec<Service> = servers.iter().map(hide).collect();
    let ours = client(&services, RestartGuard::Auto);
    lock_once(&ours, "b");
    let unknown = if hidden.contains(&"uptime_in_seconds") {
        3
    } else {
        0
    };
    assert_eq!(warned(&ours, is_run_unknown), unknown, "{hidden:?}");
    for server in &servers[..2] {
        server.command(&["SAVE"]);
    }
    let held = ours.mutex("a").acquire(within(10_000)).expect("free");
    eventually(LONG, "all know it", || {
        servers.iter().all(|server| value(server, "a").is_some())
    });
    for server in &servers[..2] {
        if hidden.contains(&"master_replid") {
            eventually(
                LONG,
                "a start that is told from the next by seconds",
                || uptime_s(server) > 2,
            );
        }
        server.kill();
        server.start_again();
    }
    let theirs = client(&services, RestartGuard::Auto);
    let came = theirs.mutex("a").acquire(within(1_500));
    assert!(held.is_held());
    came.is_ok()
}

#[test]
#[ignore = "long: slow"]
fn an_older_state_is_known_by_whatever_tells_of_the_run() {
    for kind in ServerKind::tested() {
        assert!(!comes_in(kind, &["run_id"]), "{kind:?}");
    }
    assert!(!comes_in(ServerKind::Valkey, &["run_id", "master_replid"]));
    let all = ["run_id", "master_replid", "uptime_in_seconds"];
    assert!(comes_in(ServerKind::Valkey, &all), "of which health warns");
}

/// A replica that knows what the server knew, and hears nothing more.
fn lagging_replica(server: &Server, kind: ServerKind) -> Server {
    let replica = ServerOptions::new(kind).replica_of(server).start();
    let replica = replica.expect("starts");
    eventually(LONG, "a replica", || {
        replica.command(&["EXISTS", "quorlock:fence"]).int() == Some(1)
    });
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    replica
}

/// Whether somebody who is connected gets a lock that another holds, once proxies go on with replicas that never heard
/// of it.
fn gets_in(kind: ServerKind, guard: RestartGuard) -> bool {
    let servers = Servers::start(3, kind);
    let start = |server| ServiceOptions::before(server).keeps_connections().start();
    let services: Vec<Service> = servers.iter().map(start).collect();
    let (ours, theirs) = (client(&services, guard), client(&services, guard));
    lock_once(&ours, "b");
    lock_once(&theirs, "b");
    let replicas = [0, 1].map(|node| lagging_replica(&servers[node], kind));
    let held = ours.mutex("a").acquire(within(10_000)).expect("free");
    // The last claim could else be on its way still, and reach a replica.
    eventually(LONG, "all know it", || {
        servers.iter().all(|server| value(server, "a").is_some())
    });
    assert!(theirs.mutex("a").try_acquire(()).expect("asked").is_none());
    let dialled: u64 = services.iter().map(Service::connections).sum();
    for (service, replica) in services.iter().zip(&replicas) {
        service.go_on_with(replica);
    }
    let until = Instant::now() + Duration::from_secs(2);
    let mut got = false;
    while !got && Instant::now() < until {
        got = matches!(theirs.mutex("a").try_acquire(()), Ok(Some(_)));
    }
    assert!(held.is_held());
    let again: u64 = services.iter().map(Service::connections).sum();
    assert_eq!(
        again > dialled,
        guard == RestartGuard::On,
        "who is there was asked"
    );
    got
}

#[test]
#[ignore = "long: slow"]
fn a_proxy_that_goes_on_with_a_replica_lets_nobody_in_beside_the_holder() {
    for kind in ServerKind::tested() {
        assert!(!gets_in(kind, RestartGuard::On), "{kind:?}");
    }
    assert!(
        gets_in(ServerKind::Valkey, RestartGuard::Off),
        "without the guard there are two holders"
    );
}

#[test]
fn a_server_whose_place_was_taken_votes_again_and_nothing_is_left() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let start = |server| ServiceOptions::before(server).keeps_connections().start();
    let services: Vec<Service> = servers.iter().map(start).collect();
    let urls: Vec<String> = services.iter().map(Service::url).collect();
    let ttl = Duration::from_secs(2);
    let built = patient().ttl(ttl).connect(&urls).expect("valid");
    let client = blocking::Client::from(built);
    lock_once(&client, "a");
    let replica = lagging_replica(&servers[0], ServerKind::Valkey);
    services[0].go_on_with(&replica);
    let guarded = || {
        client.health().expect("a report").nodes[0]
            .guarded
            .is_some()
    };
    eventually(LONG, "it does not vote", guarded);
    lock_once(&client, "a");
    eventually(LONG, "it votes", || !guarded());
    servers[1].kill();
    lock_once(&client, "a");
    nothing_held(std::slice::from_ref(&replica));
}

#[test]
fn servers_that_take_turns_are_named_as_that() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let twin = Server::start(ServerKind::Valkey);
    let both = [&servers[0], &twin];
    let urls = [servers[1].url(), servers[2].url()];
    // Active replicas write the same data: the marker goes where the next connection does.
    let service = ServiceOptions::before(&servers[0]).start();
    let (tell, told) = mpsc::channel();
    let connect = || {
        let nodes = [service.url(), urls[0].clone(), urls[1].clone()];
        let tell = tell.clone();
        let builder = patient().ttl(HOUR).on_event(move |event: &Event| {
            if event.detail == "active_replicas" {
                let _ = tell.send(event.kind);
            }
        });
        blocking::Client::from(builder.connect(nodes).expect("valid"))
    };
    lock_once(&connect(), "a");
    for turn in 1..=2 {
        let (from, to) = (both[(turn + 1) % 2], both[turn % 2]);
        let marker = value(from, "quorlock:marker").expect("there");
        to.command(&["SET", "quorlock:marker", &marker]);
        service.go_on_with(to);
        let client = connect();
        let is_named = |one: &Warning| matches!(one, Warning::ActiveReplicas(_));
        assert_eq!(warned(&client, is_named), turn - 1, "after turn {turn}");
        if turn == 2 {
            assert_eq!(told.recv_timeout(LONG), Ok(EventKind::Warned));
            servers[1].kill();
            let error = client.mutex("a").try_acquire(()).expect_err("one vote");
            let told = |status: &NodeStatus| matches!(status, NodeStatus::Faulted(fault) if fault.class == FaultClass::Guarded && fault.detail.contains("active replicas"));
            assert!(told(&error.outcomes()[0].status), "{error}");
        }
    }
}

#[test]
fn what_cannot_be_noticed_and_one_server_under_two_names_are_warned_of() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let report = |rule: &Rule, of: [usize; 3]| {
        let services = of.map(|node| Service::start(&servers[node], rule.clone()));
        let client = client(&services, RestartGuard::Auto);
        let is_twin = |one: &Warning| matches!(one, Warning::SameServer(..));
        (warned(&client, is_run_unknown), warned(&client, is_twin))
    };
    assert_eq!(report(&Rule::without_info(&["run_id"]), [0, 1, 2]), (0, 0));
    assert_eq!(report(&Rule::without_info(&["run_id"]), [0, 1, 1]), (0, 1));
    assert_eq!(report(&Rule::hidden_shards(), [0, 1, 2]), (3, 0));
}

/// Markers stay, whichever version wrote them.
#[test]
fn a_marker_of_the_first_release_and_the_words_of_a_later_one_are_kept() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let texts = [
        "o a r1 9000 5 0 -",
        "o b - 9000 5 0 - more words",
        "o c r3 9000 5 1 - more",
    ];
    for (server, text) in servers.iter().zip(texts) {
        server.command(&["SET", "quorlock:marker", text]);
    }
    let urls = servers.urls();
    let client = blocking::Client::from(patient().connect(&urls).expect("valid"));
    eventually(LONG, "two are guarded", || {
        let nodes = client.health().expect("a report").nodes;
        let guarded: Vec<bool> = nodes.iter().map(|node| node.guarded.is_some()).collect();
        guarded == [true, false, true]
    });
    for (server, end) in servers
        .iter()
        .zip([" - was:r1", " - more words", " - was:r3 more"])
    {
        let marker = value(server, "quorlock:marker").expect("there");
        let (known, told) = marker.split_once(" told:").expect("what was told is new");
        let later = told.split_once(' ').map_or("", |(_, later)| later);
        assert!(
            format!("{known} {later}").trim_end().ends_with(end),
            "{marker}"
        );
    }
}

#[test]
fn servers_that_need_a_newer_client_are_refused_at_once_and_left_as_they_are() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let cases = [
        (
            "o a - 1 9999999999999 0 - told:0,1 needs:2",
            "reads format 2",
        ),
        ("x a", "a newer version of Quorlock"),
    ];
    for (text, words) in cases {
        for server in &servers[..2] {
            server.command(&["SET", "quorlock:marker", text]);
        }
        let client = blocking::Client::from(patient().connect(servers.urls()).expect("valid"));
        let began = Instant::now();
        let error = client.mutex("a").acquire(within(30_000));
        let error = error.expect_err("one server of three is left");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
        assert!(error.to_string().contains(words), "{error}");
        assert!(
            began.elapsed() < Duration::from_secs(10),
            "waiting is in vain"
        );
        for server in &servers[..2] {
            assert_eq!(value(server, "quorlock:marker").as_deref(), Some(text));
        }
    }
}

/// Returns how many times the server was asked for its identity. Excludes the sections that each client reads once,
/// 200 ms after it connects.
fn asked(monitor: &Monitor) -> u64 {
    let commands = monitor.commands();
    let infos = commands.iter().filter(|command| command.name() == "INFO");
    let identity = infos.filter(|info| {
        info.args
            .get(1)
            .is_none_or(|part| part != "memory" && part != "replication")
    });
    identity.count() as u64
}

#[test]
#[ignore = "long: slow"]
fn who_is_there_is_asked_again_only_where_it_may_be_another() {
    const ROUNDS: u64 = 20;
    for (is_direct, unix) in [(true, false), (true, true), (false, false)] {
        let servers = Servers::start(3, ServerKind::Valkey);
        let services: Vec<Service> = servers
            .iter()
            .map(|server| ServiceOptions::before(server).start())
            .collect();
        let urls: Vec<String> = match (is_direct, unix) {
            (true, false) => servers.urls(),
            (true, true) => servers.iter().map(Server::unix_url).collect(),
            _ => services.iter().map(Service::url).collect(),
        };
        let client = blocking::Client::from(patient().connect(&urls).expect("valid"));
        lock_once(&client, "a");
        client.health().expect("all are connected");
        let monitors: Vec<Monitor> = servers.iter().map(Server::monitor).collect();
        for _ in 0..ROUNDS {
            lock_once(&client, "a");
        }
        for monitor in &monitors {
            if is_direct {
                assert_eq!(asked(monitor), 0, "{urls:?}");
            } else {
                eventually(LONG, "it was asked behind each claim", || {
                    asked(monitor) >= ROUNDS
                });
            }
        }
    }
}
