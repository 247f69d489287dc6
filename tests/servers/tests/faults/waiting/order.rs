//! Every lock type serves waiters in arrival order. Proxies hold messages back to force the races that could break it.
//!
//! The "queue node" of a lock is the node that stores its queue of waiters.

use std::thread::{scope, sleep};
use std::time::Duration;

use quorlock::blocking::{Client, Guard};
use quorlock::testing::quorum::NodeRanking;
use quorlock::testing::types::Keys;
use quorlock_server_tests::locks;
use quorlock_test_support::{
    Flow, Proxy, Reply, Scope, Server, ServerKind, Servers, eventually, holds_within,
    repeat_if_paused,
};

use crate::helpers::{LONG, assert_nothing_held, proxies, urls, within};

#[derive(Debug, Clone, Copy)]
enum Kind {
    Mutex,
    Multi,
    Semaphore,
    Writer,
    Upgradeable,
}

const KINDS: [Kind; 5] = [
    Kind::Mutex,
    Kind::Multi,
    Kind::Semaphore,
    Kind::Writer,
    Kind::Upgradeable,
];

/// Calls `$method` on the lock of `$kind`; the lock types differ.
macro_rules! call {
    ($kind:expr, $client:expr, $method:ident($options:expr)) => {
        match $kind {
            Kind::Mutex => $client.mutex("a").$method($options),
            Kind::Multi => $client.multi(["a", "b"]).$method($options),
            Kind::Semaphore => $client.semaphore("a", 1).$method($options),
            Kind::Writer => $client.rwlock("a").write().$method($options),
            Kind::Upgradeable => $client.rwlock("a").upgradeable().$method($options),
        }
    };
}

impl Kind {
    fn acquire(self, client: &Client) -> Guard {
        call!(self, client, acquire(within(60_000))).expect("acquired after waiting")
    }

    fn try_acquire(self, client: &Client) -> Option<Guard> {
        call!(self, client, try_acquire(())).expect("all nodes are up")
    }
}

/// Three servers behind proxies. The connections of `first` and of `newcomer` can be held back separately.
struct Fleet {
    first: Client,
    holder: Client,
    second: Client,
    newcomer: Client,
    of_first: Vec<Scope>,
    of_newcomer: Vec<Scope>,
    proxies: Vec<Proxy>,
    servers: Servers,
}

impl Fleet {
    fn start() -> Fleet {
        let servers = Servers::start(3, ServerKind::Valkey);
        let proxies = proxies(&servers);
        let connect = || {
            // No call gives up on a node that is held back.
            let builder = Client::builder().ttl(LONG * 4).node_timeout(LONG * 2);
            let client = Client::from(builder.connect(urls(&proxies)).expect("valid"));
            eventually(LONG, "all nodes respond", || {
                let health = client.health().expect("open");
                health.nodes.iter().all(|node| node.fault.is_none())
            });
            client
        };
        let (first, of_first) = Proxy::opened_by(&proxies, connect);
        let (newcomer, of_newcomer) = Proxy::opened_by(&proxies, connect);
        Fleet {
            first,
            holder: connect(),
            second: connect(),
            newcomer,
            of_first,
            of_newcomer,
            proxies,
            servers,
        }
    }

    /// Waits until `count` waiters are queued and the waiting flag is set. Returns the queue node.
    fn queued(&self, kind: Kind, count: i64) -> usize {
        let lock = match kind {
            Kind::Semaphore => Keys::semaphore("", "a", 1, 1),
            _ => Keys::new("", "a"),
        };
        let ranking = NodeRanking::new(urls(&self.proxies).iter().map(String::as_str));
        let queue_node = ranking
            .first(lock.expect("valid").hash(), |_| true)
            .expect("three nodes");
        eventually(LONG, "the waiters are queued", || {
            let has_flag = |server| !keys(server, "*:waiting").is_empty();
            let has_queue = |server: &Server| {
                let size = |key: &String| server.command(&["ZCARD", key]).int();
                keys(server, "*queue")
                    .iter()
                    .any(|key| size(key) == Some(count))
            };
            has_queue(&self.servers[queue_node]) && self.servers.iter().any(has_flag)
        });
        queue_node
    }

    /// Keeps the present waiters alive for a minute, so that a waiter can be held back for longer than its heartbeat.
    fn pin_waiters(&self) {
        let script = "for _, waiter in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do \
            local sign = tonumber(redis.call('ZSCORE', KEYS[1], waiter)) < 0 and -1 or 1 \
            redis.call('ZINCRBY', KEYS[1], sign * 60000000, waiter) end";
        for server in self.servers.iter() {
            for key in keys(server, "*beats") {
                server.command(&["EVAL", script, "1", &key]);
            }
            for pattern in ["*queue", "*beats", "*:waiting"] {
                for key in keys(server, pattern) {
                    server.command(&["PEXPIRE", &key, "60000"]);
                }
            }
        }
    }

    fn is_locked(&self, node: usize) -> bool {
        !locks(&self.servers[node]).is_empty()
    }

    fn pass(&self) {
        self.of_first
            .iter()
            .chain(&self.of_newcomer)
            .for_each(Scope::pass);
    }
}

