//! A client's simulated process. Freezing it stops all its tasks, while its clock keeps running.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorlock::testing::quorum::{Spawn, Task};
use tokio::time::Instant;

/// One client's process. A freeze works like SIGSTOP: timers expire and replies arrive, but no task handles them until
/// the process resumes.
pub struct Process {
    began: Instant,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    frozen: bool,
    dead: bool,
    is_unstarted: bool,
    since_micros: u64,
    frozen_micros: u64,
    until_micros: u64,
    parked: Vec<Waker>,
    polled_micros: u64,
    polls: u64,
    spins: bool,
}

/// A process with more polls than this at one instant is in a busy loop.
const POLLS_MAX: u64 = 100_000;

impl Process {
    /// Creates a running process.
    pub fn new(began: Instant) -> Arc<Self> {
        Arc::new(Process {
            began,
            inner: Mutex::default(),
        })
    }

    /// Freezes the process until `until_micros`, unless it is already frozen for longer. Tasks that are due at this
    /// instant still run, but their commands are not sent.
    pub fn freeze(&self, until_micros: u64) {
        let now = self.now();
        let mut inner = self.lock();
        if !inner.frozen {
            inner.frozen = true;
            inner.since_micros = now;
        }
        inner.until_micros = inner.until_micros.max(until_micros);
    }

    /// Keeps the process from running until [`Process::thaw_now`] starts it.
    pub fn delay_start(&self) {
        self.freeze(u64::MAX);
        self.lock().is_unstarted = true;
    }

    /// Returns true if the process has yet to start.
    pub fn is_unstarted(&self) -> bool {
        self.lock().is_unstarted
    }

    /// Stops the process permanently.
    pub fn kill(&self) {
        self.freeze(u64::MAX);
        self.lock().dead = true;
    }

    /// Resumes the process if its freeze has ended. Returns true if it resumed.
    pub fn thaw(&self, now_micros: u64) -> bool {
        let now = self.now();
        let parked = {
            let mut inner = self.lock();
            if !inner.frozen || inner.dead || inner.until_micros > now_micros {
                return false;
            }
            (inner.frozen, inner.is_unstarted) = (false, false);
            inner.frozen_micros += now - inner.since_micros;
            std::mem::take(&mut inner.parked)
        };
        parked.into_iter().for_each(Waker::wake);
        true
    }

    /// Resumes the process immediately, unless it was killed.
    pub fn thaw_now(&self) -> bool {
        self.lock().until_micros = 0;
        self.thaw(u64::MAX)
    }

    /// Returns true while the process is frozen.
    pub fn is_frozen(&self) -> bool {
        self.lock().frozen
    }

    /// Returns when the latest freeze began, in microseconds.
    pub fn frozen_since(&self) -> u64 {
        self.lock().since_micros
    }

    /// Returns true if the process is frozen, and then wakes `waker` when it continues.
    pub fn park_if_frozen(&self, waker: &Waker) -> bool {
        let mut inner = self.lock();
        if inner.frozen {
            inner.parked.push(waker.clone());
        }
        inner.frozen
    }

    /// Returns true if the process was killed.
    pub fn is_dead(&self) -> bool {
        self.lock().dead
    }

    /// Returns true if the process entered a busy loop, which would stop virtual time.
    pub fn spins(&self) -> bool {
        self.lock().spins
    }

    /// Counts a poll. Returns false if the task must not be polled now.
    fn may_poll(&self, waker: &Waker) -> bool {
        let now = self.now();
        let mut inner = self.lock();
        if inner.polled_micros != now {
            inner.polled_micros = now;
            inner.polls = 0;
        }
        inner.polls += 1;
        if inner.polls > POLLS_MAX {
            inner.spins = true;
            inner.frozen = true;
            inner.until_micros = u64::MAX;
        }
        let stopped =
            inner.frozen && (inner.spins || inner.is_unstarted || now > inner.since_micros);
        if stopped {
            inner.parked.push(waker.clone());
        }
        !stopped
    }

    /// Returns the total running time, excluding freezes.
    pub fn run_micros(&self) -> u64 {
        let now = self.now();
        let inner = self.lock();
        let stopped = if inner.frozen {
            now - inner.since_micros
        } else {
            0
        };
        now - inner.frozen_micros - stopped
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts tasks inside a process.
pub struct ProcessSpawner(pub Arc<Process>);

impl Spawn for ProcessSpawner {
    fn spawn(&self, task: Task) {
        drop(tokio::spawn(Stoppable {
            process: Arc::clone(&self.0),
            task,
        }));
    }
}

/// A task that is not polled while its process is frozen.
struct Stoppable {
    process: Arc<Process>,
    task: Task,
}

impl Future for Stoppable {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.process.may_poll(context.waker()) {
            self.task.as_mut().poll(context)
        } else {
            Poll::Pending
        }
    }
}
