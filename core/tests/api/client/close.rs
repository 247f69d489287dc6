//! Tests `Client::close`: it returns within its time limit, is permanent, and leaves no keys even if calls are in
//! progress.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A ticket is spent when its job has completed. A spent ticket is rejected.

use std::time::{Duration, Instant};

use quorlock::{AcquireOptions, Client, ErrorKind, Loss};
use tokio::time::timeout;

/// A time limit that only a hung call exceeds.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);

fn client(test: &str) -> Client {
    let nodes = [0, 1, 2].map(|node| format!("memory://closing-{test}-{node}"));
    Client::connect(nodes).expect("valid")
}

async fn is_free(client: &Client, name: &str) -> bool {
    let view = client.inspect(name).await.expect("client is open");
    let blank = |node: &quorlock::NodeView| node.owner.is_none() && node.waiters == Some(0);
    view.nodes.iter().all(blank)
}

#[tokio::test]
async fn close_accepts_a_zero_and_a_maximum_time_limit() {
    for limit in [Duration::ZERO, Duration::MAX] {
        let client = client("limit");
        let _guard = client.mutex("a").acquire(()).await.expect("free");
        let closed = timeout(HANG_TIMEOUT, client.close(limit))
            .await
            .expect("finishes in time")
            .expect("closes");
        assert!(closed || limit.is_zero());
        // A second call also succeeds.
        assert!(client.close(limit).await.is_ok());
    }
}

#[tokio::test]
async fn holders_lose_their_locks_when_the_client_closes() {
    let client = client("told");
    let guard = client.mutex("a").acquire(()).await.expect("free");
    let (started, has_started) = tokio::sync::oneshot::channel();
    let mutex = client.mutex("b");
    let working = tokio::spawn(async move {
        let work = async |_: &quorlock::Guard| {
            started.send(()).expect("receiver exists");
            std::future::pending::<()>().await;
        };
        mutex.using((), work).await
    });
    has_started.await.expect("free");
    assert!(client.close(HANG_TIMEOUT).await.expect("closes"));
    assert_eq!(guard.lost().await, Loss::Closed);
    let error = guard.check().expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
    let ended = timeout(HANG_TIMEOUT, working)
        .await
        .expect("finishes in time")
        .expect("no panic");
    assert_eq!(ended.expect_err("closed").kind(), ErrorKind::LeaseLost);
}

