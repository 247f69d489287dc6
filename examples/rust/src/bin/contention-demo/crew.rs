//! Manages the worker processes: reads their events and sends them commands.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use std::os::unix::process::CommandExt;

use crate::options::Task;
use crate::worker::{FREEZE, STOP};

/// An output line from a worker, or the end of its output.
pub(crate) struct News {
    worker: usize,
    at: Instant,
    line: Option<String>,
}

/// A worker event that the rest of the demo must handle.
pub(crate) enum Event {
    /// A worker froze inside its critical section and was killed.
    KilledInSection {
        /// The worker's index.
        worker: usize,
        /// The time since the start of the demo.
        at: Duration,
    },
}

/// A worker process and its statistics.
pub(crate) struct Worker {
    /// The process ID.
    pub(crate) pid: u32,
    child: Child,
    orders: Option<ChildStdin>,
    /// The wait time for each lock acquisition, in microseconds.
    pub(crate) waits_us: Vec<u64>,
    /// Locks lost before the write.
    pub(crate) lost: u32,
    /// Writes that the ledger rejected.
    pub(crate) late: u32,
    /// Calls that failed.
    pub(crate) failed: u32,
    /// True once the demo has killed it.
    pub(crate) killed: bool,
    /// Whether the process exited successfully, if the demo did not kill it.
    pub(crate) ended_well: Option<bool>,
}

/// All workers.
pub(crate) struct Crew {
    /// The workers, ordered by index.
    pub(crate) workers: Vec<Worker>,
    /// Receives the events from all workers.
    pub(crate) news: Receiver<News>,
    /// The time of each update since the start of the demo.
    pub(crate) updates: Vec<Duration>,
}

impl Crew {
    /// Starts `count` workers.
    pub(crate) fn start(count: usize, urls: &[String], dir: &Path) -> io::Result<Crew> {
        let (sender, news) = mpsc::channel();
        let workers = (0..count).map(|number| {
            let task = Task {
                number,
                dir: dir.to_owned(),
                urls: urls.to_vec(),
            };
            Worker::start(&task, sender.clone())
        });
        let workers = workers.collect::<io::Result<_>>()?;
        Ok(Crew {
            workers,
            news,
            updates: Vec::new(),
        })
    }

    /// Records a worker's event. Kills a worker that reports that it has frozen.
    pub(crate) fn learn(&mut self, news: News, begun: Instant) -> Option<Event> {
        let worker = &mut self.workers[news.worker];
        let at = news.at.saturating_duration_since(begun);
        let Some(line) = news.line else {
            worker.ended_well = Some(worker.child.wait().is_ok_and(|status| status.success()));
            return None;
        };
        match line.split_once(' ').map_or((&line[..], ""), |pair| pair) {
            ("added", waited_us) => {
                worker.waits_us.push(waited_us.parse().unwrap_or(0));
                self.updates.push(at);
            }
            ("frozen", _) => {
                worker.kill();
                return Some(Event::KilledInSection {
                    worker: news.worker,
                    at: begun.elapsed(),
                });
            }
            ("lost", _) => worker.lost += 1,
            ("late", _) => worker.late += 1,
            _ => worker.failed += 1,
        }
        None
    }

    /// Commands a worker to freeze in its next critical section.
    pub(crate) fn freeze(&mut self, worker: usize) {
        self.workers[worker].order(FREEZE);
    }

    /// Stops all workers, waiting up to `limit`.
    pub(crate) fn finish(&mut self, begun: Instant, limit: Duration) {
        for worker in &mut self.workers {
            worker.order(STOP);
        }
        let until = Instant::now() + limit;
        while self
            .workers
            .iter()
            .any(|worker| worker.ended_well.is_none())
        {
            let left = until.saturating_duration_since(Instant::now());
            match self.news.recv_timeout(left) {
                // A worker that freezes during shutdown is also killed.
                Ok(news) => drop(self.learn(news, begun)),
                Err(_) => return,
            }
        }
    }
}

impl Worker {
    fn start(task: &Task, news: Sender<News>) -> io::Result<Worker> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(task.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        // Only the demo receives Ctrl-C. The demo then stops its workers.
        command.process_group(0);
        let mut child = command.spawn()?;
        let (orders, told) = (child.stdin.take(), child.stdout.take());
        let worker = task.number;
        std::thread::spawn(move || {
            let lines = told
                .map(|told| BufReader::new(told).lines())
                .into_iter()
                .flatten();
            for line in lines.map_while(Result::ok) {
                // The receiver may already be closed.
                let _ = news.send(News {
                    worker,
                    at: Instant::now(),
                    line: Some(line),
                });
            }
            let _ = news.send(News {
                worker,
                at: Instant::now(),
                line: None,
            });
        });
        Ok(Worker {
            pid: child.id(),
            child,
            orders,
            waits_us: Vec::new(),
            lost: 0,
            late: 0,
            failed: 0,
            killed: false,
            ended_well: None,
        })
    }

    fn order(&mut self, order: &str) {
        if let Some(orders) = &mut self.orders {
            // The write fails if the worker has already exited.
            let _ = writeln!(orders, "{order}");
        }
    }

    fn kill(&mut self) {
        self.killed = true;
        // Ignore the error if the worker has already exited.
        let _ = self.child.kill();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
