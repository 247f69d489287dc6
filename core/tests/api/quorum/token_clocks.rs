//! Tests fencing tokens and `health` if the clocks of servers or clients are incorrect. Time is virtual.
//!
//! A fencing token is a number that increases with each acquisition. It is based on the Unix time in microseconds.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorlock::testing::Parts;
use quorlock::testing::config::Settings;
use quorlock::testing::node::{
    ConnectionState, MemoryNode, MemoryServer, Node, ServerTime, Submission,
};
use quorlock::testing::protocol::Command;
use quorlock::testing::types::{BootTime, Clock, InjectedBugs};
use quorlock::{Client, Guard, Warning};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::lease::clocks::{CountingEntropy, TokioSpawner};

const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3600 * SECOND;
const START: i64 = 1_800_000_000 * SECOND;

/// A machine's clock, with an error in microseconds that a test can change.
struct TestClock {
    started: Instant,
    error: AtomicI64,
    /// An embedded server derives its Unix time from the monotonic clock, so the error must apply to that clock too.
    is_server: bool,
}

impl TestClock {
    fn true_micros(&self) -> i64 {
        START + i64::try_from(self.started.elapsed().as_micros()).expect("a short test")
    }

    fn set_error(&self, micros: i64) {
        self.error.store(micros, Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn now(&self) -> BootTime {
        let micros = match self.is_server {
            true => self.wall_micros(),
            false => self.true_micros().unsigned_abs(),
        };
        BootTime::from_nanos(micros * 1000)
    }

    fn wall_micros(&self) -> u64 {
        (self.true_micros() + self.error.load(Ordering::SeqCst)).unsigned_abs()
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// The commands that a client has sent to all nodes.
#[derive(Default)]
struct Counts {
    clock_readings: AtomicUsize,
    second_rounds: AtomicUsize,
}

/// A node that reads its server's clock like a real connection: when it connects, and on request.
struct RemoteNode {
    node: MemoryNode,
    clock: Arc<TestClock>,
    reading: Mutex<(u64, Instant)>,
    counts: Arc<Counts>,
}

impl Node for RemoteNode {
    fn address(&self) -> &str {
        self.node.address()
    }

    fn submit(&self, submission: Submission) {
        match submission.command.inner() {
            Command::Time => {
                self.counts.clock_readings.fetch_add(1, Ordering::SeqCst);
                *self.reading.lock().expect("no panic") =
                    (self.clock.wall_micros(), Instant::now());
            }
            Command::RaiseFence { .. } => {
                self.counts.second_rounds.fetch_add(1, Ordering::SeqCst);
            }
            _ => {}
        }
        self.node.submit(submission);
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.node.connection_state()
    }

    fn server_time(&self) -> Option<ServerTime> {
        let (micros, at) = *self.reading.lock().expect("no panic");
        let age = at.elapsed();
        let now = micros + u64::try_from(age.as_micros()).expect("a short test");
        Some(ServerTime {
            age,
            ..ServerTime::exact(now)
        })
    }

    fn close(&self) {
        self.node.close();
    }
}

/// Empty servers and one client.
struct Setup {
    client: Client,
    client_clock: Arc<TestClock>,
    server_clocks: Vec<Arc<TestClock>>,
    counts: Arc<Counts>,
}

impl Setup {
    /// Starts one server for each of `server_errors`, and `down` more servers that are unreachable.
    fn new(client_error: i64, server_errors: &[i64], down: usize) -> Self {
        let started = Instant::now();
        let clock = |error, is_server| {
            Arc::new(TestClock {
                started,
                error: AtomicI64::new(error),
                is_server,
            })
        };
        let errors = server_errors.iter().copied().chain(vec![0; down]);
        let server_clocks: Vec<_> = errors.map(|error| clock(error, true)).collect();
        let (client_clock, counts) = (clock(client_error, false), Arc::<Counts>::default());
        let (clocks, node_counts, up) = (
            server_clocks.clone(),
            Arc::clone(&counts),
            server_errors.len(),
        );
        let client = Client::from_parts(Parts {
            settings: Settings::default(),
            nodes: Box::new(move |id, wake| {
                let connect = |(index, clock): (usize, &Arc<TestClock>)| -> Arc<dyn Node> {
                    let server = MemoryServer::new(clock.clone());
                    let node =
                        server.connect(format!("memory://{index}"), id.clone(), wake.clone());
                    if index >= up {
                        node.close();
                    }
                    Arc::new(RemoteNode {
                        node,
                        clock: Arc::clone(clock),
                        reading: Mutex::new((clock.wall_micros(), Instant::now())),
                        counts: Arc::clone(&node_counts),
                    })
                };
                clocks.iter().enumerate().map(connect).collect()
            }),
            more: None,
            clock: client_clock.clone(),
            entropy: Arc::new(CountingEntropy(AtomicU64::new(1), || {})),
            spawner: Arc::new(TokioSpawner),
            bugs: InjectedBugs::default(),
        });
        Setup {
            client,
            client_clock,
            server_clocks,
            counts,
        }
    }

    #[track_caller]
    fn assert_true_time(&self, guard: &Guard, case: &str) {
        let token = guard.fencing_token().expect("fencing is on").get();
        let error = token.cast_signed() - self.client_clock.true_micros();
        assert!(
            error.abs() < SECOND / 10,
            "{case}: the token of {} is off by {error} µs",
            guard.resource()
        );
    }

    /// Acquires a lock of each type, and asserts that its token is the true time. With `idle`, the client's readings of
    /// the servers' clocks are old at each acquisition.
    async fn check_tokens(&self, idle: Duration, case: &str) {
        let client = &self.client;
        let locks = [
            client.mutex("mutex").into_any(),
            client.multi(["first", "second"]).into_any(),
            client.semaphore("semaphore", 3).into_any(),
            client.rwlock("read").read().into_any(),
            client.rwlock("write").write().into_any(),
            client.rwlock("upgradeable").upgradeable().into_any(),
        ];
        let idle = idle.max(Duration::from_millis(1));
        for lock in locks {
            sleep(idle).await;
            let guard = lock.acquire(()).await.expect(case);
            self.assert_true_time(&guard, case);
            if lock.name() == "upgradeable" {
                sleep(idle).await;
                guard.upgrade(()).await.expect(case);
                self.assert_true_time(&guard, case);
            }
            let ticket = guard.detach().await.expect(case);
            sleep(idle).await;
            let adopted = client.adopt(&ticket).await.expect(case);
            self.assert_true_time(&adopted, case);
            adopted.release().await.expect(case);
        }
    }

    async fn wrong_clocks(&self) -> Vec<(String, i64)> {
        sleep(Duration::from_millis(1)).await;
        let warnings = self.client.health().await.expect("client is open").warnings;
        let wrong = warnings.into_iter().filter_map(|warning| match warning {
            Warning::WrongClock(node, ahead_ms) => Some((node, ahead_ms)),
            _ => None,
        });
        wrong.collect()
    }
}

const BUSY: Duration = Duration::ZERO;
const IDLE: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn fencing_tokens_match_real_time_if_a_minority_of_server_clocks_is_off() {
    for error in [2 * HOUR, -2 * HOUR] {
        let layouts: [(&[i64], usize); 7] = [
            (&[error, 0], 0),
            (&[error, 0, 0], 0),
            (&[0, 0, error], 0),
            (&[error, 0], 1),
            (&[error, error, 0, 0, 0], 0),
            (&[error, -error, 0, 0, 0], 0),
            (&[error, error, 0], 2),
        ];
        for (errors, down) in layouts {
            let (setup, case) = (
                Setup::new(0, errors, down),
                format!("{errors:?}, {down} down"),
            );
            setup.check_tokens(BUSY, &case).await;
            setup.check_tokens(IDLE, &case).await;
            if errors.iter().all(|error| *error >= 0) {
                assert_eq!(
                    setup.counts.second_rounds.load(Ordering::SeqCst),
                    0,
                    "{case}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn fencing_tokens_match_real_time_with_no_extra_round_trip_if_the_client_clock_is_off() {
    // The last clock was never set.
    for error in [HOUR, -HOUR, -START] {
        for (up, down) in [(1, 0), (2, 0), (3, 0), (2, 1), (5, 0)] {
            let setup = Setup::new(error, &vec![0; up], down);
            let case = format!("client {error}, {up} up, {down} down");
            setup.check_tokens(BUSY, &case).await;
            setup.check_tokens(IDLE, &case).await;
            assert_eq!(
                setup.counts.second_rounds.load(Ordering::SeqCst),
                0,
                "{case}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn fencing_tokens_match_real_time_if_the_client_clock_and_one_server_clock_are_off() {
    for client in [HOUR, -HOUR] {
        for server in [HOUR, -HOUR, 2 * HOUR] {
            for idle in [IDLE, BUSY] {
                let setup = Setup::new(client, &[server, 0, 0], 0);
                setup
                    .check_tokens(idle, &format!("client {client}, server {server}"))
                    .await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn fencing_tokens_match_real_time_while_one_server_clock_jumps_and_is_corrected() {
    for (count, error) in [(1, HOUR), (2, HOUR), (3, HOUR), (3, -HOUR), (5, HOUR)] {
        let (setup, case) = (
            Setup::new(0, &vec![0; count], 0),
            format!("{count} nodes, {error}"),
        );
        for error in [0, error, 0] {
            setup.server_clocks[0].set_error(error);
            setup.check_tokens(IDLE, &case).await;
        }
        assert_eq!(
            setup.counts.clock_readings.load(Ordering::SeqCst),
            0,
            "{case}"
        );
    }
}

/// Each server's clock was wrong when the client connected to it, as after a reboot.
#[tokio::test(start_paused = true)]
async fn fencing_tokens_match_real_time_if_server_clocks_are_corrected_after_connecting() {
    let layouts: [(&[i64], i64); 4] = [
        (&[-HOUR], 0),
        (&[-HOUR, -HOUR, -HOUR], 0),
        (&[-HOUR, -HOUR, 0], -HOUR),
        (&[HOUR, HOUR, 0], HOUR),
    ];
    for (errors, still_wrong) in layouts {
        let setup = Setup::new(0, errors, 0);
        setup
            .server_clocks
            .iter()
            .for_each(|clock| clock.set_error(0));
        setup.server_clocks[0].set_error(still_wrong);
        setup.check_tokens(IDLE, &format!("{errors:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fencing_token_an_hour_ahead_on_one_lock_does_not_raise_the_tokens_of_other_locks() {
    let setup = Setup::new(HOUR, &[HOUR; 3], 0);
    let mutex = setup.client.mutex("future");
    let mut last = None;
    for _ in 0..2 {
        let guard = mutex.acquire(()).await.expect("free");
        assert!(guard.fencing_token() > last);
        last = guard.fencing_token();
        guard.release().await.expect("held");
        for clock in [
            &setup.client_clock,
            &setup.server_clocks[1],
            &setup.server_clocks[2],
        ] {
            clock.set_error(0);
        }
        sleep(IDLE).await;
    }
    setup.check_tokens(BUSY, "after the correction").await;
}

#[tokio::test(start_paused = true)]
async fn health_warns_about_each_server_clock_that_is_seconds_off_the_client_clock() {
    let setup = Setup::new(0, &[0, SECOND / 2, 0], 0);
    assert_eq!(setup.wrong_clocks().await, []);
    setup.server_clocks[2].set_error(-5 * SECOND);
    assert_eq!(
        setup.wrong_clocks().await,
        [("memory://2".to_owned(), -5000)]
    );
    setup.server_clocks[2].set_error(0);
    assert_eq!(setup.wrong_clocks().await, []);

    let single = Setup::new(-HOUR, &[0], 0);
    assert_eq!(
        single.wrong_clocks().await,
        [("memory://0".to_owned(), 3_600_000)]
    );
}
