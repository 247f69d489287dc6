//! A renewal that arrives after later renewals must not shorten the lock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorlock::{AcquireOptions, ErrorKind, blocking};
use quorlock_server_tests::locks;
use quorlock_test_support::{
    Decision, Flow, Proxy, Reply, Rule, Server, ServerKind, Service, eventually,
};

use crate::helpers::{LONG, blocking, impatient_client, mark_as_used, within};

const SHORT: Duration = Duration::from_secs(30);
const INITIAL: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

type Acquire = fn(&blocking::Client, AcquireOptions) -> quorlock::Result<blocking::Guard>;

const LOCK_TYPES: [(&str, Acquire); 5] = [
    ("mutex", |client, options| {
        client.mutex("a").acquire(options)
    }),
    ("multi", |client, options| {
        client.multi(["a", "b"]).acquire(options)
    }),
    ("semaphore", |client, options| {
        client.semaphore("a", 3).acquire(options.permits(2))
    }),
    ("writer", |client, options| {
        client.rwlock("a").write().acquire(options)
    }),
    ("reader", |client, options| {
        client.rwlock("a").read().acquire(options)
    }),
];

type Commands = Arc<Mutex<Vec<Vec<Vec<u8>>>>>;

/// Records the script calls that pass through the service, except for the marker's.
fn recording(commands: &Commands) -> Rule {
    let commands = Arc::clone(commands);
    Rule::new(move |command| {
        if command[0].starts_with(b"EVAL") && command[3] != b"quorlock:marker" {
            commands.lock().expect("no panic").push(command.to_vec());
        }
        Decision::Pass
    })
}

/// Returns the remaining time of every lock key and reader on `server`.
fn remaining(server: &Server) -> Vec<Duration> {
    let number = |reply: &Reply| reply.text().and_then(|text| text.parse::<f64>().ok());
    let left = |key: &String| {
        if !key.ends_with(":readers") {
            let ms = server.command(&["PTTL", key]).int().expect("a TTL");
            return Duration::from_millis(ms.try_into().expect("expires"));
        }
        let reader = server.command(&["ZRANGE", key, "0", "0", "WITHSCORES"]);
        let now = number(&server.command(&["TIME"]).items()[0]).expect("seconds");
        let until = number(&reader.items()[1]).expect("microseconds") / 1e6;
        Duration::from_secs_f64(until - now - 1.0)
    };
    let all: Vec<Duration> = locks(server).iter().map(left).collect();
    assert!(!all.is_empty(), "the lock has no keys");
    all
}

/// Renews with `late_ttl`, extends the lock to an hour, and then delivers the first renewal again.
fn replay_renewal(server: &Server, late_ttl: Duration) {
    let commands = Commands::default();
    let rule = Rule::without(&["CLIENT"]).and(recording(&commands));
    mark_as_used(std::slice::from_ref(server));
    let service = Service::start(server, rule);
    let client = blocking(&[service.url()]);
    for (name, acquire) in LOCK_TYPES {
        let guard = acquire(&client, within(10_000).ttl(INITIAL)).expect("free");
        commands.lock().expect("no panic").clear();
        guard.extend_for(late_ttl).expect("held");
        let left = remaining(server);
        assert!(
            left.iter().all(|left| *left <= late_ttl),
            "{name}: {left:?}"
        );
        let late = commands.lock().expect("no panic").clone();
        assert!(!late.is_empty(), "{name}: no renewal was recorded");
        guard.extend_for(HOUR).expect("held");
        for command in late {
            let reply = server.command(&command);
            assert!(reply.error().is_none(), "{name}: {reply:?}");
        }
        let left = remaining(server);
        assert!(left.iter().all(|left| *left > HOUR / 2), "{name}: {left:?}");
        guard.release().expect("held");
    }
}

#[test]
fn late_renewal_does_not_shorten_an_extended_lock() {
    for kind in ServerKind::tested() {
        replay_renewal(&Server::start(kind), INITIAL);
    }
}

#[test]
fn late_request_for_a_shorter_ttl_does_not_shorten_an_extended_lock() {
    for kind in ServerKind::tested() {
        replay_renewal(&Server::start(kind), SHORT);
    }
}

#[test]
fn late_renewal_does_not_shorten_the_lock_of_a_user_without_pttl() {
    let server = Server::start(ServerKind::Redis62.or_default());
    let rules = [
        "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-pttl",
    ];
    assert!(server.command(&rules).is_ok());
    let commands = Commands::default();
    let service = Service::start(&server, recording(&commands));
    let client = blocking(&[format!("redis://app:secret@{}", service.addr())]);
    let guard = client.mutex("a").acquire(within(10_000).ttl(INITIAL));
    let guard = guard.expect("free");
    guard.extend().expect("held");
    let late = commands.lock().expect("no panic").pop().expect("recorded");
    guard.extend_for(HOUR).expect("held");
    assert!(server.command(&late).error().is_none());
    assert!(remaining(&server)[0] > HOUR / 2);
}

/// `SET … IFEQ … PX` cannot be made safe on the server, so the client must not rely on a longer TTL.
#[test]
#[ignore = "long: needs another server version"]
fn longer_ttl_without_scripts_is_granted_only_if_the_old_connection_can_be_killed() {
    for may_kill in [false, true] {
        let server = Server::start(ServerKind::Valkey9);
        let rule = match may_kill {
            true => Rule::forbidding(&["EVAL", "EVALSHA"]),
            false => Rule::forbidding(&["EVAL", "EVALSHA", "CLIENT"]),
        };
        let service = Service::start(&server, rule);
        let proxy = Proxy::start(service.addr());
        let client = impatient_client(&[proxy.url()]);
        let guard = client.mutex("a").acquire(within(10_000).ttl(INITIAL));
        let guard = guard.expect("free");
        proxy.existing().requests(Flow::Discard);
        guard.extend().expect_err("the renewal is not answered");
        proxy.existing().cut();
        let renews = || guard.extend().is_ok();
        eventually(LONG, "the same TTL is confirmed", renews);
        let extended = guard.extend_for(HOUR).map_err(|error| error.kind());
        if may_kill {
            assert_eq!(extended, Ok(()));
        } else {
            assert_eq!(extended, Err(ErrorKind::QuorumUnavailable));
            assert!(guard.remaining() <= INITIAL);
        }
    }
}
