//! Every lock type works on managed services, which the tests simulate by restricting real servers.

use std::thread;
use std::time::Duration;

use quorlock::{AcquireOptions, Released, Result, blocking};
use quorlock_test_support::{
    PortReservation, Rule, Server, ServerKind, ServerOptions, Service, ServiceOptions, eventually,
};

use super::lua54;
use crate::helpers::{LONG, assert_nothing_held, blocking, patient_with_ttl, short_lived, within};

/// A lock with this TTL survives a pause of the machine of 2 s.
const TTL_MS: u64 = 3_000;

type Acquire = fn(&blocking::Client, AcquireOptions) -> Result<blocking::Guard>;

/// Each lock type uses separate names, with a hash tag if a cluster requires one.
const LOCKS: [(&str, Acquire); 5] = [
    ("a mutex", |client, options| {
        client.mutex("one").acquire(options)
    }),
    ("several names", |client, options| {
        client.multi(["{two}a", "{two}b"]).acquire(options)
    }),
    ("a semaphore", |client, options| {
        client.semaphore("three", 3).acquire(options.permits(2))
    }),
    ("a writer", |client, options| {
        client.rwlock("four").write().acquire(options)
    }),
    ("an upgradeable reader", |client, options| {
        client.rwlock("five").upgradeable().acquire(options)
    }),
];

/// Nodes behind the same kind of simulated service. Three are used together, and the fourth is used alone.
struct ManagedNodes {
    servers: Vec<Server>,
    services: Vec<Service>,
    _buses: Vec<PortReservation>,
}

impl ManagedNodes {
    fn start(kind: ServerKind, rule: &Rule) -> ManagedNodes {
        ManagedNodes::start_each(kind, |_| rule.clone())
    }

    /// Like `start`, but builds a separate rule for each server.
    fn start_each(kind: ServerKind, rule: impl Fn(&Server) -> Rule) -> ManagedNodes {
        let servers = (0..4).map(|_| Server::start(kind)).collect();
        ManagedNodes::before(servers, rule, Vec::new())
    }

    /// Each node is a cluster whose only server has all slots.
    fn start_clusters(kind: ServerKind, rule: &Rule) -> ManagedNodes {
        let bus = |_| PortReservation::new().expect("a port");
        let buses: Vec<PortReservation> = (0..4).map(bus).collect();
        let cluster = |bus: &PortReservation| {
            let server = ServerOptions::new(kind)
                .config("cluster-enabled yes")
                .config(format!("cluster-port {}", bus.port()))
                .start()
                .expect("starts");
            let given = server.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
            assert!(given.is_ok(), "{given:?}");
            server
        };
        let servers = buses.iter().map(cluster).collect();
        let managed = ManagedNodes::before(servers, |_| rule.clone(), buses);
        eventually(LONG, "clusters", || {
            let reply = |server: &Server| server.command(&["CLUSTER", "INFO"]).text();
            let is_up = |reply: String| reply.contains("cluster_state:ok");
            managed
                .servers
                .iter()
                .all(|server| reply(server).is_some_and(is_up))
        });
        for (server, service) in managed.servers.iter().zip(&managed.services) {
            let port = service.addr().port().to_string();
            let announced = server.command(&["CONFIG", "SET", "cluster-announce-port", &port]);
            assert!(announced.is_ok(), "{announced:?}");
        }
        managed
    }

    fn before(
        servers: Vec<Server>,
        rule: impl Fn(&Server) -> Rule,
        buses: Vec<PortReservation>,
    ) -> ManagedNodes {
        let service = |server| Service::start(server, rule(server));
        ManagedNodes {
            services: servers.iter().map(service).collect(),
            servers,
            _buses: buses,
        }
    }

    fn urls(&self, scheme: &str) -> Vec<String> {
        let url = |service: &Service| format!("{scheme}://{}", service.addr());
        self.services.iter().map(url).collect()
    }
}

