//! The terms of a lease at their bounds: waits, caps and renewals.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Loss};
use tokio::time::timeout;

/// Longer than anything takes unless it hangs.
const LONG: Duration = Duration::from_secs(20);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn client(test: &str) -> Client {
    Client::connect([format!("memory://terms-{test}")]).expect("valid")
}

#[tokio::test]
async fn without_a_wait_a_held_lock_is_contended_whoever_holds_it() {
    let (here, there) = (client("contended"), client("contended"));
    let guard = here.mutex("a").acquire(()).await.expect("free");
    let waiting = here.mutex("a").start_acquire(().into());
    tokio::time::sleep(ms(50)).await;
    for client in [&here, &there] {
        let once = AcquireOptions::new().wait(Duration::ZERO);
        let error = client.mutex("a").acquire(once).await.expect_err("held");
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
    }
    drop((guard, waiting));
}

#[tokio::test]
async fn more_waiters_than_allowed_are_refused_and_make_room_when_they_leave() {
    let node = ["memory://terms-waiters"];
    let client = Client::builder()
        .waiters_max(3)
        .connect(node)
        .expect("valid");
    let guard = client.mutex("a").acquire(()).await.expect("free");
    let mut waiting: Vec<_> = (0..3)
        .map(|_| client.mutex("a").start_acquire(().into()))
        .collect();
    tokio::time::sleep(ms(50)).await;
    let error = client.mutex("b").acquire(()).await.expect_err("full");
    assert_eq!(
        (error.kind(), error.operation()),
        (ErrorKind::QuorumUnavailable, Some("acquire"))
    );
    let error = client.mutex("b").try_acquire(()).await.expect_err("full");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable);
    assert_eq!(client.stats().expect("open").failed, 2);
    drop(waiting.pop());
    let next = timeout(LONG, async {
        loop {
            if let Ok(next) = client.mutex("b").acquire(()).await {
                break next;
            }
        }
    });
    drop(next.await.expect("room again"));
    drop(guard);
    for waiter in waiting {
        waiter
            .await
            .expect("its turn")
            .release()
            .await
            .expect("held");
    }
}

#[tokio::test]
async fn a_lease_extended_by_hand_ends_at_its_cap_too() {
    let client = client("by-hand");
    let options = AcquireOptions::new()
        .ttl(ms(1_200))
        .renew(false)
        .hold_max(ms(2_400));
    let guard = client.mutex("a").acquire(options).await.expect("free");
    let lost = timeout(LONG, async {
        loop {
            if guard.extend().await.is_err() {
                break guard.lost().await;
            }
            tokio::time::sleep(ms(20)).await;
        }
    });
    assert_eq!(lost.await.expect("lost"), Loss::HoldLimit);
}

#[tokio::test]
async fn a_cap_as_long_as_the_ttl_and_a_single_renewal() {
    let client = client("caps");
    let lost = async |client: &Client, options| {
        let guard = client.mutex("a").acquire(options).await.expect("free");
        let loss = timeout(LONG, guard.lost()).await.expect("lost");
        assert!(!guard.is_held());
        guard.release().await.expect("idempotent");
        loss
    };
    let capped = AcquireOptions::new().ttl(ms(900)).hold_max(ms(900));
    assert_eq!(lost(&client, capped).await, Loss::HoldLimit);
    let node = ["memory://terms-caps"];
    let once = Client::builder()
        .renewals_max(1)
        .connect(node)
        .expect("valid");
    let options = AcquireOptions::new().ttl(ms(900));
    assert_eq!(lost(&once, options).await, Loss::RenewalLimit);
    assert_eq!(once.stats().expect("open").renewed, 1);
}

#[test]
fn the_order_of_options_means_nothing() {
    let node = ["memory://terms-order"];
    let (long, short) = (Duration::from_secs(20), Duration::from_secs(5));
    for builder in [
        Client::builder().ttl(long).hold_max(short),
        Client::builder().hold_max(short).ttl(long),
    ] {
        let error = builder.connect(node).expect_err("the cap is below the ttl");
        assert_eq!(error.field(), Some("hold_ms_max"));
    }
    // Where no cap was named, it is no obstacle.
    let day = Duration::from_secs(24 * 60 * 60);
    assert!(Client::builder().ttl(day).connect(node).is_ok());
}

#[tokio::test]
async fn a_lease_is_extended_to_another_time_and_goes_on_with_it() {
    let client = client("retimed");
    let options = AcquireOptions::new().ttl(ms(900)).renew(false);
    let guard = client.mutex("a").acquire(options).await.expect("free");
    for ttl in [ms(60_000), ms(1_200)] {
        guard.extend_for(ttl).await.expect("held");
        let left = guard.remaining();
        assert!(left > ttl / 2 && left < ttl, "{left:?} of {ttl:?}");
        let seen = client.inspect("a").await.expect("open");
        // The key is there for longer than the guard counts on, and for no longer than was asked.
        let key = seen.nodes[0].remaining.expect("there");
        let left = guard.remaining();
        assert!(left <= key && key <= ttl, "{key:?} of {ttl:?}");
    }
    tokio::time::sleep(ms(600)).await;
    guard.extend().await.expect("still held");
    assert!(guard.remaining() > ms(900), "not what it had at first");
    for ttl in [Duration::ZERO, ms(9), ms(86_400_001)] {
        let error = guard.extend_for(ttl).await.expect_err("out of bounds");
        assert_eq!(error.field(), Some("extend.ttl_ms"), "{error}");
    }
    assert_eq!(timeout(LONG, guard.lost()).await, Ok(Loss::Expired));
}

#[tokio::test]
async fn the_background_renewal_goes_by_the_new_time() {
    let client = client("renewed-anew");
    let guard = client.mutex("a").acquire(()).await.expect("free");
    guard.extend_for(ms(900)).await.expect("held");
    tokio::time::sleep(ms(2_100)).await;
    assert!(guard.is_held() && guard.remaining() <= ms(900));
}

#[tokio::test]
async fn the_next_caller_does_not_inherit_another_time() {
    let client = client("passed-on");
    let guard = client.mutex("a").acquire(()).await.expect("free");
    let waiting = client.mutex("a").start_acquire(().into());
    guard.extend_for(ms(60_000)).await.expect("held");
    guard.release().await.expect("held");
    let next = timeout(LONG, waiting).await.expect("in time");
    assert!(next.expect("free").remaining() <= ms(10_000));
}

#[tokio::test]
async fn an_error_says_who_of_this_process_has_the_lock() {
    let (here, there) = (client("holder"), client("holder"));
    let elsewhere = client("another-node");
    let once = || AcquireOptions::new().wait(Duration::ZERO);
    let guard = here.mutex("a").acquire(()).await.expect("free");
    let error = here.mutex("a").acquire(once()).await.expect_err("held");
    assert!(error.message().contains("on the same client"), "{error}");
    let error = there.mutex("a").acquire(once()).await.expect_err("held");
    assert!(error.message().contains("in this process"), "{error}");
    let others = elsewhere.mutex("a").acquire(()).await.expect("free");
    drop((guard, others));
}
