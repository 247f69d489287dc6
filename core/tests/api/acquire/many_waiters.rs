//! Tests that many waiters are served in order, make progress and send few requests. Time is virtual.
//!
//! A slot is one numbered permit of a semaphore, stored as a separate key.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use quorlock::testing::protocol::Command;
use quorlock::testing::types::Keys;
use quorlock::{AcquireOptions, Client, Guard};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers, queue_node};

const KINDS: [&str; 4] = ["mutex", "multi", "semaphore", "write"];

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

async fn acquire(client: &Client, kind: &str) -> Guard {
    let options = AcquireOptions::new().wait(ms(600_000));
    let guard = match kind {
        "mutex" => client.mutex("a").acquire(options).await,
        "multi" => client.multi(["a", "b"]).acquire(options).await,
        "semaphore" => client.semaphore("a", 1).acquire(options).await,
        "write" => client.rwlock("a").write().acquire(options).await,
        _ => client.rwlock("a").read().acquire(options).await,
    };
    guard.expect(kind)
}

/// Starts a caller that acquires and releases the lock, and returns when it acquired.
fn spawn_waiter(client: Client, kind: &'static str) -> tokio::task::JoinHandle<Instant> {
    tokio::spawn(async move {
        let guard = acquire(&client, kind).await;
        let acquired = Instant::now();
        sleep(ms(1)).await;
        guard.release().await.expect("held");
        acquired
    })
}

async fn results(waiters: Vec<tokio::task::JoinHandle<Instant>>) -> Vec<Instant> {
    join_all(waiters)
        .await
        .into_iter()
        .map(|result| result.expect("no panic"))
        .collect()
}

fn names_slots(command: &Command) -> bool {
    matches!(command, Command::Poll(_, position) if !position.omits_slots)
}

/// Returns a client that counts its polls.
fn counting(servers: &Servers, polls: &Arc<AtomicUsize>) -> Client {
    let polls = Arc::clone(polls);
    servers.client(move |_, command| {
        polls.fetch_add(matches!(command.inner(), Command::Poll(..)).into(), Relaxed);
        Delivery::Normal
    })
}

