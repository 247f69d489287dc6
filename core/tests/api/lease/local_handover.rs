//! A lock passed on among the callers of one client.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorlock::blocking::{Client, Guard};
use quorlock::{AcquireOptions, ErrorKind, Released};

use crate::lease::clocks::client_that;

fn connect(test: &str, cohort: bool) -> Client {
    connect_async(test, cohort).into()
}

fn connect_async(test: &str, cohort: bool) -> quorlock::Client {
    let nodes = (0..3).map(|node| format!("memory://cohort-{test}-{node}"));
    let client = Client::builder().cohort(cohort).connect(nodes);
    client.expect("valid")
}

/// Lets `callers` threads take the lock `times` times each; the tokens in the order of the holders.
fn contend(client: &Client, callers: u64, times: u64) -> Vec<u64> {
    let tokens = Arc::new(Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..callers {
            scope.spawn(|| {
                for _ in 0..times {
                    let guard = client.mutex("a").acquire(()).expect("free soon");
                    tokens.lock().expect("whole").push(token(&guard));
                    assert!(guard.is_held());
                    assert_eq!(guard.release().expect("held"), Released::Released);
                    assert!(!guard.is_held());
                }
            });
        }
    });
    Arc::into_inner(tokens)
        .expect("done")
        .into_inner()
        .expect("whole")
}

fn token(guard: &Guard) -> u64 {
    guard.fencing_token().expect("memory nodes count").get()
}

#[test]
fn holders_of_one_client_have_growing_tokens() {
    let client = connect("tokens", true);
    let tokens = contend(&client, 8, 50);
    let stats = client.stats().expect("open");
    assert_eq!((stats.acquired, stats.released), (400, 400));
    assert!(tokens.is_sorted_by(|one, next| one < next));
    // Whoever comes from outside has a larger one than all of them.
    let other = connect("tokens", true);
    let guard = other.mutex("a").acquire(()).expect("free");
    assert!(token(&guard) > tokens[tokens.len() - 1]);
}

/// A client passes a lock on for a limited time, so the number of rounds is repeatable only in virtual time.
#[tokio::test(start_paused = true)]
async fn holders_of_one_client_need_few_rounds() {
    let client = client_that(|| {});
    let mut callers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let mutex = client.mutex("a");
        callers.spawn(async move {
            for _ in 0..50 {
                let guard = mutex.acquire(()).await.expect("free soon");
                tokio::time::sleep(Duration::from_millis(1)).await;
                assert_eq!(guard.release().await.expect("held"), Released::Released);
            }
        });
    }
    callers.join_all().await;
    let stats = client.stats().expect("open");
    assert_eq!((stats.acquired, stats.released), (400, 400));
    assert!(stats.rounds < 100, "{} rounds", stats.rounds);
}

#[tokio::test(start_paused = true)]
async fn tokens_are_reserved_ahead_only_if_the_previous_lease_was_handed_over() {
    let client = client_that(|| {});
    let mut guard = client.mutex("a").acquire(()).await.expect("free");
    let mut waiters = [(); 7]
        .map(|()| client.mutex("a").start_acquire(().into()))
        .into_iter();
    // A hold of 1 ms ends with a handover. A hold of 12 ms ends with a release on the nodes.
    // The second value is the number of tokens that the nodes have reserved at the end of the hold.
    let holds = [(1, 0), (12, 15), (1, 16), (12, 15), (12, 16), (1, 0)];
    for (index, (hold_ms, reserved)) in holds.into_iter().enumerate() {
        tokio::time::sleep(Duration::from_millis(hold_ms)).await;
        let token = guard.fencing_token().expect("memory nodes count");
        let seen = client.inspect("a").await.expect("answered");
        let counter = seen.nodes[0].fencing_counter.expect("raised");
        assert_eq!(counter.get() - token.get(), reserved, "hold {index}");
        guard.release().await.expect("held");
        assert_eq!(guard.was_handed_over(), hold_ms == 1, "hold {index}");
        guard = waiters.next().expect("waits").await.expect("its turn");
        assert!(guard.fencing_token() > Some(token));
    }
}

#[tokio::test(start_paused = true)]
async fn detach_removes_a_deferred_queue_position() {
    let client = client_that(|| {});
    let queued = async || {
        let seen = client.inspect("a").await.expect("answered");
        seen.nodes
            .iter()
            .filter_map(|node| node.waiters)
            .sum::<u64>()
    };
    let mut guard = client.mutex("a").acquire(()).await.expect("free");
    let [second, third, fourth] = [(); 3].map(|()| client.mutex("a").start_acquire(().into()));
    // After a handover and a long hold, the third caller acquires the lock through the queue on the nodes.
    for (hold_ms, waiter) in [(1, second), (12, third)] {
        tokio::time::sleep(Duration::from_millis(hold_ms)).await;
        guard.release().await.expect("held");
        guard = waiter.await.expect("its turn");
    }
    drop(fourth);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(queued().await, 1, "the holder's position is deferred");
    guard.detach().await.expect("held");
    assert_eq!(queued().await, 0);
}

