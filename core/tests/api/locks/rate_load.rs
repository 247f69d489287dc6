//! Simulates a job queue and plain calls that share one rate. Time is virtual, and a seed determines each run.
//!
//! The workers follow the protocol of the queue adapters: ask, acquire the job's lock, and count the start.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use quorlock::Rate;
use quorlock_test_support::Rng;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::quorum::slow_nodes::Servers;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
const BAN: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(40);
const CALL_WAIT: Option<Duration> = Some(Duration::from_secs(10));

/// How a queue returns a requeued job.
#[derive(Clone, Copy)]
pub(crate) struct Queue {
    /// How long before its turn the job is due.
    lead_ms: u64,
    /// How long after that time the queue may deliver the job.
    late_ms: u64,
    /// How long a requeued job may wait in its worker.
    patience_ms: u64,
}

/// A queue with exact timers, such as BullMQ.
pub(crate) const PUNCTUAL: Queue = Queue {
    lead_ms: 75,
    late_ms: 20,
    patience_ms: 0,
};
/// A queue that polls for due jobs once per second, such as RQ.
pub(crate) const POLLING: Queue = Queue {
    lead_ms: 800,
    late_ms: 1000,
    patience_ms: 2000,
};

/// A caller that arrives while the backlog waits.
#[derive(Clone, Copy)]
pub(crate) enum Visitor {
    /// A job of one of 20 small tenants.
    SmallTenant,
    /// A job of the backlog's tenant with another priority.
    UrgentJob,
    /// A plain call.
    Call,
}

/// Which workers stop for 3 to 12 s, about twice per minute.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Stalls {
    Never,
    AllWorkers,
    /// One of four processes, each of which keeps its delayed jobs in memory, as in Celery.
    OneOfFour,
}

/// A backlog of jobs, and everything else that uses its rate.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) limit: u32,
    pub(crate) per: Duration,
    pub(crate) queue: Queue,
    pub(crate) workers: usize,
    pub(crate) work_ms: Range<u64>,
    /// The length of the backlog, in periods.
    pub(crate) periods: u32,
    /// Returns the group of the backlog's job with this number.
    pub(crate) group: fn(u32) -> String,
    /// Returns true if the backlog's job with this number is deleted after its first requeue.
    pub(crate) is_deleted: fn(u32) -> bool,
    /// The visitors, and their percentage of the rate.
    pub(crate) visitors: Option<(Visitor, u32)>,
    /// The number of callers that call `acquire` in a loop.
    pub(crate) endless_callers: usize,
    /// The number of the backlog's jobs that may run concurrently.
    pub(crate) concurrency: Option<usize>,
    /// True if each job calls `acquire` for a second request.
    pub(crate) calls_again: bool,
    /// True if the provider responds with 429 during [`BAN`].
    pub(crate) has_ban: bool,
    pub(crate) stalls: Stalls,
    pub(crate) longest_delay: Option<Duration>,
}

/// The measurements of one run.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The percentage of the rate that was used until the backlog's last start, without the time of bans and stalls.
    pub(crate) share: f64,
    /// The deliveries per job of the backlog.
    pub(crate) deliveries: f64,
    /// The 95th percentile of the seconds for which visitors waited.
    pub(crate) wait: f64,
    pub(crate) failed_calls: u32,
    /// The percentage of those starts that the backlog got.
    pub(crate) backlog_share: f64,
    /// The most redeliveries in one second.
    pub(crate) burst: usize,
    /// The starts between the first confirmed pause and the end of the ban.
    pub(crate) starts_in_pause: usize,
}

impl Default for Load {
    fn default() -> Self {
        Load {
            limit: 10,
            per: SECOND,
            queue: PUNCTUAL,
            workers: 16,
            work_ms: 20..120,
            periods: 40,
            group: |_| "0:account:big".to_owned(),
            is_deleted: |_| false,
            visitors: None,
            endless_callers: 0,
            concurrency: None,
            calls_again: false,
            has_ban: false,
            stalls: Stalls::Never,
            longest_delay: None,
        }
    }
}

