//! Scenarios in which clients set `assume_fresh = false`, and every server can lose its data and its restart marker.

use crate::rng::Rng;
use crate::scenario::Scenario;

impl Scenario {
    /// Lets the last restart marker be lost, and configures the clients as the manual requires for that case.
    fn with_total_loss(self) -> Self {
        Scenario {
            strict_clients: u64::MAX,
            may_lose_records: true,
            unguarded: 0,
            short_ttl: 0,
            ..self
        }
    }

    /// Lets the last restart marker be lost in half of the seeds in which servers lose data.
    pub(super) fn with_random_total_loss(self, seed: u64) -> Self {
        match self.forgets() && Rng::stream(seed, 87).chance(500) {
            true => self.with_total_loss(),
            false => self,
        }
    }

    /// Moves a scenario to one or two guarded nodes that restart empty.
    pub(crate) fn alone(self) -> Self {
        Scenario {
            nodes: (1, 2),
            data_losses: (1, 3),
            twin_losses: 500,
            calm: 0,
            ..self.with_total_loss()
        }
    }

    /// One or two guarded nodes lose some or all of their data during long holds of every lock type.
    pub fn restarting_alone() -> Self {
        Scenario {
            hostile: 200,
            ..Scenario::guarded_renewals().alone()
        }
    }

    /// The only faults are brief, empty restarts of one or two guarded nodes. Every holder must keep its lock.
    pub fn short_losses() -> Self {
        Scenario {
            keeps_leases: true,
            steps: (2, 4),
            ttl_ms: (2500, 4000),
            hold_ms: (500, 6000),
            wait_ms: (3000, 6000),
            default_timeouts: 800,
            try_share: 100,
            renew: 1000,
            retime: 0,
            hostile: 0,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            cuts: (0, 0),
            saves: (0, 0),
            tails: (0, 0),
            replacements: (0, 0),
            ..Scenario::restarting_alone()
        }
    }
}