#[test]
fn switched_off_every_holder_asks_the_servers() {
    let client = connect("off", false);
    let tokens = contend(&client, 4, 50);
    assert!(tokens.is_sorted_by(|one, next| one < next));
    assert!(client.stats().expect("open").rounds >= 200);
}

#[test]
fn other_clients_have_their_turn() {
    let (many, one) = (connect("turn", true), connect("turn", true));
    let until = Instant::now() + Duration::from_millis(1500);
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                while Instant::now() < until {
                    drop(many.mutex("a").acquire(()).expect("free soon"));
                }
            });
        }
        let mut turns = 0;
        while Instant::now() < until {
            drop(one.mutex("a").acquire(()).expect("free soon"));
            turns += 1;
        }
        assert!(turns >= 10, "{turns} turns");
    });
}

#[test]
fn who_gave_up_is_passed_over_and_nothing_stays_locked() {
    let (ours, theirs) = (connect("gone", true), connect("gone", true));
    let first = ours.mutex("a").acquire(()).expect("free");
    thread::scope(|scope| {
        let gone = scope.spawn(|| {
            let soon = AcquireOptions::new().wait(Duration::from_millis(30));
            ours.mutex("a").acquire(soon).map(drop)
        });
        let error = gone.join().expect("ends").expect_err("held");
        assert_eq!(error.kind(), ErrorKind::Timeout);
    });
    first.release().expect("held");
    let guard = theirs.mutex("a").try_acquire(()).expect("answered");
    assert!(guard.is_some(), "it was given back to the servers");
}

#[test]
fn a_lock_passed_on_can_be_handed_over_and_is_lost_like_any_other() {
    let (ours, theirs) = (connect("ticket", true), connect("ticket", true));
    let first = ours.mutex("a").acquire(()).expect("free");
    let (before, second) = thread::scope(|scope| {
        let second = scope.spawn(|| ours.mutex("a").acquire(()).expect("passed on"));
        thread::sleep(Duration::from_millis(2));
        let before = token(&first);
        drop(first);
        (before, second.join().expect("ends"))
    });
    assert!(token(&second) > before);
    let ticket = second.detach().expect("held");
    assert_eq!(ticket.fencing_token(), second.fencing_token());
    let adopted = theirs.adopt(&ticket).expect("handed over");
    assert!(token(&adopted) > token(&second));
}

/// There is nothing to release of a lock that was lost, so its guard may stay for as long as it likes. It does not
/// wait, and nothing is kept for it.
#[test]
fn what_is_released_is_free_though_a_lost_guard_lives_on() {
    let (ours, theirs) = (connect("lost", true), connect("lost", true));
    let brief = AcquireOptions::new()
        .ttl(Duration::from_millis(800))
        .renew(false);
    let lost = ["a", "a"].map(|name| {
        let guard = ours.mutex(name).acquire(brief.clone()).expect("free");
        let entered = guard.reenter().expect("held");
        while guard.is_held() {
            thread::sleep(Duration::from_millis(1));
        }
        (guard, entered)
    });
    for round in 0..500 {
        let guard = ours.mutex("a").acquire(()).expect("free");
        assert_eq!(guard.release().expect("held"), Released::Released);
        let next = if round % 2 == 0 { &ours } else { &theirs };
        let next = next.mutex("a").try_acquire(()).expect("answered");
        let next = next.unwrap_or_else(|| panic!("round {round}: it was released"));
        next.complete().expect("held");
    }
    drop(lost);
}

/// Callers that come and give up all the time: each release is true when it is said.
#[test]
fn what_is_released_is_free_though_others_gave_up_waiting() {
    let (ours, theirs) = (connect_async("impatient", true), connect("impatient", true));
    let mutex = ours.mutex("a");
    let ours = Client::from(ours);
    for round in 0..300u64 {
        let guard = ours.mutex("a").acquire(()).expect("free");
        let waiter = mutex.start_acquire(().into());
        thread::sleep(Duration::from_micros(round % 10 * 20));
        drop(waiter);
        assert_eq!(guard.release().expect("held"), Released::Released);
        assert_eq!(guard.release().expect("held"), Released::Released, "again");
        // It was cancelled: had the lock been passed on to it in the last moment, it would be on its way back.
        let soon = AcquireOptions::new().wait(Duration::from_secs(5));
        drop(theirs.mutex("a").acquire(soon).expect("free soon"));
    }
}

/// Handing over takes a round; meanwhile the guard may be released, and the lock be the next caller's.
#[tokio::test(start_paused = true)]
async fn who_gave_the_lock_back_does_not_hand_it_over_any_more() {
    let client = client_that(|| {});
    let first = client.mutex("a").acquire(()).await.expect("free");
    let mutex = client.mutex("a");
    let next = tokio::spawn(async move { mutex.acquire(()).await });
    tokio::time::sleep(Duration::from_millis(2)).await;
    let detaching = first.start_detach(None);
    assert_eq!(first.release().await.expect("held"), Released::Released);
    let error = detaching.await.expect_err("released");
    assert_eq!(error.kind(), ErrorKind::NotHeld, "{error}");
    let guard = next.await.expect("no panic").expect("its turn");
    assert!(guard.is_held());
}
