//! Tests how the client handles a proxy that spreads keys over several servers and routes scripts by their first key,
//! as Envoy does.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::Duration;

use quorlock_test_support::{Decision, RespConnection, Rule, ServerKind, Servers, Service};

use crate::helpers::{assert_nothing_held, blocking, within};

/// Sends each command with a key to the shard of its first key. Commands without a key go to the service's own server.
fn by_first_key(servers: &Servers) -> Rule {
    let addresses: Vec<SocketAddr> = servers.iter().map(|server| server.addr()).collect();
    let routing = Rule::by_connection(move || {
        let connect = |address: &SocketAddr| RespConnection::tcp(*address).expect("running");
        let mut shards: Vec<RespConnection> = addresses.iter().map(connect).collect();
        move |command: &[Vec<u8>]| {
            let key = match &command[0][..] {
                b"HELLO" | b"INFO" | b"TIME" => return Decision::Pass,
                b"EVAL" | b"EVALSHA" => &command[3],
                _ => &command[1],
            };
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            let shard = usize::from(hasher.finish().to_le_bytes()[0]) % shards.len();
            Decision::Answer(shards[shard].command(command).expect("a reply"))
        }
    });
    Rule::without(&["CLIENT", "CONFIG", "SUBSCRIBE", "MSETEX"]).and(routing)
}

#[test]
fn proxy_with_several_shards_is_rejected_before_any_work_starts() {
    for shards in [2, 3] {
        let servers = Servers::start(shards, ServerKind::Redis82.or_default());
        let service = Service::start(&servers[0], by_first_key(&servers));
        let client = blocking(&[service.url()]);
        let job = client.once("job", Duration::from_secs(60));
        let results = [
            job.begin(within(2_000)).map(drop),
            client.mutex("a").acquire(within(2_000)).map(drop),
            client.rwlock("b").read().acquire(within(2_000)).map(drop),
        ];
        for result in results {
            let error = result.expect_err("rejected").to_string();
            assert!(
                error.contains("routes scripts by their first key"),
                "{error}"
            );
        }
        assert!(!client.health().expect("a report").has_quorum());
        assert_nothing_held(&servers);
    }
}

#[test]
fn proxy_with_one_shard_is_accepted() {
    let servers = Servers::start(1, ServerKind::Redis82.or_default());
    let service = Service::start(&servers[0], by_first_key(&servers));
    let client = blocking(&[service.url()]);
    let job = client.once("job", Duration::from_secs(60));
    let guard = job.begin(within(10_000)).expect("accepted");
    guard.expect("not done").complete().expect("held");
    assert!(job.is_done().expect("answered"));
}
