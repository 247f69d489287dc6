//! Users who may use no channel, as an ACL makes them that does not name any: nobody can call their waiters, which ask.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorlock::testing::types::Keys;
use quorlock::{AcquireOptions, Result, blocking};
use quorlock_server_tests::requests;
use quorlock_test_support::{
    Reply, Rule, Ruling, Server, ServerKind, ServerOptions, Servers, Service, eventually, in_time,
    repeat_if_paused,
};

use crate::helpers::{LONG, home_of, median, nothing_held, within};

/// As people write it.
const DEAF: &str = "on >pw ~* resetchannels +@all";

fn servers(nodes: usize, kind: ServerKind) -> Servers {
    Servers::start(nodes, ServerOptions::new(kind).user("deaf", DEAF))
}

/// Who is not heard for a moment leaves the queue for that of another node, which on a busy machine is no sign of
/// anything.
fn connect(nodes: &[String]) -> blocking::Client {
    let builder = blocking::Client::builder().node_timeout(Duration::from_secs(5));
    builder.connect(nodes).expect("valid nodes").into()
}

fn deaf(servers: &Servers) -> blocking::Client {
    let urls: Vec<String> = servers
        .iter()
        .map(|server| server.url_as("deaf", "pw"))
        .collect();
    connect(&urls)
}

type Acquire = fn(&blocking::Client, AcquireOptions) -> Result<blocking::Guard>;

const LOCKS: [(&str, Acquire); 4] = [
    ("a mutex", |client, options| {
        client.mutex("a").acquire(options)
    }),
    ("two names", |client, options| {
        client.multi(["a", "b"]).acquire(options)
    }),
    ("a semaphore", |client, options| {
        client.semaphore("a", 1).acquire(options)
    }),
    ("a writer", |client, options| {
        client.rwlock("a").write().acquire(options)
    }),
];

/// How many wait for anything called `a`.
fn waiting(servers: &Servers, client: &blocking::Client) -> u64 {
    let slots = client.semaphore("a", 1).inspect().expect("open");
    let nodes = client.inspect("a").expect("open").nodes;
    let most = |counts: &mut dyn Iterator<Item = Option<u64>>| counts.flatten().max().unwrap_or(0);
    // A writer registers on every node, but only the queue node gives it a position.
    let writers = nodes[home_of("a", servers, &[])].sharers_waiting;
    most(&mut nodes.iter().map(|node| node.waiters))
        .max(writers.unwrap_or(0))
        .max(most(&mut slots.nodes.iter().map(|node| node.waiters)))
}

/// Seven wait for the same lock. Gives the order in which they had it.
fn served(servers: &Servers, watcher: &blocking::Client, what: &str, acquire: Acquire) -> Vec<u64> {
    let order = Arc::new(Mutex::new(Vec::new()));
    let holder = acquire(&deaf(servers), within(0)).expect("free");
    let mut waiters = Vec::new();
    for turn in 0..7 {
        let client = match turn % 3 {
            2 => connect(&servers.urls()),
            _ => deaf(servers),
        };
        let order = Arc::clone(&order);
        waiters.push(thread::spawn(move || {
            let guard = acquire(&client, within(60_000)).expect("its turn comes");
            order.lock().expect("no panic").push(turn);
            guard.release().expect("held");
        }));
        eventually(LONG, what, || waiting(servers, watcher) == turn + 1);
    }
    holder.release().expect("held");
    for waiter in waiters {
        waiter.join().expect("no panic");
    }
    nothing_held(servers);
    std::mem::take(&mut *order.lock().expect("no panic"))
}

/// Everybody in turn, whoever of them may listen and publish, and whoever may not.
#[test]
#[ignore = "long: slow"]
fn waiters_without_a_channel_come_in_order_beside_others() {
    for kind in ServerKind::tested() {
        let servers = servers(3, kind);
        let watcher = connect(&servers.urls());
        for (what, acquire) in LOCKS {
            // A waiter that cannot poll for 600 ms loses its position.
            repeat_if_paused(&format!("{kind:?}, {what}"), || {
                let order = served(&servers, &watcher, what, acquire);
                match order.is_sorted() {
                    true => Ok(()),
                    false => Err(format!("served in the order {order:?}")),
                }
            });
        }
    }
}

