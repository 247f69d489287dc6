//! Scenarios in which clients compete for one mutex while processes, clocks or the network fail.

use crate::scenario::Scenario;

impl Scenario {
    /// Many clients with short waits compete for one lock on few nodes, so split votes are frequent.
    pub fn crowd() -> Self {
        Scenario {
            nodes: (2, 5),
            clients: (4, 10),
            resources: (1, 1),
            multi: 0,
            semaphore: 0,
            users: (6, 16),
            steps: (2, 4),
            ttl_ms: (100, 800),
            hold_ms: (5, 200),
            think_ms: (0, 20),
            try_share: 500,
            calm: 0,
            hostile: 0,
            hand_over: 0,
            deaths: (0, 0),
            close: 0,
            ..Scenario::mixed()
        }
    }

    /// Processes freeze, especially between reading the clock and sending. Timeouts are long.
    pub fn frozen() -> Self {
        Scenario {
            freezes: (3, 10),
            freeze_at_send_per_myriad: (50, 300),
            trouble_percent: (30, 150),
            patient: 700,
            ttl_ms: (60, 400),
            hold_ms: (50, 600),
            overstay: 300,
            ..Scenario::crowd()
        }
    }

    /// Servers answer late, within long node timeouts.
    pub fn slow() -> Self {
        Scenario {
            nodes: (1, 3),
            delay_micros: (1000, 40_000),
            patient: 1000,
            ttl_ms: (100, 300),
            hold_ms: (50, 600),
            wait_ms: (200, 2000),
            overstay: 400,
            ..Scenario::crowd()
        }
    }

    /// Connections break while replies are in flight, and reconnect immediately.
    pub fn breaking() -> Self {
        Scenario {
            drop_per_myriad: (200, 800),
            breaks: (4, 20),
            ttl_ms: (400, 2000),
            cancel: 300,
            patient: 300,
            ..Scenario::crowd()
        }
    }

    /// There are no faults, but users cancel calls. Leases are long, so leaked keys are detected.
    pub fn impatient() -> Self {
        Scenario {
            ttl_ms: (2500, 6000),
            wait_ms: (0, 60),
            hold_ms: (0, 100),
            cancel: 500,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            freezes: (0, 0),
            crashes: (0, 0),
            hangs: (0, 2),
            cuts: (0, 3),
            trouble_percent: (1, 6),
            ..Scenario::crowd()
        }
    }

    /// Users keep guards long after the release. Leases are long, so a renewal after the release is detected.
    pub fn lingering() -> Self {
        Scenario {
            ttl_ms: (2400, 4000),
            linger: 1000,
            linger_ms: (500, 1500),
            hold_ms: (0, 1000),
            renew: 1000,
            ..Scenario::crowd()
        }
    }

    /// Wall clocks disagree and the votes of three nodes split, so their fencing counters differ. Many holders skip the
    /// release, which would make the counters equal again.
    pub fn disagreeing() -> Self {
        Scenario {
            nodes: (3, 3),
            ttl_ms: (80, 250),
            wall_ms: 900,
            unfenced: 0,
            renew: 100,
            hold_ms: (50, 300),
            delay_micros: (100, 8000),
            freezes: (4, 12),
            trouble_percent: (80, 200),
            overstay: 500,
            steps: (3, 6),
            ..Scenario::crowd()
        }
    }

    /// The Redis commands of one acquire arrive with delays between them, within long node timeouts. Leases are very
    /// short.
    pub fn halting() -> Self {
        Scenario {
            nodes: (1, 1),
            hostile: 1000,
            patient: 1000,
            unfenced: 0,
            ttl_ms: (400, 2000),
            hold_ms: (0, 10),
            renew: 0,
            overstay: 0,
            extend: 0,
            freezes: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            steps: (4, 8),
            wall_ms: 900,
            ..Scenario::crowd()
        }
    }

    /// Clients without a node timeout, whose servers hang and are cut off.
    pub fn stalling() -> Self {
        Scenario {
            default_timeouts: 1000,
            hangs: (2, 6),
            ..Scenario::mixed()
        }
    }

    /// Clocks drift at the assumed bound, and waiters wait for long leases to expire.
    pub fn drifting() -> Self {
        Scenario {
            nodes: (1, 3),
            clients: (2, 4),
            users: (2, 6),
            ttl_ms: (600, 2500),
            wait_ms: (2000, 4000),
            delay_micros: (50, 500),
            renew: 300,
            overstay: 800,
            try_share: 0,
            hangs: (0, 0),
            crashes: (0, 0),
            ..Scenario::crowd()
        }
    }

    /// Wall clocks step back and forth while leases are held.
    pub fn stepping() -> Self {
        Scenario {
            wall_steps: (5, 20),
            renew: 300,
            overstay: 600,
            ..Scenario::crowd()
        }
    }

    /// Fencing counters are lost while no lock is held, and wall clocks disagree.
    pub fn forgetful() -> Self {
        Scenario {
            nodes: (3, 3),
            idle_wipes: (2, 6),
            wall_ms: 900,
            wall_steps: (0, 0),
            unfenced: 0,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            cuts: (0, 0),
            cancel: 0,
            think_ms: (0, 60),
            hold_ms: (0, 30),
            ..Scenario::crowd()
        }
    }

    /// Candidates compete in one leader election while their processes freeze.
    pub fn leaders() -> Self {
        Scenario {
            elect: 700,
            wait_ms: (200, 2000),
            linger_ms: (0, 400),
            overstay: 0,
            ..Scenario::frozen()
        }
    }

    /// No new faults occur, but one server has stale keys that no client holds and that outlast every wait.
    pub fn left_behind() -> Self {
        Scenario {
            calm: 1000,
            leftovers: (1, 6),
            nodes: (3, 5),
            clients: (3, 6),
            resources: (1, 3),
            multi: 200,
            semaphore: 200,
            permits: (1, 3),
            weights: (1, 1),
            shared: 300,
            users: (4, 8),
            steps: (4, 8),
            ttl_ms: (4000, 6000),
            wait_ms: (3000, 3000),
            hold_ms: (0, 20),
            think_ms: (0, 50),
            delay_micros: (100, 1000),
            cancel: 0,
            renew: 1000,
            forget: 0,
            overstay: 0,
            linger: 0,
            ..Scenario::crowd()
        }
    }
}
