//! Scenarios for read/write locks, multi-locks and semaphores.

use crate::scenario::Scenario;

impl Scenario {
    /// Read/write locks under faults: readers, writers, upgrades and downgrades.
    pub fn sharing() -> Self {
        Scenario {
            shared: 1000,
            unfenced: 0,
            hand_over: 100,
            steps: (3, 6),
            wall_ms: 900,
            ..Scenario::crowd()
        }
    }

    /// The same while any message may do anything.
    pub fn hostile_sharing() -> Self {
        Scenario {
            hostile: 1000,
            nodes: (1, 3),
            ttl_ms: (400, 1500),
            think_ms: (0, 5),
            ..Scenario::sharing()
        }
    }

    /// Read/write locks without faults or cancellations. Every caller must get a turn.
    pub fn fair_sharing() -> Self {
        Scenario {
            calm: 1000,
            nodes: (1, 5),
            clients: (6, 12),
            users: (8, 16),
            steps: (6, 12),
            ttl_ms: (2000, 4000),
            wait_ms: (60_000, 60_000),
            hold_ms: (50, 150),
            think_ms: (0, 10),
            delay_micros: (100, 1000),
            try_share: 0,
            cancel: 0,
            renew: 1000,
            extend: 0,
            hand_over: 0,
            forget: 0,
            overstay: 0,
            linger: 0,
            ..Scenario::sharing()
        }
    }

    /// Most callers lock several resources in any order, while the others lock a single resource.
    pub fn multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 700,
            ..Scenario::crowd()
        }
    }

    /// Permits of one semaphore, more wanted than there are.
    pub fn permits() -> Self {
        Scenario {
            semaphore: 1000,
            permits: (1, 4),
            weights: (1, 3),
            ..Scenario::crowd()
        }
    }

    /// The same with processes that freeze and leases that run out.
    pub fn frozen_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 500,
            semaphore: 300,
            ..Scenario::frozen()
        }
    }

    /// The same from hand to hand.
    pub fn multi_hand_over() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            semaphore: 300,
            ..Scenario::hand_over()
        }
    }

    /// The same where users give up, and whatever is left shows.
    pub fn impatient_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 600,
            semaphore: 300,
            ..Scenario::impatient()
        }
    }

    /// Several locks at once where counters differ.
    pub fn disagreeing_multi() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            ..Scenario::disagreeing()
        }
    }
}
