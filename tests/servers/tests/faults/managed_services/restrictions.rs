//! Servers as people rent them: every kind of lock on each kind of service.

use std::thread;
use std::time::Duration;

use quorlock::{AcquireOptions, Released, Result, blocking};
use quorlock_test_support::{
    PortReservation, Rule, Server, ServerKind, ServerOptions, Service, ServiceOptions, eventually,
};

use super::lua54;
use crate::helpers::{LONG, blocking, nothing_held, short_lived, within};

/// A third of it is the time for an answer, which a busy machine needs.
const TTL_MS: u64 = 3_000;

type Acquire = fn(&blocking::Client, AcquireOptions) -> Result<blocking::Guard>;

/// Each with names of its own, which have a tag where a cluster wants one.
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

/// Three nodes of one kind of service.
struct Rented {
    servers: Vec<Server>,
    services: Vec<Service>,
    _buses: Vec<PortReservation>,
}

impl Rented {
    fn start(kind: ServerKind, rule: &Rule) -> Rented {
        Rented::start_each(kind, |_| rule.clone())
    }

    /// Where a rule is about one server.
    fn start_each(kind: ServerKind, rule: impl Fn(&Server) -> Rule) -> Rented {
        let servers = (0..3).map(|_| Server::start(kind)).collect();
        Rented::before(servers, rule, Vec::new())
    }

    /// Each node is a cluster whose only server has all slots.
    fn start_clusters(kind: ServerKind, rule: &Rule) -> Rented {
        let bus = |_| PortReservation::new().expect("a port");
        let buses: Vec<PortReservation> = (0..3).map(bus).collect();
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
        let rented = Rented::before(servers, |_| rule.clone(), buses);
        eventually(LONG, "clusters", || {
            let said = |server: &Server| server.command(&["CLUSTER", "INFO"]).text();
            let is_up = |said: String| said.contains("cluster_state:ok");
            rented
                .servers
                .iter()
                .all(|server| said(server).is_some_and(is_up))
        });
        for (server, service) in rented.servers.iter().zip(&rented.services) {
            let port = service.addr().port().to_string();
            let announced = server.command(&["CONFIG", "SET", "cluster-announce-port", &port]);
            assert!(announced.is_ok(), "{announced:?}");
        }
        rented
    }

