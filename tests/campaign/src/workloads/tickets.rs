//! Checks that a ticket's work never runs twice at the same time, while random faults hit the servers.
//!
//! Each ticket is delivered to three clients concurrently, and each client adopts it with `relock`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorlock::blocking::Client;
use quorlock::{AcquireOptions, Ticket};
use quorlock_server_tests::worker::drain;
use quorlock_test_support::{Rng, holds_within};

use crate::checks::leftovers;
use crate::checks::overlap::Holders;
use crate::cluster::Cluster;
use crate::faults::{Injector, Plan, RECOVERY};
use crate::lock_type::{LockType, READ, UPGRADEABLE, WRITE};
use crate::options::{Bug, Options};
use crate::report::{Report, has_failed};

/// The TTL of the clients, and the lifetime of a ticket that is delivered in time.
const TTL: Duration = Duration::from_secs(2);
/// The lifetime of a ticket that is meant to expire.
const SHORT_LIFE: Duration = Duration::from_millis(300);
/// The work lasts until the other deliveries have returned, but not longer than this.
const WORK_MAX: Duration = Duration::from_millis(300);
/// How long a ticket is delivered again if no delivery could run its work.
const REDELIVER_FOR: Duration = Duration::from_secs(10);

const SEMAPHORE: LockType = LockType::Semaphore {
    limit: 4,
    permits: 1,
};

/// The name and type of each lock.
const TYPES: [(&str, LockType); 6] = [
    ("mutex", LockType::Mutex),
    ("multi", LockType::Multi),
    ("semaphore", SEMAPHORE),
    ("read", READ),
    ("write", WRITE),
    ("upgradeable", UPGRADEABLE),
];

/// When a ticket is delivered.
#[derive(Debug, Clone, Copy)]
enum Delivery {
    Live,
    Expired,
    /// Around its expiry, so that an adoption races a relock.
    Expiring,
}

const DELIVERIES: [(&str, Delivery); 3] = [
    ("live", Delivery::Live),
    ("expired", Delivery::Expired),
    ("expiring", Delivery::Expiring),
];

pub fn run(options: &Options, report: &Report) {
    let cluster = Cluster::durable(options);
    let clients = &[(); 3].map(|()| cluster.log_in(TTL));
    let (end, mut seeds) = (options.end_from_now(), Rng::new(options.seed));
    scope(|scope| {
        for (name, lock) in TYPES {
            let tickets = Tickets {
                clients,
                name,
                lock,
                rng: seeds.fork(),
                ignores_tickets: options.plants(Bug::Ticketless),
            };
            scope.spawn(move || report.catch_panic(|| tickets.run(end + RECOVERY, report)));
        }
        let mut injector = Injector::new(&cluster, Plan::durable(), options.seed, report);
        report.catch_panic(|| {
            while !has_failed() && Instant::now() < end {
                injector.inject(&[]);
            }
        });
        // The last fault can outlast the deliveries.
        sleep(RECOVERY);
    });
    for client in clients {
        if !drain(client, Duration::from_secs(30)) {
            report.violation("a client did not drain");
        }
    }
    if !has_failed() {
        report.check(leftovers::none_remain(&cluster.servers, |_| true));
    }
}

/// The check for one lock type.
struct Tickets<'a> {
    clients: &'a [Client; 3],
    name: &'static str,
    lock: LockType,
    rng: Rng,
    /// The injected bug: deliveries ignore the ticket and acquire the lock.
    ignores_tickets: bool,
}

impl Tickets<'_> {
    fn run(mut self, end: Instant, report: &Report) {
        let cases = DELIVERIES.map(|(case, delivery)| (format!("{case} {}", self.name), delivery));
        cases.iter().for_each(|(case, _)| report.require(case));
        for (case, delivery) in cases.into_iter().cycle() {
            if !report.continues(end) {
                return;
            }
            match self
                .publish(delivery)
                .and_then(|ticket| self.deliver(&ticket))
            {
                Some(0) => report.count(case),
                Some(overlaps) => report.violation(&format!(
                    "{overlaps} more worker(s) ran the work of one {case} ticket at the same time"
                )),
                None => report.count("inconclusive"),
            }
            sleep(self.rng.millis(0..600));
        }
    }

    /// Returns a ticket when it is due for delivery, or `None` if a fault prevented the hand-over.
    fn publish(&mut self, delivery: Delivery) -> Option<Ticket> {
        let publisher = self.rng.choose(self.clients);
        let guard = self.lock.acquire(publisher, self.name, TTL).ok()?;
        let jitter = self.rng.millis(0..60);
        let (life, delay) = match delivery {
            Delivery::Live => (TTL, Duration::ZERO),
            Delivery::Expired => (SHORT_LIFE, SHORT_LIFE + Duration::from_millis(200)),
            Delivery::Expiring => (SHORT_LIFE, SHORT_LIFE - Duration::from_millis(50) + jitter),
        };
        let ticket = guard.detach_for(life).ok()?;
        sleep(delay);
        Some(ticket)
    }

    /// Returns how many deliveries overlapped with another, or `None` if no delivery ran the work.
    fn deliver(&self, ticket: &Ticket) -> Option<usize> {
        let (holders, by) = (Holders::default(), Instant::now() + REDELIVER_FOR);
        while Instant::now() < by {
            let returned = AtomicUsize::new(0);
            let receive = |client: &Client| {
                let guard = match self.ignores_tickets {
                    true => self.lock.acquire(client, self.name, TTL),
                    false => {
                        client.adopt_with(ticket, AcquireOptions::new().relock(true).wait(TTL))
                    }
                };
                returned.fetch_add(1, Ordering::SeqCst);
                let all_returned = || returned.load(Ordering::SeqCst) == self.clients.len();
                let work = || _ = holds_within(WORK_MAX, all_returned);
                guard.ok().map(|guard| holders.overlaps(guard, work))
            };
            let ran: Vec<bool> = scope(|scope| {
                let clients = self.clients.each_ref();
                let threads = clients.map(|client| scope.spawn(|| receive(client)));
                let results = threads.map(|thread| thread.join().expect("no panic"));
                results.into_iter().flatten().collect()
            });
            if !ran.is_empty() {
                return Some(ran.iter().filter(|overlaps| **overlaps).count());
            }
            sleep(Duration::from_millis(100));
        }
        None
    }
}
