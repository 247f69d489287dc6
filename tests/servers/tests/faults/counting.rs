//! Several processes that count something under locks, whatever happens to the servers meanwhile.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorlock_server_tests::{PlainStore, Worker, worker::VIOLATION};
use quorlock_test_support::{Server, Servers, TempDir, holds_within};

use crate::helpers::{LONG, worker};

pub(crate) const PROCESSES: u64 = 3;

/// Processes at work, and what they count.
pub(crate) struct Counting {
    workers: Vec<Worker>,
    path: PathBuf,
    read: fn(&Path) -> u64,
    /// What each says when it is done.
    done: &'static str,
    total: u64,
    /// The number of commands that each worker has received.
    orders: u64,
    /// The command to repeat while faults are injected, and how much it adds to `total`.
    batch: Option<(String, u64)>,
    _dir: TempDir,
}

impl Counting {
    /// Has all processes do what `order` makes of a counter's file, which ends at `total`.
    pub(crate) fn start(
        nodes: &[String],
        order: impl Fn(&Path) -> String,
        done: &'static str,
        total: u64,
    ) -> Counting {
        let dir = TempDir::new().expect("a folder");
        let path = dir.join("counter");
        PlainStore::open(&path).expect("a file");
        Counting::begin(nodes, order, (done, total), (dir, path, counter))
    }

    /// Starts workers that each repeat an operation `times` times. One repetition in all workers adds `step` to the
    /// counter.
    ///
    /// With `QUORLOCK_COUNTS=short`, the workers instead run small batches for as long as the test injects faults.
    /// That omits most of the repetitions after the last fault.
    pub(crate) fn during_faults(
        nodes: &[String],
        order: impl Fn(&Path, u64) -> String,
        done: &'static str,
        step: u64,
        times: u64,
    ) -> Counting {
        let is_short = std::env::var("QUORLOCK_COUNTS").is_ok_and(|counts| counts == "short");
        let times = if is_short { times.div_ceil(20) } else { times };
        let mut counting = Counting::start(nodes, |file| order(file, times), done, step * times);
        counting.batch = is_short.then(|| (order(&counting.path, times), counting.total));
        counting
    }

    /// The same where files of a folder are counted.
    pub(crate) fn files(
        nodes: &[String],
        order: impl Fn(&Path) -> String,
        done: &'static str,
        total: u64,
    ) -> Counting {
        let dir = TempDir::new().expect("a folder");
        let path = dir.path().to_owned();
        Counting::begin(nodes, order, (done, total), (dir, path, files))
    }

    fn begin(
        nodes: &[String],
        order: impl Fn(&Path) -> String,
        (done, total): (&'static str, u64),
        (dir, path, read): (TempDir, PathBuf, fn(&Path) -> u64),
    ) -> Counting {
        let mut workers: Vec<Worker> = (0..PROCESSES)
            .map(|_| worker(nodes, 10_000, true))
            .collect();
        for worker in &mut workers {
            worker.say(&order(&path));
        }
        Counting {
            workers,
            path,
            read,
            done,
            total,
            orders: 1,
            batch: None,
            _dir: dir,
        }
    }

    /// Waits until `more` are counted; false once there are none.
    pub(crate) fn go_on(&mut self, more: u64) -> bool {
        let count = || (self.read)(&self.path);
        // Keep a batch in reserve, so that the next fault also hits running operations.
        while let Some((order, size)) = &self.batch
            && self.total < count() + more + size
        {
            self.workers.iter_mut().for_each(|worker| worker.say(order));
            self.orders += 1;
            self.total += size;
        }
        let target = (count() + more).min(self.total);
        assert!(
            holds_within(LONG, || count() >= target),
            "stuck at {} of {}",
            count(),
            self.total
        );
        self.batch.is_some() || count() < self.total
    }

    /// Kills two of five servers that keep their data, again and again, each time for `more`.
    pub(crate) fn while_two_are_killed(&mut self, servers: &Servers, more: u64) {
        for pair in [[0, 1], [2, 3], [4, 0], [1, 2], [3, 4]] {
            pair.iter().for_each(|&node| servers[node].kill());
            let goes_on = self.go_on(more);
            pair.iter().for_each(|&node| servers[node].start_again());
            if !goes_on || !self.has_caught_up(pair.map(|node| &servers[node])) {
                break;
            }
        }
    }

    /// Stops two of five servers, again and again, each time for `more`.
    pub(crate) fn while_two_are_stopped(&mut self, servers: &Servers, more: u64) {
        for pair in [[0, 1], [2, 3], [4, 0], [1, 2], [3, 4], [0, 2]] {
            pair.iter().for_each(|&node| servers[node].pause());
            let goes_on = self.go_on(more);
            pair.iter().for_each(|&node| servers[node].resume());
            if !goes_on || !self.has_caught_up(pair.map(|node| &servers[node])) {
                break;
            }
        }
    }

    /// Waits until `servers` know all that counts, before others go: more than a minority may not be
    /// behind. False once there is nothing left to do.
    fn has_caught_up(&mut self, servers: [&Server; 2]) -> bool {
        for server in servers {
            let clients = || {
                server
                    .command(&["CLIENT", "LIST"])
                    .text()
                    .unwrap_or_default()
            };
            let are_back = || clients().lines().count() as u64 > PROCESSES;
            assert!(holds_within(LONG, are_back), "nobody comes back");
        }
        // Locks that were taken without them are released, also those that went round in one process, once
        // everybody has had another turn.
        std::thread::sleep(Duration::from_millis(200));
        self.go_on(8 * PROCESSES)
    }

    /// The exact count, no complaint of anybody, and nothing that is still to be cleaned up.
    pub(crate) fn check(mut self) {
        let count = || (self.read)(&self.path);
        for worker in &mut self.workers {
            // Keep waiting while the count grows or the worker reports progress.
            let is_done = (0..self.orders).all(|_| {
                loop {
                    let (before, lines) = (count(), worker.heard().len());
                    let is_done = worker.hear_within(self.done, LONG).is_some();
                    let has_progressed = count() >= before + 100 || worker.heard().len() > lines;
                    if is_done || !has_progressed {
                        break is_done;
                    }
                }
            });
            let heard = worker.heard().iter();
            let complaints: Vec<_> = heard.filter(|line| line.starts_with(VIOLATION)).collect();
            assert!(complaints.is_empty(), "{complaints:?}");
            assert!(is_done, "stuck at {} of {}", count(), self.total);
        }
        for worker in &mut self.workers {
            worker.say("close");
            assert_eq!(worker.hear("closed", LONG * 2), "true");
        }
        assert_eq!((self.read)(&self.path), self.total);
    }
}

fn counter(file: &Path) -> u64 {
    // Somebody may be writing just now.
    let read = || PlainStore::open(file).and_then(|store| store.read());
    let mut tries = std::iter::repeat_with(read);
    tries.find_map(Result::ok).expect("some day").0
}

fn files(folder: &Path) -> u64 {
    folder.read_dir().expect("a folder").count() as u64
}