impl Load {
    /// Runs until every job and call has finished. Panics if any period exceeds the limit.
    pub(crate) async fn run(&self, seed: u64) -> Outcome {
        let mut servers = Servers::start();
        servers.size = 1;
        let mut rng = Rng::new(seed);
        let (jobs, length) = (self.limit * self.periods, self.per * self.periods);
        let stall = |index: u32| {
            let from = SECOND * 30 * index + rng.millis(3_000..15_000);
            from..from + rng.millis(3_000..12_000)
        };
        // A stall at the end would delay the last start under any order, and so hide differences in the share.
        let stalls = (0..20)
            .map(stall)
            .filter(|stall| stall.end < length)
            .collect();
        let run = Run {
            load: self,
            rate: servers.healthy_client().rate("api", self.limit, self.per),
            began: Instant::now(),
            rng: RefCell::new(rng),
            workers: Semaphore::new(self.workers),
            permits: self.concurrency.map(Semaphore::new),
            parked: Notify::new(),
            stalls,
            unfinished: Cell::new(jobs),
            log: RefCell::default(),
        };
        let visitors = self.visitors.into_iter().flat_map(|(visitor, percent)| {
            (0..jobs * percent / 100 * 3 / 4).map(move |number| (visitor, number))
        });
        let visit = |(visitor, number)| {
            let at = length.mul_f64(0.1 + 0.75 * run.rng.borrow_mut().fraction());
            run.visit(visitor, number, at)
        };
        let all = async {
            tokio::join!(
                join_all((0..jobs).map(|number| run.backlog_job(number))),
                join_all(visitors.map(visit)),
                join_all((0..self.endless_callers).map(|_| run.call_endlessly())),
            )
        };
        let finished = timeout(length * 10, all).await;
        assert!(finished.is_ok(), "{} jobs starve", run.unfinished.get());
        run.outcome()
    }
}

/// The events of a run. Times count from its beginning.
#[derive(Default)]
struct Log {
    starts: Vec<Duration>,
    backlog_starts: Vec<Duration>,
    redeliveries: Vec<Duration>,
    waits: Vec<Duration>,
    failed_calls: u32,
    paused_at: Option<Duration>,
}

struct Job {
    id: String,
    group: String,
    is_in_backlog: bool,
}

/// The result of one delivery.
enum Delivered {
    Done { started: Duration },
    Requeued(Duration),
    Parked,
}

struct Run<'a> {
    load: &'a Load,
    rate: Rate,
    began: Instant,
    rng: RefCell<Rng>,
    workers: Semaphore,
    permits: Option<Semaphore>,
    /// Wakes a job that has found no permit.
    parked: Notify,
    stalls: Vec<Range<Duration>>,
    unfinished: Cell<u32>,
    log: RefCell<Log>,
}

