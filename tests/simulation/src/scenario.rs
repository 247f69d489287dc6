//! What a run may be drawn from: ranges and chances. Presets weigh them towards one kind of trouble.

use crate::rng::Span;

/// Ranges and chances; a seed draws a [`crate::plan::Plan`] from them. Chances are in thousandths
/// of runs or of a user's steps unless their name says otherwise.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Servers.
    pub nodes: Span,
    /// Steps by which the list of servers changes, each in all clients.
    pub relists: Span,
    /// Clients.
    pub clients: Span,
    /// Locks.
    pub resources: Span,
    /// Steps that want several locks at once, where there are several.
    pub multi: u64,
    /// Steps that want permits of the semaphore.
    pub semaphore: u64,
    /// How many permits there are.
    pub permits: Span,
    /// How many permits a step wants.
    pub weights: Span,
    /// Users over all clients, each calling one thing after the other.
    pub users: Span,
    /// Calls of each user.
    pub steps: Span,
    /// Time to live of leases, drawn once per run.
    pub ttl_ms: Span,
    /// How long `acquire` waits.
    pub wait_ms: Span,
    /// How long a holder works.
    pub hold_ms: Span,
    /// Pause of a user between calls.
    pub think_ms: Span,
    /// One way through the network.
    pub delay_micros: Span,
    /// Runs whose node timeout is not 50 ms at most, but up to the ttl.
    pub patient: u64,
    /// Runs whose clients set no node timeout.
    pub default_timeouts: u64,
    /// Whether each client has one user and the order of acquisitions is judged.
    pub ordered: bool,
    /// Runs without any fault.
    pub calm: u64,
    /// Runs whose network may do anything to any message.
    pub hostile: u64,
    /// Messages in ten thousand that are lost, which breaks the connection.
    pub drop_per_myriad: Span,
    /// Commands in ten thousand before whose sending the process is frozen.
    pub freeze_at_send_per_myriad: Span,
    /// Wake-ups that are lost.
    pub wake_loss: u64,
    /// Connections that break.
    pub breaks: Span,
    /// Servers that hang.
    pub hangs: Span,
    /// Servers that crash and come back with their data.
    pub crashes: Span,
    /// Processes that are frozen.
    pub freezes: Span,
    /// Processes that end without a word.
    pub deaths: Span,
    /// Clients cut off from some servers for a while.
    pub cuts: Span,
    /// Steps of clients' wall clocks.
    pub wall_steps: Span,
    /// How far a wall clock is off or steps, either way.
    pub wall_ms: u64,
    /// How long such a trouble lasts, in hundredths of the ttl.
    pub trouble_percent: Span,
    /// How far clocks run from true time, in millionths either way.
    pub drift_ppm: u64,
    /// Wipes of one server at a moment when nobody holds or wants anything, which costs counters
    /// only.
    pub idle_wipes: Span,
    /// Restarts without data: what the restart guard is for.
    pub data_losses: Span,
    /// Data losses that strike another server at nearly the same time.
    pub twin_losses: u64,
    /// Restarts with what was saved, which is older than what was acknowledged.
    pub tails: Span,
    /// Servers whose place a replica takes that had heard less, while the clients' connections stay.
    pub replacements: Span,
    /// Runs in which servers do not tell one of their runs from the next.
    pub nameless: u64,
    /// When servers save, how often.
    pub saves: Span,
    /// Runs without the restart guard.
    pub unguarded: u64,
    /// Clients whose leases are shorter than those of the others.
    pub short_ttl: u64,
    /// Steps whose lease has the longest ttl of the run, though its client uses shorter ones.
    pub long_ttl: u64,
    /// Clients that keep markers as the first release did.
    pub first_release: u64,
    /// Claims of processes that died with them, on one server alone.
    pub leftovers: Span,
    /// Jumps of servers' elapsed time: a broken assumption.
    pub clock_jumps: Span,
    /// Acquisitions that are not waited for.
    pub try_share: u64,
    /// Calls given up by dropping them.
    pub cancel: u64,
    /// Leases that are renewed.
    pub renew: u64,
    /// Leases renewed by hand as well.
    pub extend: u64,
    /// Of these, those that are given another ttl.
    pub retime: u64,
    /// Holders that hand over.
    pub hand_over: u64,
    /// Deliveries of one ticket.
    pub deliveries: Span,
    /// Deliveries that come at nearly the same time.
    pub together: u64,
    /// Within how long the others come, in hundredths of the ttl.
    pub delivered_percent: u64,
    /// Receivers that take the lock afresh where the ticket has run out.
    pub relock: u64,
    /// Holders that drop their guard instead of releasing it.
    pub forget: u64,
    /// Holders that keep their guard until it is lost.
    pub overstay: u64,
    /// Holders that keep the guard for a while after they released it.
    pub linger: u64,
    /// For how long.
    pub linger_ms: Span,
    /// Runs in which one client closes in the middle.
    pub close: u64,
    /// Runs without fencing.
    pub unfenced: u64,
    /// Runs whose locks are read/write locks.
    pub shared: u64,
    /// Locks taken for a job that is done once.
    pub once: u64,
    /// Locks that are a leadership.
    pub elect: u64,
}

