//! Checks a rolling upgrade from the previous release, and a rollback. The only fault is one killed worker.
//!
//! Three processes are replaced one at a time. After each replacement, they compete for every type of lock, wait in the
//! same queues and exchange tickets. Finally, a long queue of both versions must be served in order.

use std::time::Duration;

use quorlock_server_tests::PlainStore;
use quorlock_test_support::{ServerKind, Servers, TempDir, holds_within};

use crate::checks::{Checked, ensure, fencing, order};
use crate::cluster::TIMEOUT;
use crate::options::{Bug, Options};
use crate::process::Version::{self, Current, Previous};
use crate::process::{Process, run_in_all};
use crate::report::Report;

const TTL: Duration = Duration::from_secs(3);
/// The number of waiters in the queue whose order is checked.
const WAITERS: usize = 12;
/// Long enough for the waiters at the back to send several of their less frequent heartbeats.
const QUEUE_WAIT: Duration = Duration::from_millis(2_500);
/// Each counter's file, and the increments of one process in one round.
const COUNTERS: [(&str, u64); 3] = [("mutex", 2), ("rwlock", 4), ("election", 2)];

pub fn run(options: &Options, report: &Report) -> Checked {
    let upgrade = Upgrade {
        options,
        report,
        servers: Servers::start(3, ServerKind::Valkey),
        directory: TempDir::new().expect("a directory"),
    };
    for name in ["permits", "names", "jobs"] {
        std::fs::create_dir(upgrade.directory.join(name)).expect("a directory");
    }
    // A worker would create a missing counter without the lock, and another worker could read it while it is empty.
    for (file, _) in COUNTERS {
        PlainStore::open(&upgrade.directory.join(file)).expect("a file");
    }
    let mut fleet = [Previous; 3].map(|version| upgrade.start(version));
    upgrade.check_fleet(&mut fleet)?;
    for (index, version) in [(0, Current), (1, Current), (2, Current), (0, Previous)] {
        let old = std::mem::replace(&mut fleet[index], upgrade.start(version));
        match index {
            1 => kill_holder(old, &mut fleet[index])?,
            _ => old.close()?,
        }
        upgrade.check_fleet(&mut fleet)?;
    }
    upgrade.check_waiter_order([Previous, Current])?;
    upgrade.check_waiter_order([Current, Previous])
}

struct Upgrade<'a> {
    options: &'a Options,
    report: &'a Report,
    servers: Servers,
    directory: TempDir,
}

