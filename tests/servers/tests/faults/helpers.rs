//! Provides the servers, clients, assertions and worker program that all fault tests share.

use std::time::Duration;

use quorlock::testing::quorum::NodeRanking;
use quorlock::testing::types::Keys;
use quorlock::{
    AcquireOptions, Client, ClientBuilder, ErrorKind, FaultClass, NodeStatus, blocking,
};
use quorlock_server_tests::{Worker, leftovers, locks};
use quorlock_test_support::{
    Proxy, Reply, Server, ServerKind, ServerOptions, Servers, eventually, holds_within, is_long_run,
};

/// A time limit that only a hang exceeds, even on a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Returns the size of a workload: `long` in `make test-long`, and otherwise `short`.
pub(crate) fn workload<T>(short: T, long: T) -> T {
    if is_long_run() { long } else { short }
}

pub(crate) fn five() -> Servers {
    Servers::start(5, ServerKind::Valkey)
}

/// Five servers that keep their data when they are killed.
pub(crate) fn five_durable() -> Servers {
    Servers::start(5, ServerOptions::new(ServerKind::Valkey).append_only())
}

pub(crate) fn proxies(servers: &[Server]) -> Vec<Proxy> {
    servers
        .iter()
        .map(|server| Proxy::start(server.addr()))
        .collect()
}

pub(crate) fn urls(proxies: &[Proxy]) -> Vec<String> {
    proxies.iter().map(Proxy::url).collect()
}

/// The TTL of a lock whose renewal a test waits for. The lock survives a pause of the machine of 2.4 s.
pub(crate) const RENEWED_TTL: Duration = Duration::from_millis(3_600);

/// The default node timeout for the default TTL.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a builder whose timeouts outlast a pause of the machine.
///
/// Setting the node timeout also replaces the shorter default limits. Otherwise the client would wait only 50 ms for a
/// minority, and would close a connection after 1.25 s without a reply.
pub(crate) fn patient() -> ClientBuilder {
    Client::builder()
        .node_timeout(NODE_TIMEOUT)
        .connect_timeout(Duration::from_secs(3))
}

/// Works like [`patient`] for any TTL. The node timeout must not exceed the TTL.
pub(crate) fn patient_with_ttl(ttl: Duration) -> ClientBuilder {
    patient().ttl(ttl).node_timeout(NODE_TIMEOUT.min(ttl))
}

/// Returns a builder for a test that waits until a request to a hung server times out.
pub(crate) fn impatient() -> ClientBuilder {
    Client::builder().node_timeout(Duration::from_millis(500))
}

pub(crate) fn impatient_client(nodes: &[String]) -> blocking::Client {
    impatient().connect(nodes).expect("valid nodes").into()
}

pub(crate) fn client(nodes: &[String]) -> Client {
    patient().connect(nodes).expect("valid nodes")
}

pub(crate) fn blocking(nodes: &[String]) -> blocking::Client {
    client(nodes).into()
}

/// Marks the servers as previously used. Unused servers would wait for one TTL if a node is unreachable.
pub(crate) fn mark_as_used(servers: &[Server]) {
    for server in servers {
        server.command(&["SET", "quorlock:marker", "o before - 1 0 0 -"]);
    }
}

/// Returns a client that pauses a server for the full TTL after any loss, including a flush. Its servers vote now.
pub(crate) fn strict(builder: ClientBuilder, nodes: &[String]) -> blocking::Client {
    let built = builder.assume_fresh(false).connect(nodes);
    let client = blocking::Client::from(built.expect("valid nodes"));
    for node in nodes {
        client.admit(node).expect("reachable");
    }
    client
}

/// Returns a client whose locks have a TTL of `ttl_ms`.
pub(crate) fn short_lived(nodes: &[String], ttl_ms: u64) -> blocking::Client {
    let built = patient_with_ttl(Duration::from_millis(ttl_ms)).connect(nodes);
    built.expect("valid nodes").into()
}

pub(crate) fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

