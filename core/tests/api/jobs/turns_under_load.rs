//! Tests the turns (positions in line) of requeued jobs if workers are slow or other callers compete for the same lock.
//! Time is virtual.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use quorlock::{AcquireOptions, Lock, Turn};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::quorum::slow_nodes::Servers;

const SECOND: Duration = Duration::from_secs(1);

/// Delivers a job like an adapter whose job has no time limit, and returned too late for an ordinary wait.
async fn deliver<K>(lock: &Lock<K>, turn: Option<u64>, late: Duration) -> Turn {
    let options = AcquireOptions::new().wait(Duration::ZERO);
    let pending = lock.start_acquire_for_job(turn, late, Duration::MAX, options);
    pending.await.expect("nodes respond")
}

#[tokio::test(start_paused = true)]
async fn requeued_backlog_delays_other_jobs_of_a_slow_worker_by_under_5_seconds() {
    const JOBS: usize = 120;
    let lock = Servers::start().healthy_client().semaphore("customer", 2);
    // The worker takes deliveries in order, and needs 30 s for one pass over the backlog.
    let (worker, finished) = (Semaphore::new(1), Cell::new(0));
    let wait_for_worker = async || {
        let ready = Instant::now();
        let _busy = worker.acquire().await.expect("not closed");
        sleep(SECOND / 4).await;
        ready.elapsed()
    };
    let job = async || {
        let mut stored = None;
        loop {
            let late = wait_for_worker().await;
            match deliver(&lock, stored, stored.map_or(Duration::ZERO, |_| late)).await {
                Turn::Acquired(guard) => {
                    sleep(5 * SECOND).await;
                    guard.release().await.expect("held");
                    return finished.set(finished.get() + 1);
                }
                Turn::Later { turn, delay } => {
                    stored = Some(turn);
                    sleep(delay).await;
                }
            }
        }
    };
    let other_customer = async {
        sleep(60 * SECOND).await;
        for _ in 0..12 {
            let waited = wait_for_worker().await;
            assert!(waited < 5 * SECOND, "{waited:?}");
            sleep(5 * SECOND).await;
        }
    };
    let started = Instant::now();
    tokio::select! {
        _ = join_all((0..JOBS).map(|_| job())) => panic!("the backlog must outlast the test"),
        () = other_customer => {}
    }
    let possible = started.elapsed().as_secs() * 2 / 5;
    assert!(finished.get() * 4 >= possible * 3, "{finished:?}");
}

#[tokio::test(start_paused = true)]
async fn requeue_delays_stay_short_after_an_outage_of_the_workers() {
    let lock = Servers::start().healthy_client().mutex("customer");
    let (outage, mut turns) = (200 * SECOND, Vec::new());
    let holder = deliver(&lock, None, Duration::ZERO).await;
    for _ in 0..5 {
        if let Turn::Later { turn, .. } = deliver(&lock, None, Duration::ZERO).await {
            turns.push(turn);
        }
    }
    drop(holder);
    sleep(outage).await;
    let first = deliver(&lock, Some(turns[0]), outage).await;
    assert!(matches!(first, Turn::Acquired(_)));
    for &turn in &turns[1..5] {
        let Turn::Later { delay, .. } = deliver(&lock, Some(turn), outage - SECOND).await else {
            panic!("the first job holds the lock");
        };
        assert!(delay <= 5 * SECOND, "{delay:?}");
    }
}

