//! Checks that waiters are served first in, first out, and that no newcomer overtakes them.
//!
//! Each trial queues three waiters behind a holder. It starts each waiter only after it has seen the previous one in the
//! queue, and starts the newcomers after that. Each client records its turn while it holds the lock, so the result does
//! not depend on a clock. The guarantee needs a healthy queue node and waiters that are not paused. The trials therefore
//! use dedicated servers, and a wrong order is excused only if a pause was measured during that trial.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorlock::blocking::{Client, Guard};
use quorlock::testing::quorum::NodeRanking;
use quorlock::testing::types::Keys;
use quorlock_test_support::{Rng, ServerKind, Servers, holds_within};

use crate::checks::{Checked, order};
use crate::cluster::{Cluster, TIMEOUT, wait_until_connected};
use crate::faults::LinkFault;
use crate::lock_type::{LockType, READ, UPGRADEABLE, WRITE};
use crate::options::{Bug, Options};
use crate::report::Report;

const NODES: usize = 3;
const WAITERS: usize = 3;
/// A request to a healthy node that takes this long counts as a pause. A waiter loses its position after 400 ms.
const PAUSE: Duration = Duration::from_millis(200);

/// Who takes part in a trial. All waiters exclude each other, so exactly one order is correct.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    holder: LockType,
    waiters: [LockType; WAITERS],
    /// What the newcomer that never waits tries, in turn.
    newcomers: [LockType; 2],
    /// True if the waiters are candidates in an election.
    elects: bool,
}

const fn uniform(name: &'static str, lock: LockType) -> Case {
    Case {
        name,
        holder: lock,
        waiters: [lock; WAITERS],
        newcomers: [lock; 2],
        elects: false,
    }
}

const fn semaphore(limit: u32, permits: u32) -> LockType {
    LockType::Semaphore { limit, permits }
}

const CASES: [Case; 10] = [
    uniform("mutex", LockType::Mutex),
    uniform("multi", LockType::Multi),
    uniform("semaphore", semaphore(1, 1)),
    uniform("weighted semaphore", semaphore(3, 2)),
    uniform("upgradeable", UPGRADEABLE),
    uniform("once", LockType::Once),
    Case {
        elects: true,
        ..uniform("election", LockType::Mutex)
    },
    Case {
        newcomers: [WRITE, READ],
        ..uniform("write", WRITE)
    },
    Case {
        holder: READ,
        newcomers: [READ, READ],
        ..uniform("write after read", WRITE)
    },
    Case {
        waiters: [READ, WRITE, WRITE],
        newcomers: [WRITE, READ],
        ..uniform("read after write", WRITE)
    },
];

/// The fault that is active while the queue is served, and its node.
type Network = Option<(LinkFault, usize)>;

/// Adds 10 ms to a round trip.
const LATENCY: LinkFault = LinkFault::Delay(Duration::from_millis(5), Duration::from_millis(5));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    Waiter(usize),
    /// A newcomer that makes single attempts in a loop.
    Trying,
    /// A newcomer that starts to wait just as the holder releases the lock.
    Late,
}

pub fn run(options: &Options, report: &Report) {
    let (fixture, mut rng) = (Fixture::start(options), Rng::new(options.seed));
    CASES.iter().for_each(|case| report.require(case.name));
    let mut trials = 0;
    let end = options.end_from_now();
    while report.continues(end) {
        for case in CASES {
            trials += 1;
            let name = format!("order-{trials}");
            let network = fixture.choose_network(&case, &name, &mut rng);
            let (problem, pause) = fixture.trial(&case, &name, network);
            let what = |problem| format!("waiter order, {}, {network:?}: {problem}", case.name);
            match problem {
                None => report.count(case.name),
                Some(problem) if pause >= PAUSE => {
                    println!("excused by a pause of {pause:.0?}: {}", what(problem));
                    report.count("inconclusive");
                }
                Some(problem) => report.violation(&what(problem)),
            }
            sleep(rng.millis(0..100));
        }
    }
}

struct Fixture {
    /// The waiters, the holder and the two newcomers.
    clients: [Client; WAITERS + 3],
    /// One client per node. It shares the engine thread and the proxy with the other clients, so it sees their pauses.
    canaries: Vec<Client>,
    cluster: Cluster,
    /// The injected bug: the first waiter leaves the queue and joins it again.
    requeues: bool,
}

impl Fixture {
    fn start(options: &Options) -> Fixture {
        let servers = Servers::start(NODES, ServerKind::Valkey);
        let cluster = Cluster::new(servers, 1, options.seed);
        let urls = cluster.urls(0);
        // A queue node that misses this timeout has also caused a measured pause.
        let connect = |urls: &[String]| -> Client {
            let builder = Client::builder().node_timeout(PAUSE * 2);
            builder.connect(urls).expect("valid URLs").into()
        };
        Fixture {
            clients: std::array::from_fn(|_| connect(&urls)),
            canaries: urls.chunks(1).map(connect).collect(),
            cluster,
            requeues: options.plants(Bug::Requeue),
        }
    }

    /// Only a node that keeps no queue may be stalled or disconnected.
    fn choose_network(&self, case: &Case, name: &str, rng: &mut Rng) -> Network {
        let keys = case.holder.queued_keys(name);
        let keeps_queue = |node| keys.iter().any(|keys| self.queue_node(keys) == node);
        let others: Vec<usize> = (0..NODES).filter(|node| !keeps_queue(*node)).collect();
        let other = others[rng.index(&others)];
        let queue_node = (0..NODES).find(|node| keeps_queue(*node));
        match rng.below(6) {
            0 => None,
            1 | 2 => Some((LATENCY, queue_node.expect("one node keeps the queue"))),
            3 => Some((LATENCY, other)),
            4 => Some((LinkFault::Stall, other)),
            _ => Some((LinkFault::Disconnect, other)),
        }
    }

