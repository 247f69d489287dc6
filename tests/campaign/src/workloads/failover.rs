//! Checks that a planned `SENTINEL FAILOVER` never gives a lock two holders.
//!
//! Clients with default options, and clients with the restart guard off, contend for locks on one Sentinel group. Some
//! were connected before the failover. The others connect again and again, so they find the new primary first.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use quorlock::blocking::Client;
use quorlock::{AcquireOptions, RestartGuard};
use quorlock_test_support::{Rng, Server, ServerKind, ServerOptions, Servers, holds_within};

use crate::checks::Checked;
use crate::checks::overlap::Holders;
use crate::options::{Bug, Options};
use crate::report::Report;

/// Longer than any step takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How many new clients must get the lock from the new primary before a failover counts as checked.
const NEW_HOLDERS: u64 = 3;

pub fn run(options: &Options, report: &Report) {
    let group = Group::start();
    let mut rng = Rng::new(options.seed);
    let fleets =
        [("default options", true), ("the restart guard off", false)].map(|(case, is_guarded)| {
            report.require(case);
            Fleet::new(case, is_guarded)
        });
    let old_url = match options.plants(Bug::StalePrimary) {
        true => group.servers[0].url(),
        false => group.url(),
    };
    let old = fleets.each_ref().map(|fleet| fleet.connect(&old_url));
    let end = options.end_from_now();
    while report.continues(end) {
        let (stops, url) = (AtomicBool::new(false), group.url());
        let outcome = scope(|scope| {
            let (stops, url) = (&stops, &url);
            for (fleet, old) in fleets.iter().zip(&old) {
                scope.spawn(move || fleet.contend(old, stops));
                scope.spawn(move || fleet.hold(old, stops));
                scope.spawn(move || fleet.reconnect(url, stops));
            }
            let outcome = fail_over(&group, &fleets, &mut rng);
            stops.store(true, Ordering::Relaxed);
            outcome
        });
        for fleet in &fleets {
            match fleet.overlaps.load(Ordering::Relaxed) {
                0 if outcome.is_ok() => report.count(fleet.case),
                0 => {}
                times => report.violation(&format!(
                    "a planned Sentinel failover gave a lock two holders {times} time(s), with {}",
                    fleet.case
                )),
            }
        }
        report.check(outcome);
    }
}

/// Performs one failover while the fleets work. Returns an error if a step does not finish.
fn fail_over(group: &Group, fleets: &[Fleet; 2], rng: &mut Rng) -> Checked {
    let wait = |what: &str, condition: &dyn Fn() -> bool| match holds_within(TIMEOUT, || {
        sleep(Duration::from_millis(50));
        condition()
    }) {
        true => Ok(()),
        false => Err(format!("Sentinel failover: timed out waiting for {what}")),
    };
    let progress = |counter: fn(&Fleet) -> &AtomicU64, more: u64| {
        let read = move |fleet: &Fleet| counter(fleet).load(Ordering::Relaxed);
        let targets = fleets.each_ref().map(|fleet| read(fleet) + more);
        let has_overlap = |fleet: &Fleet| fleet.overlaps.load(Ordering::Relaxed) > 0;
        move || {
            let mut both = fleets.iter().zip(targets);
            fleets.iter().any(has_overlap) || both.all(|(fleet, target)| read(fleet) >= target)
        }
    };
    let old = Cell::new(None);
    // The sentinels need about ten seconds to turn the previous primary into a replica.
    wait("a synchronized replica", &|| {
        old.set(group.settled_primary());
        old.get().is_some()
    })?;
    wait(
        "a lock before the failover",
        &progress(|fleet| &fleet.old_holds, 1),
    )?;
    let old = old.get();
    let leader = rng.choose(&group.sentinels);
    wait("the failover", &|| {
        // The command is repeated because a sentinel rejects or aborts it while its view of the replica is outdated.
        if group.settled_primary() == old {
            let _ = leader.try_command(&["SENTINEL", "FAILOVER", "main"]);
        }
        group.primary().is_some_and(|primary| Some(primary) != old)
    })?;
    let new_holders = progress(|fleet| &fleet.new_holds, NEW_HOLDERS);
    wait("locks on the new primary", &new_holders)?;
    wait(
        "a long-lived client to get a lock again",
        &progress(|fleet| &fleet.old_holds, 1),
    )
}

/// The clients that use the same options.
struct Fleet {
    case: &'static str,
    is_guarded: bool,
    /// The holders of the lock that changes hands all the time.
    busy: Holders,
    /// The holders of the lock that is held across the failover.
    long: Holders,
    old_holds: AtomicU64,
    new_holds: AtomicU64,
    overlaps: AtomicU64,
}