#[tokio::test(start_paused = true)]
async fn only_the_first_waiters_poll_and_all_waiters_acquire_in_arrival_order() {
    for kind in KINDS {
        let (servers, polls) = (Servers::start(), Arc::default());
        let holder = servers.healthy_client();
        let guard = acquire(&holder, kind).await;
        let mut waiters = Vec::new();
        for _ in 0..30 {
            waiters.push(spawn_waiter(counting(&servers, &polls), kind));
            sleep(ms(37)).await;
        }
        polls.store(0, Relaxed);
        sleep(ms(4000)).await;
        // A semaphore's next seven waiters check for free slots once per second.
        let most = if kind == "semaphore" { 30 + 7 * 4 } else { 30 };
        assert!(polls.load(Relaxed) <= most, "{kind}: {polls:?} polls");
        guard.release().await.expect("held");
        let released = Instant::now();
        let times = results(waiters).await;
        assert!(times.is_sorted(), "{kind}");
        assert!(times[29] - released < ms(100), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn unresponsive_waiters_delay_the_waiter_behind_them_by_at_most_1500_ms() {
    for (kind, phase) in KINDS
        .into_iter()
        .flat_map(|kind| (0..6).map(move |phase| (kind, phase)))
    {
        let servers = Servers::start();
        let holder = servers.healthy_client();
        let guard = acquire(&holder, kind).await;
        let frozen_at = Instant::now() + ms(2500 + 100 * phase);
        let mut frozen = Vec::new();
        for _ in 0..12 {
            let network = move |_, _: &Command| match Instant::now() < frozen_at {
                true => Delivery::Normal,
                false => Delivery::Stalled,
            };
            frozen.push(spawn_waiter(servers.client(network), kind));
            sleep(ms(73)).await;
        }
        let last = spawn_waiter(servers.healthy_client(), kind);
        tokio::time::sleep_until(frozen_at).await;
        guard.release().await.expect("held");
        let delay = last.await.expect("no panic") - frozen_at;
        assert!(ms(500) < delay && delay <= ms(1500), "{kind}: {delay:?}");
        frozen.iter().for_each(|waiter| waiter.abort());
    }
}

#[tokio::test(start_paused = true)]
async fn readers_of_one_client_share_their_polls_and_acquire_before_a_later_writer() {
    let (servers, polls) = (Servers::start(), Arc::default());
    let (holder, client) = (servers.healthy_client(), counting(&servers, &polls));
    let guard = acquire(&holder, "write").await;
    let readers = (0..200)
        .map(|_| spawn_waiter(client.clone(), "read"))
        .collect();
    let writer = spawn_waiter(servers.healthy_client(), "write");
    sleep(ms(1000)).await;
    guard.release().await.expect("held");
    let written = writer.await.expect("no panic");
    assert!(results(readers).await.iter().all(|read| *read < written));
    assert!(polls.load(Relaxed) <= 15, "{polls:?} polls");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn contended_semaphore_keeps_95_percent_of_its_permits_in_use_at_3_ms_latency() {
    for client_count in [1, 4] {
        let (servers, in_use) = (Servers::start(), Arc::new(AtomicUsize::new(0)));
        let clients: Vec<_> = (0..client_count)
            .map(|_| servers.client(|_, _| Delivery::LateReply(ms(3))))
            .collect();
        let call = |number: usize| {
            let (semaphore, in_use) = (
                clients[number % client_count].semaphore("a", 200),
                Arc::clone(&in_use),
            );
            tokio::spawn(async move {
                loop {
                    let guard = semaphore.acquire(()).await.expect("a permit");
                    assert!(in_use.fetch_add(1, Relaxed) < 200);
                    sleep(ms(200 + 2 * number as u64)).await;
                    in_use.fetch_sub(1, Relaxed);
                    guard.release().await.expect("held");
                }
            })
        };
        let callers: Vec<_> = (0..300).map(call).collect();
        sleep(ms(500)).await;
        let mut total = 0;
        for _ in 0..100 {
            sleep(ms(13)).await;
            total += in_use.load(Relaxed);
        }
        assert!(
            total / 100 >= 190,
            "{client_count} clients use {} permits",
            total / 100
        );
        assert!(callers.iter().all(|caller| !caller.is_finished()));
        callers.iter().for_each(|caller| caller.abort());
    }
}

#[tokio::test(start_paused = true)]
async fn each_waiter_acquires_and_releases_in_four_round_trips_on_average_on_slow_servers() {
    for (kind, latency) in KINDS
        .into_iter()
        .flat_map(|kind| [300, 1000].map(|latency| (kind, ms(latency))))
    {
        let servers = Servers::start();
        let holder = servers.healthy_client();
        let guard = acquire(&holder, kind).await;
        let slow = || servers.client(move |_, _| Delivery::LateReply(latency));
        let waiters = (0..12).map(|_| spawn_waiter(slow(), kind)).collect();
        sleep(ms(5000)).await;
        guard.release().await.expect("held");
        let released = Instant::now();
        let took = results(waiters)
            .await
            .into_iter()
            .max()
            .expect("12 waiters")
            - released;
        assert!(took <= latency * 4 * 12, "{kind} at {latency:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn lock_stays_held_while_4000_acquires_overload_the_servers() {
    // Each server needs 1 ms for a request, so the flood alone would keep it busy for longer than the TTL.
    let busy_until = std::sync::Mutex::new([Instant::now(); 3]);
    let client = Servers::start().client(move |node, _| {
        let busy_until = &mut busy_until.lock().expect("no panic")[node];
        *busy_until = Instant::now().max(*busy_until) + ms(1);
        Delivery::LateReply(*busy_until - Instant::now())
    });
    let payment = client
        .mutex("payment")
        .acquire(AcquireOptions::new().ttl(ms(3000)))
        .await
        .expect("free");
    let attempt = |number: u32| {
        let mutex = client.mutex(number.to_string());
        tokio::spawn(async move { mutex.acquire(()).await.expect("free").release().await })
    };
    for result in join_all((0..4000).map(attempt)).await {
        result.expect("no panic").expect("released");
    }
    assert!(payment.is_held());
}

#[tokio::test(start_paused = true)]
async fn waiter_with_a_higher_semaphore_limit_acquires_before_a_blocked_earlier_waiter() {
    let servers = Servers::start();
    let holder = servers.healthy_client();
    let _first_slot = acquire(&holder, "semaphore").await;
    let wide = holder.semaphore("a", 3);
    let others = [wide.acquire(()).await, wide.acquire(()).await];
    let _narrow = spawn_waiter(servers.healthy_client(), "semaphore");
    sleep(ms(100)).await;
    let semaphore = servers.healthy_client().semaphore("a", 3);
    let waiter = tokio::spawn(async move { semaphore.acquire(()).await });
    sleep(ms(500)).await;
    drop(others);
    drop(waiter.await.expect("no panic").expect("two slots are free"));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn concurrent_try_acquires_of_2000_free_locks_succeed_with_a_short_node_timeout() {
    let settings = quorlock::testing::config::Settings {
        node_timeout: Some(ms(200)),
        ..Default::default()
    };
    let client = Servers::start().client_with(settings, |_, _| Delivery::LateReply(ms(80)));
    let mutexes: Vec<_> = (0..2000)
        .map(|number| client.mutex(number.to_string()))
        .collect();
    for result in join_all(mutexes.iter().map(|mutex| mutex.try_acquire(()))).await {
        assert!(result.expect("healthy nodes").is_some());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn poll_rate_drops_and_all_acquire_after_300_semaphore_waiters_overload_the_servers() {
    let servers = Servers::start();
    let holder = servers.healthy_client();
    let all_permits = AcquireOptions::new().permits(64);
    let guard = holder.semaphore("a", 64).acquire(all_permits).await;
    let polls = Arc::new(AtomicUsize::new(0));
    let busy_until = Arc::new(Mutex::new([Instant::now(); 3]));
    let start_waiter = |_| {
        let (polls, busy_until) = (Arc::clone(&polls), Arc::clone(&busy_until));
        // Each server runs one command at a time, and needs 6 s for one poll of every waiter.
        let client = servers.client(move |node, command| {
            let is_poll = names_slots(command);
            polls.fetch_add(is_poll.into(), Relaxed);
            let end = &mut busy_until.lock().expect("no panic")[node];
            *end = (*end).max(Instant::now()) + ms(20) / if is_poll { 1 } else { 70 };
            Delivery::LateReply(*end - Instant::now())
        });
        tokio::spawn(async move {
            let options = AcquireOptions::new().wait(ms(600_000));
            let guard = client.semaphore("a", 64).acquire(options).await;
            guard.expect("a permit").release().await.expect("held");
            Instant::now()
        })
    };
    let waiters = (0..300).map(start_waiter).collect();
    sleep(ms(12_000)).await;
    polls.store(0, Relaxed);
    sleep(ms(3000)).await;
    // The first waiter polls five times per second, and the next seven once.
    assert!(polls.load(Relaxed) <= 50, "{polls:?} polls");
    guard.expect("free").release().await.expect("held");
    assert_eq!(results(waiters).await.len(), 300);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn semaphore_waiters_after_the_first_64_poll_without_slot_names_even_after_a_stall() {
    let (servers, polls) = (Servers::start(), Arc::new(AtomicUsize::new(0)));
    let semaphore = servers.healthy_client().semaphore("a", 256);
    let mut guards = join_all((0..256).map(|_| semaphore.acquire(()))).await;
    let stall = Instant::now() + ms(1000)..Instant::now() + ms(3000);
    let queue_index = queue_node(&Keys::new("", "a").expect("valid"));
    let mut waiters = Vec::new();
    for number in 0..80 {
        let (polls, stall) = (Arc::clone(&polls), stall.clone());
        let client = servers.client(move |node, command| {
            polls.fetch_add((number >= 64 && names_slots(command)).into(), Relaxed);
            match node == queue_index && stall.contains(&Instant::now()) {
                true => Delivery::Stalled,
                false => Delivery::Normal,
            }
        });
        waiters.push(tokio::spawn(async move {
            let options = AcquireOptions::new().wait(ms(600_000));
            let _guard = client
                .semaphore("a", 256)
                .acquire(options)
                .await
                .expect("a permit");
            sleep(ms(1)).await;
            Instant::now()
        }));
        sleep(ms(1)).await;
    }
    sleep(ms(6000)).await;
    assert_eq!(polls.load(Relaxed), 0);
    guards.pop();
    assert!(results(waiters).await.is_sorted());
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn waiting_readers_do_not_all_poll_when_an_earlier_reader_is_cancelled() {
    let (servers, polls) = (Servers::start(), Arc::default());
    let holder = servers.healthy_client();
    let guard = acquire(&holder, "write").await;
    let impatient: Vec<_> = (0..5)
        .map(|_| spawn_waiter(servers.healthy_client(), "read"))
        .collect();
    sleep(ms(10)).await;
    let readers = (0..200)
        .map(|_| spawn_waiter(counting(&servers, &polls), "read"))
        .collect();
    sleep(ms(1000)).await;
    polls.store(0, Relaxed);
    for reader in impatient {
        reader.abort();
        sleep(ms(1000)).await;
    }
    assert!(polls.load(Relaxed) <= 50, "{polls:?} polls");
    guard.release().await.expect("held");
    assert_eq!(results(readers).await.len(), 200);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: load test"]
async fn concurrent_acquires_with_a_50_ms_wait_all_get_free_permits_of_a_large_semaphore() {
    let servers = Servers::start();
    let semaphore = servers.healthy_client().semaphore("a", 600);
    let _guards = join_all((0..450).map(|_| semaphore.acquire(()))).await;
    let distant = |_| {
        servers
            .client(|_, _| Delivery::LateReply(ms(40)))
            .semaphore("a", 600)
    };
    let callers: Vec<_> = (0..120).map(distant).collect();
    let options = || AcquireOptions::new().wait(ms(50));
    for result in join_all(callers.iter().map(|caller| caller.acquire(options()))).await {
        drop(result.expect("a free permit"));
    }
}
