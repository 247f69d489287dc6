//! Tests that acquire and release futures work if the application's async runtime polls them, even if that runtime
//! blocks, shuts down, or lacks timers and I/O.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::thread;

use quorlock::{AcquireOptions, Client, Event, EventKind, Guard, Released, blocking};
use quorlock_server_tests::locks;
use quorlock_test_support::{ServerKind, Servers, eventually};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::helpers::{LONG, assert_nothing_held, patient};

/// Too few calls to fill a batch. A full batch would be sent automatically.
const CALLS: usize = 20;

type Call<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A runtime with neither timers nor I/O.
fn bare() -> Runtime {
    Builder::new_current_thread().build().expect("a runtime")
}

/// A connected client whose locks outlast every wait of a test.
fn connected(servers: &Servers, on_event: impl Fn(&Event) + Send + Sync + 'static) -> Client {
    let builder = patient()
        .wait(LONG)
        .ttl(4 * LONG)
        .node_timeout(2 * LONG)
        .on_event(on_event);
    let client = builder.connect(servers.urls()).expect("valid");
    blocking::Client::from(client.clone())
        .health()
        .expect("open");
    client
}

fn acquisitions(client: &Client) -> Vec<Call<Guard>> {
    let mutexes = (0..CALLS).map(|number| client.mutex(format!("lock:{number}")));
    let calls =
        mutexes.map(|mutex| Box::pin(async move { mutex.acquire(()).await.expect("free") }) as _);
    calls.collect()
}

/// Polls each call once. The servers are paused meanwhile, so that all calls are in progress concurrently.
fn begin<T>(runtime: &Runtime, servers: &Servers, calls: &mut [Call<T>]) {
    servers.iter().for_each(|server| server.pause());
    runtime.block_on(poll_fn(|context| {
        for call in &mut *calls {
            assert!(call.as_mut().poll(context).is_pending());
        }
        Poll::Ready(())
    }));
    servers.iter().for_each(|server| server.resume());
}

#[test]
fn acquire_and_release_complete_on_the_calling_thread_without_timers_or_io() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (caller, seen) = (thread::current().id(), Arc::new(Mutex::new(Vec::new())));
    let here = Arc::clone(&seen);
    let client = connected(&servers, move |event| {
        if thread::current().id() == caller {
            here.lock().expect("not poisoned").push(event.kind);
        }
    });
    let runtime = bare();
    // The engine takes over a call that lasts 4 to 8 ms, so either thread may finish any call. The rounds only have to
    // reach the case in which the callers do. Every round asserts the result of every call.
    eventually(
        LONG,
        "a quarter of a round's calls end in their tasks",
        || {
            runtime.block_on(async {
                let cycles = acquisitions(&client)
                    .into_iter()
                    .map(|call| async { call.await.release().await });
                for released in cycles.collect::<JoinSet<_>>().join_all().await {
                    assert_eq!(released.expect("held"), Released::Released);
                }
            });
            let seen = std::mem::take(&mut *seen.lock().expect("not poisoned"));
            let count = |kind| seen.iter().filter(|one| **one == kind).count();
            count(EventKind::Acquired).min(count(EventKind::Released)) >= CALLS / 4
        },
    );
    assert_nothing_held(&servers);
}

#[test]
fn calls_continue_while_their_runtime_is_blocked() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (client, runtime) = (connected(&servers, |_| {}), bare());
    let mut calls = acquisitions(&client);
    begin(&runtime, &servers, &mut calls);
    // Once acquired, the locks are leases that the engine renews.
    eventually(LONG, "all locks are acquired", || {
        client.stats().expect("open").acquired == CALLS as u64
    });
    let guards = calls.into_iter().map(|call| runtime.block_on(call));
    let releases = guards.map(|guard| Box::pin(async move { guard.release().await }) as _);
    let mut releases: Vec<Call<quorlock::Result<Released>>> = releases.collect();
    begin(&runtime, &servers, &mut releases);
    assert!(
        blocking::Client::from(client)
            .close(LONG)
            .expect("not forked")
    );
    assert_nothing_held(&servers);
    for release in releases {
        assert_eq!(runtime.block_on(release).expect("held"), Released::Released);
    }
}

#[test]
fn calls_dropped_with_their_runtime_leave_no_keys() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (client, runtime) = (connected(&servers, |_| {}), bare());
    let mut calls = acquisitions(&client);
    begin(&runtime, &servers, &mut calls);
    drop((calls, runtime));
    let client = blocking::Client::from(client);
    // This request follows the acquire requests on every connection.
    client.health().expect("open");
    assert_nothing_held(&servers);
    let _guard = client.mutex("lock:1").acquire(()).expect("free");
    eventually(LONG, "the client keeps working", || {
        locks(&servers[0]).len() == 1
    });
}

#[test]
#[ignore = "long: slow"]
fn callers_on_several_threads_exclude_each_other() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let clients = [(); 2].map(|()| connected(&servers, |_| {}));
    let runtime = Builder::new_multi_thread()
        .worker_threads(4)
        .build()
        .expect("a runtime");
    let taken = Arc::new([const { AtomicBool::new(false) }; 61]);
    let caller = |number: usize| {
        let (client, taken) = (clients[number % 2].clone(), Arc::clone(&taken));
        async move {
            for index in (1..40).map(|turn| turn * number % taken.len()) {
                let guard = client
                    .mutex(index.to_string())
                    .acquire(())
                    .await
                    .expect("acquired after waiting");
                assert!(!taken[index].swap(true, Ordering::SeqCst), "two holders");
                tokio::task::yield_now().await;
                taken[index].store(false, Ordering::SeqCst);
                guard.release().await.expect("held");
            }
        }
    };
    runtime.block_on(async {
        (0..CALLS)
            .map(caller)
            .collect::<JoinSet<_>>()
            .join_all()
            .await
    });
    assert_nothing_held(&servers);
}

#[test]
fn try_acquire_succeeds_after_a_pending_release_or_a_cancelled_acquire() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let (client, runtime) = (connected(&servers, |_| {}), bare());
    runtime.block_on(async {
        // While this call waits, every other call has a concurrent call.
        let _held = client.mutex("busy").acquire(()).await.expect("free");
        let _waiting = client.mutex("busy").start_acquire(AcquireOptions::new());
        let mutex = client.mutex("a");
        for round in 0..100 {
            let guard = mutex.acquire(()).await.expect("free");
            let releasing = guard.start_release();
            let next = mutex.try_acquire(()).await.expect("open");
            releasing.await.expect("held");
            next.expect("free after the release")
                .release()
                .await
                .expect("held");

            let mut cancelled = Box::pin(mutex.acquire(()));
            drop(poll_fn(|context| Poll::Ready(cancelled.as_mut().poll(context))).await);
            drop(cancelled);
            if round % 2 == 0 {
                // Also cancel a call that the engine polls.
                let started = mutex.start_acquire(AcquireOptions::new());
                thread::yield_now();
                drop(started);
            }
            let next = mutex.try_acquire(()).await.expect("open");
            next.expect("free after the cancellation")
                .release()
                .await
                .expect("held");
        }
    });
}
