//! Scenarios in which jobs wait in the broker for longer than their tickets last.

use crate::rng::Span;
use crate::scenario::workloads::PUBLISHING;
use crate::scenario::{PublishScenario, Scenario, Workload};

/// The parameters of a long first-in, first-out queue. Every payment has a run-once lock, and each of its callers is a
/// scheduler that publishes the payment until it is paid. Chances are in thousandths.
#[derive(Debug, Clone, Copy)]
pub struct BacklogScenario {
    /// How long each message waits in the queue, in hundredths of the first ticket's TTL.
    pub wait_percent: Span,
    /// The option `ticket_ttl_max`, as a multiple of the first ticket's TTL.
    pub growth_max: Span,
    /// How many attempts of a payment may be retried or fail.
    pub failures_max: u32,
    /// The chance that a send hangs for several ordinary TTLs before it reaches the broker.
    pub hung_send: u64,
    /// The chance that a worker has no `relock`, and drops a job whose ticket has expired. Drawn for each payment.
    pub without_relock: Span,
    /// Whether the broker repeats a payment's first message until it is acknowledged, and delivers no other meanwhile.
    pub is_ordered: bool,
    /// Whether workers that call `handle` set `keep_queued`, and have their failed jobs redelivered.
    pub keeps_queued: bool,
    /// How many workers the jobs of a payment may kill.
    pub crashes_max: u32,
}

const BACKLOG: BacklogScenario = BacklogScenario {
    wait_percent: (120, 600),
    growth_max: (4, 10),
    failures_max: 3,
    hung_send: 80,
    without_relock: (0, 600),
    is_ordered: false,
    keeps_queued: false,
    crashes_max: 0,
};

const SCHEDULERS: PublishScenario = PublishScenario {
    publications: (2, 2),
    ticket_ttls: (1, 3),
    once: 1000,
    failed_send: 100,
    slow_send: 80,
    by_handle: 300,
    retry: 300,
    lost_retry: 250,
    fail: 400,
    kill: 15,
    freeze: 15,
    edits: (0, 0),
    backlog: Some(BACKLOG),
};

impl Scenario {
    /// Schedulers fill a long queue while the broker, nodes, networks and processes fail.
    pub fn backlog() -> Self {
        Scenario {
            workload: Workload::Publishing(SCHEDULERS),
            resources: (1, 1),
            multi: 0,
            semaphore: 0,
            shared: 0,
            ttl_ms: (300, 600),
            steps: (6, 14),
            ..Scenario::publishing()
        }
    }

    /// One of three nodes fails permanently, while some tickets are missing on another node. The tickets last longer
    /// than the Stuck oracle lets a job wait.
    pub fn backlog_with_failed_node() -> Self {
        Scenario {
            workload: Workload::Publishing(PublishScenario {
                ticket_ttls: (20, 30),
                backlog: Some(BacklogScenario {
                    wait_percent: (2, 20),
                    growth_max: (2, 2),
                    ..BACKLOG
                }),
                ..SCHEDULERS
            }),
            nodes: (3, 3),
            server_failures: (1, 1),
            cuts: (4, 10),
            breaks: (4, 12),
            hostile: 0,
            ..Scenario::backlog()
        }
    }

    /// An ordered queue loses retries and acknowledgements, so a message can precede its own retry. The tickets last
    /// longer than the Stuck oracle lets a job wait, and a node can fail permanently.
    pub fn ordered_backlog() -> Self {
        Scenario {
            workload: Workload::Publishing(PublishScenario {
                ticket_ttls: (20, 30),
                retry: 700,
                backlog: Some(BacklogScenario {
                    wait_percent: (0, 5),
                    growth_max: (2, 2),
                    is_ordered: true,
                    ..BACKLOG
                }),
                ..SCHEDULERS
            }),
            server_failures: (0, 1),
            ..Scenario::backlog()
        }
    }

