//! Provides a workload in which several processes increment a counter under locks, while a test injects server faults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorlock_server_tests::{PlainStore, Worker, worker::VIOLATION};
use quorlock_test_support::{Server, Servers, TempDir, holds_within};

use crate::helpers::{LONG, worker};

pub(crate) const PROCESSES: u64 = 3;

/// The running worker processes and their shared counter.
pub(crate) struct Counting {
    workers: Vec<Worker>,
    path: PathBuf,
    read: fn(&Path) -> u64,
    /// The word that each worker prints when it has finished a command.
    done: &'static str,
    total: u64,
    /// The number of commands that each worker has received.
    orders: u64,
    /// The command to repeat while faults are injected, and how much it adds to `total`.
    batch: Option<(String, u64)>,
    _dir: TempDir,
}

impl Counting {
    /// Sends every worker the command that `order` builds from the counter's path. The counter must end at `total`.
    pub(crate) fn start(
        nodes: &[String],
        order: impl Fn(&Path) -> String,
        done: &'static str,
        total: u64,
    ) -> Counting {
        let dir = TempDir::new().expect("a directory");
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

    /// Like [`Counting::start`], but counts the files in a directory.
    pub(crate) fn files(
        nodes: &[String],
        order: impl Fn(&Path) -> String,
        done: &'static str,
        total: u64,
    ) -> Counting {
        let dir = TempDir::new().expect("a directory");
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
            worker.send_line(&order(&path));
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

    /// Waits until the counter has grown by `more`. Returns false if the workload has finished.
    pub(crate) fn advance(&mut self, more: u64) -> bool {
        let count = || (self.read)(&self.path);
        // Keep a batch in reserve, so that the next fault also hits running operations.
        while let Some((order, size)) = &self.batch
            && self.total < count() + more + size
        {
            self.workers
                .iter_mut()
                .for_each(|worker| worker.send_line(order));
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

    /// Repeatedly kills two of five durable servers, each time until the counter has grown by `more`.
    pub(crate) fn while_two_are_killed(&mut self, servers: &Servers, more: u64) {
        for pair in [[0, 1], [2, 3], [4, 0], [1, 2], [3, 4]] {
            pair.iter().for_each(|&node| servers[node].kill());
            let continues = self.advance(more);
            pair.iter().for_each(|&node| servers[node].restart());
            if !continues || !self.has_caught_up(pair.map(|node| &servers[node])) {
                break;
            }
        }
    }

    /// Repeatedly pauses two of five servers, each time until the counter has grown by `more`.
    pub(crate) fn while_two_are_stopped(&mut self, servers: &Servers, more: u64) {
        for pair in [[0, 1], [2, 3], [4, 0], [1, 2], [3, 4], [0, 2]] {
            pair.iter().for_each(|&node| servers[node].pause());
            let continues = self.advance(more);
            pair.iter().for_each(|&node| servers[node].resume());
            if !continues || !self.has_caught_up(pair.map(|node| &servers[node])) {
                break;
            }
        }
    }

    /// Waits until `servers` are up to date, because only a minority may be behind when the next fault starts. Returns
    /// false if the workload has finished.
    fn has_caught_up(&mut self, servers: [&Server; 2]) -> bool {
        for server in servers {
            let clients = || {
                server
                    .command(&["CLIENT", "LIST"])
                    .text()
                    .unwrap_or_default()
            };
            let are_back = || clients().lines().count() as u64 > PROCESSES;
            assert!(
                holds_within(LONG, are_back),
                "the workers did not reconnect"
            );
        }
        // After every worker has had another turn, all locks that were acquired without these servers are released.
        // This includes locks that were handed over within one process.
        std::thread::sleep(Duration::from_millis(200));
        self.advance(8 * PROCESSES)
    }

    /// Asserts that no worker reported a violation, that every cleanup finished, and that the count is exact.
    pub(crate) fn check(mut self) {
        let count = || (self.read)(&self.path);
        for worker in &mut self.workers {
            // Keep waiting while the count grows or the worker reports progress.
            let is_done = (0..self.orders).all(|_| {
                loop {
                    let (before, lines) = (count(), worker.output().len());
                    let is_done = worker.read_line_within(self.done, LONG).is_some();
                    let has_progressed = count() >= before + 100 || worker.output().len() > lines;
                    if is_done || !has_progressed {
                        break is_done;
                    }
                }
            });
            let output = worker.output().iter();
            let violations: Vec<_> = output.filter(|line| line.starts_with(VIOLATION)).collect();
            assert!(violations.is_empty(), "{violations:?}");
            assert!(is_done, "stuck at {} of {}", count(), self.total);
        }
        for worker in &mut self.workers {
            worker.send_line("close");
            assert_eq!(worker.read_line("closed", LONG * 2), "true");
        }
        assert_eq!((self.read)(&self.path), self.total);
    }
}

fn counter(file: &Path) -> u64 {
    // Retry, because a worker may be writing the file.
    let read = || PlainStore::open(file).and_then(|store| store.read());
    let mut tries = std::iter::repeat_with(read);
    tries.find_map(Result::ok).expect("a successful read").0
}

fn files(directory: &Path) -> u64 {
    directory.read_dir().expect("a directory").count() as u64
}