impl Upgrade<'_> {
    fn start(&self, version: Version) -> Process {
        let url = |url: String| match (version, self.options.plant) {
            (Current, Some(Bug::Keys)) => format!("{url}/1"),
            (Current, Some(Bug::Homes)) => url.replace("127.0.0.1", "localhost"),
            _ => url,
        };
        let nodes = Vec::from_iter(self.servers.urls().into_iter().map(url));
        Process::start(self.options, version, &nodes, TTL, None)
    }

    fn check_fleet(&self, fleet: &mut [Process; 3]) -> Checked {
        println!("upgrade: {:?}", fleet.each_ref().map(|one| one.version));
        self.contend(fleet)?;
        for number in 0..8 {
            self.share_queue(fleet, &format!("queue:{number}"))?;
        }
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            for command in ["acquire", "hold write"] {
                let name = format!("handed:{}", self.report.total("tickets"));
                let detached = fleet[from].lock(&format!("{command} {name} 60000"))?;
                let ticket = fleet[from].call("detach 60000", "ticket")?;
                let adopted = fleet[to].lock(&format!("adopt {ticket}"))?;
                fencing::token_increases(&name, detached, adopted)?;
                fleet[to].release()?;
                self.report.count("tickets");
            }
        }
        Ok(())
    }

    /// Lets all processes compete for each type of lock, and checks their counters.
    fn contend(&self, fleet: &mut [Process; 3]) -> Checked {
        let (rounds, path) = (self.options.rounds, self.directory.path().display());
        self.report.add("rounds", rounds);
        let total = self.report.total("rounds");
        for (command, reply) in [
            (format!("count one {path}/mutex 2 {rounds}"), "counted"),
            (format!("share {path}/rwlock 1 {rounds}"), "shared"),
            (format!("lead {path}/election 2 {rounds}"), "led"),
            (
                format!("permits pool 3 {path}/permits 2 {rounds}"),
                "permitted",
            ),
            (format!("bundles {path}/names 2 {rounds}"), "bundled"),
            // This includes the jobs of earlier steps, which must not run again.
            (format!("jobs {path}/jobs {total} 2"), "done"),
        ] {
            run_in_all(fleet, &command, reply)?;
        }
        for (file, increments_per_round) in COUNTERS {
            let expected = total * increments_per_round * fleet.len() as u64;
            fencing::counter_equals(&self.directory.join(file), expected)?;
        }
        Ok(())
    }

    /// Checks that two waiters choose the same queue node, and that both are served.
    fn share_queue(&self, [holder, waiters @ ..]: &mut [Process; 3], name: &str) -> Checked {
        let acquire = format!("acquire {name} 60000");
        holder.lock(&acquire)?;
        waiters.iter_mut().for_each(|one| one.send(&acquire));
        let is_shared = holds_within(Duration::from_secs(5), || self.longest_queue(name) == 2);
        ensure!(is_shared, "the waiters for {name} are in different queues");
        self.report.count("shared queues");
        serve(holder, waiters).map(drop)
    }

    /// Queues waiters of alternating versions, and checks that they acquire the lock in their order of arrival.
    fn check_waiter_order(&self, versions: [Version; 2]) -> Checked {
        println!("upgrade: {WAITERS} waiters, alternating {versions:?}");
        let (acquire, length) = ("acquire ordered 60000", || self.longest_queue("ordered"));
        let mut holder = self.start(versions[1]);
        holder.lock(acquire)?;
        let mut waiters = Vec::new();
        for index in 0..WAITERS {
            waiters.push(self.start(versions[index % 2]));
            waiters[index].send(acquire);
            let has_joined = holds_within(TIMEOUT, || length() == waiters.len());
            ensure!(has_joined, "waiter {index} did not join the queue");
        }
        let has_changed = holds_within(QUEUE_WAIT, || length() != WAITERS);
        ensure!(!has_changed, "a live waiter was removed from the queue");
        let served = serve(&mut holder, &mut waiters)?;
        self.report.count("ordered queues");
        order::first_in_first_out(&Vec::from_iter(0..WAITERS), &served)
    }

    fn longest_queue(&self, name: &str) -> usize {
        let key = format!("quorlock:{{{name}}}:queue");
        let length = |server| order::queue_length(server, &key);
        self.servers.iter().map(length).max().unwrap_or(0)
    }
}

/// Kills `holder` while it holds a lock, which `successor` must then acquire.
fn kill_holder(mut holder: Process, successor: &mut Process) -> Checked {
    let last = holder.lock("acquire orphan 1000")?;
    holder.worker.kill();
    fencing::token_increases("orphan", last, successor.lock("acquire orphan 60000")?)?;
    successor.release()
}

/// Passes the lock from `holder` through all waiters. Returns their indexes in the order in which they acquired it.
fn serve(holder: &mut Process, waiters: &mut [Process]) -> Checked<Vec<usize>> {
    holder.release()?;
    let has_lock = |one: &mut Process| {
        one.worker
            .read_line_within("acquired", Duration::ZERO)
            .is_some()
    };
    let mut served = Vec::new();
    while served.len() < waiters.len() {
        let mut next = None;
        holds_within(TIMEOUT, || {
            next = waiters.iter_mut().position(has_lock);
            next.is_some()
        });
        let next = next.ok_or_else(|| format!("no waiter was served after {served:?}"))?;
        waiters[next].release()?;
        served.push(next);
    }
    Ok(served)
}
