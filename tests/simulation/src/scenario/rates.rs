//! Scenarios in which callers share a rate.

use crate::rng::Span;
use crate::scenario::{Scenario, Workload};

/// The parameters of a rate. Its limit is the run's number of permits.
#[derive(Debug, Clone, Copy)]
pub struct RateScenario {
    /// The period, as a percentage of the TTL.
    pub ttl_percent: Span,
    /// How many of 1,000 steps begin with a pause of up to one period.
    pub pauses: u64,
}

impl Scenario {
    /// Callers share a rate under every fault except data loss.
    pub fn rates() -> Self {
        Scenario {
            workload: Workload::Rate(RateScenario {
                ttl_percent: (30, 400),
                pauses: 80,
            }),
            nodes: (1, 5),
            users: (4, 10),
            steps: (3, 8),
            think_ms: (0, 200),
            cuts: (0, 8),
            server_failures: (0, 1),
            calm: 200,
            hostile: 300,
            deaths: (0, 1),
            close: 100,
            ..Scenario::crowd()
        }
    }

    /// Callers pause their rate in many steps, on three servers.
    pub fn paused_rates() -> Self {
        Scenario {
            workload: Workload::Rate(RateScenario {
                ttl_percent: (30, 400),
                pauses: 400,
            }),
            nodes: (3, 3),
            ..Scenario::rates()
        }
    }

    /// Three servers also lose data. The restart guard outlasts the period.
    pub fn restarting_rates() -> Self {
        Scenario {
            workload: Workload::Rate(RateScenario {
                ttl_percent: (30, 95),
                pauses: 80,
            }),
            nodes: (3, 3),
            data_losses: (1, 4),
            twin_losses: 200,
            tails: (0, 2),
            saves: (4, 16),
            unguarded: 0,
            server_failures: (0, 0),
            calm: 0,
            hostile: 0,
            ..Scenario::rates()
        }
    }

    /// One of three servers loses its data, and the period outlasts the restart guard. A start can then be forgotten if
    /// a second server has missed it and the third is unreachable, so this scenario has no other server faults.
    pub fn long_rates_with_lost_node() -> Self {
        Scenario {
            workload: Workload::Rate(RateScenario {
                ttl_percent: (300, 1000),
                pauses: 80,
            }),
            data_losses: (1, 1),
            twin_losses: 0,
            tails: (0, 0),
            think_ms: (0, 800),
            drop_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            cuts: (0, 0),
            ..Scenario::restarting_rates()
        }
    }
}