impl Scenario {
    /// A bit of everything.
    pub fn mixed() -> Self {
        Scenario {
            nodes: (1, 7),
            relists: (0, 0),
            clients: (2, 20),
            resources: (1, 3),
            multi: 200,
            semaphore: 200,
            permits: (1, 4),
            weights: (1, 2),
            users: (3, 24),
            steps: (1, 4),
            ttl_ms: (60, 3000),
            wait_ms: (0, 1500),
            hold_ms: (0, 400),
            think_ms: (0, 150),
            delay_micros: (100, 4000),
            patient: 250,
            default_timeouts: 0,
            ordered: false,
            calm: 150,
            hostile: 300,
            drop_per_myriad: (0, 150),
            freeze_at_send_per_myriad: (0, 60),
            wake_loss: 150,
            breaks: (0, 6),
            hangs: (0, 3),
            crashes: (0, 2),
            freezes: (0, 4),
            deaths: (0, 1),
            cuts: (0, 3),
            wall_steps: (0, 3),
            wall_ms: 700,
            trouble_percent: (5, 160),
            drift_ppm: 5000,
            idle_wipes: (0, 0),
            data_losses: (0, 0),
            twin_losses: 0,
            tails: (0, 0),
            replacements: (0, 0),
            nameless: 0,
            saves: (0, 0),
            unguarded: 150,
            short_ttl: 0,
            long_ttl: 0,
            first_release: 0,
            leftovers: (0, 0),
            clock_jumps: (0, 0),
            try_share: 250,
            cancel: 150,
            renew: 700,
            extend: 150,
            retime: 0,
            hand_over: 150,
            deliveries: (1, 4),
            together: 500,
            delivered_percent: 25,
            relock: 0,
            forget: 250,
            overstay: 100,
            linger: 200,
            linger_ms: (0, 200),
            close: 100,
            unfenced: 80,
            shared: 0,
            once: 0,
            elect: 0,
        }
    }

    /// Jobs that are done once, by many who come at the same time.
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

    /// Candidates of one leadership, whose processes freeze.
    pub fn leaders() -> Self {
        Scenario {
            elect: 700,
            wait_ms: (200, 2000),
            linger_ms: (0, 400),
            overstay: 0,
            ..Scenario::frozen()
        }
    }

    /// The same where many a node does not answer.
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

    /// Nothing ever fails.
    pub fn peaceful() -> Self {
        Scenario {
            calm: 1000,
            hostile: 0,
            ..Scenario::mixed()
        }
    }

    /// Few nodes, many who want the one lock, little patience: votes split all the time.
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

