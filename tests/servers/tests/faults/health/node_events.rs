//! The client emits ordered events when nodes fail and recover, even while it is idle.
//!
//! A node "votes" if its reply counts towards the majority that a lock needs.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorlock::{ClientBuilder, Event, EventKind, blocking};
use quorlock_test_support::{
    Cluster, Flow, Server, ServerKind, ServerOptions, Servers, eventually,
};

use crate::helpers::{LONG, impatient, mark_as_used, patient, patient_with_ttl, proxies, within};

/// An idle client and the node events that it has emitted.
struct Observed {
    client: blocking::Client,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Observed {
    fn connect(builder: ClientBuilder, nodes: &[String]) -> Observed {
        let events = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&events);
        let on_event = move |event: &Event| {
            use EventKind::{Admitted, Guarded, NodeBack, NodeLost, NodeSlow};
            if [Guarded, Admitted, NodeLost, NodeSlow, NodeBack].contains(&event.kind) {
                recorded.lock().expect("not poisoned").push(event.clone());
            }
        };
        let client = builder.on_event(on_event).connect(nodes).expect("valid");
        let client = blocking::Client::from(client);
        Observed { client, events }
    }

    /// Returns the kind of each event so far, with the index of its node in `urls`.
    fn events(&self, urls: &[String]) -> Vec<(&'static str, usize)> {
        let events = self.events.lock().expect("not poisoned");
        let place = |node: &str| urls.iter().position(|url| url == node).expect("a node");
        let events = events
            .iter()
            .map(|one| (one.kind.name(), place(&one.detail)));
        events.collect()
    }

    /// Waits until `count` events have been emitted, and returns the last.
    #[track_caller]
    fn last(&self, count: usize) -> Event {
        let events = || self.events.lock().expect("not poisoned");
        eventually(LONG, "an event", || events().len() >= count);
        let events = events().clone();
        assert_eq!(events.len(), count, "{events:?}");
        events.last().expect("one").clone()
    }
}

fn durable(count: usize) -> Servers {
    Servers::start(count, ServerOptions::new(ServerKind::Valkey).append_only())
}

#[test]
fn each_failure_and_recovery_is_reported_with_the_remaining_votes() {
    let servers = durable(5);
    let urls = servers.urls();
    let watching = Observed::connect(patient(), &urls);
    watching.client.health().expect("all nodes respond");
    let steps: [(usize, bool, &str); 6] = [
        (
            1,
            false,
            "4 of 5 nodes can vote and a lock needs 3, so 1 more may fail",
        ),
        (
            3,
            false,
            "3 of 5 nodes can vote and a lock needs 3, so one more failure stops all locking",
        ),
        (
            0,
            false,
            "2 of 5 nodes can vote and a lock needs 3, so no lock can be acquired",
        ),
        (
            3,
            true,
            "3 of 5 nodes can vote and a lock needs 3, so one more failure stops all locking",
        ),
        (
            0,
            true,
            "4 of 5 nodes can vote and a lock needs 3, so 1 more may fail",
        ),
        (
            1,
            true,
            "5 of 5 nodes can vote and a lock needs 3, so 2 more may fail",
        ),
    ];
    for (step, (node, is_back, meaning)) in steps.into_iter().enumerate() {
        match is_back {
            true => servers[node].restart(),
            false => servers[node].kill(),
        }
        let event = watching.last(step + 1);
        let (kind, what) = match is_back {
            true => (EventKind::NodeBack, "is back after"),
            false => (EventKind::NodeLost, "is unavailable: connection refused"),
        };
        assert_eq!((event.kind, &*event.detail), (kind, &*urls[node]));
        let cause = &event.cause;
        assert!(
            cause.starts_with(&format!("{} {what}", urls[node])),
            "{cause}"
        );
        assert!(cause.ends_with(meaning), "{cause}");
        assert_eq!(event.span > Duration::ZERO, is_back);
    }
    let stats = watching.client.stats().expect("open");
    assert_eq!(
        (stats.nodes_lost, stats.nodes_back, stats.nodes_slow),
        (3, 3, 0)
    );
    assert!(watching.client.close(LONG).expect("not forked"));
    servers[0].kill();
    thread::sleep(Duration::from_secs(1));
    watching.last(6);
}

/// A closed client emits no more events, even if a server fails at the same moment.
#[test]
fn closed_client_emits_no_node_events() {
    let servers = durable(3);
    for is_closed in [true, false] {
        let watching = Observed::connect(patient(), &servers.urls());
        watching.client.health().expect("all nodes respond");
        servers[0].kill();
        match is_closed {
            true => drop(watching.client.close(LONG)),
            false => drop(watching.client),
        }
        // After a pause of the machine, the client can report the failure before it is closed.
        watching.events.lock().expect("not poisoned").clear();
        thread::sleep(Duration::from_secs(1));
        assert!(watching.events.lock().expect("not poisoned").is_empty());
        servers[0].restart();
    }
}