/// Acquires every lock type, holds it for longer than its TTL, releases it to a waiter, and hands it to another client
/// with a ticket.
#[track_caller]
fn check_every_lock_type(managed: &ManagedNodes, scheme: &str) {
    check_every_lock_type_with_ttl(managed, scheme, Duration::from_millis(TTL_MS));
}

#[track_caller]
fn check_every_lock_type_with_ttl(managed: &ManagedNodes, scheme: &str, ttl: Duration) {
    let urls = managed.urls(scheme);
    thread::scope(|scope| {
        scope.spawn(|| check_on_nodes(&urls[..3], ttl));
        scope.spawn(|| check_on_nodes(&urls[3..], ttl));
    });
    assert_nothing_held(&managed.servers);
}

fn check_on_nodes(urls: &[String], ttl: Duration) {
    let [ours, theirs] = [(); 2].map(|()| {
        // A handshake runs many commands in scripts, which an emulation makes slow.
        let builder = patient_with_ttl(ttl).connect_timeout(Duration::from_secs(20));
        blocking::Client::from(builder.connect(urls).expect("valid nodes"))
    });
    let take = |&(what, acquire): &(_, Acquire)| {
        let guard = acquire(&ours, within(0)).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(guard.fencing_token().is_some(), "{what} without a token");
        guard
    };
    let held: Vec<blocking::Guard> = LOCKS.iter().map(take).collect();
    let readers = [&ours, &theirs].map(|client| client.rwlock("six").read().acquire(within(0)));
    // Sleep for longer than the TTL, to show that the locks are renewed.
    thread::sleep(ttl + ttl / 5);
    let slots = ours
        .semaphore("three", 3)
        .inspect()
        .expect("a report")
        .slots;
    assert_eq!(slots.len(), 2, "of the semaphore");
    let holder = |name| ours.inspect(name).expect("a report").holder;
    assert!(holder("one").is_some() && holder("nobody").is_none());
    let upgradeable = held.last().expect("the last of all");
    upgradeable.upgrade(within(0)).expect("no readers");
    upgradeable.downgrade().expect("a reader again");
    thread::scope(|scope| {
        let wait = |&(what, acquire): &(&'static str, Acquire)| {
            let theirs = &theirs;
            scope.spawn(move || {
                let guard = acquire(theirs, within(30_000));
                guard.unwrap_or_else(|error| panic!("{what}, after another: {error}"))
            })
        };
        let waiting: Vec<_> = LOCKS.iter().map(wait).collect();
        for ((what, _), guard) in LOCKS.iter().zip(&held) {
            guard
                .check()
                .unwrap_or_else(|error| panic!("{what}: {error}"));
        }
        for ((what, _), (guard, waiter)) in LOCKS.iter().zip(held.iter().zip(waiting)) {
            let released = guard
                .release()
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_eq!(released, Released::Released, "{what}");
            let next = waiter.join().expect("no panic");
            assert!(next.fencing_token() > guard.fencing_token(), "{what}");
            let ticket = next
                .detach()
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            let adopted = ours
                .adopt(&ticket)
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            adopted
                .complete()
                .unwrap_or_else(|error| panic!("{what}: {error}"));
        }
    });
    for reader in readers {
        reader
            .expect("readers share the lock")
            .release()
            .expect("renewed");
    }
    let once = ours.once("seven", Duration::from_secs(60));
    let work = once.begin(within(0)).expect("answered");
    work.expect("not yet done").complete().expect("held");
    assert!(
        theirs
            .once("seven", Duration::from_secs(60))
            .is_done()
            .expect("answered")
    );
    assert!(ours.health().expect("a report").has_quorum());
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_every_script_must_have_a_key() {
    let managed = ManagedNodes::start_clusters(ServerKind::Valkey, &Rule::serverless());
    check_every_lock_type(&managed, "redis+cluster");
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_a_cluster_has_a_standalone_url() {
    for kind in ServerKind::tested_among(&[ServerKind::Valkey, ServerKind::Redis82]) {
        let managed = ManagedNodes::start_clusters(kind, &Rule::without(&["CONFIG"]));
        check_every_lock_type(&managed, "redis");
    }
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_the_acl_denies_administrative_commands() {
    let rule = Rule::forbidding(&[
        "CONFIG",
        "WAIT",
        "DELIFEQ",
        "MSETEX",
        "CLUSTER INFO",
        "ROLE",
    ]);
    check_every_lock_type(
        &ManagedNodes::start_clusters(ServerKind::Valkey, &rule),
        "redis",
    );
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_one_address_hides_shards() {
    let silent = ["run_id", "master_replid", "uptime_in_seconds", "redis_mode"];
    let terse = Rule::hidden_shards().and(Rule::without_info(&silent));
    for (kind, rule) in [
        (ServerKind::Valkey, Rule::hidden_shards()),
        (
            ServerKind::Redis82.or_default(),
            terse.and(Rule::strict_scripts()),
        ),
    ] {
        check_every_lock_type(&ManagedNodes::start(kind, &rule), "redis");
    }
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_scripts_may_access_only_declared_keys() {
    for kind in ServerKind::tested() {
        let managed = ManagedNodes::start(kind, &Rule::strict_scripts());
        check_every_lock_type(&managed, "redis");
        // Some scripts are optional, so locks could work even if those scripts were rejected. Check the rejections too.
        let mut errors = managed.services.iter().flat_map(Service::errors);
        let refused = errors.find(|refusal| refusal.contains("undeclared"));
        assert_eq!(refused, None, "{kind:?}");
    }
}

#[test]
#[ignore = "long: needs another server version"]
fn locks_work_on_redis_6_0() {
    let managed = ManagedNodes::start(ServerKind::Redis62, &Rule::redis_6_0());
    check_every_lock_type(&managed, "redis");
}

#[test]
#[ignore = "long: slow"]
fn locks_work_if_the_server_reports_a_placeholder_version() {
    // KeyDB reports this version, and behaves like Redis 6.2.
    let rule = Rule::reported_version("redis", "255.255.255");
    check_every_lock_type(
        &ManagedNodes::start(ServerKind::Redis62.or_default(), &rule),
        "redis",
    );
}

#[test]
fn locks_work_if_introspection_commands_are_missing() {
    let rule = Rule::without(&[
        "CONFIG", "CLIENT", "CLUSTER", "COMMAND", "ROLE", "WAIT", "INFO",
    ]);
    check_every_lock_type(
        &ManagedNodes::start(ServerKind::Redis82.or_default(), &rule),
        "redis",
    );
}

#[test]
#[ignore = "long: slow"]
fn a_second_waiter_gets_a_valid_reply_in_lua_5_4() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, lua54::rule(&server));
    let [holder, waiters @ ..] = [(); 3].map(|()| {
        let builder = patient_with_ttl(Duration::from_secs(30)).connect_timeout(LONG);
        blocking::Client::from(builder.connect([service.url()]).expect("a valid node"))
    });
    let guard = holder.mutex("one").acquire(within(0)).expect("free");
    thread::scope(|scope| {
        for waiter in &waiters {
            scope.spawn(move || {
                let guard = waiter.mutex("one").acquire(within(30_000));
                guard.expect("acquires").release().expect("releases");
            });
        }
        eventually(LONG, "both clients wait", || {
            holder.inspect("one").expect("a report").nodes[0].waiters >= Some(2)
        });
        guard.release().expect("releases");
    });
    let mut errors = service.errors().into_iter();
    assert_eq!(errors.find(|error| error.contains("error: ")), None);
}

/// Simulates Dragonfly: Lua 5.4, only declared keys in scripts, no `CLIENT KILL` and no run id.
#[test]
#[ignore = "long: slow"]
fn locks_work_if_scripts_run_in_lua_5_4() {
    let rule = |server: &Server| {
        Rule::strict_scripts()
            .and(lua54::rule(server))
            .and(Rule::without(&["CLIENT KILL", "DELIFEQ", "MSETEX"]))
            .and(Rule::reported_version("redis", "7.4.0"))
            .and(Rule::without_run_id())
    };
    let managed = ManagedNodes::start_each(ServerKind::Valkey, rule);
    // Each command of an emulated script takes a round trip, so replies can take seconds on a busy machine.
    check_every_lock_type_with_ttl(&managed, "redis", Duration::from_secs(10));
    let mut errors = managed.services.iter().flat_map(Service::errors);
    let failed = errors.find(|refusal| refusal.contains("error: "));
    assert_eq!(failed, None);
}

/// Load balancers close connections that are idle for a few minutes. A lock with a long TTL can be idle for longer.
#[test]
#[ignore = "long: slow"]
fn locks_work_if_idle_connections_are_closed() {
    let servers: Vec<Server> = (0..3).map(|_| Server::start(ServerKind::Valkey)).collect();
    let before = |server| ServiceOptions::new(server).start();
    let services: Vec<Service> = servers.iter().map(before).collect();
    let urls: Vec<String> = services.iter().map(Service::url).collect();
    let (ours, theirs) = (blocking(&urls), blocking(&urls));
    let held = ours.mutex("a").acquire(within(0)).expect("free");
    let other = ours.mutex("b").acquire(within(0)).expect("free");
    for service in &services {
        service.set_idle_timeout(Duration::from_millis(200));
    }
    thread::scope(|scope| {
        let waiter = scope.spawn(|| theirs.mutex("a").acquire(within(60_000)));
        let ended = |service: &Service| service.connections() > 6;
        eventually(LONG, "connections end", || services.iter().all(ended));
        held.release().expect("still held");
        let next = waiter.join().expect("no panic").expect("notified");
        next.release().expect("held");
    });
    other.release().expect("still held");
    assert_nothing_held(&servers);
}
#[test]
fn error_names_resp3_if_it_is_disabled() {
    let managed = ManagedNodes::start(ServerKind::Redis82.or_default(), &Rule::without_resp3());
    let client = blocking(&managed.urls("redis")[..3]);
    let error = client.mutex("a").acquire(within(2_000));
    let error = error.expect_err("no lock can be acquired").to_string();
    assert!(error.contains("RESP3"), "{error}");
}
#[test]
#[ignore = "long: slow"]
fn locks_work_if_a_subscribed_connection_accepts_no_other_commands() {
    let rule = Rule::resp2_rules_when_subscribed();
    for kind in ServerKind::tested_among(&[ServerKind::Valkey, ServerKind::Redis62]) {
        check_every_lock_type(&ManagedNodes::start(kind, &rule), "redis");
    }
}

/// Two clients need four connections. The client that gets no subscriber connection polls instead.
#[test]
#[ignore = "long: slow"]
fn locks_work_if_few_connections_are_allowed() {
    let rule = |_: &Server| Rule::resp2_rules_when_subscribed().and(Rule::connection_limit(3));
    check_every_lock_type(&ManagedNodes::start_each(ServerKind::Valkey, rule), "redis");
}

#[test]
fn errors_name_the_limit_if_the_service_plan_is_exhausted() {
    let managed = ManagedNodes::start(ServerKind::Valkey, &Rule::plan_limit(usize::MAX));
    let client = short_lived(&managed.urls("redis")[..3], TTL_MS);
    let held = client.mutex("a").acquire(within(0)).expect("free");
    for service in &managed.services {
        service.set_rules([Rule::plan_limit(0)]);
    }
    eventually(LONG, "it cannot be renewed", || !held.is_held());
    let next = client.mutex("b").acquire(within(0));
    for error in [held.check(), next.map(drop)] {
        let error = error.expect_err("every command is rejected").to_string();
        assert!(error.contains("limit"), "{error}");
    }
}