/// Asking costs, so the longer nothing happens the less often it is done.
#[test]
#[ignore = "long: tight time limit"]
fn waiters_without_a_channel_ask_seldom_and_are_there_soon() {
    let servers = servers(3, ServerKind::Valkey);
    let clients = [deaf(&servers), deaf(&servers)];
    // A pause stretches the measured second, and a waiter that lost its position starts again with short intervals.
    repeat_if_paused("commands per second", || {
        let guard = clients[0].mutex("a").acquire(()).expect("free");
        let waiter = clients[1].clone();
        let waiting_long = thread::spawn(move || {
            let guard = waiter.mutex("a").acquire(within(60_000));
            guard.expect("its turn comes").release().expect("held");
        });
        eventually(LONG, "it stands in the queue", || {
            waiting(&servers, &clients[0]) == 1
        });
        // Measurements over time: there is nothing to wait for.
        let asked = |span: Duration| {
            let all = || servers.iter().map(requests).sum::<u64>();
            let before = all();
            thread::sleep(span);
            all() - before
        };
        let (early, late) = (asked(Duration::from_secs(1)), {
            thread::sleep(Duration::from_secs(1));
            asked(Duration::from_secs(1))
        });
        println!("one waiter: {early} commands in its first second, {late} in its third");
        guard.release().expect("held");
        waiting_long.join().expect("no panic");
        match early < 100 && late < 40 {
            true => Ok(()),
            false => Err(format!("{early}, then {late}")),
        }
    });

    let hand_over = || {
        let guard = clients[0].mutex("a").acquire(()).expect("free");
        let waiter = clients[1].clone();
        let next = thread::spawn(move || {
            let guard = waiter.mutex("a").acquire(within(60_000));
            let had = Instant::now();
            guard.expect("its turn comes").release().expect("held");
            had
        });
        eventually(LONG, "it stands in the queue", || {
            waiting(&servers, &clients[0]) == 1
        });
        let released = Instant::now();
        guard.release().expect("held");
        let had = next.join().expect("no panic");
        had.saturating_duration_since(released)
    };
    in_time(Duration::from_millis(100), "as a rule", || {
        median((0..10).map(|_| hand_over()).collect())
    });
}

/// How the one waiter for `a` stands in the queue: `s` where it listens, `p` where it asks.
fn stands(server: &Server) -> Option<char> {
    let queue = Keys::new("", "a").expect("valid").queue();
    let members = server.command(&["ZRANGE", &queue, "0", "-1"]);
    let member = members.items().first().and_then(Reply::text);
    member.and_then(|member| member.chars().last())
}

/// Under RESP2's rules a subscribed connection takes nothing else.
#[test]
fn the_channel_has_a_connection_of_its_own_where_it_must() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let service = Service::start(&server, Rule::resp2_rules_when_subscribed());
        let clients = [0, 1].map(|_| connect(&[service.url()]));
        let channels = || server.command(&["PUBSUB", "CHANNELS", "*"]).items().len();
        let is_handed_over = |way: char| {
            let guard = clients[0].mutex("a").acquire(within(30_000)).expect("free");
            let waiter = clients[1].clone();
            let waiting = thread::spawn(move || waiter.mutex("a").acquire(within(30_000)));
            eventually(LONG, "it waits as it should", || {
                stands(&server) == Some(way)
            });
            guard.release().expect("held");
            let next = waiting.join().expect("no panic").expect("its turn comes");
            next.release().expect("held");
        };
        is_handed_over('s');
        assert_eq!((service.connections(), channels()), (4, 2), "{kind:?}");

        // Gone, it is made again, and the other goes on.
        assert!(server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]).int() == Some(2));
        eventually(LONG, "they listen again", || channels() == 2);
        is_handed_over('s');
        assert_eq!(service.connections(), 6, "{kind:?}");

        // While it is away, waiters ask.
        let refused = Rule::new(
            |command| match command[0].eq_ignore_ascii_case(b"SUBSCRIBE") {
                true => Ruling::refuse("ERR max concurrent connections exceeded"),
                false => Ruling::Pass,
            },
        );
        service.follow([refused]);
        server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        eventually(LONG, "nobody listens", || channels() == 0);
        is_handed_over('p');
        service.follow([Rule::resp2_rules_when_subscribed()]);
        eventually(LONG, "they listen again", || channels() == 2);
        for client in clients {
            client.close(LONG).expect("open");
        }
        eventually(LONG, "they end together", || channels() == 0);
    }
}