    /// Returns what was wrong, if anything, and the longest pause that was measured.
    fn trial(&self, case: &Case, name: &str, network: Network) -> (Option<String>, Duration) {
        self.cluster.heal();
        let clients = self.clients.iter().chain(&self.canaries);
        clients.for_each(wait_until_connected);
        let is_over = AtomicBool::new(false);
        scope(|scope| {
            let broken = match network {
                Some((LinkFault::Stall | LinkFault::Disconnect, node)) => Some(node),
                _ => None,
            };
            let healthy = (0..NODES).filter(|node| Some(*node) != broken);
            let watch = |node| {
                let (is_over, started) = (&is_over, Instant::now());
                scope.spawn(move || self.longest_pause(node, started, is_over))
            };
            let watchers: Vec<_> = healthy.map(watch).collect();
            let problem = self.serve_queue(case, name, network).err();
            is_over.store(true, Ordering::Relaxed);
            let pauses = watchers.into_iter().filter_map(|one| one.join().ok());
            (problem, pauses.max().unwrap_or_default())
        })
    }

    fn serve_queue(&self, case: &Case, name: &str, network: Network) -> Checked {
        let [waiters @ .., holder, trying, late] = &self.clients;
        let held = case.holder.acquire(holder, name, TIMEOUT);
        let held = held.map_err(|error| format!("the free lock was not acquired: {error}"))?;
        let (turns, is_served) = (Mutex::new(Vec::new()), AtomicBool::new(false));
        let record = |turn: Turn, guard: Guard| {
            turns.lock().expect("no panic").push(turn);
            release(case, &guard);
        };
        let wait = |turn: Turn, client: &Client, lock: LockType| -> quorlock::Result<()> {
            if case.elects {
                let election = client.elect(name, ())?;
                let _term = election.wait_until_leader_within(TIMEOUT)?;
                turns.lock().expect("no panic").push(turn);
                return election.resign().map(drop);
            }
            if self.requeues && turn == Turn::Waiter(0) {
                let _ = lock.acquire(client, name, Duration::from_millis(150));
            }
            lock.acquire(client, name, TIMEOUT)
                .map(|guard| record(turn, guard))
        };
        scope(|scope| {
            let (mut threads, mut all_queued) = (Vec::new(), true);
            for (place, (client, lock)) in waiters.iter().zip(case.waiters).enumerate() {
                threads.push(scope.spawn(move || wait(Turn::Waiter(place), client, lock)));
                all_queued &= holds_within(TIMEOUT / 6, || self.queued(case, name) > place);
            }
            if self.requeues {
                sleep(Duration::from_millis(300));
            }
            if let Some((fault, node)) = network {
                fault.start(&self.cluster.routes[0][node]);
            }
            scope.spawn(|| {
                let attempts = case.newcomers.into_iter().cycle();
                for lock in attempts.take_while(|_| !is_served.load(Ordering::Relaxed)) {
                    if let Ok(guard) = lock.acquire(trying, name, Duration::ZERO) {
                        record(Turn::Trying, guard);
                    }
                    sleep(Duration::from_micros(500));
                }
            });
            threads.push(scope.spawn(|| wait(Turn::Late, late, case.waiters[WAITERS - 1])));
            release(case, &held);
            let results: Vec<_> = threads.into_iter().map(|thread| thread.join()).collect();
            is_served.store(true, Ordering::Relaxed);
            for result in results {
                let result = result.expect("no panic");
                result.map_err(|error| format!("a waiter was not served: {error}"))?;
            }
            let queued = all_queued.then_some(());
            queued.ok_or("a waiter did not appear in the queue".to_owned())
        })?;
        let turns = turns.into_inner().expect("no panic");
        order::first_in_first_out(&[0, 1, 2].map(Turn::Waiter), &turns)
    }

    /// Returns the number of waiters on the queue nodes. A writer's intent can reach the other nodes before it is queued.
    fn queued(&self, case: &Case, name: &str) -> usize {
        let mut waiters = 0;
        for keys in case.holder.queued_keys(name) {
            let queues = match keys.is_rwlock() {
                true => vec![keys.reader_queue(), keys.writer_queue()],
                false => vec![keys.queue()],
            };
            let server = &self.cluster.servers[self.queue_node(&keys)];
            let length = |queue: &String| order::queue_length(server, queue);
            waiters += queues.iter().map(length).sum::<usize>();
        }
        waiters
    }

    fn queue_node(&self, keys: &Keys) -> usize {
        let urls = self.cluster.urls(0);
        let ranking = NodeRanking::new(urls.iter().map(String::as_str));
        ranking
            .first(keys.hash(), |_| true)
            .expect("there are nodes")
    }

    /// Returns the longest time between two replies from `node`, from `started` until `is_over` is set.
    fn longest_pause(&self, node: usize, started: Instant, is_over: &AtomicBool) -> Duration {
        let (mut last, mut longest) = (started, Duration::ZERO);
        loop {
            let is_last = is_over.load(Ordering::Relaxed);
            // A failed request took the whole node timeout, which is measured too.
            let _ = self.canaries[node].inspect("canary");
            let now = Instant::now();
            (last, longest) = (now, longest.max(now - last));
            if is_last {
                return longest;
            }
            sleep(Duration::from_millis(10));
        }
    }
}

/// Releases the lock. The job of a `once` lock is not marked as completed.
fn release(case: &Case, guard: &Guard) {
    match case.holder {
        LockType::Once => guard.abandon(),
        _ => drop(guard.release()),
    }
}
