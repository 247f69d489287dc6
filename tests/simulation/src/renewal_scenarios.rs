//! Scenarios for the rules of renewal.

use crate::scenario::Scenario;

impl Scenario {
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
}
