//! Scenarios in which the injected bugs of the Refusal and Progress oracles appear within a few seeds.

use crate::scenario::Scenario;

impl Scenario {
    /// Three servers and default options, without faults so far.
    fn defaults() -> Self {
        Scenario {
            shipped_defaults: true,
            default_timeouts: 1000,
            ttl_ms: (10_000, 10_000),
            nodes: (3, 3),
            clients: (2, 3),
            users: (2, 4),
            calm: 0,
            hostile: 0,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            deaths: (0, 0),
            cuts: (0, 0),
            close: 0,
            cancel: 0,
            hand_over: 0,
            renew: 1000,
            ..Scenario::mixed()
        }
    }

    /// All servers stall for a few seconds while a single user tries locks and passes tickets.
    pub fn stalls() -> Self {
        Scenario {
            users: (1, 1),
            steps: (4, 6),
            think_ms: (1000, 5000),
            try_share: 1000,
            hand_over: 300,
            deliveries: (1, 1),
            stalls: (2, 4),
            trouble_percent: (20, 50),
            ..Scenario::defaults()
        }
        .over_sockets()
    }

    /// Several clients try one lock at the same moment, on a number of servers that allows a tie.
    pub fn split_votes() -> Self {
        Scenario {
            nodes: (2, 4),
            resources: (1, 1),
            think_ms: (200, 200),
            try_share: 1000,
            ..Scenario::defaults()
        }
    }

    /// Servers start to reject a client while it waits.
    pub fn firewalls() -> Self {
        Scenario {
            resources: (1, 1),
            wait_ms: (20_000, 20_000),
            hold_ms: (1000, 4000),
            try_share: 0,
            rejections: (1, 2),
            ..Scenario::defaults()
        }
    }

    /// A client renews short leases together. One server hangs, and another has a stale key of one of the locks.
    pub fn uneven_renewals() -> Self {
        Scenario {
            ttl_ms: (1000, 2000),
            clients: (1, 1),
            users: (5, 6),
            steps: (1, 1),
            resources: (6, 6),
            multi: 0,
            think_ms: (500, 500),
            hold_ms: (4000, 5000),
            extend: 0,
            leftovers: (4, 8),
            server_failures: (1, 1),
            ..Scenario::defaults()
        }
    }

    /// Read/write locks change their mode, and are held while one server after another loses its data.
    pub fn changed_modes() -> Self {
        Scenario {
            ttl_ms: (300, 400),
            shared: 1000,
            users: (3, 3),
            resources: (3, 3),
            steps: (10, 10),
            hold_ms: (2000, 3000),
            wait_ms: (0, 50),
            unguarded: 0,
            data_losses: (2, 3),
            ..Scenario::defaults()
        }
    }
}
