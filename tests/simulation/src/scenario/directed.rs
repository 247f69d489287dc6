//! The fixed parameters of the directed scenarios.

use crate::directed::{PauseCase, Script};
use crate::scenario::workloads::SCHEDULE;
use crate::scenario::{
    BacklogScenario, PublishScenario, Scenario, ScheduleScenario, SocketScenario, Workload,
};

const JOB: PublishScenario = PublishScenario {
    publications: (0, 0),
    ticket_ttls: (10, 10),
    once: 1000,
    failed_send: 0,
    slow_send: 0,
    by_handle: 0,
    retry: 0,
    lost_retry: 0,
    fail: 0,
    kill: 0,
    freeze: 0,
    edits: (0, 0),
    backlog: None,
};

const KEPT_JOB: PublishScenario = PublishScenario {
    fail: 1000,
    backlog: Some(BacklogScenario {
        wait_percent: (0, 0),
        growth_max: (2, 2),
        failures_max: 1,
        hung_send: 0,
        without_relock: (0, 0),
        is_ordered: false,
        keeps_queued: true,
        crashes_max: 0,
    }),
    ..JOB
};

impl Scenario {
    /// Returns the scenario that plays `script`.
    pub fn directed(script: Script) -> Self {
        let base = Scenario {
            script: Some(script),
            workload: Workload::Publishing(JOB),
            nodes: (1, 1),
            clients: (3, 3),
            resources: (1, 1),
            semaphore: 0,
            steps: (20, 20),
            ttl_ms: (300, 300),
            wait_ms: (0, 0),
            hold_ms: (250, 250),
            delay_micros: (4000, 4000),
            patient: 0,
            calm: 0,
            hostile: 0,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            wall_ms: 0,
            unguarded: 0,
            cancel: 0,
            hand_over: 0,
            deliveries: (1, 1),
            close: 0,
            ..Scenario::mixed()
        };
        let defaults = Scenario {
            workload: Workload::Users,
            sockets: Some(SocketScenario::default()),
            shipped_defaults: true,
            default_timeouts: 1000,
            ttl_ms: (10_000, 10_000),
            steps: (10, 10),
            delay_micros: (500, 500),
            unfenced: 0,
            forget: 0,
            ..base.clone()
        };
        match script {
            Script::ShortPause(case) => Scenario {
                ttl_ms: if case.has_long_ttl() {
                    (60_000, 60_000)
                } else {
                    defaults.ttl_ms
                },
                // The script decides when clients start, and when servers lose data.
                late_clients: 1000,
                slow_reconnects: case.slow_reconnects(),
                data_losses: (1, 1),
                replacements: (0, u64::from(case.has_proxy())),
                strict_clients: u64::from(case == PauseCase::StrictNewcomer) << PauseCase::NEWCOMER,
                ..defaults
            },
            Script::MissedGrace(_) => Scenario {
                late_clients: 1000,
                data_losses: (1, 1),
                // Fencing is off, because the token order could reveal the deleted key before two holders overlap.
                unfenced: 1000,
                ..defaults
            },
            Script::LostRecord => Scenario {
                nodes: (3, 3),
                data_losses: (1, 1),
                ..defaults
            },
            Script::DeniedScripts => defaults,
            Script::LateJob { .. } => base,
            Script::LeftKey(_) => Scenario {
                nodes: (3, 3),
                calm: 1000,
                ..base
            },
            Script::LateFiring { .. } => Scenario {
                workload: Workload::Schedule(ScheduleScenario {
                    kill: 0,
                    abandon: 0,
                    fail: 0,
                    ..SCHEDULE
                }),
                ..base
            },
            Script::HandledJob { .. } => Scenario {
                workload: Workload::Publishing(PublishScenario {
                    by_handle: 1000,
                    ..JOB
                }),
                ..base
            },
            Script::DiscardedMessage { .. } => Scenario {
                workload: Workload::Publishing(KEPT_JOB),
                calm: 1000,
                ..base
            },
            Script::BreakDuringSend => Scenario {
                workload: Workload::Publishing(PublishScenario {
                    // The ticket lasts longer than the Stuck oracle lets a job wait.
                    ticket_ttls: (50, 50),
                    ..JOB
                }),
                ..base
            },
            Script::FailedWriteBack => Scenario {
                workload: Workload::Users,
                data_losses: (1, 1),
                ttl_ms: (10_000, 10_000),
                ..base
            },
            Script::AddedServerLosesData => Scenario {
                workload: Workload::Users,
                // Clients compare only servers that they reach through sockets.
                sockets: Some(SocketScenario::default()),
                nodes: (3, 3),
                relists: (1, 1),
                data_losses: (2, 2),
                ttl_ms: (10_000, 10_000),
                ..base
            },
            Script::SlowServer { .. } => Scenario {
                workload: Workload::Users,
                nodes: (3, 3),
                ttl_ms: (1200, 1200),
                delay_micros: (500, 500),
                default_timeouts: 1000,
                unguarded: 1000,
                ..base
            },
        }
    }
}
