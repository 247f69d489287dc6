//! Scenarios in which operators forget completed payments or free queued tickets, while other clients use them.

use crate::rng::Rng;
use crate::scenario::workloads::PUBLISHING;
use crate::scenario::{PublishScenario, Scenario, Workload};

/// Every payment has a run-once lock, and most jobs complete.
const PAYMENTS: PublishScenario = PublishScenario {
    once: 1000,
    ticket_ttls: (1, 4),
    failed_send: 100,
    retry: 100,
    fail: 50,
    kill: 40,
    ..PUBLISHING
};

/// The chance, in thousandths, that a random run with publishers also has calls to `forget`.
const IN_RANDOM_RUNS: u64 = 500;

impl Scenario {
    /// Records are forgotten while nodes, networks and processes fail.
    pub fn forgotten_payments() -> Self {
        Scenario {
            workload: Workload::Publishing(PAYMENTS),
            forget_calls: (2, 4),
            resources: (1, 1),
            multi: 0,
            semaphore: 0,
            shared: 0,
            hold_ms: (0, 60),
            delivered_percent: 50,
            ..Scenario::publishing()
        }
    }

    /// The nodes are healthy, and a job can complete within a few round trips.
    pub fn calm_forgotten_payments() -> Self {
        Scenario {
            calm: 1000,
            hold_ms: (0, 3),
            together: 800,
            ..Scenario::forgotten_payments()
        }
    }

    /// One of three nodes fails permanently, and keeps its records.
    pub fn forgotten_payments_with_failed_node() -> Self {
        Scenario {
            nodes: (3, 3),
            server_failures: (1, 1),
            forget_calls: (4, 6),
            calm: 0,
            hostile: 0,
            cuts: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            ..Scenario::forgotten_payments()
        }
    }

    /// Tickets of every lock type are freed while they are adopted or retried, and while nodes and processes fail.
    pub fn freed_tickets() -> Self {
        Scenario {
            free_queued: 700,
            ..Scenario::publishing()
        }
    }

    /// Run-once tickets in a long queue are freed while older jobs take them over. Some workers have no `relock`.
    pub fn freed_backlog() -> Self {
        Scenario {
            free_queued: 500,
            calm: 400,
            ..Scenario::backlog()
        }
    }

    /// Adds calls to `forget` to some seeds. Only the message mode shows the oracles which commands write a record.
    pub(super) fn with_random_forget_calls(self, seed: u64) -> Self {
        let calls = 2 * u64::from(Rng::stream(seed, 72).chance(IN_RANDOM_RUNS));
        Scenario {
            forget_calls: (calls / 2, calls),
            ..self
        }
    }
}
