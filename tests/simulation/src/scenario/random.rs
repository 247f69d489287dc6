//! A scenario for each seed, with a random subset of all faults and features.
//!
//! A preset finds only the bugs that its author's combination can reach. Here every fault and every feature is switched
//! on independently. Leaving most of them off in each run also keeps one fault from hiding the effect of another.

use crate::rng::{Rng, Span};
use crate::scenario::{Scenario, SocketScenario};

/// The chance, in thousandths, that a run has a given fault or feature.
const ENABLED: u64 = 250;

/// The chance, in thousandths, that the clients of a run use the default TTL and timeouts.
const DEFAULTS: u64 = 800;

/// The chance, in thousandths, that a run is reduced to one node. Most applications have one Redis server.
const SINGLE_NODE: u64 = 350;

/// The chance, in thousandths, that the queue of a run with publishers outlasts the tickets.
const BACKLOG: u64 = 250;

fn is_reduced_to_one_node(seed: u64) -> bool {
    Rng::stream(seed, 70).chance(SINGLE_NODE)
}

struct Switches(Rng);

impl Switches {
    fn either<T>(&mut self, on: T, off: T) -> T {
        if self.0.chance(ENABLED) { on } else { off }
    }

    /// Returns how many times a fault occurs: never, or up to `most` times.
    fn times(&mut self, most: u64) -> Span {
        self.either((1, most), (0, 0))
    }

    /// Returns the chance of a feature in thousandths: 0, or up to `most`.
    fn chance(&mut self, most: u64) -> u64 {
        let chance = self.0.within((most / 4, most));
        self.either(chance, 0)
    }
}

impl Scenario {
    /// Returns the scenario of `seed` in the message mode.
    pub fn random_over_messages(seed: u64) -> Self {
        let scenario = Scenario::random(seed);
        match is_reduced_to_one_node(seed) {
            true => Scenario {
                nodes: (1, 1),
                relists: (0, 0),
                ..scenario
            },
            false => scenario,
        }
    }

    /// Returns the faults and features of `seed`, on one to five nodes.
    pub fn random(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, 60);
        let shipped_defaults = rng.chance(DEFAULTS);
        let nodes = [1, 2, 3, 3, 3, 3, 4, 5][rng.index(8)];
        let mut has_backlog = false;
        let workload = match rng.below(20) {
            0 => Scenario::schedules().workload,
            1 => Scenario::turns().workload,
            4 | 5 => {
                has_backlog = Rng::stream(seed, 71).chance(BACKLOG);
                Scenario::publishing_workload(shipped_defaults, has_backlog)
            }
            _ => Scenario::mixed().workload,
        };
        let ttl_ms = if shipped_defaults {
            10_000
        } else {
            rng.within((300, 3000))
        };
        let mut switch = Switches(rng);
        let scenario = Scenario {
            shipped_defaults,
            workload,
            nodes: (nodes, nodes),
            clients: (2, 3),
            users: (1, 4),
            steps: (1, 4),
            ttl_ms: (ttl_ms, ttl_ms),
            default_timeouts: if shipped_defaults { 1000 } else { 500 },
            unguarded: 0,
            unfenced: if shipped_defaults { 0 } else { 200 },
            short_ttl: if shipped_defaults {
                0
            } else {
                switch.chance(600)
            },
            waiters_max: switch.either(Some(1), None).filter(|_| !shipped_defaults),
            wait_ms: switch.either((ttl_ms / 2, ttl_ms * 2), (0, ttl_ms / 5)),
            hold_ms: switch.either((0, ttl_ms * 3 / 2), (0, ttl_ms / 20)),
            think_ms: switch.either((0, 3), (0, ttl_ms / 2)),
            // Features.
            multi: switch.chance(800),
            semaphore: switch.chance(1000),
            weights: switch.either((1, 2), (1, 1)),
            // A run-once lock is a mutex.
            shared: switch.either(if has_backlog { 0 } else { 1000 }, 0),
            once: switch.chance(600),
            elect: switch.chance(400),
            try_share: switch.either(1000, 300),
            cancel: switch.chance(300),
            renew: switch.either(600, 1000),
            extend: switch.chance(900),
            retime: switch.chance(1000),
            hand_over: switch.chance(900),
            deliveries: switch.either((2, 3), (1, 1)),
            delivered_percent: switch.either(250, 25),
            relock: switch.chance(1000),
            forget: switch.chance(500),
            overstay: switch.chance(300),
            linger: switch.chance(500),
            close: switch.chance(500),
            lock_breaks: switch.times(2),
            relists: switch.either((0, 2), (0, 0)),
            // Faults.
            calm: 0,
            hostile: switch.chance(300),
            drop_per_myriad: switch.times(150),
            freeze_at_send_per_myriad: switch.times(60),
            wake_loss: switch.chance(1000),
            breaks: switch.times(6),
            hangs: switch.times(3),
            stalls: switch.times(2),
            crashes: switch.times(3),
            freezes: switch.times(3),
            deaths: switch.times(1),
            cuts: switch.times(3),
            rejections: switch.times(2),
            server_failures: switch.times(1),
            trouble_percent: switch.either((5, 160), (5, 50)),
            wall_ms: switch.either(700, 0),
            wall_steps: switch.times(3),
            drift_ppm: switch.either(5000, 0),
            leftovers: switch.times(2),
            data_losses: switch.times(3),
            twin_losses: switch.chance(400),
            tails: switch.either((0, 2), (0, 0)),
            replacements: switch.either((0, 2), (0, 0)),
            saves: (0, 4),
            may_lose_records: true,
            ..Scenario::mixed()
        };
        // Several callers queue for one lock for most of the run.
        let contended = Scenario {
            resources: (1, 1),
            permits: (1, 2),
            users: (3, 4),
            steps: (1, 2),
            think_ms: (0, ttl_ms / 20),
            hold_ms: (ttl_ms / 20, ttl_ms / 4),
            wait_ms: (ttl_ms, ttl_ms * 2),
            try_share: 100,
            ..scenario.clone()
        };
        switch.either(contended, scenario)
    }

    /// Returns the scenario of `seed` in the socket mode.
    pub fn random_over_sockets(seed: u64) -> Self {
        let mut switch = Switches(Rng::stream(seed, 61));
        let standalone = SocketScenario {
            splits: switch.chance(300),
            short_writes: switch.chance(60),
            proxied: switch.chance(1000),
            denies_client: switch.chance(1000),
            hides_run_id: switch.chance(500),
            restricts_subscribers: switch.chance(500),
            script_flushes: switch.times(3),
            private_steps: switch.chance(300),
            ..SocketScenario::default()
        };
        // A single node is a Sentinel group or a cluster more often than several nodes are.
        let kinds = if is_reduced_to_one_node(seed) { 4 } else { 6 };
        Scenario::random_over_messages(seed).with_sockets(match switch.0.below(kinds) {
            0 => SocketScenario {
                failovers: (1, 3),
                ..standalone
            },
            1 => SocketScenario {
                slot_moves: (1, 8),
                proxied: 0,
                restricts_subscribers: 0,
                ..standalone
            },
            _ => standalone,
        })
    }
}
