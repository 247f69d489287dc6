//! Scenarios in which schedulers and job queues replace the ordinary users.

use crate::rng::Span;
use crate::scenario::Scenario;

/// Who calls the engine in a run.
#[derive(Debug, Clone, Copy)]
pub enum Workload {
    /// Users that choose one lock operation after another.
    Users,
    /// One timer in each client, which fires the same schedule.
    Schedule(ScheduleScenario),
    /// A job queue whose jobs share one limit and wait for their turns.
    Queue(QueueScenario),
}

/// The parameters of a schedule. Chances are in thousandths.
#[derive(Debug, Clone, Copy)]
pub struct ScheduleScenario {
    /// The chance that a run has takeover turned off.
    pub no_takeover: u64,
    /// The chance that a run identifies firings by the clock window instead of a planned time.
    pub by_window: u64,
    /// How late a timer that passes a planned time fires, in hundredths of the period.
    pub late_percent: Span,
    /// The chance that a replica is killed while it runs a firing.
    pub kill: u64,
    /// The chance that a replica abandons a firing.
    pub abandon: u64,
    /// The chance that a job fails.
    pub fail: u64,
    /// The chance that a calm run with takeover runs failed firings again.
    pub retry_failed: u64,
    /// The chance that a run with takeover has a new replica, which has no timer and only resumes firings.
    pub new_replica: u64,
    /// The chance that a timer misses a firing. The survivor's timer misses none.
    pub miss: u64,
}

/// The parameters of a job queue.
#[derive(Debug, Clone, Copy)]
pub struct QueueScenario {
    /// The number of jobs that are queued at the start.
    pub backlog: Span,
    /// The number of jobs that arrive later, at the rate at which jobs finish.
    pub arrivals: Span,
    /// How many times the stored hint is deleted or overwritten.
    pub damages: Span,
    /// The chance, in thousandths, that a requeued job comes back with a random turn number.
    pub wrong_turn: u64,
}

const SCHEDULE: ScheduleScenario = ScheduleScenario {
    no_takeover: 300,
    by_window: 400,
    late_percent: (0, 400),
    kill: 150,
    abandon: 100,
    fail: 300,
    retry_failed: 250,
    new_replica: 300,
    miss: 0,
};

impl Scenario {
    /// Replicas with skewed timers fire one schedule while nodes, networks and processes fail.
    pub fn schedules() -> Self {
        Scenario {
            workload: Workload::Schedule(SCHEDULE),
            nodes: (1, 5),
            clients: (3, 4),
            users: (1, 1),
            steps: (3, 5),
            ttl_ms: (200, 600),
            hold_ms: (10, 500),
            hostile: 300,
            deaths: (0, 1),
            ..Scenario::crowd()
        }
    }

    /// The nodes are healthy and only runners are killed, so no firing may be missed.
    pub fn calm_schedules() -> Self {
        Scenario {
            workload: Workload::Schedule(ScheduleScenario {
                kill: 300,
                ..SCHEDULE
            }),
            calm: 1000,
            ..Scenario::schedules()
        }
    }

    /// A deployment kills the replicas whose timers fired, so a new replica must resume their firings.
    pub fn deployed_schedules() -> Self {
        Scenario {
            workload: Workload::Schedule(ScheduleScenario {
                no_takeover: 0,
                kill: 600,
                fail: 0,
                new_replica: 1000,
                ..SCHEDULE
            }),
            ..Scenario::calm_schedules()
        }
    }

    /// Long jobs build a backlog, and timers miss firings, so only the run history can order the backlog.
    pub fn backlogged_schedules() -> Self {
        Scenario {
            workload: Workload::Schedule(ScheduleScenario {
                kill: 0,
                abandon: 0,
                fail: 0,
                retry_failed: 0,
                new_replica: 0,
                miss: 500,
                ..SCHEDULE
            }),
            hold_ms: (500, 1500),
            ..Scenario::calm_schedules()
        }
    }

    /// Every job fails, and connections break while the failures are stored.
    pub fn failing_schedules() -> Self {
        Scenario {
            workload: Workload::Schedule(ScheduleScenario {
                no_takeover: 0,
                fail: 1000,
                ..SCHEDULE
            }),
            nodes: (1, 3),
            hostile: 1000,
            ..Scenario::schedules()
        }
    }

    /// Every run has takeover turned off, and processes freeze for longer than their leases last.
    pub fn schedules_without_takeover() -> Self {
        Scenario {
            workload: Workload::Schedule(ScheduleScenario {
                no_takeover: 1000,
                late_percent: (0, 20),
                ..SCHEDULE
            }),
            wall_ms: 20,
            hold_ms: (5, 50),
            freezes: (2, 6),
            freeze_at_send_per_myriad: (100, 400),
            trouble_percent: (100, 200),
            patient: 700,
            ..Scenario::schedules()
        }
    }

    /// Jobs share a limit while nodes fail, the hint is damaged and jobs bring back wrong turn numbers.
    pub fn turns() -> Self {
        Scenario {
            workload: Workload::Queue(QueueScenario {
                backlog: (5, 10),
                arrivals: (0, 4),
                damages: (0, 6),
                wrong_turn: 100,
            }),
            nodes: (1, 5),
            clients: (2, 4),
            users: (1, 1),
            steps: (3, 5),
            permits: (1, 3),
            ttl_ms: (300, 800),
            hold_ms: (20, 300),
            calm: 200,
            hostile: 300,
            deaths: (0, 1),
            ..Scenario::crowd()
        }
    }

    /// Nothing fails, and new jobs keep arriving behind a backlog. They must not keep overtaking it.
    pub fn calm_turns() -> Self {
        Scenario {
            workload: Workload::Queue(QueueScenario {
                backlog: (8, 12),
                arrivals: (24, 30),
                damages: (0, 0),
                wrong_turn: 0,
            }),
            nodes: (1, 3),
            permits: (1, 2),
            ttl_ms: (2000, 3000),
            hold_ms: (150, 250),
            calm: 1000,
            ..Scenario::turns()
        }
    }
}
