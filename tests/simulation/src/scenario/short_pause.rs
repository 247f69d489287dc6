//! Scenarios for the restart guard's rule for one or two nodes. Any node can lose its data and its restart marker.

use crate::rng::Rng;
use crate::scenario::{Scenario, SlowReconnect};

impl Scenario {
    /// Adds new servers, late clients and lossy failovers to some seeds. Turns the guard off in some seeds without
    /// data loss.
    pub(super) fn with_random_starts(self, seed: u64) -> Self {
        let is_on = Rng::stream(seed, 91).chance(500);
        Scenario {
            new_servers: 500,
            late_clients: if is_on { 400 } else { 0 },
            lossy_failovers: (0, u64::from(self.forgets())),
            unguarded: if self.forgets() { 0 } else { 400 },
            ..self
        }
    }

    /// Clients with default options use one or two nodes. The only faults are those of clocks.
    pub(super) fn with_default_options() -> Self {
        Scenario {
            shipped_defaults: true,
            default_timeouts: 1000,
            ttl_ms: (10_000, 10_000),
            unguarded: 0,
            unfenced: 0,
            nodes: (1, 2),
            clients: (3, 5),
            users: (3, 6),
            steps: (2, 4),
            resources: (1, 2),
            permits: (1, 2),
            shared: 200,
            wait_ms: (0, 15_000),
            hold_ms: (0, 12_000),
            think_ms: (0, 2000),
            new_servers: 500,
            calm: 0,
            hostile: 0,
            close: 0,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            deaths: (0, 0),
            cuts: (0, 0),
            ..Scenario::mixed()
        }
    }

    /// The only faults are brief restarts without data. Every holder must keep its lock.
    pub fn default_short_losses() -> Self {
        Scenario {
            keeps_leases: true,
            renew: 1000,
            once: 200,
            data_losses: (1, 3),
            twin_losses: 700,
            late_clients: 400,
            may_lose_records: true,
            ..Scenario::with_default_options()
        }
    }

    /// Servers restart empty or from a snapshot, or fail over, while holders are frozen or cut off.
    pub fn default_losses() -> Self {
        Scenario {
            keeps_leases: false,
            renew: 800,
            data_losses: (0, 3),
            tails: (0, 2),
            lossy_failovers: (0, 2),
            saves: (2, 10),
            crashes: (0, 1),
            breaks: (0, 3),
            freezes: (0, 5),
            cuts: (0, 3),
            deaths: (0, 1),
            trouble_percent: (5, 120),
            ..Scenario::default_short_losses()
        }
    }

    /// The same behind proxies, which also switch to lagging replicas without closing their clients' connections.
    pub fn default_proxies() -> Self {
        Scenario {
            replacements: (1, 3),
            ..Scenario::default_losses()
        }
    }

    /// The same with leases that outlast the pause, so that only a write-back protects them.
    pub fn default_long_ttls() -> Self {
        Scenario {
            ttl_ms: (15_000, 60_000),
            short_ttl: 300,
            steps: (3, 5),
            hold_ms: (0, 25_000),
            trouble_percent: (2, 40),
            ..Scenario::default_proxies()
        }
    }

    /// Adds a cause of slow reconnects, so that every server needs the longer grace.
    #[must_use]
    pub fn remote(self) -> Self {
        Scenario {
            slow_reconnects: SlowReconnect::ALL,
            ..self
        }
    }

    /// Clients with an explicit node timeout meet the longer grace of new and restarted servers.
    pub fn remote_timeouts() -> Self {
        Scenario {
            default_timeouts: 0,
            ..Scenario::default_losses().remote()
        }
    }

    /// Publishers, a broker and workers use one or two nodes that lose data.
    pub fn default_publishing() -> Self {
        Scenario {
            nodes: (1, 2),
            default_timeouts: 1000,
            twin_losses: 700,
            lossy_failovers: (0, 2),
            late_clients: 300,
            new_servers: 500,
            ..Scenario::restarting_publishers()
        }
    }
}