    fn before(
        servers: Vec<Server>,
        rule: impl Fn(&Server) -> Rule,
        buses: Vec<PortReservation>,
    ) -> Rented {
        let service = |server| Service::start(server, rule(server));
        Rented {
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

/// Takes every kind of lock, keeps it for longer than its ttl, hands it to somebody who waits, and sends it to
/// another client by a ticket.
#[track_caller]
fn serves_every_lock(rented: &Rented, scheme: &str) {
    let urls = rented.urls(scheme);
    let [ours, theirs] = [(); 2].map(|()| {
        let builder = quorlock::Client::builder().ttl(Duration::from_millis(TTL_MS));
        blocking::Client::from(builder.connect(&urls).expect("valid nodes"))
    });
    let take = |&(what, acquire): &(_, Acquire)| {
        let guard = acquire(&ours, within(0)).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(guard.fencing_token().is_some(), "{what} without a token");
        guard
    };
    let held: Vec<blocking::Guard> = LOCKS.iter().map(take).collect();
    let readers = [&ours, &theirs].map(|client| client.rwlock("six").read().acquire(within(0)));
    // Time has to pass: that they are renewed is what is shown.
    thread::sleep(Duration::from_millis(TTL_MS + TTL_MS / 5));
    let slots = ours.semaphore("three", 3).inspect().expect("shown").slots;
    assert_eq!(slots.len(), 2, "of the semaphore");
    let holder = |name| ours.inspect(name).expect("shown").holder;
    assert!(holder("one").is_some() && holder("nobody").is_none());
    let upgradeable = held.last().expect("the last of all");
    upgradeable.upgrade(within(0)).expect("nobody reads");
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
                .release()
                .unwrap_or_else(|error| panic!("{what}: {error}"));
        }
    });
    for reader in readers {
        reader.expect("together").release().expect("renewed");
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
    nothing_held(&rented.servers);
}

#[test]
#[ignore = "long: slow"]
fn where_scripts_need_keys() {
    let rented = Rented::start_clusters(ServerKind::Valkey, &Rule::serverless());
    serves_every_lock(&rented, "redis+cluster");
}

#[test]
#[ignore = "long: slow"]
fn where_a_cluster_is_taken_for_a_single_server() {
    for kind in ServerKind::tested_among(&[ServerKind::Valkey, ServerKind::Redis82]) {
        let rented = Rented::start_clusters(kind, &Rule::without(&["CONFIG"]));
        serves_every_lock(&rented, "redis");
    }
}

#[test]
#[ignore = "long: slow"]
fn where_the_user_may_not_look_at_the_server() {
    let rule = Rule::forbidding(&[
        "CONFIG",
        "WAIT",
        "DELIFEQ",
        "MSETEX",
        "CLUSTER INFO",
        "ROLE",
    ]);
    serves_every_lock(&Rented::start_clusters(ServerKind::Valkey, &rule), "redis");
}

#[test]
#[ignore = "long: slow"]
fn where_one_address_hides_shards() {
    let silent = ["run_id", "master_replid", "uptime_in_seconds", "redis_mode"];
    let terse = Rule::hidden_shards().and(Rule::without_info(&silent));
    for (kind, rule) in [
        (ServerKind::Valkey, Rule::hidden_shards()),
        (
            ServerKind::Redis82.or_default(),
            terse.and(Rule::strict_scripts()),
        ),
    ] {
        serves_every_lock(&Rented::start(kind, &rule), "redis");
    }
}

#[test]
#[ignore = "long: slow"]
fn where_scripts_touch_only_what_they_were_given() {
    for kind in ServerKind::tested() {
        let rented = Rented::start(kind, &Rule::strict_scripts());
        serves_every_lock(&rented, "redis");
        // Some are no more than a help, so that locks can be had without them.
        let mut refusals = rented.services.iter().flat_map(Service::refusals);
        let refused = refusals.find(|refusal| refusal.contains("undeclared"));
        assert_eq!(refused, None, "{kind:?}");
    }
}

#[test]
#[ignore = "long: needs another server version"]
fn redis_6_0_serves_every_lock() {
    let rented = Rented::start(ServerKind::Redis62, &Rule::redis_6_0());
    serves_every_lock(&rented, "redis");
}

#[test]
#[ignore = "long: slow"]
fn where_the_version_is_no_version() {
    // KeyDB is in this like Redis 6.2.
    let rule = Rule::own_version("redis", "255.255.255");
    serves_every_lock(
        &Rented::start(ServerKind::Redis62.or_default(), &rule),
        "redis",
    );
}

#[test]
fn where_nothing_may_be_asked_about_the_server() {
    let rule = Rule::without(&[
        "CONFIG", "CLIENT", "CLUSTER", "COMMAND", "ROLE", "WAIT", "INFO",
    ]);
    serves_every_lock(
        &Rented::start(ServerKind::Redis82.or_default(), &rule),
        "redis",
    );
}

/// Dragonfly: another Lua, none but the given keys, no way to end the old connection, no id of a run.
#[test]
#[ignore = "long: slow"]
fn where_scripts_run_in_another_lua() {
    let rule = |server: &Server| {
        Rule::strict_scripts()
            .and(lua54::rule(server))
            .and(Rule::without(&["CLIENT KILL", "DELIFEQ", "MSETEX"]))
            .and(Rule::own_version("redis", "7.4.0"))
            .and(Rule::without_run_id())
    };
    let rented = Rented::start_each(ServerKind::Valkey, rule);
    serves_every_lock(&rented, "redis");
    let mut refusals = rented.services.iter().flat_map(Service::refusals);
    let failed = refusals.find(|refusal| refusal.contains("error: "));
    assert_eq!(failed, None);
}

/// Load balancers end connections after some minutes without a word. Locks with a long ttl say nothing for longer.
#[test]
#[ignore = "long: slow"]
fn where_idle_connections_are_ended() {
    let servers: Vec<Server> = (0..3).map(|_| Server::start(ServerKind::Valkey)).collect();
    let idle_max = Duration::from_millis(200);
    let before = |server| {
        let options = ServiceOptions::before(server);
        options.ends_idle_connections(idle_max).start()
    };
    let services: Vec<Service> = servers.iter().map(before).collect();
    let urls: Vec<String> = services.iter().map(Service::url).collect();
    let (ours, theirs) = (blocking(&urls), blocking(&urls));
    let held = ours.mutex("a").acquire(within(0)).expect("free");
    let other = ours.mutex("b").acquire(within(0)).expect("free");
    thread::scope(|scope| {
        let waiter = scope.spawn(|| theirs.mutex("a").acquire(within(60_000)));
        let ended = |service: &Service| service.connections() > 6;
        eventually(LONG, "connections end", || services.iter().all(ended));
        held.release().expect("held all the while");
        let next = waiter.join().expect("no panic").expect("called");
        next.release().expect("held");
    });
    other.release().expect("held all the while");
    nothing_held(&servers);
}
#[test]
fn where_resp3_is_turned_off_the_error_says_so() {
    let rented = Rented::start(ServerKind::Redis82.or_default(), &Rule::without_resp3());
    let client = blocking(&rented.urls("redis"));
    let error = client.mutex("a").acquire(within(2_000));
    let error = error.expect_err("nothing can be had").to_string();
    assert!(error.contains("RESP3"), "{error}");
}
#[test]
#[ignore = "long: slow"]
fn where_a_subscribed_connection_takes_nothing_else() {
    let rule = Rule::resp2_rules_when_subscribed();
    for kind in ServerKind::tested_among(&[ServerKind::Valkey, ServerKind::Redis62]) {
        serves_every_lock(&Rented::start(kind, &rule), "redis");
    }
}

/// Two clients want four connections. Who has none left for the channel asks when it is its turn.
#[test]
#[ignore = "long: slow"]
fn where_few_connections_are_allowed() {
    let rule = |_: &Server| Rule::resp2_rules_when_subscribed().and(Rule::connection_limit(3));
    serves_every_lock(&Rented::start_each(ServerKind::Valkey, rule), "redis");
}

#[test]
fn where_the_plan_is_used_up_a_lost_lock_says_so() {
    let rented = Rented::start(ServerKind::Valkey, &Rule::plan_limit(usize::MAX));
    let client = short_lived(&rented.urls("redis"), TTL_MS);
    let held = client.mutex("a").acquire(within(0)).expect("free");
    for service in &rented.services {
        service.follow([Rule::plan_limit(0)]);
    }
    eventually(LONG, "it cannot be renewed", || !held.is_held());
    let next = client.mutex("b").acquire(within(0));
    for error in [held.check(), next.map(drop)] {
        let error = error.expect_err("nothing is answered").to_string();
        assert!(error.contains("limit"), "{error}");
    }
}