#[tokio::test]
async fn close_fails_waiting_acquires_promptly_and_removes_them_from_the_wait_queue() {
    let (holder, closing) = (client("waiters"), client("waiters"));
    let guard = holder.mutex("a").acquire(()).await.expect("free");
    let waiters: Vec<_> = (0..5)
        .map(|_| {
            let mutex = closing.mutex("a");
            tokio::spawn(async move { mutex.acquire(()).await })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let began = Instant::now();
    assert!(
        closing.close(HANG_TIMEOUT).await.expect("closes"),
        "all calls have finished"
    );
    for waiter in waiters {
        let error = waiter
            .await
            .expect("no panic")
            .expect_err("the client is closed");
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
        assert_eq!(
            (error.operation(), error.resource()),
            (Some("acquire"), Some("a"))
        );
    }
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "{:?}",
        began.elapsed()
    );
    guard.release().await.expect("held");
    assert!(is_free(&holder, "a").await, "the queue is empty");
}

#[tokio::test]
async fn calls_that_race_with_close_fail_or_release_their_lock() {
    let (publisher, other) = (client("races"), client("races"));
    for round in 0..200u32 {
        let closing = client("races");
        let handed = publisher.mutex("handed").acquire(()).await.expect("free");
        let ticket = handed.detach().await.expect("held");
        let own = closing.mutex("own").acquire(()).await.expect("free");
        let acquiring = closing.mutex("fresh").start_acquire(().into());
        let adopting = closing.start_adopt(&ticket, &().into());
        let extending = own.start_extend();
        for _ in 0..round % 7 {
            tokio::task::yield_now().await;
        }
        // `close` would first wait for the job of an adoption that has won the race.
        let closed = closing.start_close_now(HANG_TIMEOUT).await;
        assert!(closed.expect("closes"), "round {round}");
        let ended = |error: quorlock::Error| {
            let kinds = [ErrorKind::Closed, ErrorKind::NotHeld, ErrorKind::LeaseLost];
            assert!(kinds.contains(&error.kind()), "round {round}: {error}");
        };
        extending.await.unwrap_or_else(ended);
        // Keep the guards alive, so that a lock that `close` missed would stay held.
        let kept = (
            acquiring.await.map_err(ended),
            adopting.await.map_err(ended),
        );
        for guard in [&kept.0, &kept.1].into_iter().flatten() {
            assert!(
                !guard.is_held(),
                "round {round}: a closed client holds a lock"
            );
        }
        assert!(is_free(&other, "fresh").await && is_free(&other, "own").await);
        if kept.1.is_ok() {
            assert!(is_free(&other, "handed").await, "round {round}");
        } else {
            // The adoption failed. The ticket is either still valid or has lost its lock, but it is not spent.
            match other.adopt(&ticket).await {
                Ok(guard) => drop(guard.release().await.expect("held")),
                Err(error) => assert!(error.message().contains("Acquire the lock again")),
            }
        }
    }
}

/// Only an explicit release or completion spends a ticket. Closing, dropping and cancelling do not.
#[tokio::test]
async fn close_drop_and_cancel_do_not_spend_a_ticket() {
    let (publisher, closing, other) = (client("ticket"), client("ticket"), client("ticket"));
    for ending in ["closed", "dropped", "cancelled"] {
        let guard = publisher.mutex("a").acquire(()).await.expect("free");
        let ticket = guard.detach().await.expect("held");
        match ending {
            "dropped" => drop(other.adopt(&ticket).await.expect("unused")),
            "cancelled" => {
                let pending = other.start_adopt(&ticket, &().into());
                while is_not_adopted(&publisher, &guard).await {
                    tokio::task::yield_now().await;
                }
                drop(pending);
            }
            _ => {
                let _guard = closing.adopt(&ticket).await.expect("unused");
                assert!(closing.start_close_now(HANG_TIMEOUT).await.expect("closes"));
            }
        }
        let error = loop {
            let error = other
                .adopt(&ticket)
                .await
                .expect_err("the ticket has lost its lock");
            if !error.message().contains("already adopted this ticket") {
                break error;
            }
        };
        assert!(
            error.message().contains("Acquire the lock again"),
            "{ending}: {error}"
        );
    }
}

/// Returns true until a worker adopts the ticket, which raises the fencing counter above the publisher's token.
async fn is_not_adopted(client: &Client, guard: &quorlock::Guard) -> bool {
    let view = client
        .inspect(guard.resource())
        .await
        .expect("client is open");
    let counters = view.nodes.iter().map(|node| node.fencing_counter);
    counters.max().flatten() == guard.fencing_token()
}

#[tokio::test]
async fn a_client_closed_before_its_first_call_stays_closed() {
    let client = client("first");
    assert!(client.close(HANG_TIMEOUT).await.expect("closes"));
    assert!(
        client.close(HANG_TIMEOUT).await.expect("closes"),
        "close is idempotent"
    );
    for error in [
        client
            .mutex("a")
            .acquire(())
            .await
            .map(drop)
            .expect_err("closed"),
        client
            .mutex("a")
            .try_acquire(AcquireOptions::new())
            .await
            .map(drop)
            .expect_err("closed"),
        client.inspect("a").await.map(drop).expect_err("closed"),
        client.health().await.map(drop).expect_err("closed"),
    ] {
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    }
    assert_eq!(client.stats().expect("readable after close").acquired, 0);
}

#[tokio::test]
async fn unreachable_node_does_not_delay_close() {
    // No server listens on port 1.
    let nodes = [
        "memory://closing-down-0",
        "memory://closing-down-1",
        "redis://127.0.0.1:1",
    ];
    let client = Client::connect(nodes).expect("valid");
    for name in ["a", "b"] {
        let guard = client.mutex(name).acquire(()).await.expect("a majority");
        let released = guard.release().await.expect("held");
        assert_eq!(released, quorlock::Released::Released);
    }
    let _held = client.mutex("c").acquire(()).await.expect("a majority");
    let began = Instant::now();
    // A key could remain on the unreachable node for the TTL of 10 s. `close` must not wait that long.
    assert!(client.close(HANG_TIMEOUT).await.expect("closes"));
    let took = began.elapsed();
    assert!(took < Duration::from_secs(5), "{took:?}");
}