fn keys(server: &Server, pattern: &str) -> Vec<String> {
    let Reply::Array(keys) = server.command(&["KEYS", pattern]) else {
        panic!("KEYS returns an array");
    };
    keys.iter().filter_map(Reply::text).collect()
}

/// Runs `round` for each lock type, on new servers on all of which the holder has the lock.
fn with_each_kind_held(round: impl Fn(Kind, &Fleet, Guard) -> Result<(), String>) {
    for kind in KINDS {
        repeat_if_paused(&format!("{kind:?}"), || {
            let fleet = Fleet::start();
            let held = kind.acquire(&fleet.holder);
            eventually(LONG, "every node has the lock", || {
                (0..3).all(|node| fleet.is_locked(node))
            });
            round(kind, &fleet, held)
        });
    }
}

/// The queue node responds last, after the other two have granted the lock.
#[test]
#[ignore = "long: slow"]
fn try_acquire_does_not_overtake_a_waiter_if_the_queue_node_replies_last() {
    with_each_kind_held(|kind, fleet, held| {
        scope(|scope| {
            let waiter = scope.spawn(|| kind.acquire(&fleet.first));
            let queue_node = fleet.queued(kind, 1);
            fleet.of_first.iter().for_each(|node| node.both(Flow::Hold));
            fleet.pin_waiters();
            held.release().expect("held");
            // The release returns after a majority, and the newcomer needs both other nodes.
            assert_nothing_held(&fleet.servers);

            fleet.of_newcomer[queue_node].replies(Flow::Hold);
            let newcomer = scope.spawn(|| kind.try_acquire(&fleet.newcomer));
            eventually(LONG, "the other nodes have decided", || {
                let mut others = (0..3).filter(|node| *node != queue_node);
                newcomer.is_finished() || others.all(|node| fleet.is_locked(node))
            });
            // A newcomer that does not wait for the queue node returns within this time.
            holds_within(Duration::from_millis(100), || newcomer.is_finished());
            fleet.of_newcomer[queue_node].pass();
            let overtook = newcomer.join().expect("no panic").is_some();
            fleet.pass();
            drop(waiter.join().expect("no panic"));
            match overtook {
                true => Err("the newcomer got the lock".to_owned()),
                false => Ok(()),
            }
        })
    });
}

/// The first waiter has the lock on the queue node, and its requests to the other two are delayed.
#[test]
#[ignore = "long: slow"]
fn a_waiter_keeps_its_position_until_it_holds_the_lock() {
    with_each_kind_held(|kind, fleet, held| {
        scope(|scope| {
            let first = scope.spawn(|| drop(kind.acquire(&fleet.first)));
            let queue_node = fleet.queued(kind, 1);
            let second = scope.spawn(|| drop(kind.acquire(&fleet.second)));
            fleet.queued(kind, 2);
            for node in (0..3).filter(|node| *node != queue_node) {
                fleet.of_first[node].requests(Flow::Hold);
            }
            held.release().expect("held");
            // Long enough for the second waiter to poll, and to suspect a stale key on the queue node.
            let mut newcomer_overtook = false;
            for _ in 0..8 {
                sleep(Duration::from_millis(50));
                fleet.pin_waiters();
                newcomer_overtook |= kind.try_acquire(&fleet.newcomer).is_some();
            }
            let second_overtook = second.is_finished();
            fleet.pass();
            first.join().expect("no panic");
            second.join().expect("no panic");
            match (newcomer_overtook, second_overtook) {
                (false, false) => Ok(()),
                wrong => Err(format!("(newcomer, second waiter) overtook: {wrong:?}")),
            }
        })
    });
}

/// Each attempt of the loop holds the fast nodes until the slow queue node rejects it.
#[test]
fn repeated_try_acquire_neither_overtakes_nor_starves_a_waiter() {
    with_each_kind_held(|kind, fleet, held| {
        scope(|scope| {
            let waiter = scope.spawn(|| kind.acquire(&fleet.first));
            let queue_node = fleet.queued(kind, 1);
            fleet.proxies[queue_node].both(Flow::delay(Duration::from_millis(5)));
            held.release().expect("held");
            let (mut attempts, mut overtook) = (0, false);
            while !waiter.is_finished() && attempts < 200 {
                attempts += 1;
                overtook |= kind.try_acquire(&fleet.newcomer).is_some();
            }
            drop(waiter.join().expect("no panic"));
            match overtook || attempts == 200 {
                true => Err(format!("overtook: {overtook}, attempts: {attempts}")),
                false => Ok(()),
            }
        })
    });
}

/// With a node timeout of a minute, waiting for the hung node would fail the test by its limit.
#[test]
fn an_uncontended_lock_does_not_wait_for_the_queue_node() {
    let fleet = Fleet::start();
    for hung in &fleet.of_newcomer {
        hung.replies(Flow::Hold);
        scope(|scope| {
            let cycles = scope.spawn(|| {
                for kind in KINDS {
                    kind.acquire(&fleet.newcomer).release().expect("held");
                }
            });
            let has_returned = holds_within(LONG, || cycles.is_finished());
            hung.pass();
            assert!(has_returned, "a call waits for the hung node");
        });
    }
}
