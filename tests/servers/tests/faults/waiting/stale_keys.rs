//! One server has a key that nobody holds: its owner is gone and could not tell that server. The others are free, so
//! nobody waits for that key to run out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorlock::{AcquireOptions, Client, Guard, Pending};
use quorlock_server_tests::{Worker, locks};
use quorlock_test_support::{Server, ServerKind, ServerOptions, Servers, eventually, in_time};

use crate::helpers::{LONG, blocking, client, home_of, median, within, worker};

/// Longer than anybody may wait for what is free, on a busy machine too.
const SOON: Duration = Duration::from_secs(5);

/// As `SET` writes it.
const DEAD: &str = "q1.00000000000000000000000000000000000000ff.dead/1/rust/";

/// The claim of a process that died with it, on one server.
fn abandon(server: &Server, key: &str) {
    let set = server.command(&["SET", key, DEAD, "NX", "PX", "60000"]);
    assert!(set.is_ok(), "{set:?}");
}

/// Two who take turns; the longest that one of them waited.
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

/// Whichever server it is: one of them keeps the queue.
#[tokio::test]
#[ignore = "long: tight time limit"]
async fn nobody_waits_for_a_key_that_nobody_holds() {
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

/// Who waits for a real holder finds it out as well, however long that has taken.
#[test]
#[ignore = "long: tight time limit"]
fn whoever_waits_behind_a_holder_is_called_though_its_home_has_another_key() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (holder, waiter) = (blocking(&servers.urls()), blocking(&servers.urls()));
    abandon(&servers[home_of("a", &servers, &[])], "a");
    let hand_over = || {
        let guard = holder.mutex("a").acquire(()).expect("two of three");
        thread::scope(|scope| {
            let waiting = scope.spawn(|| {
                let guard = waiter.mutex("a").acquire(within(30_000));
                let came = Instant::now();
                guard.expect("its turn comes").release().expect("held");
                came
            });
            thread::sleep(Duration::from_millis(400));
            let released = Instant::now();
            guard.release().expect("held");
            waiting.join().expect("no panic") - released
        })
    };
    // Its next look would take up to a second and a half, and might be soon by chance.
    in_time(Duration::from_millis(300), "as a rule", || {
        median((0..5).map(|_| hand_over()).collect())
    });
}

/// The durable queue node restarts repeatedly while short commands start and exit. A command can exit before it has
/// released its key there, and that must delay no waiter. Such keys on two servers would rightly block the lock.
#[test]
#[ignore = "long: tight time limit"]
fn restarts_under_short_commands_hold_nobody_up() {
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
                    let guard = client.mutex("a").acquire(within(20_000)).expect("its turn");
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
                command.say("acquire a 20000");
                command.hear("acquired", LONG);
                command.say("release");
                command.hear("released", LONG);
                command.say("exit");
                command.finish(LONG);
            }
        });
        let server = &servers[home_of("a", &servers, &[])];
        while Instant::now() < until {
            thread::sleep(Duration::from_millis(300));
            server.kill();
            thread::sleep(Duration::from_millis(100));
            server.start_again();
            thread::sleep(Duration::from_millis(400));
        }
    });
    let longest = Duration::from_millis(longest.into_inner());
    println!("the longest wait: {longest:?}");
    assert!(longest < SOON, "{longest:?}");
    // What such a command left ends by itself; of the others nothing is there.
    eventually(LONG, "free", || {
        servers
            .iter()
            .filter(|server| locks(server).is_empty())
            .count()
            >= 2
    });
}