#[test]
fn idle_client_detects_a_hung_server() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let watching = Observed::connect(impatient(), &servers.urls());
    watching.client.health().expect("present");
    servers[0].pause();
    let lost = watching.last(1);
    assert_eq!(lost.kind, EventKind::NodeLost);
    assert!(
        lost.cause.ends_with("so no lock can be acquired"),
        "{lost:?}"
    );
    servers[0].resume();
    assert_eq!(watching.last(2).kind, EventKind::NodeBack);
}

#[test]
fn node_that_is_down_at_startup_is_reported_once() {
    let servers = Servers::start(3, ServerKind::Valkey);
    mark_as_used(&servers);
    servers[2].kill();
    let watching = Observed::connect(patient(), &servers.urls());
    let event = watching.last(1);
    assert_eq!(
        (event.kind, &*event.detail),
        (EventKind::NodeLost, &*servers[2].url())
    );
    thread::sleep(Duration::from_secs(2));
    watching.last(1);
}

/// Servers, proxies and load balancers occasionally close connections.
#[test]
fn successful_reconnect_emits_no_event() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let watching = Observed::connect(patient(), &servers.urls());
    watching.client.health().expect("all nodes respond");
    for _ in 0..10 {
        let kill = |server: &Server| {
            server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"])
        };
        servers.iter().for_each(|server| drop(kill(server)));
        thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(watching.events(&servers.urls()), []);
}

/// A node that is reachable but cannot vote does not count as recovered.
#[test]
fn node_that_lost_its_data_is_reported_as_recovered_only_when_it_votes_again() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let urls = servers.urls();
    let watching = Observed::connect(patient_with_ttl(Duration::from_secs(2)), &urls);
    watching.client.health().expect("all nodes respond");
    servers[1].kill();
    watching.last(1);
    servers[1].restart();
    eventually(LONG, "the node votes", || watching.events(&urls).len() >= 4);
    let mut events = watching.events(&urls);
    // These two events can arrive in either order.
    events[2..].sort_unstable();
    let expected = ["node_lost", "guarded", "admitted", "node_back"];
    assert_eq!(events, expected.map(|kind| (kind, 1)));
}

#[test]
#[ignore = "long: tight time limit"]
fn node_is_reported_as_slow_until_it_responds_in_time() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let urls: Vec<String> = proxies
        .iter()
        .map(quorlock_test_support::Proxy::url)
        .collect();
    let builder = patient().node_timeout(Duration::from_millis(200));
    let watching = Observed::connect(builder, &urls);
    watching.client.health().expect("all nodes respond");
    let work = || {
        let guard = watching.client.mutex("a").acquire(within(10_000));
        guard.expect("two of three").release().expect("held");
        thread::sleep(Duration::from_millis(50));
        watching.events(&urls)
    };
    proxies[1].replies(Flow::delay(Duration::from_millis(350)));
    eventually(LONG, "it is slow", || work() == [("node_slow", 1)]);
    let event = watching.last(1);
    assert!(event.span >= Duration::from_millis(350), "{event:?}");
    assert!(event.cause.contains("node_timeout is 200 ms"), "{event:?}");
    assert!(event.cause.contains("2 of 3 nodes can vote"), "{event:?}");
    proxies[1].pass();
    // The client is idle now, so it must probe the node to see the recovery.
    assert_eq!(watching.last(2).kind, EventKind::NodeBack);
}

/// `change_nodes` does not repeat earlier events, and the added node is monitored like the others.
#[test]
fn node_added_by_change_nodes_is_monitored() {
    let servers = durable(4);
    let urls = servers.urls();
    let watching = Observed::connect(patient_with_ttl(Duration::from_secs(2)), &urls[..3]);
    watching.client.health().expect("all nodes respond");
    servers[0].kill();
    watching.last(1);
    watching.client.change_nodes(&urls, LONG).expect("one more");
    servers[3].kill();
    let lost = || {
        let events = watching.events(&urls);
        events
            .into_iter()
            .filter(|(kind, _)| *kind == "node_lost")
            .collect::<Vec<_>>()
    };
    eventually(LONG, "the new one is lost", || lost().len() >= 2);
    assert_eq!(lost(), [("node_lost", 0), ("node_lost", 3)]);
}

/// The cluster cannot vote on the locks of its failed server, although its other servers respond.
#[test]
#[ignore = "long: slow"]
fn failure_of_one_cluster_server_is_reported() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    let watching = Observed::connect(patient(), &[cluster.url("")]);
    watching.client.health().expect("present");
    cluster.servers[1].kill();
    let lost = watching.last(1);
    assert_eq!(lost.kind, EventKind::NodeLost);
    assert!(
        lost.cause.contains("has lost one of its servers: "),
        "{lost:?}"
    );
    cluster.servers[1].restart();
    assert_eq!(watching.last(2).kind, EventKind::Guarded);
    watching.client.admit(&cluster.url("")).expect("reachable");
    watching.last(4);
    let events = watching.events.lock().expect("not poisoned");
    assert!(
        events.iter().any(|event| event.kind == EventKind::NodeBack),
        "{events:?}"
    );
}
