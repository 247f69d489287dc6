//! Checks that running work keeps its lock if its only server crashes or fails over. All clients have default options.
//!
//! In each trial, a holder starts one job for each lock type, and the server crashes. The jobs never check their locks.
//! They run until the server votes again and has granted or denied each lock to each rival. A rival that acquires a
//! lock therefore overlaps with a job, whatever the timing.

use std::ops::Range;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorlock::blocking::{Client, Guard};
use quorlock::testing::types::InjectedBug;
use quorlock::{ErrorKind, RestartGuard};
use quorlock_server_tests::Worker;
use quorlock_test_support::{
    PauseWatcher, Proxy, Rng, Server, ServerKind, ServerOptions, eventually,
};

use crate::checks::{Checked, ensure};
use crate::cluster::{TIMEOUT, wait_until_connected};
use crate::engine_bug;
use crate::lock_type::{LockType, READ, UPGRADEABLE, WRITE};
use crate::options::{Bug, Options};
use crate::report::{Report, has_failed};

/// The default TTL.
const TTL_MS: u64 = 10_000;
const TTL: Duration = Duration::from_millis(TTL_MS);
const SHORT_MS: Range<u64> = 0..TTL_MS / 3;
const LONG_MS: Range<u64> = TTL_MS / 3..TTL_MS;

const ALL_PERMITS: LockType = LockType::Semaphore {
    limit: 2,
    permits: 2,
};
const ONE_PERMIT: LockType = LockType::Semaphore {
    limit: 2,
    permits: 1,
};
/// The name of each job, the holder's lock type and the rivals' lock type.
const JOBS: [(&str, LockType, LockType); 8] = [
    ("mutex", LockType::Mutex, LockType::Mutex),
    ("ticket", LockType::Mutex, LockType::Mutex),
    ("multi", LockType::Multi, LockType::Multi),
    ("once", LockType::Once, LockType::Once),
    ("semaphore", ALL_PERMITS, ONE_PERMIT),
    ("read", READ, WRITE),
    ("upgradeable", UPGRADEABLE, UPGRADEABLE),
    ("write", WRITE, READ),
];

/// The data with which the server comes back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Empty,
    /// A snapshot that has the restart marker, but none of the trial's locks.
    OldSnapshot,
    /// The same data on a replica, which takes over the server's address.
    LaggingReplica,
}

impl Data {
    fn case(self, is_short: bool) -> String {
        let data = match self {
            Data::Empty => "restart with no data",
            Data::OldSnapshot => "restart with an old snapshot",
            Data::LaggingReplica => "failover to a lagging replica",
        };
        let outage = if is_short { "short" } else { "long" };
        format!("{outage} outage, {data}")
    }
}

pub fn run(options: &Options, report: &Report) {
    if options.workloads.len() > 1 {
        report.check(run_in_child_process(options));
        return;
    }
    let mut rng = Rng::new(options.seed);
    // A trial takes longer than the TTL, so the cases run concurrently, each on a separate server.
    scope(|scope| {
        for data in [Data::Empty, Data::OldSnapshot, Data::LaggingReplica] {
            for is_short in [true, false] {
                report.require(data.case(is_short));
                let rng = rng.fork();
                let trials = move || report.check(repeat(options, report, data, is_short, rng));
                scope.spawn(move || report.catch_panic(trials));
            }
        }
    });
}

/// Runs this workload in a separate process. All clients of a process share one engine thread, and the other workloads
/// can overload that thread on a busy machine.
fn run_in_child_process(options: &Options) -> Checked {
    let mut arguments = vec![
        "restart".to_owned(),
        format!("--seconds={}", options.seconds),
        format!("--seed={}", options.seed),
    ];
    if options.plants(Bug::Unrestored) {
        arguments.push("--plant=unrestored".to_owned());
    }
    if options.plants(Bug::Unguarded) {
        arguments.push("--plant=unguarded".to_owned());
    }
    let program = std::env::current_exe().expect("the campaign's path");
    let mut child = Worker::start(program, &arguments);
    while child.exit_status().is_none() {
        if has_failed() {
            return Ok(());
        }
        sleep(Duration::from_millis(100));
    }
    let status = child.finish(TIMEOUT);
    println!("{}", child.output().join("\n"));
    ensure!(status.success(), "the workload's process failed ({status})");
    Ok(())
}

fn repeat(options: &Options, report: &Report, data: Data, is_short: bool, mut rng: Rng) -> Checked {
    let server = server_options().start().expect("starts");
    let proxy = (data == Data::LaggingReplica).then(|| Proxy::start(server.addr()));
    let url = proxy.as_ref().map_or_else(|| server.url(), Proxy::url);
    let connect = || {
        let mut builder = Client::builder();
        if options.plants(Bug::Unguarded) {
            builder = builder.restart_guard(RestartGuard::Off);
        }
        builder.connect([&url]).expect("a valid URL")
    };
    let mut holder = connect();
    if options.plants(Bug::Unrestored) {
        holder = engine_bug::client_with(InjectedBug::GuardedKeyNotRestored, &holder);
    }
    let mut deployment = Deployment {
        holder: holder.into(),
        rival: connect().into(),
        connect: &connect,
        server,
        proxy,
        data,
    };
    let (end, mut number) = (options.end_from_now(), 0);
    let is_due = || Instant::now() < end || report.total(&data.case(is_short)) == 0;
    while report.continues(end) && is_due() {
        number += 1;
        // The crash can occur at any time between two renewals.
        let uptime = rng.millis(0..TTL_MS / 2);
        let downtime = rng.millis(if is_short { SHORT_MS } else { LONG_MS });
        deployment.trial(report, number, uptime, downtime)?;
    }
    Ok(())
}

