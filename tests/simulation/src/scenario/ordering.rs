//! Scenarios that check the order in which waiters and local callers receive a lock.

use crate::scenario::Scenario;

impl Scenario {
    /// Few clients with many callers each, who work for a moment: a lock is passed on within a client.
    pub fn cohorts() -> Self {
        Scenario {
            clients: (2, 3),
            users: (8, 16),
            steps: (4, 10),
            hold_ms: (0, 4),
            think_ms: (0, 3),
            ttl_ms: (200, 1500),
            wait_ms: (500, 3000),
            try_share: 100,
            renew: 800,
            ..Scenario::crowd()
        }
    }

    /// The same where nothing fails: what is released is free, or passed on.
    pub fn returning() -> Self {
        Scenario {
            calm: 1000,
            ttl_ms: (60, 600),
            renew: 500,
            overstay: 200,
            linger: 500,
            cancel: 50,
            try_share: 300,
            ..Scenario::cohorts()
        }
    }

    /// Waiters and a stream of newcomers on healthy servers at different distances.
    pub fn queueing() -> Self {
        Scenario {
            ordered: true,
            default_timeouts: 1000,
            calm: 1000,
            nodes: (1, 5),
            users: (4, 6),
            steps: (30, 50),
            resources: (1, 1),
            multi: 0,
            semaphore: 0,
            weights: (1, 1),
            ttl_ms: (2000, 4000),
            wait_ms: (20_000, 20_000),
            hold_ms: (120, 200),
            think_ms: (0, 10),
            delay_micros: (100, 12_000),
            // The order across the queues of several names follows the servers' clocks.
            wall_ms: 0,
            try_share: 900,
            cancel: 0,
            renew: 1000,
            extend: 0,
            hand_over: 0,
            overstay: 0,
            linger: 0,
            ..Scenario::mixed()
        }
    }

    /// The same with short queues, so that the first waiter is often the only one.
    pub fn queueing_alone() -> Self {
        Scenario {
            nodes: (3, 3),
            users: (3, 3),
            steps: (80, 120),
            think_ms: (0, 2),
            try_share: 970,
            ..Scenario::queueing()
        }
    }

    /// The same for mutexes and multi-locks on the same names.
    pub fn queueing_multi() -> Self {
        Scenario {
            resources: (2, 2),
            multi: 500,
            try_share: 700,
            steps: (12, 20),
            ..Scenario::queueing()
        }
    }

    /// The same for a semaphore.
    pub fn queueing_permits() -> Self {
        Scenario {
            semaphore: 1000,
            permits: (1, 2),
            ..Scenario::queueing()
        }
    }

    /// The same for a read/write lock.
    pub fn queueing_shared() -> Self {
        Scenario {
            shared: 1000,
            try_share: 750,
            steps: (15, 25),
            ..Scenario::queueing()
        }
    }
}