/// Runs a job while `rivals` always wait for its lock, and hold it for `hold`. Each delivery of the job is `late`.
/// Checks the documented bound.
async fn check_job_runs<K, R>(lock: &Lock<K>, rivals: &[Lock<R>], hold: Duration, late: Duration) {
    let rival = async |lock: &Lock<R>| {
        loop {
            let patient = AcquireOptions::new().wait(3600 * SECOND);
            let guard = lock.acquire(patient).await.expect("is served");
            sleep(hold).await;
            guard.release().await.expect("held");
        }
    };
    let job = async {
        sleep(hold / 3).await;
        let mut stored = None;
        while let Turn::Later { turn, delay } = deliver(lock, stored, late).await {
            stored = Some(turn);
            sleep(delay + late).await;
        }
    };
    let steps = (hold.as_secs_f64() * 2.0).log2().ceil().max(0.0) as u32 + 2;
    let bound = (2 * hold + SECOND + late) * steps;
    tokio::select! {
        _ = join_all(rivals.iter().map(rival)) => {}
        result = timeout(bound, job) => assert!(result.is_ok(), "{} {hold:?} {late:?}", lock.name()),
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_always_wait_do_not_starve_a_requeued_job() {
    for (hold, late) in [(SECOND, Duration::ZERO), (3 * SECOND, 8 * SECOND)] {
        let servers = Servers::start();
        let ours = servers.healthy_client();
        let theirs = [(); 4].map(|()| servers.healthy_client());
        let rivals = theirs.each_ref().map(|client| client.mutex("mutex"));
        check_job_runs(&ours.mutex("mutex"), &rivals, hold, late).await;
        let rivals = theirs.each_ref().map(|client| client.semaphore("pool", 2));
        check_job_runs(&ours.semaphore("pool", 2), &rivals, hold, late).await;
        let rivals = theirs.each_ref().map(|client| client.mutex("b"));
        check_job_runs(&ours.multi(["a", "b"]), &rivals, hold, late).await;
        let rivals = theirs.each_ref().map(|client| client.rwlock("rw").write());
        check_job_runs(&ours.rwlock("rw").write(), &rivals, hold, late).await;
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_does_not_starve_a_caller_that_waits() {
    let servers = Servers::start();
    let jobs_run = Cell::new(0);
    let job = async || {
        let (lock, mut stored) = (servers.healthy_client().mutex("account"), None);
        loop {
            match deliver(&lock, stored, Duration::ZERO).await {
                Turn::Acquired(guard) => {
                    jobs_run.set(jobs_run.get() + 1);
                    sleep(2 * SECOND).await;
                    return guard.release().await.expect("held");
                }
                Turn::Later { turn, delay } => {
                    stored = Some(turn);
                    sleep(delay).await;
                }
            }
        }
    };
    let calls = async || {
        let lock = servers.healthy_client().mutex("account");
        loop {
            let (before, patient) = (jobs_run.get(), AcquireOptions::new().wait(3600 * SECOND));
            let guard = lock.acquire(patient).await.expect("is served");
            // At most one job goes ahead of each of the two callers.
            assert!(jobs_run.get() - before <= 2);
            sleep(2 * SECOND).await;
            guard.release().await.expect("held");
        }
    };
    tokio::select! {
        _ = join_all([calls(), calls()]) => {}
        result = timeout(120 * SECOND, join_all((0..6).map(|_| job()))) => assert!(result.is_ok()),
    }
}

#[tokio::test(start_paused = true)]
async fn job_blocked_by_a_long_holder_is_requeued_without_waiting() {
    let servers = Servers::start();
    let [holder, waiter, lock] = [(); 3].map(|()| servers.healthy_client().mutex("account"));
    let (_held, mut stored) = (holder.acquire(()).await.expect("free"), None);
    for _ in 0..8 {
        let impatient = AcquireOptions::new().wait(SECOND);
        assert!(waiter.acquire(impatient).await.is_err());
        let started = Instant::now();
        let Turn::Later { turn, .. } = deliver(&lock, stored, Duration::ZERO).await else {
            panic!("the lock is held");
        };
        assert!(started.elapsed() < SECOND / 10);
        stored = Some(turn);
    }
}

/// Checks that a job which a long holder blocks does not wait in its worker while `busy` changes hands.
async fn check_job_never_waits<K, B>(lock: &Lock<K>, options: AcquireOptions, busy: &Lock<B>) {
    let mut stored = None;
    for _ in 0..8 {
        let short = busy.acquire(()).await.expect("free");
        let started = Instant::now();
        let options = options.clone().wait(Duration::ZERO);
        let pending = lock.start_acquire_for_job(stored, Duration::ZERO, Duration::MAX, options);
        let Turn::Later { turn, .. } = pending.await.expect("nodes respond") else {
            panic!("the lock is held");
        };
        assert!(started.elapsed() < SECOND / 10, "{}", lock.name());
        stored = Some(turn);
        short.release().await.expect("held");
    }
}

#[tokio::test(start_paused = true)]
async fn job_blocked_by_a_long_holder_is_requeued_without_waiting_as_other_holders_change() {
    let servers = Servers::start();
    let [long, short, ours] = [(); 3].map(|()| servers.healthy_client());
    let _key = long.mutex("a").acquire(()).await.expect("free");
    check_job_never_waits(
        &ours.multi(["a", "b"]),
        AcquireOptions::new(),
        &short.mutex("b"),
    )
    .await;
    let _reader = long.rwlock("rw").read().acquire(()).await.expect("free");
    check_job_never_waits(
        &ours.rwlock("rw").write(),
        AcquireOptions::new(),
        &short.rwlock("rw").read(),
    )
    .await;
    for (name, limit) in [("small", 3), ("large", 40)] {
        let _permit = long.semaphore(name, limit).acquire(()).await.expect("free");
        let (lock, all) = (
            ours.semaphore(name, limit),
            AcquireOptions::new().permits(limit),
        );
        check_job_never_waits(&lock, all, &short.semaphore(name, limit)).await;
    }
}