fn server_options() -> ServerOptions {
    ServerOptions::new(ServerKind::Valkey).config("repl-diskless-sync-delay 0")
}

/// One server and its long-running clients.
struct Deployment<'a> {
    holder: Client,
    rival: Client,
    /// Creates another client.
    connect: &'a dyn Fn() -> quorlock::Client,
    server: Server,
    /// The address that a failover moves to the replica.
    proxy: Option<Proxy>,
    data: Data,
}

struct Job {
    name: String,
    guard: Guard,
    rival_type: LockType,
}

impl Deployment<'_> {
    fn trial(
        &mut self,
        report: &Report,
        number: u64,
        uptime: Duration,
        downtime: Duration,
    ) -> Checked {
        wait_until_connected(&self.holder);
        if self.data == Data::OldSnapshot {
            self.server.expect_ok(&["SAVE"]);
        }
        let replica = (self.data == Data::LaggingReplica).then(|| self.detached_replica());
        let pauses = PauseWatcher::start();
        let jobs = self.start_jobs(number);
        let jobs = jobs.map_err(|error| format!("a job did not start: {error}"))?;
        sleep(uptime);
        let outage = self.crash(downtime, replica);
        report.fault("crash", &format!("outage of {outage:.1?}"));
        let newcomer = (self.connect)().into();
        let overlapped = contend(&jobs, [&self.rival, &newcomer])?;
        let lost = jobs.iter().filter(|job| !job.guard.is_held());
        let lost: Vec<&str> = lost.map(|job| job.name.as_str()).collect();

        // The server is also unavailable while the whole machine is paused.
        let outage = outage + pauses.stop().longest();
        let is_short = outage < TTL / 3;
        let case = self.data.case(is_short);
        if is_short {
            ensure!(
                overlapped.is_empty(),
                "{case} ({outage:.1?}): a rival overlapped the work of {overlapped:?}"
            );
            ensure!(
                lost.is_empty(),
                "{case} ({outage:.1?}): the holder lost {lost:?}"
            );
        }
        report.add("locks kept", (jobs.len() - lost.len()) as u64);
        report.add("locks lost in a long outage", lost.len() as u64);
        for job in jobs {
            // Dropping a guard does not complete a run-once job.
            drop(job.guard);
            let next = job.rival_type.acquire(&newcomer, &job.name, TIMEOUT);
            next.and_then(|guard| match guard.is_once() {
                true => guard.complete(),
                false => guard.release().map(drop),
            })
            .map_err(|error| format!("{} is unusable after its job: {error}", job.name))?;
        }
        report.count(case);
        Ok(())
    }

    fn start_jobs(&self, trial: u64) -> quorlock::Result<Vec<Job>> {
        let mut jobs = Vec::new();
        for (kind, holder_type, rival_type) in JOBS {
            let name = format!("{kind}-{trial}");
            let mut guard = holder_type.acquire(&self.holder, &name, TIMEOUT)?;
            if kind == "ticket" {
                guard = self.holder.adopt(&guard.detach()?)?;
            }
            jobs.push(Job {
                name,
                guard,
                rival_type,
            });
        }
        Ok(jobs)
    }

    /// Returns a promoted replica that has the server's current data, and receives no later write.
    fn detached_replica(&self) -> Server {
        let replica = server_options()
            .replica_of(&self.server)
            .start()
            .expect("starts");
        eventually(TIMEOUT, "the replica is synchronized", || {
            let info = replica.try_command(&["INFO", "replication"]).ok();
            info.and_then(|info| info.text())
                .is_some_and(|info| info.contains("master_link_status:up"))
        });
        replica.expect_ok(&["REPLICAOF", "NO", "ONE"]);
        replica
    }

    /// Kills the server. After `downtime`, restarts it or switches to `replica`. Returns the length of the outage.
    fn crash(&mut self, downtime: Duration, replica: Option<Server>) -> Duration {
        let started = Instant::now();
        self.server.kill();
        sleep(downtime);
        match replica.zip(self.proxy.as_ref()) {
            Some((replica, proxy)) => {
                proxy.redirect(replica.addr());
                self.server = replica;
            }
            None if self.data == Data::Empty => self.server.restart_empty(),
            None => self.server.restart(),
        }
        started.elapsed()
    }
}

/// Lets each rival try each job's lock until the server grants or denies it. Returns the names of the granted locks.
///
/// Two valid guards are a violation after an outage of any length.
fn contend<'a>(jobs: &'a [Job], rivals: [&Client; 2]) -> Checked<Vec<&'a str>> {
    let attempts = jobs.iter().flat_map(|job| rivals.map(|rival| (job, rival)));
    let mut pending: Vec<_> = attempts.collect();
    let (deadline, mut granted) = (Instant::now() + TIMEOUT, Vec::new());
    while !pending.is_empty() {
        for (job, rival) in std::mem::take(&mut pending) {
            let name = job.name.as_str();
            match job.rival_type.acquire(rival, name, Duration::ZERO) {
                Ok(guard) => {
                    let has_one_holder = !(job.guard.is_held() && guard.is_held());
                    ensure!(has_one_holder, "{name} has two holders after a restart");
                    granted.push(name);
                }
                Err(error) if error.kind() == ErrorKind::Contended => {}
                Err(_) if Instant::now() < deadline => pending.push((job, rival)),
                Err(error) => return Err(format!("locking did not resume for {name}: {error}")),
            }
        }
        sleep(Duration::from_millis(200));
    }
    granted.sort_unstable();
    granted.dedup();
    Ok(granted)
}
