//! Scenarios in which operators call `break_lock` on locks that are in use.

use crate::scenario::Scenario;

impl Scenario {
    /// Mutexes, multi-resource locks, semaphores and leaders are broken under faults. Holders work for several TTLs.
    pub fn broken_locks() -> Self {
        Scenario {
            lock_breaks: (4, 12),
            nodes: (1, 5),
            clients: (3, 5),
            users: (3, 6),
            resources: (1, 2),
            multi: 250,
            semaphore: 250,
            elect: 100,
            ttl_ms: (150, 600),
            hold_ms: (50, 1200),
            wait_ms: (500, 2000),
            try_share: 100,
            renew: 900,
            extend: 600,
            retime: 300,
            overstay: 300,
            hostile: 300,
            patient: 500,
            ..Scenario::crowd()
        }
    }

    /// The same for read/write locks, whose holders also upgrade and downgrade.
    pub fn broken_rwlocks() -> Self {
        Scenario {
            shared: 1000,
            unfenced: 0,
            ..Scenario::broken_locks()
        }
    }

    /// Locks of every type are broken while they are detached, wait as tickets, or are adopted.
    pub fn broken_tickets() -> Self {
        Scenario {
            shared: 300,
            unfenced: 0,
            elect: 0,
            users: (2, 4),
            hold_ms: (0, 300),
            overstay: 100,
            hand_over: 900,
            deliveries: (1, 3),
            together: 200,
            delivered_percent: 150,
            relock: 500,
            ..Scenario::broken_locks()
        }
    }

    /// A mutex is broken while the callers of one client pass it to each other.
    pub fn broken_handovers() -> Self {
        Scenario {
            lock_breaks: (4, 12),
            ttl_ms: (100, 300),
            users: (6, 10),
            ..Scenario::cohorts()
        }
    }

    /// Locks are broken while servers are added and removed.
    pub fn broken_while_relisting() -> Self {
        Scenario {
            lock_breaks: (4, 12),
            relists: (1, 3),
            users: (3, 5),
            steps: (3, 6),
            ..Scenario::relisting()
        }
    }

    /// Locks are broken while servers restart without their data.
    pub fn broken_while_restarting() -> Self {
        Scenario {
            lock_breaks: (4, 12),
            steps: (2, 4),
            ..Scenario::guarded_renewals()
        }
    }
}