/// Starts a worker process for these nodes, and waits until it is ready.
pub(crate) fn worker(nodes: &[String], ttl_ms: u64, renew: bool) -> Worker {
    let args = [nodes.join(","), ttl_ms.to_string(), renew.to_string()];
    let mut worker = Worker::start(env!("CARGO_BIN_EXE_worker"), &args);
    worker.read_line("ready", LONG);
    worker
}

/// Returns the index of the queue node of the lock `name`, if the nodes in `down` are unreachable.
pub(crate) fn queue_node_of(name: &str, servers: &Servers, down: &[usize]) -> usize {
    let (urls, hash) = (servers.urls(), Keys::new("", name).expect("valid").hash());
    let ranking = NodeRanking::new(urls.iter().map(String::as_str));
    let queue_node = ranking.first(hash, |node| !down.contains(&node));
    queue_node.expect("a reachable node")
}

/// Returns the string value of a key.
pub(crate) fn value(server: &Server, key: &str) -> Option<String> {
    server.command(&["GET", key]).text()
}

/// Waits until all servers have the same owner token in `key`, and returns it. An acquire waits only for a majority.
#[track_caller]
pub(crate) fn owner(servers: &[Server], key: &str) -> String {
    let first = || value(&servers[0], key);
    eventually(LONG, "one owner everywhere", || {
        first().is_some() && servers.iter().all(|server| value(server, key) == first())
    });
    first().expect("held")
}

/// Sets a lock key as another library would.
pub(crate) fn set_foreign(server: &Server, key: &str, ttl_ms: u64) {
    let token = "0f2c86aa-4c5b-4a6e-9c3a-5c1f7c9d1b7e";
    let set: Reply = server.command(&["SET", key, token, "NX", "PX", &ttl_ms.to_string()]);
    assert!(set.is_ok(), "{set:?}");
}

/// Makes all lock keys expire immediately.
pub(crate) fn expire_locks(servers: &[Server]) {
    for server in servers {
        for key in locks(server) {
            let ttl = server.command(&["PTTL", &key]);
            assert_ne!(ttl, Reply::Int(-1), "{key} would never expire");
            server.command(&["PEXPIRE", &key, "0"]);
        }
    }
}

/// Asserts that all lock keys are deleted, long before they could have expired.
#[track_caller]
pub(crate) fn assert_nothing_held(servers: &[Server]) {
    let held = || -> Vec<_> {
        let of = |server| locks(server).into_iter().map(move |key| (server, key));
        let all = servers.iter().flat_map(of);
        all.map(|(server, key)| (server.addr(), value(server, &key), key))
            .collect()
    };
    let is_free = holds_within(Duration::from_secs(5), || held().is_empty());
    assert!(is_free, "still held: {:?}", held());
}

/// Waits until every key with a TTL is gone, so that only counters remain.
#[track_caller]
pub(crate) fn assert_nothing_left(servers: &[Server]) {
    for server in servers {
        let what = format!("no keys remain, but found {:?}", leftovers(server));
        eventually(LONG, &what, || leftovers(server).is_empty());
    }
}

/// Asserts that `error` is `QuorumUnavailable` with one outcome per node, and that every fault is in `classes`. The
/// error must list enough faults to rule out a majority, and at most `faulted`.
#[track_caller]
pub(crate) fn assert_unavailable(
    error: &quorlock::Error,
    nodes: usize,
    faulted: usize,
    classes: &[FaultClass],
) {
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    assert_eq!(error.outcomes().len(), nodes, "{error}");
    let mut expected = 0;
    for outcome in error.outcomes() {
        match &outcome.status {
            NodeStatus::Faulted(fault) => {
                assert!(classes.contains(&fault.class), "{error}");
                expected += 1;
            }
            // A call that can no longer reach a majority does not wait for the remaining nodes.
            NodeStatus::Granted | NodeStatus::Unheard => {}
            other => panic!("{other:?}: {error}"),
        }
    }
    let needed = (nodes - nodes / 2).min(faulted);
    assert!((needed..=faulted).contains(&expected), "{error}");
}

/// Returns the median duration.
pub(crate) fn median(mut spans: Vec<Duration>) -> Duration {
    spans.sort();
    spans[spans.len() / 2]
}