impl Run<'_> {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    async fn spend(&self, ms: Range<u64>) {
        let time = self.rng.borrow_mut().millis(ms);
        sleep(time).await;
    }

    async fn wait_out_stall(&self) {
        if let Some(stall) = self.stalls.iter().find(|stall| stall.contains(&self.now())) {
            sleep_until(self.began + stall.end).await;
        }
    }

    async fn backlog_job(&self, number: u32) {
        let job = Job {
            id: format!("job {number}"),
            group: (self.load.group)(number),
            is_in_backlog: true,
        };
        if (self.load.is_deleted)(number) {
            self.deliver(&job, false).await;
        } else {
            self.complete(&job).await;
        }
        self.unfinished.update(|count| count - 1);
    }

    async fn visit(&self, visitor: Visitor, number: u32, at: Duration) {
        sleep_until(self.began + at).await;
        let group = match visitor {
            Visitor::SmallTenant => format!("0:account:{}", number % 20),
            Visitor::UrgentJob => "1:account:big".to_owned(),
            Visitor::Call => {
                self.call().await;
                return self.log.borrow_mut().waits.push(self.now() - at);
            }
        };
        let job = Job {
            id: format!("visitor {number}"),
            group,
            is_in_backlog: false,
        };
        let started = self.complete(&job).await;
        self.log.borrow_mut().waits.push(started - at);
    }

    async fn call(&self) {
        match self.rate.acquire(CALL_WAIT).await {
            Ok(()) => self.log.borrow_mut().starts.push(self.now()),
            Err(_) => self.log.borrow_mut().failed_calls += 1,
        }
    }

    async fn call_endlessly(&self) {
        while self.unfinished.get() > 0 {
            self.call().await;
            self.spend(5..15).await;
        }
    }

    /// Delivers `job` until it has run, and returns when it started.
    async fn complete(&self, job: &Job) -> Duration {
        let (queue, mut was_requeued) = (self.load.queue, false);
        loop {
            match self.deliver(job, was_requeued).await {
                Delivered::Done { started } => return started,
                Delivered::Requeued(delay) => {
                    sleep(delay.saturating_sub(Duration::from_millis(queue.lead_ms))).await
                }
                Delivered::Parked => drop(timeout(SECOND * 30, self.parked.notified()).await),
            }
            self.spend(1..queue.late_ms).await;
            if self.load.stalls == Stalls::OneOfFour && self.rng.borrow_mut().below(4) == 0 {
                self.wait_out_stall().await;
            }
            was_requeued = true;
        }
    }

    async fn deliver(&self, job: &Job, was_requeued: bool) -> Delivered {
        let _worker = self.workers.acquire().await.expect("open");
        if self.load.stalls == Stalls::AllWorkers {
            self.wait_out_stall().await;
        }
        self.spend(1..6).await;
        if was_requeued && job.is_in_backlog {
            self.log.borrow_mut().redeliveries.push(self.now());
        }
        let delivered = self.run_with_lock(job, was_requeued).await;
        if self
            .permits
            .as_ref()
            .is_some_and(|permits| permits.available_permits() > 0)
        {
            self.parked.notify_one();
        }
        delivered
    }

    async fn run_with_lock(&self, job: &Job, was_requeued: bool) -> Delivered {
        if let Some(delay) = self.ask(job, false, was_requeued).await {
            return Delivered::Requeued(delay);
        }
        self.spend(1..4).await;
        let permits = self.permits.as_ref().filter(|_| job.is_in_backlog);
        let Ok(_permit) = permits.map(Semaphore::try_acquire).transpose() else {
            self.leave(job).await;
            return Delivered::Parked;
        };
        if let Some(delay) = self.ask(job, true, was_requeued).await {
            return Delivered::Requeued(delay);
        }
        self.work(job).await
    }

    async fn work(&self, job: &Job) -> Delivered {
        let started = self.now();
        self.log.borrow_mut().starts.push(started);
        self.spend(self.load.work_ms.clone()).await;
        if self.load.has_ban && BAN.contains(&started) {
            let paused = self.rate.pause(BAN.end.saturating_sub(self.now())).await;
            assert!(paused.expect("open"));
            self.log.borrow_mut().paused_at.get_or_insert(self.now());
            return Delivered::Requeued(SECOND);
        }
        if job.is_in_backlog {
            self.log.borrow_mut().backlog_starts.push(started);
        }
        if self.load.calls_again {
            self.call().await;
        }
        Delivered::Done { started }
    }

    /// Returns the delay with which to requeue `job`, or `None` if the job may continue.
    async fn ask(&self, job: &Job, counts: bool, was_requeued: bool) -> Option<Duration> {
        let patience_ms = self.load.queue.patience_ms * u64::from(was_requeued);
        let deadline = Instant::now() + Duration::from_millis(patience_ms);
        loop {
            let asking =
                (self.rate).start_for_job(&job.id, &job.group, counts, self.load.longest_delay);
            let delay = asking.await.expect("the node responds");
            if delay.is_zero() || Instant::now() + delay > deadline {
                return (!delay.is_zero()).then_some(delay);
            }
            sleep(delay).await;
        }
    }

    async fn leave(&self, job: &Job) {
        self.rate
            .start_leave(&job.id, &job.group)
            .await
            .expect("open");
    }

    fn outcome(&self) -> Outcome {
        let (load, mut log) = (self.load, self.log.take());
        let limit = load.limit as usize;
        let is_spaced = |starts: &[Duration]| starts[limit] - starts[0] >= load.per;
        assert!(
            log.starts.windows(limit + 1).all(is_spaced),
            "the limit was exceeded"
        );
        let end = *log.backlog_starts.iter().max().expect("a start");
        let stalls = self
            .stalls
            .iter()
            .filter(|_| load.stalls == Stalls::AllWorkers);
        let outages = stalls.cloned().chain(load.has_ban.then_some(BAN));
        let lost: Duration = outages
            .map(|outage| outage.end.min(end).saturating_sub(outage.start))
            .sum();
        let starts = log.starts.partition_point(|start| *start <= end) as f64;
        let allowed = f64::from(load.limit) * ((end - lost).div_duration_f64(load.per) + 1.0);
        let jobs = log.backlog_starts.len() as f64;
        let within_a_second = |(index, from): (usize, &Duration)| {
            log.redeliveries[index..].partition_point(|at| *at < *from + SECOND)
        };
        let burst = log
            .redeliveries
            .iter()
            .enumerate()
            .map(within_a_second)
            .max();
        let pause = log.paused_at.unwrap_or(BAN.end)..BAN.end;
        log.waits.sort();
        Outcome {
            share: 100.0 * starts / allowed,
            deliveries: 1.0 + log.redeliveries.len() as f64 / jobs,
            wait: (log.waits.get(log.waits.len() * 95 / 100)).map_or(0.0, Duration::as_secs_f64),
            failed_calls: log.failed_calls,
            backlog_share: 100.0 * jobs / starts,
            burst: burst.unwrap_or(0),
            starts_in_pause: log
                .starts
                .iter()
                .filter(|start| pause.contains(start))
                .count(),
        }
    }
}
