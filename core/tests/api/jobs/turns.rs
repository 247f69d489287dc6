//! Tests turns, which keep jobs in order if they are requeued because their lock is held. Time is virtual.
//!
//! A turn is a requeued job's position in the line of jobs that need the same lock.
//! The hint key stores that line's counters and the measured job time. It affects only delays.
//! A parked job waits for its lock inside a worker process instead of being requeued.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::join_all;
use quorlock::testing::config::Settings;
use quorlock::testing::protocol::Command;
use quorlock::testing::types::Keys;
use quorlock::{AcquireOptions, Guard, Lock, Semaphore, Turn};
use tokio::time::{Instant, advance, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(240);

fn worker(servers: &Servers, limit: u32) -> Semaphore {
    servers.healthy_client().semaphore("customer", limit)
}

fn hint_key() -> String {
    let keys = Keys::semaphore("", "customer", 1, 1);
    keys.expect("valid").turns()
}

async fn acquired<K>(lock: &Lock<K>, turn: Option<u64>) -> Guard {
    match lock.acquire_in_turn(turn, ()).await.expect("nodes respond") {
        Turn::Acquired(guard) => guard,
        later => panic!("{later:?}"),
    }
}

async fn later<K>(lock: &Lock<K>, turn: Option<u64>) -> (u64, Duration) {
    match lock.acquire_in_turn(turn, ()).await.expect("nodes respond") {
        Turn::Later { turn, delay } => (turn, delay),
        acquired => panic!("{acquired:?}"),
    }
}

/// Runs one job of length `job_time` while a second job is requeued. Returns the guard of the second job.
async fn measure<K>(lock: &Lock<K>, job_time: Duration) -> Guard {
    let guard = acquired(lock, None).await;
    let (turn, _) = later(lock, None).await;
    sleep(job_time).await;
    guard.release().await.expect("held");
    acquired(lock, Some(turn)).await
}

#[tokio::test(start_paused = true)]
async fn hint_key_is_stored_on_one_node_only_after_a_requeue_and_then_expires() {
    let servers = Servers::start();
    let lock = worker(&servers, 1);
    let copies = || {
        let stored = servers.each_store(|store, now| store.contents(now).remove(&hint_key()));
        stored.into_iter().flatten().count()
    };
    acquired(&lock, None).await.release().await.expect("held");
    assert_eq!(copies(), 0);
    measure(&lock, SECOND).await.release().await.expect("held");
    assert_eq!(copies(), 1);
    advance(301 * SECOND).await;
    assert_eq!(copies(), 0);
}

#[tokio::test(start_paused = true)]
async fn requeued_jobs_keep_their_turn_and_their_delay_is_bounded_by_their_position() {
    let servers = Servers::start();
    let (ours, theirs) = (worker(&servers, 1), worker(&servers, 1));
    let _running = measure(&ours, SECOND).await;
    let (front, _) = later(&ours, None).await;
    let mut line = Vec::new();
    for lock in [&ours, &theirs].repeat(3) {
        line.push(later(lock, None).await);
    }
    for (place, &(turn, delay)) in (1..).zip(&line) {
        assert_eq!(turn, front + u64::from(place));
        assert!(delay <= SECOND * place, "{line:?}");
        assert_eq!(later(&theirs, Some(turn)).await.0, turn);
    }
    // A number that the line never issued counts as a new job.
    for (place, unknown) in (7..).zip([1, u64::MAX]) {
        assert_eq!(later(&ours, Some(unknown)).await.0, front + place);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_job_in_line_waits_for_the_lock_and_at_most_for_its_wait_option() {
    let servers = Servers::start();
    let patient = Settings {
        wait: 60 * SECOND,
        ..Settings::default()
    };
    let client = servers.client_with(patient, |_, _| Delivery::Normal);
    let lock = client.semaphore("customer", 1);
    let running = measure(&lock, 5 * SECOND).await;
    let timed = async |turn, options: AcquireOptions| {
        let started = Instant::now();
        match lock
            .acquire_in_turn(turn, options)
            .await
            .expect("nodes respond")
        {
            Turn::Later { turn, .. } => (turn, started.elapsed().as_millis() / 100),
            acquired => panic!("{acquired:?}"),
        }
    };
    let (front, tenths) = timed(None, AcquireOptions::new()).await;
    assert_eq!(tenths, 20);
    let short = AcquireOptions::new().wait(SECOND / 2);
    assert_eq!(timed(Some(front), short).await, (front, 5));
    assert_eq!(timed(None, AcquireOptions::new()).await, (front + 1, 0));

    let newcomer = worker(&servers, 1);
    let release_and_compete = async {
        sleep(SECOND).await;
        running.release().await.expect("held");
        later(&newcomer, None).await
    };
    let (guard, _) = tokio::join!(acquired(&lock, Some(front)), release_and_compete);
    assert!(guard.is_held());
}

/// Runs jobs that arrive together and take `job_ms`. Returns the total time, the requeues and the order of the starts.
async fn run_backlog(limit: u32, job_ms: &[u64]) -> (Duration, usize, Vec<usize>) {
    let servers = Servers::start();
    let workers = [(); 3].map(|()| worker(&servers, limit));
    let (started, order) = (Instant::now(), RefCell::new(Vec::new()));
    let job = async |job: usize| {
        sleep(Duration::from_millis(job as u64)).await;
        let (mut stored, mut requeues) = (None, 0);
        loop {
            let lock = &workers[(job + requeues) % workers.len()];
            match lock
                .acquire_in_turn(stored, ())
                .await
                .expect("nodes respond")
            {
                Turn::Acquired(guard) => {
                    order.borrow_mut().push(job);
                    sleep(Duration::from_millis(job_ms[job])).await;
                    guard.release().await.expect("held");
                    return requeues;
                }
                Turn::Later { turn, delay } => {
                    (stored, requeues) = (Some(turn), requeues + 1);
                    sleep(delay).await;
                }
            }
        }
    };
    let requeues = join_all((0..job_ms.len()).map(job)).await.into_iter().sum();
    (started.elapsed(), requeues, order.into_inner())
}

#[tokio::test(start_paused = true)]
#[ignore = "long: slow"]
async fn backlog_of_long_and_short_jobs_keeps_the_permits_at_least_75_percent_busy() {
    let loads = [
        (1, [vec![15_000], vec![300; 30]].concat()),
        (2, [vec![8000; 2], vec![50; 60]].concat()),
        (1, [vec![60_000], vec![100; 10]].concat()),
        (3, [vec![3000; 3], vec![200; 40]].concat()),
    ];
    for (limit, job_ms) in loads {
        let ideal = Duration::from_millis(job_ms.iter().sum()) / limit;
        let (elapsed, ..) = run_backlog(limit, &job_ms).await;
        assert!(elapsed * 3 / 4 <= ideal, "{elapsed:?} instead of {ideal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_runs_in_order_with_few_requeues_and_busy_permits() {
    const JOBS: usize = 20;
    let (elapsed, requeues, order) = run_backlog(2, &[1000; JOBS]).await;
    assert!((10 * SECOND..11 * SECOND).contains(&elapsed), "{elapsed:?}");
    // This is the worst case: all jobs arrive together, no job time is known, and a worker is always free.
    assert!(requeues <= 7 * JOBS, "{requeues} requeues");
    for (place, job) in order.iter().enumerate() {
        assert!(place <= job + 4, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn job_becomes_first_in_line_within_6_seconds_if_earlier_jobs_are_never_redelivered() {
    let lock = worker(&Servers::start(), 1);
    let _running = measure(&lock, 4 * SECOND).await;
    for _ in 0..250 {
        later(&lock, None).await;
    }
    let (last, delay) = later(&lock, None).await;
    assert!((5 * SECOND..=6 * SECOND).contains(&delay), "{delay:?}");
    sleep(delay).await;
    assert_eq!(later(&lock, Some(last)).await, (last + 1, SECOND));
}

#[tokio::test(start_paused = true)]
async fn failing_hint_requests_add_under_2_seconds_and_the_job_still_acquires() {
    let failures: [fn() -> Delivery; 3] = [
        || Delivery::Stalled,
        || Delivery::LostReply,
        || Delivery::LateReply(600 * SECOND),
    ];
    for failure in failures {
        let client = Servers::start().client(move |_, command| match command {
            Command::Turn { .. } => failure(),
            _ => Delivery::Normal,
        });
        let lock = client.semaphore("customer", 1);
        let (started, running) = (Instant::now(), acquired(&lock, None).await);
        let (turn, delay) = later(&lock, Some(7)).await;
        assert_eq!(turn, 7);
        assert!((SECOND / 2..=SECOND * 3 / 2).contains(&delay), "{delay:?}");
        running.release().await.expect("held");
        assert!(acquired(&lock, Some(turn)).await.is_held());
        assert!(started.elapsed() < 2 * SECOND, "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_hint_key_neither_grants_a_held_permit_nor_blocks_a_free_permit() {
    let (large, infinite) = ("9".repeat(19), "9".repeat(400));
    let values = [
        Some(String::new()),
        Some("garbage".to_owned()),
        Some("1 2 3".to_owned()),
        Some("-1 -1 -1 -1 -1 -1 -1".to_owned()),
        Some("5 9 7 0 0 0 0".to_owned()),
        Some("4000000000000 1 0 32 900000000000000 0 9000000000000".to_owned()),
        Some([large.as_str(); 7].join(" ")),
        Some([infinite.as_str(); 7].join(" ")),
        // A key of another type.
        None,
    ];
    for value in values {
        let servers = Servers::start();
        let lock = worker(&servers, 1);
        let running = acquired(&lock, None).await;
        servers.each_store(|store, now| match &value {
            Some(value) => store.set_foreign(now, &hint_key(), value.as_bytes(), None),
            None => store.set_other_type(now, &hint_key(), None),
        });
        let (turn, delay) = later(&lock, None).await;
        assert!((DELAY_MIN..=DELAY_MAX).contains(&delay), "{value:?}");
        // Bindings store the number as a double.
        assert!(turn < 1 << 53, "{value:?}");
        running.release().await.expect("held");
        assert!(acquired(&lock, Some(turn)).await.is_held(), "{value:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_of_the_first_job_is_based_on_the_measured_job_time_for_every_lock_type() {
    async fn check<K>(lock: &Lock<K>) {
        let _running = measure(lock, SECOND * 7 / 10).await;
        let started = Instant::now();
        later(lock, None).await;
        // The front job waits for one and a half times the mean, plus half a second.
        assert_eq!(started.elapsed().as_millis() / 100, 15, "{}", lock.name());
    }
    let client = Servers::start().healthy_client();
    check(&client.mutex("mutex")).await;
    check(&client.semaphore("semaphore", 1)).await;
    check(&client.multi(["b", "a"])).await;
    check(&client.rwlock("rwlock").write()).await;
}

#[tokio::test(start_paused = true)]
async fn listing_shows_the_backlog_even_while_the_lock_is_free() {
    let servers = Servers::start();
    let (client, lock) = (servers.healthy_client(), worker(&servers, 1));
    let backlogs = async || {
        let listing = client.locks("", ()).await.expect("nodes respond");
        Vec::from_iter(listing.locks.iter().map(|lock| lock.backlog))
    };
    let guard = acquired(&lock, None).await;
    assert_eq!(backlogs().await, [0]);
    let (first, _) = later(&lock, None).await;
    later(&lock, None).await;
    guard.release().await.expect("held");
    assert_eq!(backlogs().await, [2]);
    let _guard = acquired(&lock, Some(first)).await;
    assert_eq!(backlogs().await, [1]);
}

#[tokio::test(start_paused = true)]
async fn listing_stops_counting_the_parked_jobs_of_a_dead_worker() {
    let servers = Servers::start();
    let (client, dead, alive) = (
        servers.healthy_client(),
        worker(&servers, 1),
        worker(&servers, 1),
    );
    dead.start_report_parked(1, 30)
        .await
        .expect("client is open");
    for expected in [34, 34, 4] {
        alive
            .start_report_parked(1, 4)
            .await
            .expect("client is open");
        sleep(Duration::from_secs(4)).await;
        let listing = client.locks("", ()).await.expect("nodes respond");
        assert_eq!(listing.locks[0].backlog, expected);
    }
    sleep(Duration::from_secs(4)).await;
    assert!(
        client
            .locks("", ())
            .await
            .expect("nodes respond")
            .locks
            .is_empty()
    );
}
