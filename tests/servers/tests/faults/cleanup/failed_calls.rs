//! Failed, cancelled and late calls leave no keys on any server.
//!
//! A "ticket" is a string that hands a held lock to another process, usually inside a job.

use std::future::Future;
use std::task::Poll;
use std::time::{Duration, Instant};

use quorlock::{AcquireOptions, Client, ErrorKind, Released};
use quorlock_server_tests::locks;
use quorlock_test_support::{
    Flow, Proxy, Rng, Server, ServerKind, ServerOptions, Servers, eventually, eventually_async,
};

use crate::helpers::{
    LONG, assert_nothing_held, assert_nothing_left, assert_unavailable, blocking, client, five,
    impatient, median, owner, patient, proxies, set_foreign, urls, within,
};

/// Polls `call` for `span` and then drops it. Busy-polls, because timers lack microsecond precision.
async fn cut_off<T>(span: Duration, call: impl Future<Output = T>) -> Option<T> {
    let (mut call, began) = (std::pin::pin!(call), Instant::now());
    std::future::poll_fn(|context| match call.as_mut().poll(context) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending if began.elapsed() >= span => Poll::Ready(None),
        Poll::Pending => {
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await
}

#[test]
fn failed_and_timed_out_attempts_leave_nothing() {
    let servers = five();
    servers[..3]
        .iter()
        .for_each(|server| set_foreign(server, "a", 600_000));
    let client = blocking(&servers.urls());
    for _ in 0..50 {
        assert!(
            client
                .mutex("a")
                .try_acquire(())
                .expect("answered")
                .is_none()
        );
    }
    for _ in 0..5 {
        let error = client.mutex("a").acquire(within(50)).expect_err("held");
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    }
    for (node, server) in servers.iter().enumerate() {
        let foreign = usize::from(node < 3);
        eventually(
            Duration::from_secs(5),
            "only the foreign key is left",
            || locks(server).len() == foreign,
        );
        server.command(&["DEL", "a"]);
    }
    assert_nothing_left(&servers);
}

#[tokio::test]
#[ignore = "long: slow"]
async fn calls_cancelled_at_random_leave_nothing() {
    let servers = five();
    let (ours, theirs) = (client(&servers.urls()), client(&servers.urls()));
    let mut rng = Rng::new(0x71);
    let (mut won, mut cancelled) = (0, 0);
    // Measure one cycle, so that the cancellations cover every moment of a call on any machine.
    let mut cycles = Vec::new();
    for _ in 0..100 {
        let begun = Instant::now();
        let guard = ours.mutex("a").acquire(()).await.expect("free");
        guard.release().await.expect("held");
        cycles.push(begun.elapsed());
    }
    let cycle_us = u64::try_from(median(cycles).as_micros()).expect("short");
    for round in 0..30_000 {
        // Run more rounds if the machine's speed has changed since the measurement.
        if round >= 3_000 && won > 100 && cancelled > 100 {
            break;
        }
        let name = ["a", "b", "c"][round % 3];
        let span = Duration::from_micros(rng.below(cycle_us));
        let client = if round % 2 == 0 { &ours } else { &theirs };
        match cut_off(span, client.mutex(name).acquire(())).await {
            Some(guard) => {
                won += 1;
                // The release is cut off at a random moment too.
                let guard = guard.expect("healthy");
                let released = cut_off(span / 2, guard.release()).await;
                drop((released, guard));
            }
            None => cancelled += 1,
        }
    }
    println!("{won} won, {cancelled} cancelled");
    assert!(
        won > 100 && cancelled > 100,
        "both must have happened: {won}, {cancelled}"
    );
    assert_nothing_held(&servers);
    // No cancelled call may block the client's local queue.
    for name in ["a", "b", "c"] {
        let guard = ours.mutex(name).acquire(within(5_000)).await.expect("free");
        guard.release().await.expect("held");
    }
    assert_nothing_left(&servers);
}

#[tokio::test]
#[ignore = "long: slow"]
async fn waiters_cancelled_at_random_leave_the_queue() {
    let servers = five();
    let (holder, waiter) = (client(&servers.urls()), client(&servers.urls()));
    let guard = holder.mutex("a").acquire(()).await.expect("free");
    let mut rng = Rng::new(0x72);
    for _ in 0..150 {
        let span = Duration::from_micros(rng.below(15_000));
        assert!(
            cut_off(span, waiter.mutex("a").acquire(())).await.is_none(),
            "held"
        );
    }
    guard.release().await.expect("held");
    assert_nothing_held(&servers);
    assert_nothing_left(&servers);
}

#[tokio::test]
#[ignore = "long: tight time limit"]
async fn acquire_fails_and_leaves_no_keys_if_a_majority_replies_after_the_timeout() {
    let servers = five();
    let proxies = proxies(&servers);
    let builder = Client::builder().node_timeout(Duration::from_millis(50));
    let client = builder.connect(urls(&proxies)).expect("valid");
    client
        .mutex("a")
        .acquire(())
        .await
        .expect("healthy")
        .release()
        .await
        .expect("held");
    for proxy in &proxies[..3] {
        proxy.replies(Flow::delay(Duration::from_millis(800)));
    }
    for _ in 0..5 {
        let error = client
            .mutex("a")
            .try_acquire(())
            .await
            .expect_err("too late");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    }
    proxies.iter().for_each(Proxy::pass);
    assert_nothing_held(&servers);
    eventually_async(LONG, "it heals", || {
        proxies.iter().all(|proxy| proxy.replies_waiting() == 0)
    })
    .await;
    client
        .mutex("a")
        .acquire(within(10_000))
        .await
        .expect("healed")
        .release()
        .await
        .expect("held");
    assert_nothing_left(&servers);
}

/// The acquire is delayed on the old connection, and its release overtakes it on a new connection. The tombstone of the
/// release then stops the acquire from setting the key.
#[tokio::test]
#[ignore = "long: tight time limit"]
async fn acquire_that_arrives_after_its_release_sets_no_key() {
    let servers = five();
    let proxies = proxies(&servers);
    let client = patient()
        .ttl(Duration::from_secs(20))
        .node_timeout(Duration::from_millis(50));
    let client = client.connect(urls(&proxies)).expect("valid");
    client
        .mutex("warm")
        .acquire(())
        .await
        .expect("healthy")
        .release()
        .await
        .expect("held");
    let old: Vec<_> = proxies[..3].iter().map(Proxy::existing).collect();
    let dialled: Vec<usize> = proxies.iter().map(Proxy::connections).collect();
    old.iter().for_each(|scope| scope.requests(Flow::Hold));
    let error = client
        .mutex("a")
        .try_acquire(())
        .await
        .expect_err("a majority is silent");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    eventually_async(LONG, "the client dials again", || {
        proxies[..3]
            .iter()
            .zip(&dialled)
            .all(|(proxy, before)| proxy.connections() > *before)
    })
    .await;
    // Once the new connections work, they have either sent the releases or killed the old connections.
    client
        .mutex("b")
        .acquire(within(10_000))
        .await
        .expect("new connections")
        .release()
        .await
        .expect("held");
    old.iter().for_each(|scope| scope.requests(Flow::Pass));
    eventually_async(LONG, "the held requests are delivered", || {
        proxies.iter().all(|p| p.requests_waiting() == 0)
    })
    .await;
    assert_nothing_held(&servers);
    // Wait ten times as long as a late command needs, but far less than the TTL.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_nothing_held(&servers);
}

#[tokio::test]
async fn acquire_succeeds_after_half_open_connections_are_replaced_and_leaves_no_lock() {
    let servers = five();
    let proxies = proxies(&servers);
    let client = impatient().connect(urls(&proxies)).expect("valid");
    client
        .mutex("a")
        .acquire(())
        .await
        .expect("healthy")
        .release()
        .await
        .expect("held");
    for proxy in &proxies[..3] {
        proxy.existing().both(Flow::Discard);
    }
    for _ in 0..3 {
        let error = client
            .mutex("a")
            .try_acquire(())
            .await
            .expect_err("a majority is silent");
        assert_unavailable(
            &error,
            5,
            3,
            &[quorlock::FaultClass::Timeout, quorlock::FaultClass::Stalled],
        );
    }
    // Only the existing connections are broken, so the client recovers by reconnecting.
    client
        .mutex("a")
        .acquire(within(25_000))
        .await
        .expect("healed")
        .release()
        .await
        .expect("held");
    assert_nothing_held(&servers);
}

#[tokio::test]
#[ignore = "long: slow"]
async fn acquire_retries_and_holds_the_lock_if_the_replies_of_a_majority_are_lost() {
    let servers = five();
    let proxies = proxies(&servers);
    let client = patient().connect(urls(&proxies)).expect("valid");
    for round in 0..10 {
        client
            .mutex("a")
            .acquire(within(10_000))
            .await
            .expect("healthy")
            .release()
            .await
            .expect("held");
        // Three of five servers run the command, but their replies are lost.
        proxies[..3].iter().for_each(Proxy::hold_replies_then_cut);
        let guard = client
            .mutex("a")
            .acquire(within(10_000))
            .await
            .expect("the retry succeeds");
        proxies.iter().for_each(Proxy::pass);
        assert!(guard.is_held(), "{round}");
        let with_key = || {
            servers
                .iter()
                .filter(|server| locks(server) == ["a"])
                .count()
        };
        assert!(
            with_key() >= 3,
            "held on a majority, and not on {}",
            with_key()
        );
        assert_eq!(guard.release().await.expect("held"), Released::Released);
        assert_nothing_held(&servers);
    }
}

/// On a node that misses the end of the job, the publisher's key would otherwise stay for the whole ticket TTL.
#[test]
fn node_that_was_down_while_a_ticket_was_used_is_cleaned_up() {
    for abandons in [false, true] {
        let servers = Servers::start(3, ServerOptions::new(ServerKind::Valkey).append_only());
        let publisher = blocking(&servers.urls());
        let guard = publisher.mutex("a").acquire(()).expect("free");
        let ticket = guard.detach_for(Duration::from_secs(600)).expect("held");
        owner(&servers, "a");
        servers[2].kill();
        let worker = blocking(&servers.urls());
        let guard = worker.adopt(&ticket).expect("fresh");
        if abandons {
            servers[2].restart();
            let is_back = || {
                worker
                    .health()
                    .is_ok_and(|health| health.nodes[2].fault.is_none())
            };
            eventually(LONG, "the node is back", is_back);
            guard.abandon();
        } else {
            guard.complete().expect("held");
            servers[2].restart();
        }
        assert_nothing_held(&servers);
    }
}

/// Without cleanup, a lock in constant use would keep one entry for each expired reader, and one for each overtaken
/// waiter that timed out.
#[test]
#[ignore = "long: tight time limit"]
fn expired_readers_and_timed_out_waiters_leave_no_entries_on_a_busy_lock() {
    let server = Server::start(ServerKind::Valkey);
    let client = blocking(&[server.url()]);
    let count = |key: &str| server.command(&["ZCARD", key]).int().expect("a set");
    let brief = || {
        AcquireOptions::new()
            .ttl(Duration::from_millis(20))
            .renew(false)
    };
    for _ in 0..20 {
        let guard = client.rwlock("page").read().acquire(brief()).expect("free");
        std::thread::sleep(Duration::from_millis(25));
        guard.release().expect("an answer");
    }
    let operations = count("quorlock:{page}:operations");
    assert!(operations <= 2, "{operations} operations");

    let printers = client.semaphore("printers", 3);
    let _one = printers.acquire(()).expect("free");
    let others = blocking(&[server.url()]);
    for _ in 0..20 {
        let all = AcquireOptions::new()
            .permits(3)
            .wait(Duration::from_millis(60));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                others
                    .semaphore("printers", 3)
                    .acquire(all)
                    .expect_err("one is taken")
            });
            std::thread::sleep(Duration::from_millis(30));
            let small = blocking(&[server.url()])
                .semaphore("printers", 3)
                .acquire(within(5_000));
            small
                .expect("overtakes the waiter")
                .release()
                .expect("held");
        });
    }
    let passes = count("quorlock:{printers}:slots:passes");
    assert!(passes <= 3, "{passes} passes");
}
