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

    /// Read/write locks on a hostile network, which may delay, duplicate or drop any message.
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

    /// Callers request more permits than one semaphore has.
    pub fn permits() -> Self {
        Scenario {
            semaphore: 1000,
            permits: (1, 4),
            weights: (1, 3),
            ..Scenario::crowd()
        }
    }

    /// Multi-locks while processes freeze and leases expire.
    pub fn frozen_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 500,
            semaphore: 300,
            ..Scenario::frozen()
        }
    }

    /// Multi-locks that are passed on with tickets.
    pub fn multi_hand_over() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            semaphore: 300,
            ..Scenario::hand_over()
        }
    }

    /// Multi-locks whose users cancel calls, so that leaked keys are detected.
    pub fn impatient_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 600,
            semaphore: 300,
            ..Scenario::impatient()
        }
    }

    /// Multi-locks while the nodes' fencing counters differ.
    pub fn disagreeing_multi() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            ..Scenario::disagreeing()
        }
    }
}
