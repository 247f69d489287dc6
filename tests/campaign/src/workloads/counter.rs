//! Checks that processes lose no increment of a counter under random faults.
//!
//! Three processes with two threads each compete for one lock. Its TTL is so short that they sometimes lose the lock, so
//! their store checks fencing tokens. Two more processes run [`unfenced`]. Each round replaces all processes.

mod unfenced;

use std::path::Path;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorlock_server_tests::FencedStore;
use quorlock_test_support::TempDir;

use self::unfenced::Unfenced;
use crate::checks::{Checked, ensure, fencing, leftovers};
use crate::cluster::Cluster;
use crate::faults::{Fault, Injector, Nodes, Plan, RECOVERY};
use crate::options::{Bug, Options};
use crate::process::{Process, Version};
use crate::report::{Report, has_failed};

const TTL: Duration = Duration::from_millis(700);
const ROUND: Duration = Duration::from_secs(30);
const INCREMENTS: &str = "fenced increments";

pub fn run(options: &Options, report: &Report) {
    let directory = TempDir::new().expect("a directory");
    let cluster = &Cluster::durable(options);
    // A fault before the first connection would make the restart guard delay the first round.
    drop(cluster.log_in(TTL));
    let mut plan = Plan::durable();
    plan.faults.push((Fault::PauseWorker(TTL), Nodes::Any(0)));
    let mut counter = Counter {
        options,
        report,
        cluster,
        file: &directory.join("counter"),
        injector: Injector::new(cluster, plan, options.seed, report),
        unfenced: Unfenced::new(directory.path(), options.seed, report),
    };
    report.require(acquired_by(Version::Current));
    if options.previous.is_some() {
        report.require(acquired_by(Version::Previous));
    }
    let end = options.end_from_now();
    while !has_failed() && Instant::now() < end {
        report.count("rounds");
        counter.round(ROUND.min(end - Instant::now()));
        let (round, increments) = (report.total("rounds"), report.total(INCREMENTS));
        println!("counter: {increments} {INCREMENTS} after round {round}");
    }
    if !has_failed() {
        // Tombstones expire with the TTL, which is short only for the fenced lock.
        let has_long_ttl = |key: &str| !key.contains("quorlock:{a}:");
        report.check(leftovers::none_remain(&cluster.servers, has_long_ttl));
    }
}

struct Counter<'a> {
    options: &'a Options,
    report: &'a Report,
    cluster: &'a Cluster,
    file: &'a Path,
    injector: Injector<'a>,
    unfenced: Unfenced<'a>,
}

impl Counter<'_> {
    fn round(&mut self, duration: Duration) {
        let (report, store) = (self.report, FencedStore::open(self.file).expect("a file"));
        let mut fenced = [0, 1, 2].map(|index| self.start(index, TTL));
        let mut pair = [0, 1].map(|index| self.start(index, unfenced::TTL));
        let (file, millis) = (self.file.display(), (duration + RECOVERY).as_millis());
        for (index, process) in fenced.iter_mut().enumerate() {
            let is_lockless = index == 0 && self.options.plants(Bug::Lockless);
            let command = if is_lockless {
                "trespass"
            } else {
                "campaign a"
            };
            process.send(&format!("{command} {file} {millis}"));
        }
        let processes = fenced.iter().chain(&pair);
        let handles = Vec::from_iter(processes.map(|one| one.worker.pause_handle()));
        let end = Instant::now() + duration;
        let had_time_to_recover = scope(|scope| {
            scope.spawn(|| report.check(self.unfenced.run(&mut pair, end + RECOVERY)));
            let (_, mut last) = store.last().expect("a file");
            while Instant::now() < end {
                self.injector.inject(&handles);
                let (_, token) = store.last().expect("a file");
                if token != last {
                    report.check(fencing::token_increases("the store", last, token));
                }
                last = token;
            }
            Instant::now() < end + RECOVERY / 2
        });
        if !had_time_to_recover {
            // On a busy disk, servers can start so slowly that the last fault outlasts the recovery time.
            sleep(RECOVERY);
        }
        for process in pair {
            report.check(process.close());
        }
        for process in &mut fenced {
            report.check(self.collect(process, had_time_to_recover));
            report.check(process.check_output());
        }
        report.check(fencing::counter_equals(self.file, report.total(INCREMENTS)));
    }

    /// Starts a process. The version at each index alternates from round to round.
    fn start(&self, index: u64, ttl: Duration) -> Process {
        let is_mixed = self.options.previous.is_some() && !self.options.plants(Bug::Lockless);
        let is_previous = is_mixed && (self.report.total("rounds") + index).is_multiple_of(2);
        let (version, password_file) = match is_previous {
            true => (Version::Previous, None),
            false => (
                Version::Current,
                Some(self.cluster.logins().password_file()),
            ),
        };
        let nodes = self.cluster.login_urls(version);
        Process::start(self.options, version, &nodes, ttl, password_file)
    }

    /// Waits for a process to finish, and adds its counts to the report.
    fn collect(&self, process: &mut Process, must_drain: bool) -> Checked {
        let (version, line) = (process.version, process.receive("campaign")?);
        let mut words = line.split(' ');
        let [written, stale, failed] =
            [(); 3].map(|()| words.next().and_then(|word| word.parse().ok()).unwrap_or(0));
        self.report.add(INCREMENTS, written);
        self.report.add("stale tokens rejected", stale);
        self.report.add("failed acquires", failed);
        self.report.add(acquired_by(version), written + stale);
        let is_clean = !must_drain || words.next() == Some("true");
        ensure!(is_clean, "{version:?}: the client did not drain");
        Ok(())
    }
}

fn acquired_by(version: Version) -> String {
    format!("acquired by: {version:?}")
}