impl Fleet {
    fn new(case: &'static str, is_guarded: bool) -> Self {
        Fleet {
            case,
            is_guarded,
            busy: Holders::default(),
            long: Holders::default(),
            old_holds: AtomicU64::new(0),
            new_holds: AtomicU64::new(0),
            overlaps: AtomicU64::new(0),
        }
    }

    fn connect(&self, url: &str) -> Client {
        let mut builder = Client::builder();
        if !self.is_guarded {
            builder = builder
                .key_prefix("unguarded:")
                .restart_guard(RestartGuard::Off);
        }
        builder.connect([url]).expect("a valid URL").into()
    }

    /// Acquires and releases the busy lock once. Returns true on success.
    fn take_turn(&self, client: &Client) -> bool {
        let options = AcquireOptions::new().wait(Duration::from_millis(500));
        let Ok(guard) = client.mutex("busy").acquire(options) else {
            sleep(Duration::from_millis(20));
            return false;
        };
        let work = || sleep(Duration::from_millis(80));
        self.note(self.busy.overlaps(guard, work));
        true
    }

    fn contend(&self, client: &Client, stops: &AtomicBool) {
        while !stops.load(Ordering::Relaxed) {
            let held = self.take_turn(client);
            self.old_holds.fetch_add(held.into(), Ordering::Relaxed);
        }
    }

    fn hold(&self, client: &Client, stops: &AtomicBool) {
        let is_over = || stops.load(Ordering::Relaxed);
        while !is_over() {
            if let Ok(Some(guard)) = client.mutex("long").try_acquire(()) {
                let work = || {
                    while !is_over() {
                        sleep(Duration::from_millis(50));
                    }
                };
                self.note(self.long.overlaps(guard, work));
            }
            sleep(Duration::from_millis(20));
        }
    }

    /// Tries both locks with one new client after another.
    fn reconnect(&self, url: &str, stops: &AtomicBool) {
        while !stops.load(Ordering::Relaxed) {
            let client = self.connect(url);
            let held = self.take_turn(&client);
            if let Ok(Some(guard)) = client.mutex("long").try_acquire(()) {
                self.note(self.long.overlaps(guard, || ()));
            }
            self.new_holds.fetch_add(held.into(), Ordering::Relaxed);
            let _ = client.close(Duration::from_secs(5));
            sleep(Duration::from_millis(100));
        }
    }

    fn note(&self, overlaps: bool) {
        self.overlaps.fetch_add(overlaps.into(), Ordering::Relaxed);
    }
}

/// A primary, its replica and three sentinels.
struct Group {
    servers: [Server; 2],
    sentinels: Servers,
}

impl Group {
    fn start() -> Group {
        let options = ServerOptions::new(ServerKind::Valkey).config("repl-diskless-sync-delay 0");
        let primary = options.start().expect("starts");
        let replica = options.replica_of(&primary).start().expect("starts");
        let is_synced = || reports(&replica, "master_link_status:up");
        assert!(
            holds_within(TIMEOUT, is_synced),
            "the replica does not sync"
        );
        // A busy machine must not cause an unplanned failover, which may lose locks.
        let sentinel = ServerOptions::new(ServerKind::Valkey)
            .sentinel("main", &primary, 2)
            .config("sentinel down-after-milliseconds main 60000")
            .config("sentinel failover-timeout main 30000");
        Group {
            servers: [primary, replica],
            sentinels: Servers::start(3, sentinel),
        }
    }

    fn url(&self) -> String {
        let sentinels = self.sentinels.iter();
        let addresses: Vec<String> = sentinels.map(|one| one.addr().to_string()).collect();
        format!("redis+sentinel://{}/main", addresses.join(","))
    }

    /// Returns the index of the server that all sentinels name as the primary.
    fn primary(&self) -> Option<usize> {
        self.servers.iter().position(|server| {
            let named = format!("address={},slaves=1,sentinels=3", server.addr());
            self.sentinels.iter().all(|one| reports(one, &named))
        })
    }

    /// Returns the index of the primary if the other server replicates it, as an operator checks before a failover.
    fn settled_primary(&self) -> Option<usize> {
        let is_synced = |server: usize| reports(&self.servers[server], "master_link_status:up");
        self.primary().filter(|primary| is_synced(1 - primary))
    }
}

/// Returns true if the server's `INFO` contains `text`.
fn reports(server: &Server, text: &str) -> bool {
    let info = server.try_command(&["INFO"]).ok();
    let info = info.and_then(|info| info.text());
    info.is_some_and(|info| info.contains(text))
}