    /// Failed jobs stay queued for longer than the Stuck oracle lets a job wait, and a node can fail permanently.
    pub fn kept_backlog() -> Self {
        Scenario {
            workload: Workload::Publishing(PublishScenario {
                ticket_ttls: (20, 30),
                fail: 800,
                backlog: Some(BacklogScenario {
                    wait_percent: (0, 5),
                    growth_max: (2, 2),
                    failures_max: 6,
                    keeps_queued: true,
                    ..BACKLOG
                }),
                ..SCHEDULERS
            }),
            ..Scenario::ordered_backlog()
        }
    }

    /// A job kills up to four workers. Half of the runs also have the faults of [`Scenario::backlog`].
    pub fn fatal_jobs() -> Self {
        Scenario::with_fatal_jobs(false)
    }

    /// Like [`Scenario::fatal_jobs`], but every worker calls `handle` with `keep_queued`.
    pub fn kept_fatal_jobs() -> Self {
        Scenario::with_fatal_jobs(true)
    }

    fn with_fatal_jobs(keeps_queued: bool) -> Self {
        Scenario {
            workload: Workload::Publishing(PublishScenario {
                // Some tickets outlast a pause, and some expire during it.
                ticket_ttls: (1, 10),
                kill: 3,
                backlog: Some(BacklogScenario {
                    wait_percent: (1, 40),
                    growth_max: (2, 2),
                    without_relock: (0, 0),
                    keeps_queued,
                    crashes_max: 4,
                    ..BACKLOG
                }),
                ..SCHEDULERS
            }),
            clients: (6, 6),
            steps: (2, 10),
            calm: 500,
            ..Scenario::backlog()
        }
    }

    /// Nodes restart without their data, while the tickets last longer than the Stuck oracle lets a job wait.
    pub fn restarting_backlog() -> Self {
        Scenario {
            nodes: (1, 5),
            server_failures: (0, 0),
            data_losses: (1, 4),
            unguarded: 0,
            calm: 0,
            may_lose_records: true,
            ..Scenario::backlog_with_failed_node()
        }
    }

    /// The nodes are healthy, but sends fail or hang, and processes are killed.
    pub fn calm_backlog() -> Self {
        Scenario {
            calm: 1000,
            ..Scenario::backlog()
        }
    }

    /// Only the payment fails, many times. Each message is stored once, so the limit on queued jobs has no allowance.
    pub fn declined_backlog() -> Self {
        Scenario {
            workload: Workload::Publishing(PublishScenario {
                ticket_ttls: (1, 2),
                failed_send: 0,
                slow_send: 0,
                retry: 0,
                fail: 900,
                kill: 0,
                backlog: Some(BacklogScenario {
                    wait_percent: (300, 1000),
                    growth_max: (11, 16),
                    failures_max: 8,
                    hung_send: 0,
                    ..BACKLOG
                }),
                ..SCHEDULERS
            }),
            deliveries: (1, 1),
            cancel: 0,
            hold_ms: (0, 50),
            ..Scenario::calm_backlog()
        }
    }

    /// Returns the publishers of a random scenario. With the default TTL, long tickets would make a run too long.
    pub(super) fn publishing_workload(shipped_defaults: bool, has_backlog: bool) -> Workload {
        Workload::Publishing(match has_backlog {
            true => PublishScenario {
                ticket_ttls: (1, if shipped_defaults { 1 } else { 2 }),
                backlog: Some(BacklogScenario {
                    wait_percent: (110, if shipped_defaults { 220 } else { 400 }),
                    growth_max: (2, 4),
                    failures_max: 1,
                    without_relock: (0, 300),
                    ..BACKLOG
                }),
                ..SCHEDULERS
            },
            false => PublishScenario {
                ticket_ttls: (1, if shipped_defaults { 5 } else { 12 }),
                kill: 30,
                ..PUBLISHING
            },
        })
    }
}
