//! Servers that go and come: told when it happens, in order, with what is left, and without any call.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorlock::{ClientBuilder, Event, EventKind, blocking};
use quorlock_test_support::{
    Cluster, Flow, Server, ServerKind, ServerOptions, Servers, eventually,
};

use crate::helpers::{LONG, in_use, patient, proxies, within};

/// A client that nobody calls, and what it tells of its nodes.
struct Observed {
    client: blocking::Client,
    told: Arc<Mutex<Vec<Event>>>,
}

impl Observed {
    fn connect(builder: ClientBuilder, nodes: &[String]) -> Observed {
        let told = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&told);
        let hear = move |event: &Event| {
            use EventKind::{Admitted, Guarded, NodeBack, NodeLost, NodeSlow};
            if [Guarded, Admitted, NodeLost, NodeSlow, NodeBack].contains(&event.kind) {
                heard.lock().expect("whole").push(event.clone());
            }
        };
        let client = builder.on_event(hear).connect(nodes).expect("valid");
        let client = blocking::Client::from(client);
        Observed { client, told }
    }

    /// What was told so far: the kind, and the place of the node in `urls`.
    fn told(&self, urls: &[String]) -> Vec<(&'static str, usize)> {
        let told = self.told.lock().expect("whole");
        let place = |node: &str| urls.iter().position(|url| url == node).expect("a node");
        let told = told.iter().map(|one| (one.kind.name(), place(&one.detail)));
        told.collect()
    }

    /// Waits until `count` events were told; gives the last.
    #[track_caller]
    fn last(&self, count: usize) -> Event {
        let told = || self.told.lock().expect("whole");
        eventually(LONG, "an event", || told().len() >= count);
        assert_eq!(told().len(), count, "{:?}", told());
        told().last().expect("one").clone()
    }
}

fn durable(count: usize) -> Servers {
    Servers::start(count, ServerOptions::new(ServerKind::Valkey).append_only())
}

#[test]
fn each_loss_and_each_return_is_told_with_what_is_left() {
    let servers = durable(5);
    let urls = servers.urls();
    let watching = Observed::connect(patient(), &urls);
    watching.client.health().expect("all are there");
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
    for (step, (node, comes, meaning)) in steps.into_iter().enumerate() {
        match comes {
            true => servers[node].start_again(),
            false => servers[node].kill(),
        }
        let event = watching.last(step + 1);
        let (kind, what) = match comes {
            true => (EventKind::NodeBack, "is back after"),
            false => (EventKind::NodeLost, "is unavailable: connection refused"),
        };
        assert_eq!((event.kind, &*event.detail), (kind, &*urls[node]));
        let said = &event.cause;
        assert!(
            said.starts_with(&format!("{} {what}", urls[node])),
            "{said}"
        );
        assert!(said.ends_with(meaning), "{said}");
        assert_eq!(event.span > Duration::ZERO, comes);
    }
    let stats = watching.client.stats().expect("open");
    assert_eq!(
        (stats.nodes_lost, stats.nodes_back, stats.nodes_slow),
        (3, 3, 0)
    );
    assert!(watching.client.close(LONG).expect("own"));
    servers[0].kill();
    thread::sleep(Duration::from_secs(1));
    watching.last(6);
}

/// One that was closed says nothing more, also where a server is lost at that moment.
#[test]
fn closing_is_no_loss() {
    let servers = durable(3);
    for is_closed in [true, false] {
        let watching = Observed::connect(patient(), &servers.urls());
        watching.client.health().expect("all are there");
        servers[0].kill();
        match is_closed {
            true => drop(watching.client.close(LONG)),
            false => drop(watching.client),
        }
        thread::sleep(Duration::from_secs(1));
        assert!(watching.told.lock().expect("whole").is_empty());
        servers[0].start_again();
    }
}

