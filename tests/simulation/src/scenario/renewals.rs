//! Scenarios for the rules of renewal.

use crate::scenario::Scenario;

impl Scenario {
    /// Holders extend their leases to shorter and longer TTLs, and some replies are lost.
    pub fn retiming() -> Self {
        Scenario {
            nodes: (1, 5),
            ttl_ms: (200, 2000),
            hold_ms: (100, 1500),
            wait_ms: (200, 2000),
            renew: 500,
            extend: 1500,
            retime: 700,
            overstay: 300,
            breaks: (2, 10),
            ..Scenario::crowd()
        }
    }

    /// Holders of every lock type change their TTL often, while renewals arrive late, twice or out of order.
    pub fn late_renewals() -> Self {
        Scenario {
            nodes: (1, 3),
            resources: (1, 2),
            multi: 200,
            semaphore: 200,
            shared: 300,
            hostile: 1000,
            extend: 3000,
            retime: 900,
            renew: 200,
            hold_ms: (0, 600),
            overstay: 800,
            try_share: 0,
            cancel: 0,
            ..Scenario::retiming()
        }
    }

    /// Long holds of every lock type, with tickets and changing TTLs, while servers restart or fail over with data of
    /// any age. Stale keys reappear, and guarded nodes confirm renewals.
    pub fn guarded_renewals() -> Self {
        Scenario {
            nodes: (2, 3),
            clients: (3, 4),
            users: (3, 4),
            steps: (4, 8),
            resources: (1, 2),
            multi: 150,
            semaphore: 150,
            shared: 300,
            hand_over: 150,
            ttl_ms: (150, 400),
            hold_ms: (200, 1500),
            wait_ms: (500, 2000),
            renew: 900,
            extend: 600,
            retime: 500,
            patient: 700,
            saves: (20, 60),
            tails: (1, 4),
            replacements: (1, 4),
            data_losses: (0, 2),
            ..Scenario::restarting()
        }
    }
}
