//! Scenarios that check the order in which waiters and local callers receive a lock.

use crate::scenario::{Scenario, SocketScenario};

impl Scenario {
    /// A few clients have many callers each, who hold the lock briefly and pass it on within their client.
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

    /// Like `cohorts`, without faults. A released lock must be free or be passed to the next caller.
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

    /// So many waiters that most of them send only rare heartbeats.
    pub fn long_queue() -> Self {
        Scenario {
            nodes: (3, 3),
            users: (10, 12),
            steps: (2, 3),
            hold_ms: (0, 400),
            think_ms: (0, 1500),
            try_share: 100,
            ..Scenario::queueing()
        }
    }

    /// A long queue for any lock type, with lost notifications, dead and frozen waiters, and hung servers.
    pub fn long_queue_with_faults() -> Self {
        Scenario {
            ordered: false,
            calm: 0,
            hostile: 0,
            clients: (8, 10),
            steps: (1, 2),
            semaphore: 300,
            shared: 300,
            wake_loss: 500,
            deaths: (0, 4),
            cancel: 100,
            ..Scenario::long_queue()
        }
    }

    /// A queue on servers that all reply after about 700 ms.
    pub fn distant_queue() -> Self {
        Scenario {
            users: (5, 6),
            steps: (2, 2),
            delay_micros: (340_000, 350_000),
            ttl_ms: (10_000, 10_000),
            wait_ms: (60_000, 60_000),
            think_ms: (0, 8000),
            try_share: 0,
            shipped_defaults: true,
            short_ttl: 0,
            ..Scenario::long_queue().with_sockets(SocketScenario::default())
        }
    }

    /// Many callers per client at a semaphore, so that polls reserve slots for followers.
    pub fn permit_groups() -> Self {
        Scenario {
            semaphore: 1000,
            permits: (4, 6),
            clients: (1, 2),
            users: (12, 16),
            steps: (2, 4),
            weights: (1, 2),
            ..Scenario::cohorts()
        }
    }

    /// Like [`Scenario::queueing`] with short queues, so that the first waiter is often the only one.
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