#[test]
fn a_server_that_hangs_is_noticed_while_nobody_calls() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let watching = Observed::connect(patient(), &servers.urls());
    watching.client.health().expect("it is there");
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
fn a_client_that_starts_without_a_node_says_so_once() {
    let servers = Servers::start(3, ServerKind::Valkey);
    in_use(&servers);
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

/// Servers, proxies and balancers end connections now and then.
#[test]
fn a_connection_that_is_made_anew_is_no_loss() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let watching = Observed::connect(patient(), &servers.urls());
    watching.client.health().expect("all are there");
    for _ in 0..10 {
        let kill = |server: &Server| {
            server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"])
        };
        servers.iter().for_each(|server| drop(kill(server)));
        thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(watching.told(&servers.urls()), []);
}

/// It is there, and has no vote: that is not "back".
#[test]
fn a_node_that_lost_its_data_is_back_once_it_votes() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let urls = servers.urls();
    let watching = Observed::connect(patient().ttl(Duration::from_secs(2)), &urls);
    watching.client.health().expect("all are there");
    servers[1].kill();
    watching.last(1);
    servers[1].start_again();
    eventually(LONG, "it votes", || watching.told(&urls).len() >= 4);
    let mut told = watching.told(&urls);
    // These two come together.
    told[2..].sort_unstable();
    let expected = ["node_lost", "guarded", "admitted", "node_back"];
    assert_eq!(told, expected.map(|kind| (kind, 1)));
}

#[test]
#[ignore = "long: tight time limit"]
fn a_node_whose_votes_come_too_late_is_slow_until_they_do_not() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let urls: Vec<String> = proxies
        .iter()
        .map(quorlock_test_support::Proxy::url)
        .collect();
    let builder = patient().node_timeout(Duration::from_millis(200));
    let watching = Observed::connect(builder, &urls);
    watching.client.health().expect("all are there");
    let work = || {
        let guard = watching.client.mutex("a").acquire(within(10_000));
        guard.expect("two of three").release().expect("held");
        thread::sleep(Duration::from_millis(50));
        watching.told(&urls)
    };
    proxies[1].replies(Flow::delay(Duration::from_millis(350)));
    eventually(LONG, "it is slow", || work() == [("node_slow", 1)]);
    let event = watching.last(1);
    assert!(event.span >= Duration::from_millis(350), "{event:?}");
    assert!(event.cause.contains("node_timeout is 200 ms"), "{event:?}");
    assert!(event.cause.contains("2 of 3 nodes can vote"), "{event:?}");
    proxies[1].pass();
    // Nobody calls any more: it is asked.
    assert_eq!(watching.last(2).kind, EventKind::NodeBack);
}

/// What was told of a node before stays told, and one that is added is watched like the others.
#[test]
fn the_nodes_of_another_list_are_watched_too() {
    let servers = durable(4);
    let urls = servers.urls();
    let watching = Observed::connect(patient().ttl(Duration::from_secs(2)), &urls[..3]);
    watching.client.health().expect("all are there");
    servers[0].kill();
    watching.last(1);
    watching.client.change_nodes(&urls, LONG).expect("one more");
    servers[3].kill();
    let lost = || {
        let told = watching.told(&urls);
        told.into_iter()
            .filter(|(kind, _)| *kind == "node_lost")
            .collect::<Vec<_>>()
    };
    eventually(LONG, "the new one is lost", || lost().len() >= 2);
    assert_eq!(lost(), [("node_lost", 0), ("node_lost", 3)]);
}

/// The locks that a lost server of a cluster keeps have no vote there, though the others answer.
#[test]
#[ignore = "long: slow"]
fn a_cluster_that_loses_a_server_is_told() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    let watching = Observed::connect(patient(), &[cluster.url("")]);
    watching.client.health().expect("it is there");
    cluster.servers[1].kill();
    let lost = watching.last(1);
    assert_eq!(lost.kind, EventKind::NodeLost);
    assert!(
        lost.cause.contains("has lost one of its servers: "),
        "{lost:?}"
    );
    cluster.servers[1].start_again();
    assert_eq!(watching.last(2).kind, EventKind::NodeBack);
}