    /// Few clients with many callers each, who work for a moment: a lock is passed on within a client.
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

    /// The same where nothing fails: what is released is free, or passed on.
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

    /// Nothing fails but what failed before: one server has keys that nobody holds, and that live for longer than
    /// anybody waits.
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

    /// Processes freeze, above all between reading the clock and sending; timeouts are long.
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

    /// Holders extend their leases to shorter and longer times, and not every answer comes.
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

    /// Connections break with answers on their way, and are made again at once.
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

    /// Nothing fails but users give up; leases are long, so that whatever is left shows.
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

    /// Guards are kept for long after they were released, and leases are long, so that a renewal
    /// behind the release shows.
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

    /// Wall clocks disagree and three nodes' votes split, so that their counters differ; and many a
    /// holder does not release, which would make them equal again.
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

    /// Commands linger between the words that one claim is, within long node timeouts; leases are over
    /// at once.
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

    /// Read/write locks under faults: readers, writers, upgrades and downgrades.
    pub fn sharing() -> Self {
        Scenario {
            shared: 1000,
            unfenced: 0,
            hand_over: 100,
            steps: (3, 6),
            wall_ms: 900,
            ..Scenario::crowd()
        }
    }

    /// The same while any message may do anything.
    pub fn hostile_sharing() -> Self {
        Scenario {
            hostile: 1000,
            nodes: (1, 3),
            ttl_ms: (400, 1500),
            think_ms: (0, 5),
            ..Scenario::sharing()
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

    /// The same with short queues, so that the first waiter is often the only one.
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

    /// Read/write locks where nothing fails and nobody gives up: everybody has a turn.
    pub fn fair_sharing() -> Self {
        Scenario {
            calm: 1000,
            nodes: (1, 5),
            clients: (6, 12),
            users: (8, 16),
            steps: (6, 12),
            ttl_ms: (2000, 4000),
            wait_ms: (60_000, 60_000),
            hold_ms: (50, 150),
            think_ms: (0, 10),
            delay_micros: (100, 1000),
            try_share: 0,
            cancel: 0,
            renew: 1000,
            extend: 0,
            hand_over: 0,
            forget: 0,
            overstay: 0,
            linger: 0,
            ..Scenario::sharing()
        }
    }

    /// Any message may do anything, and tickets are delivered several times at once.
    pub fn hostile_hand_over() -> Self {
        Scenario {
            hostile: 1000,
            deliveries: (2, 4),
            together: 700,
            ..Scenario::hand_over()
        }
    }

    /// The same, delivered again when its first adopter has given up already.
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

    /// Tickets that run out on their way, of which each delivery locks afresh.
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

    /// Locks go from hand to hand, each ticket to several at once.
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

    /// The same with nothing failing: exactly one adopter must come through.
    pub fn calm_hand_over() -> Self {
        Scenario {
            calm: 1000,
            deliveries: (3, 4),
            together: 1000,
            ttl_ms: (1500, 3000),
            ..Scenario::hand_over()
        }
    }

    /// Clocks at the bound of the drift, long leases, and somebody who waits for their end.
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

    /// Counters are lost where nobody holds a lock, and wall clocks disagree.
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

    /// Servers come back without their data, or with less than they had, one after the other and while
    /// others are out of reach; clients use leases of different length.
    pub fn restarting() -> Self {
        Scenario {
            nodes: (3, 5),
            data_losses: (1, 6),
            twin_losses: 200,
            tails: (0, 4),
            saves: (4, 16),
            unguarded: 0,
            short_ttl: 400,
            cuts: (0, 6),
            // Lost counters and wall clocks that disagree would cost the order of tokens.
            wall_ms: 0,
            wall_steps: (0, 0),
            unfenced: 500,
            hold_ms: (50, 800),
            overstay: 300,
            ..Scenario::crowd()
        }
    }

    /// Nothing fails but servers without persistence, which restart one after the other.
    pub fn rolling_restarts() -> Self {
        Scenario {
            nodes: (3, 3),
            resources: (1, 1),
            steps: (6, 12),
            ttl_ms: (60, 200),
            hold_ms: (0, 20),
            think_ms: (0, 300),
            try_share: 0,
            cancel: 0,
            overstay: 0,
            linger: 0,
            unfenced: 1000,
            drop_per_myriad: (0, 0),
            freeze_at_send_per_myriad: (0, 0),
            breaks: (0, 0),
            hangs: (0, 0),
            crashes: (0, 0),
            freezes: (0, 0),
            cuts: (0, 0),
            data_losses: (4, 12),
            twin_losses: 0,
            tails: (0, 0),
            short_ttl: 0,
            ..Scenario::restarting()
        }
    }

    /// Now and then somebody uses a long ttl, which is to be forgotten, and not before such a lease is over.
    pub fn remembering() -> Self {
        Scenario {
            nodes: (3, 3),
            clients: (3, 5),
            steps: (4, 10),
            ttl_ms: (600, 2000),
            short_ttl: 1000,
            long_ttl: 400,
            hold_ms: (200, 1500),
            think_ms: (0, 100),
            renew: 600,
            overstay: 400,
            data_losses: (4, 16),
            twin_losses: 0,
            tails: (0, 0),
            // Whoever has a long lease is away, and does not tell the next server of it.
            freezes: (5, 15),
            cuts: (4, 12),
            trouble_percent: (30, 150),
            unfenced: 1000,
            ..Scenario::restarting()
        }
    }

    /// The same while clients of the first release are still at work.
    pub fn upgrading() -> Self {
        Scenario {
            first_release: 400,
            ..Scenario::remembering()
        }
    }

    /// A proxy goes on with replicas that lag, again and again, and its clients notice nothing.
    pub fn failing_over() -> Self {
        Scenario {
            replacements: (3, 12),
            data_losses: (0, 0),
            tails: (0, 2),
            resources: (1, 3),
            multi: 200,
            shared: 200,
            ..Scenario::restarting()
        }
    }

    /// The list of servers changes, one after the other and in each client at its own time, while servers and
    /// connections fail.
    pub fn relisting() -> Self {
        Scenario {
            nodes: (2, 5),
            relists: (2, 6),
            clients: (2, 5),
            resources: (1, 2),
            multi: 100,
            shared: 100,
            users: (4, 10),
            steps: (6, 14),
            ttl_ms: (100, 600),
            hold_ms: (20, 900),
            think_ms: (0, 30),
            wait_ms: (100, 1000),
            renew: 700,
            overstay: 300,
            hand_over: 100,
            unguarded: 500,
            // Counters that a new server lacks, and wall clocks that disagree, would cost the order of tokens.
            wall_ms: 0,
            wall_steps: (0, 0),
            unfenced: 300,
            cuts: (2, 10),
            trouble_percent: (20, 200),
            ..Scenario::crowd()
        }
    }

    /// Several locks at once by most, in any order and beside those who want one.
    pub fn multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 700,
            ..Scenario::crowd()
        }
    }

