//! Runs many callers that contend for one lock, in this process or in child processes, and records their turns.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorlock::{AcquireOptions, Client};
use serde::{Deserialize, Serialize};

use crate::contender::Variant;
use crate::floor_handover;
use crate::usage::monotonic_ns;

/// The work of one process in a contention benchmark.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Workload {
    pub(crate) urls: Vec<String>,
    pub(crate) name: String,
    pub(crate) waiters: usize,
    /// The start and end time of all processes, on the system's monotonic clock.
    begin_ns: u64,
    pub(crate) end_ns: u64,
    /// Whether a process passes the lock directly between its callers.
    cohort: bool,
    /// The lock implementation that the callers use.
    variant: Variant,
}

/// One acquire and release by one caller. Times are from the system's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    /// The index of the process, and of the caller within that process.
    pub(crate) waiter: (usize, usize),
    /// When the caller started to acquire the lock.
    pub(crate) called_ns: u64,
    /// When the acquire returned.
    pub(crate) acquired_ns: u64,
    /// When the caller started to release the lock.
    pub(crate) released_ns: u64,
}

impl Workload {
    /// The command-line option that passes a workload to a child process.
    pub(crate) const FLAG: &str = "--leg";

    /// Returns a workload on the servers at `urls` that starts after `delay` and lasts for `span`.
    pub(crate) fn new(
        urls: &[String],
        name: &str,
        waiters: usize,
        delay: Duration,
        span: Duration,
    ) -> Workload {
        let nanos = |span: Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        let begin_ns = monotonic_ns() + nanos(delay);
        let end_ns = begin_ns + nanos(span);
        Workload {
            urls: urls.to_vec(),
            name: name.to_owned(),
            waiters,
            begin_ns,
            end_ns,
            cohort: true,
            variant: Variant::Async,
        }
    }

    /// Sets whether a process passes the lock directly between its callers.
    pub(crate) fn with_cohorts(self, cohort: bool) -> Workload {
        Workload { cohort, ..self }
    }

    /// Sets the lock implementation, which must be the floor or an asynchronous Quorlock variant.
    pub(crate) fn with_variant(self, variant: Variant) -> Workload {
        Workload { variant, ..self }
    }

    /// Waits until the start time that all processes share.
    pub(crate) async fn begin(&self) {
        let left = self.begin_ns.saturating_sub(monotonic_ns());
        tokio::time::sleep(Duration::from_nanos(left)).await;
    }

    fn encode(&self) -> String {
        serde_json::to_string(self).expect("a workload is serializable")
    }
}

/// Runs a workload in this process.
pub(crate) fn contend(workload: &Workload) -> Vec<Turn> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime starts");
    runtime.block_on(async {
        match workload.variant {
            Variant::Floor => floor_handover::contend(workload).await,
            _ => contend_with_engine(workload).await,
        }
    })
}

async fn contend_with_engine(workload: &Workload) -> Vec<Turn> {
    let mut builder = Client::builder().cohort(workload.cohort);
    if workload.variant == Variant::AsyncOnCaller {
        builder = builder.runtime(tokio::runtime::Handle::current());
    }
    let client = builder.connect(&workload.urls);
    let client = client.expect("the test servers have valid URLs");
    // Connect and load the scripts before the first turn.
    client
        .mutex("warm-up")
        .using((), async |_| ())
        .await
        .expect("the warm-up lock is acquired");
    workload.begin().await;
    let tasks: Vec<_> = (0..workload.waiters)
        .map(|waiter| {
            let mutex = client.mutex(&workload.name);
            let end_ns = workload.end_ns;
            tokio::spawn(async move {
                let mut turns = Vec::new();
                while monotonic_ns() < end_ns {
                    let called_ns = monotonic_ns();
                    let patient = AcquireOptions::new().wait(Duration::from_secs(60));
                    let guard = mutex
                        .acquire(patient)
                        .await
                        .expect("the lock is acquired before the timeout");
                    let acquired_ns = monotonic_ns();
                    assert!(guard.is_held(), "the lock is held right after the acquire");
                    let released_ns = monotonic_ns();
                    guard.release().await.expect("the lock is still held");
                    turns.push(Turn {
                        waiter: (0, waiter),
                        called_ns,
                        acquired_ns,
                        released_ns,
                    });
                }
                turns
            })
        })
        .collect();
    let mut turns = Vec::new();
    for task in tasks {
        turns.extend(task.await.expect("no panic"));
    }
    client
        .close(Duration::from_secs(5))
        .await
        .expect("the client belongs to this process");
    turns
}

/// The entry point of a child process: runs a workload and prints its turns to stdout.
pub(crate) fn run_child(workload: &Workload) {
    let turns = contend(workload);
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    for turn in turns {
        let Turn {
            waiter: (_, waiter),
            called_ns,
            acquired_ns,
            released_ns,
        } = turn;
        writeln!(out, "{waiter} {called_ns} {acquired_ns} {released_ns}")
            .expect("the parent reads");
    }
}

/// Runs the same workload concurrently in `processes` child processes.
pub(crate) fn contend_in(processes: usize, workload: &Workload) -> Vec<Turn> {
    let program = std::env::current_exe().expect("the path of this executable is known");
    let children: Vec<_> = (0..processes)
        .map(|_| {
            let mut command = Command::new(&program);
            command
                .args([Workload::FLAG, &workload.encode()])
                .stdin(Stdio::null())
                .stdout(Stdio::piped());
            command.spawn().expect("the child process starts")
        })
        .collect();
    let mut turns = Vec::new();
    for (process, mut child) in children.into_iter().enumerate() {
        let out = child.stdout.take().expect("piped");
        for line in BufReader::new(out).lines() {
            let line = line.expect("text");
            let numbers: Vec<u64> = line
                .split(' ')
                .filter_map(|word| word.parse().ok())
                .collect();
            let [waiter, called_ns, acquired_ns, released_ns] = numbers[..] else {
                panic!("unexpected output from process {process}: {line}");
            };
            let waiter = (process, usize::try_from(waiter).expect("a small number"));
            turns.push(Turn {
                waiter,
                called_ns,
                acquired_ns,
                released_ns,
            });
        }
        assert!(
            child.wait().expect("a child").success(),
            "process {process} failed"
        );
    }
    turns
}
