//! The caller's own runtime: the engine runs on it, and no call hangs when it is gone.

use std::cell::RefCell;
use std::sync::mpsc;
use std::time::Duration;

use quorlock::blocking::{Client as BlockingClient, Guard};
use quorlock::{AcquireOptions, Client, ErrorKind, Released};
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime")
}

#[test]
fn calls_end_when_the_runtime_was_shut_down_and_the_lease_runs_out() {
    let theirs = runtime();
    let client = Client::builder()
        .runtime(theirs.handle().clone())
        .connect(["memory://runtimes-shut-down"]);
    let client = BlockingClient::from(client.expect("valid"));
    let options = AcquireOptions::new().ttl(Duration::from_millis(200));
    let guard = client.mutex("a").acquire(options).expect("free");
    let held = client.mutex("waited-for").acquire(()).expect("free");
    let (said, heard) = mpsc::channel();
    let waiting = client.clone();
    let waiter = std::thread::spawn(move || {
        said.send(()).expect("open");
        waiting.mutex("waited-for").acquire(())
    });
    heard.recv().expect("began");
    std::thread::sleep(Duration::from_millis(50));
    theirs.shutdown_timeout(Duration::from_secs(5));
    let ended = [
        waiter
            .join()
            .expect("no panic")
            .map(drop)
            .expect_err("shut down"),
        client
            .mutex("b")
            .acquire(())
            .map(drop)
            .expect_err("shut down"),
        guard.release().map(drop).expect_err("shut down"),
        client
            .close(Duration::from_secs(5))
            .map(drop)
            .expect_err("shut down"),
    ];
    for error in ended {
        assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
        assert!(error.message().contains("runtime"), "{error}");
    }
    drop(guard);
    // Nothing renews it any more, and nobody is told that it does.
    std::thread::sleep(held.remaining().min(Duration::from_millis(250)));
    drop(held);
}

#[test]
fn a_runtime_without_timers_is_an_error_and_no_hang() {
    let theirs = Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .expect("a runtime");
    let client = Client::builder()
        .runtime(theirs.handle().clone())
        .connect(["memory://runtimes-no-timers"]);
    let client = BlockingClient::from(client.expect("valid"));
    let error = client
        .mutex("a")
        .acquire(())
        .map(drop)
        .expect_err("no timers");
    assert_eq!(error.kind(), ErrorKind::Internal, "{error}");
}

#[test]
fn blocking_calls_are_refused_in_futures_and_served_where_blocking_is_meant_to_be() {
    let client = BlockingClient::connect(["memory://runtimes-blocking"]).expect("valid");
    let lock = move |client: &BlockingClient| client.mutex("a").acquire(()).map(drop);
    let inside = client.clone();
    let theirs = runtime();
    theirs.block_on(async {
        assert_eq!(
            lock(&client).expect_err("in a future").kind(),
            ErrorKind::InvalidArgument
        );
        let task = tokio::spawn(async move {
            let refused = lock(&inside).expect_err("in a task");
            assert_eq!(refused.kind(), ErrorKind::InvalidArgument);
            tokio::task::block_in_place(|| lock(&inside)).expect("free");
            inside
        });
        let inside = task.await.expect("no panic");
        let task = tokio::task::spawn_blocking(move || lock(&inside));
        task.await.expect("no panic").expect("free");
    });
}

thread_local! {
    static HELD: RefCell<Option<AtTheEnd>> = const { RefCell::new(None) };
}

struct AtTheEnd(Guard, mpsc::Sender<quorlock::Result<Released>>);

impl Drop for AtTheEnd {
    fn drop(&mut self) {
        self.1.send(self.0.release()).expect("somebody hears");
    }
}

#[test]
fn a_thread_that_ends_may_give_its_lock_back() {
    let client = BlockingClient::connect(["memory://thread-ends"]).expect("valid");
    let (said, heard) = mpsc::channel();
    let (mutex, other) = (client.mutex("a"), client.mutex("a"));
    let thread = std::thread::spawn(move || {
        // Touched first, so it ends last: behind all that a runtime keeps in a thread.
        HELD.with_borrow_mut(|held| {
            *held = Some(AtTheEnd(mutex.acquire(()).expect("free"), said));
        });
    });
    thread.join().expect("no panic");
    let released = heard.recv().expect("said").expect("no panic in the engine");
    assert_eq!(released, Released::Released);
    assert!(other.try_acquire(()).expect("answered").is_some());
}