    /// Permits of one semaphore, more wanted than there are.
    pub fn permits() -> Self {
        Scenario {
            semaphore: 1000,
            permits: (1, 4),
            weights: (1, 3),
            ..Scenario::crowd()
        }
    }

    /// The same with processes that freeze and leases that run out.
    pub fn frozen_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 500,
            semaphore: 300,
            ..Scenario::frozen()
        }
    }

    /// The same from hand to hand.
    pub fn multi_hand_over() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            semaphore: 300,
            ..Scenario::hand_over()
        }
    }

    /// The same where users give up, and whatever is left shows.
    pub fn impatient_multi() -> Self {
        Scenario {
            resources: (2, 4),
            multi: 600,
            semaphore: 300,
            ..Scenario::impatient()
        }
    }

    /// Several locks at once where counters differ.
    pub fn disagreeing_multi() -> Self {
        Scenario {
            resources: (2, 3),
            multi: 600,
            ..Scenario::disagreeing()
        }
    }

    /// Every preset with its name.
    pub fn all() -> Vec<(&'static str, Scenario)> {
        vec![
            ("mixed", Scenario::mixed()),
            ("peaceful", Scenario::peaceful()),
            ("crowd", Scenario::crowd()),
            ("cohorts", Scenario::cohorts()),
            ("frozen", Scenario::frozen()),
            ("retiming", Scenario::retiming()),
            ("late-renewals", Scenario::late_renewals()),
            ("slow", Scenario::slow()),
            ("breaking", Scenario::breaking()),
            ("impatient", Scenario::impatient()),
            ("hand-over", Scenario::hand_over()),
            ("calm-hand-over", Scenario::calm_hand_over()),
            ("halting", Scenario::halting()),
            ("hostile-hand-over", Scenario::hostile_hand_over()),
            ("late-hand-over", Scenario::late_hand_over()),
            ("drifting", Scenario::drifting()),
            ("stepping", Scenario::stepping()),
            ("forgetful", Scenario::forgetful()),
            ("sharing", Scenario::sharing()),
            ("hostile-sharing", Scenario::hostile_sharing()),
            ("fair-sharing", Scenario::fair_sharing()),
            ("lingering", Scenario::lingering()),
            ("disagreeing", Scenario::disagreeing()),
            ("jobs", Scenario::jobs()),
            ("leaders", Scenario::leaders()),
            ("halved-jobs", Scenario::halved_jobs()),
            ("multi", Scenario::multi()),
            ("permits", Scenario::permits()),
            ("frozen-multi", Scenario::frozen_multi()),
            ("multi-hand-over", Scenario::multi_hand_over()),
            ("impatient-multi", Scenario::impatient_multi()),
            ("disagreeing-multi", Scenario::disagreeing_multi()),
            ("relocking", Scenario::relocking()),
            ("relocking-permits", Scenario::relocking_permits()),
            ("relocking-shared", Scenario::relocking_shared()),
            ("relisting-tickets", Scenario::relisting_tickets()),
            ("stalled-jobs", Scenario::stalled_jobs()),
            ("restarting", Scenario::restarting()),
            ("failing-over", Scenario::failing_over()),
            ("guarded-renewals", Scenario::guarded_renewals()),
            ("remembering", Scenario::remembering()),
            ("upgrading", Scenario::upgrading()),
            ("stalling", Scenario::stalling()),
            ("queueing", Scenario::queueing()),
            ("queueing-alone", Scenario::queueing_alone()),
            ("queueing-multi", Scenario::queueing_multi()),
            ("queueing-permits", Scenario::queueing_permits()),
            ("queueing-shared", Scenario::queueing_shared()),
            ("returning", Scenario::returning()),
            ("left-behind", Scenario::left_behind()),
            ("relisting", Scenario::relisting()),
        ]
    }
}

impl Scenario {
    /// True where clients reach their servers by proxies that keep connections.
    pub fn has_proxies(&self) -> bool {
        self.replacements.1 > 0
    }

    /// True where servers may come back with less than they acknowledged.
    pub fn forgets(&self) -> bool {
        self.data_losses.1 > 0 || self.tails.1 > 0 || self.has_proxies()
    }

    /// The preset that a seed of a general campaign draws from: the general one half of the time.
    pub fn of_seed(seed: u64) -> Scenario {
        let all = Scenario::all();
        let count = all.len() as u64;
        let chosen = if seed.is_multiple_of(2) {
            0
        } else {
            seed / 2 % count
        };
        let chosen = usize::try_from(chosen).unwrap_or(0);
        all.into_iter()
            .nth(chosen)
            .map_or_else(Scenario::mixed, |(_, scenario)| scenario)
    }
}
