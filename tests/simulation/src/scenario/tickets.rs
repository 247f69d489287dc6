//! Scenarios in which one ticket is delivered to several workers, or a completed job is started again.

use crate::scenario::Scenario;

impl Scenario {
    /// Locks are passed on with tickets, and each ticket is delivered to several clients concurrently.
    pub fn hand_over() -> Self {
        Scenario {
            hand_over: 900,
            deliveries: (2, 4),
            together: 800,
            users: (2, 8),
            ttl_ms: (300, 2500),
            wait_ms: (1000, 3000),
            ..Scenario::crowd()
        }
    }

    /// Tickets without faults. Exactly one adopter must succeed.
    pub fn calm_hand_over() -> Self {
        Scenario {
            calm: 1000,
            deliveries: (3, 4),
            together: 1000,
            ttl_ms: (1500, 3000),
            ..Scenario::hand_over()
        }
    }

    /// The network may delay, duplicate or drop any message, and each ticket has several concurrent deliveries.
    pub fn hostile_hand_over() -> Self {
        Scenario {
            hostile: 1000,
            deliveries: (2, 4),
            together: 700,
            ..Scenario::hand_over()
        }
    }

    /// A ticket is delivered again after its first adopter has given up.
    pub fn late_hand_over() -> Self {
        Scenario {
            nodes: (1, 1),
            steps: (4, 8),
            hold_ms: (0, 20),
            overstay: 0,
            forget: 1000,
            together: 0,
            delivered_percent: 200,
            deliveries: (4, 6),
            ..Scenario::hostile_hand_over()
        }
    }

    /// Tickets expire before they are delivered, and each delivery reacquires the lock.
    pub fn relocking() -> Self {
        Scenario {
            relock: 1000,
            together: 300,
            delivered_percent: 250,
            hold_ms: (0, 200),
            deliveries: (3, 6),
            forget: 100,
            overstay: 0,
            ..Scenario::hand_over()
        }
    }

    /// Many callers start the same run-once jobs at the same time.
    pub fn jobs() -> Self {
        Scenario {
            resources: (1, 3),
            once: 800,
            forget: 500,
            wait_ms: (200, 2000),
            try_share: 0,
            close: 100,
            ..Scenario::crowd()
        }
    }

    /// Run-once jobs while many nodes do not respond.
    pub fn halved_jobs() -> Self {
        Scenario {
            nodes: (3, 5),
            drop_per_myriad: (200, 800),
            cuts: (4, 10),
            hangs: (1, 4),
            steps: (3, 6),
            forget: 100,
            ..Scenario::jobs()
        }
    }

    /// Tickets of semaphores and multi-resource locks are delivered several times, with `relock`. The work often takes
    /// longer than one TTL.
    pub fn relocking_permits() -> Self {
        Scenario {
            resources: (2, 3),
            semaphore: 800,
            permits: (2, 6),
            weights: (1, 2),
            multi: 500,
            users: (1, 3),
            steps: (1, 2),
            ttl_ms: (200, 600),
            hold_ms: (0, 900),
            ..Scenario::relocking()
        }
    }

    /// The same with read/write locks in every mode. Workers also upgrade and downgrade.
    pub fn relocking_shared() -> Self {
        Scenario {
            shared: 1000,
            unfenced: 0,
            users: (1, 3),
            steps: (1, 2),
            ttl_ms: (300, 900),
            hold_ms: (0, 900),
            ..Scenario::relocking()
        }
    }

    /// Tickets of every lock type are adopted while the node list changes.
    pub fn relisting_tickets() -> Self {
        Scenario {
            semaphore: 300,
            shared: 300,
            users: (2, 4),
            steps: (3, 6),
            hand_over: 700,
            relock: 700,
            deliveries: (2, 3),
            delivered_percent: 150,
            ..Scenario::relisting()
        }
    }

    /// Several clients wait for the same jobs while each is cut off from some nodes and messages are delayed, so that
    /// consecutive holders use different majorities.
    pub fn stalled_jobs() -> Self {
        Scenario {
            nodes: (3, 3),
            clients: (4, 6),
            resources: (5, 7),
            users: (12, 16),
            steps: (2, 3),
            once: 1000,
            forget: 0,
            cancel: 0,
            overstay: 0,
            renew: 0,
            extend: 0,
            hostile: 1000,
            patient: 1000,
            unguarded: 1000,
            ttl_ms: (800, 1200),
            hold_ms: (20, 120),
            delay_micros: (100, 2000),
            cuts: (15, 30),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            trouble_percent: (30, 100),
            ..Scenario::halved_jobs()
        }
    }
}
