//! A stale key on one server does not delay waiters. Its owner exited without releasing it there, and the other servers
//! are free.
//!
//! The "queue node" of a lock is the node that stores its queue of waiters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorlock::{AcquireOptions, Client, Guard, Pending};
use quorlock_server_tests::{Worker, locks};
use quorlock_test_support::{Server, ServerKind, ServerOptions, Servers, eventually, in_time};

use crate::helpers::{LONG, blocking, client, median, queue_node_of, within, worker};

/// The maximum wait for a free lock, even on a busy machine.
const SOON: Duration = Duration::from_secs(5);

/// The owner token of a dead process, in the format that `SET` stores.
const DEAD: &str = "q1.00000000000000000000000000000000000000ff.dead/1/rust/";

/// Writes the key that a dead process would leave on one server.
fn abandon(server: &Server, key: &str) {
    let set = server.command(&["SET", key, DEAD, "NX", "PX", "60000"]);
    assert!(set.is_ok(), "{set:?}");
}

/// Lets two clients acquire a lock alternately, and returns the longest wait.
async fn take_turns(clients: &[Client; 2], take: impl Fn(&Client) -> Pending<Guard>) -> Duration {
    let turns = clients.each_ref().map(|client| {
        let take = &take;
        async move {
            let mut longest = Duration::ZERO;
            for _ in 0..30 {
                let began = Instant::now();
                let guard = take(client).await.expect("free soon");
                longest = longest.max(began.elapsed());
                tokio::time::sleep(Duration::from_millis(5)).await;
                guard.release().await.expect("held");
            }
            longest
        }
    });
    let [one, other] = turns;
    let (one, other) = tokio::join!(one, other);
    one.max(other)
}

fn patience() -> AcquireOptions {
    within(20_000)
}

/// Puts the stale key on each server in turn, so that one round hits the queue node.
#[tokio::test]
#[ignore = "long: tight time limit"]
async fn stale_key_on_one_server_delays_no_lock_type() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let clients = [client(&servers.urls()), client(&servers.urls())];
    for (left_on, server) in servers.iter().enumerate() {
        let name = |what: &str| format!("{what}{left_on}");
        let (a, b, s, page) = (name("a"), name("b"), name("s"), name("page"));
        abandon(server, &a);
        abandon(server, &format!("quorlock:{{{s}}}:slots:0"));
        let seat = format!("quorlock:{{{page}}}:seat");
        let sat = server.command(&["SET", &seat, &format!("w:1:{DEAD}"), "PX", "60000"]);
        assert!(sat.is_ok(), "{sat:?}");
        let waits = [
            (
                "mutex",
                take_turns(&clients, |client| {
                    client.mutex(&a).start_acquire(patience())
                })
                .await,
            ),
            (
                "multi",
                take_turns(&clients, |client| {
                    client.multi([&a, &b]).start_acquire(patience())
                })
                .await,
            ),
            (
                "semaphore",
                take_turns(&clients, |client| {
                    client.semaphore(&s, 1).start_acquire(patience())
                })
                .await,
            ),
            (
                "writers",
                take_turns(&clients, |client| {
                    client.rwlock(&page).write().start_acquire(patience())
                })
                .await,
            ),
            (
                "readers",
                take_turns(&clients, |client| {
                    client.rwlock(&page).read().start_acquire(patience())
                })
                .await,
            ),
        ];
        for (what, waited) in waits {
            println!("{what}, left on {left_on}: {waited:?}");
            assert!(waited < SOON, "{what}, left on {left_on}: {waited:?}");
        }
    }
}

/// A waiter that has waited for a live holder also detects the stale key, however long it has waited.
#[test]
#[ignore = "long: tight time limit"]
fn waiter_is_notified_despite_a_stale_key_on_the_queue_node() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (holder, waiter) = (blocking(&servers.urls()), blocking(&servers.urls()));
    abandon(&servers[queue_node_of("a", &servers, &[])], "a");
    let hand_over = || {
        let guard = holder.mutex("a").acquire(()).expect("two of three");
        thread::scope(|scope| {
            let waiting = scope.spawn(|| {
                let guard = waiter.mutex("a").acquire(within(30_000));
                let came = Instant::now();
                guard
                    .expect("acquired after waiting")
                    .release()
                    .expect("held");
                came
            });
            thread::sleep(Duration::from_millis(400));
            let released = Instant::now();
            guard.release().expect("held");
            waiting.join().expect("no panic") - released
        })
    };
    // The next poll can take up to 1.5 s, but may come early by chance, so measure the median.
    in_time(Duration::from_millis(300), "median handover", || {
        median((0..5).map(|_| hand_over()).collect())
    });
}

/// The durable queue node restarts repeatedly while short commands start and exit. A command can exit before it has
/// released its key there, and that must delay no waiter. Such keys on two servers would rightly block the lock.
#[test]
#[ignore = "long: tight time limit"]
fn restarts_of_the_queue_node_during_short_commands_delay_no_waiter() {
    let durable = ServerOptions::new(ServerKind::Valkey).append_only();
    let servers = Servers::start(3, durable);
    let longest = AtomicU64::new(0);
    let until = Instant::now() + Duration::from_secs(5);
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let client = blocking(&servers.urls());
                while Instant::now() < until {
                    let began = Instant::now();
                    let guard = client
                        .mutex("a")
                        .acquire(within(20_000))
                        .expect("acquired after waiting");
                    let waited = u64::try_from(began.elapsed().as_millis()).expect("short");
                    longest.fetch_max(waited, Ordering::Relaxed);
                    thread::sleep(Duration::from_millis(5));
                    guard.release().expect("held");
                }
            });
        }
        scope.spawn(|| {
            while Instant::now() < until {
                let mut command: Worker = worker(&servers.urls(), 10_000, true);
                command.send_line("acquire a 20000");
                command.read_line("acquired", LONG);
                command.send_line("release");
                command.read_line("released", LONG);
                command.send_line("exit");
                command.finish(LONG);
            }
        });
        let server = &servers[queue_node_of("a", &servers, &[])];
        while Instant::now() < until {
            thread::sleep(Duration::from_millis(300));
            server.kill();
            thread::sleep(Duration::from_millis(100));
            server.restart();
            thread::sleep(Duration::from_millis(400));
        }
    });
    let longest = Duration::from_millis(longest.into_inner());
    println!("the longest wait: {longest:?}");
    assert!(longest < SOON, "{longest:?}");
    // A key that a short command left behind expires later. The other servers must have no keys.
    eventually(LONG, "free", || {
        servers
            .iter()
            .filter(|server| locks(server).is_empty())
            .count()
            >= 2
    });
}
