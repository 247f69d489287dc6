//! Tests that running work keeps its lock: without a time limit, while its client closes, and after its guard or
//! election has been garbage-collected.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use quorlock::{AcquireOptions, Client, Election, Error, ErrorKind, Guard, Loss, blocking};
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::RENEWED_TTL;

/// A time limit that only a hung call exceeds.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);
const HOUR: Duration = Duration::from_secs(3600);

fn client(test: &str) -> Client {
    Client::connect([format!("memory://running-{test}")]).expect("valid")
}

async fn is_held(client: &Client, name: &str) -> bool {
    client.inspect(name).await.expect("open").holder.is_some()
}

type Work<'a> = &'a mut dyn FnMut(&blocking::Guard) -> Result<(), Error>;

/// A wrapper that runs a function under the lock `a`.
type Wrapper = fn(&blocking::Client, Work<'_>);

const WRAPPERS: [(&str, Wrapper); 4] = [
    ("using", |client, work| {
        drop(client.mutex("a").using((), work))
    }),
    ("once", |client, work| {
        drop(client.once("a", HOUR).run((), work))
    }),
    ("schedule", |client, work| {
        drop(client.schedule("a").run_now((), |guard, _| work(guard)))
    }),
    ("handle", |client, work| {
        let guard = client.mutex("a").acquire(()).expect("free");
        drop(client.handle(&guard.detach().expect("held"), (), work));
    }),
];

#[tokio::test]
async fn close_reports_the_loss_and_keeps_the_lock_until_the_function_ends() {
    for (name, wrapper) in WRAPPERS {
        let (closing, other) = (client(name), client(name));
        let idle = closing.mutex("idle").acquire(()).await.expect("free");
        let ((started, has_started), (finish, may_finish)) = (mpsc::channel(), mpsc::channel());
        let worker = blocking::Client::from(closing.clone());
        let working = thread::spawn(move || {
            wrapper(&worker, &mut |guard| {
                started.send(()).expect("the test waits");
                may_finish.recv().expect("the test continues");
                assert_eq!(guard.loss(), Some(Loss::Closed));
                Ok(())
            });
        });
        has_started.recv().expect("the work starts");
        let is_finished = closing.close(Duration::from_millis(50)).await;
        assert!(!is_finished.expect("closes"), "{name}");
        assert!(is_held(&other, "a").await, "{name}");
        assert_eq!(idle.loss(), Some(Loss::Closed));
        drop(other.mutex("idle").acquire(()).await.expect("freed"));
        let closed = closing.start_close(HANG_TIMEOUT);
        finish.send(()).expect("the work waits");
        assert!(closed.await.expect("closes"), "{name}");
        assert!(!is_held(&other, "a").await, "{name}");
        working.join().expect("the work has seen the loss");
    }
}

#[test]
fn close_inside_the_function_does_not_wait_for_it() {
    for (name, wrapper) in WRAPPERS {
        let client = blocking::Client::from(client(&format!("inside-{name}")));
        let (closed, result) = mpsc::channel();
        thread::spawn(move || {
            wrapper(&client, &mut |_| {
                closed.send(client.close(HOUR)).expect("the test waits");
                Ok(())
            });
        });
        let is_finished = result.recv_timeout(HANG_TIMEOUT).expect(name);
        assert!(!is_finished.expect("closes"), "{name}");
    }
}

#[tokio::test]
async fn closed_client_renews_the_lock_of_running_work_but_frees_it_at_exit() {
    let (closing, other) = (client("exit"), client("exit"));
    let options = AcquireOptions::new().ttl(RENEWED_TTL);
    let outer = closing.mutex("a").acquire(options).await.expect("free");
    outer.begin_work();
    let _inner = outer.reenter().expect("held");
    drop(outer);
    assert!(!closing.close(Duration::ZERO).await.expect("closes"));
    sleep(RENEWED_TTL * 5 / 4).await;
    assert!(is_held(&other, "a").await);
    assert!(closing.start_close_now(HANG_TIMEOUT).await.expect("closes"));
    assert!(!is_held(&other, "a").await);
}

#[tokio::test]
async fn lock_of_a_collected_guard_expires() {
    let (ours, theirs) = (client("collected"), client("collected"));
    let (ttl, started) = (Duration::from_millis(600), Instant::now());
    let guard = ours
        .mutex("a")
        .start_acquire(AcquireOptions::new().ttl(ttl));
    guard.await.expect("free").leave_to_expire();
    // A caller of the same client must not receive the lock by local handover.
    for next in [ours, theirs] {
        let guard = timeout(HANG_TIMEOUT, next.mutex("a").acquire(())).await;
        drop(guard.expect("is not renewed").expect("free"));
        assert!(started.elapsed() > ttl * 9 / 10);
    }
}

#[tokio::test]
async fn close_frees_the_lock_of_a_collected_guard() {
    let (ours, theirs) = (client("collected-close"), client("collected-close"));
    let guard = ours.mutex("a").acquire(()).await.expect("free");
    guard.begin_work();
    guard.leave_to_expire();
    drop(guard);
    assert!(is_held(&theirs, "a").await);
    assert!(ours.close(HANG_TIMEOUT).await.expect("closes"));
    assert!(!is_held(&theirs, "a").await);
}

#[tokio::test]
async fn collected_inner_guard_does_not_affect_the_lock() {
    let client = client("collected-inner");
    let job = client.once("a", HOUR);
    let options = AcquireOptions::new().ttl(RENEWED_TTL);
    let outer = job.begin(options).await.expect("free").expect("not done");
    outer.reenter().expect("held").leave_to_expire();
    sleep(RENEWED_TTL * 5 / 4).await;
    outer.complete().await.expect("still renewed");
    assert!(job.is_done().await.expect("open"));
}

fn elect(client: &Client) -> Election {
    let options = AcquireOptions::new().ttl(RENEWED_TTL);
    client.elect("a", options).expect("open")
}

/// Ends the current term, and waits until a running campaign would have won the next one.
async fn lose_term(client: &Client) {
    assert_eq!(client.simulate_loss("a").expect("embedded"), 1);
    sleep(RENEWED_TTL * 3 / 2).await;
}

#[tokio::test]
async fn collected_election_keeps_its_term_and_does_not_win_again() {
    let client = client("collected-leader");
    let election = elect(&client).keep_term_on_drop();
    drop(election.wait_until_leader().await.expect("free"));
    drop(election);
    sleep(RENEWED_TTL * 5 / 4).await;
    assert!(is_held(&client, "a").await);
    lose_term(&client).await;
    assert!(!is_held(&client, "a").await);
}

#[tokio::test]
async fn collected_election_gives_up_a_term_that_the_program_has_not_seen() {
    let client = client("unseen-term");
    let election = elect(&client).keep_term_on_drop();
    while !is_held(&client, "a").await {
        sleep(Duration::from_millis(2)).await;
    }
    drop(election);
    let next = elect(&client).wait_until_leader_within(HANG_TIMEOUT).await;
    assert!(next.is_ok());
}

#[tokio::test]
async fn unused_election_rejoins_only_when_it_is_used() {
    let client = client("unused-election");
    let election = elect(&client).rejoin_only_if_used();
    drop(election.wait_until_leader().await.expect("free"));
    lose_term(&client).await;
    assert!(!is_held(&client, "a").await);
    let term: Guard = (election.wait_until_leader_within(HANG_TIMEOUT).await).expect("rejoins");
    drop(term);
    lose_term(&client).await;
    assert!(client.close(HANG_TIMEOUT).await.expect("closes"));
    let error = election.wait_until_leader().await.expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::Closed);
}
