//! Checks that a ticket's work never runs twice at the same time, while random faults hit the servers.
//!
//! Each ticket is delivered to three clients concurrently, and each client adopts it with `relock`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorlock::blocking::Client;
use quorlock::{AcquireOptions, Ticket};
use quorlock_server_tests::Dice;
use quorlock_test_support::holds_within;

use crate::check::{Control, Report};
use crate::holders::Holders;
use crate::lock_type::{LockType, READ, UPGRADEABLE, WRITE};

/// The TTL of the clients, and the lifetime of a ticket that is delivered in time.
pub const TTL: Duration = Duration::from_secs(2);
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

/// The title of each report, and the lock type that it covers.
pub const TYPES: [(&str, LockType); 6] = [
    ("mutex tickets", LockType::Mutex),
    ("multi tickets", LockType::Multi),
    ("semaphore tickets", SEMAPHORE),
    ("read tickets", READ),
    ("write tickets", WRITE),
    ("upgradeable tickets", UPGRADEABLE),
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

/// The check for one lock type.
pub struct Tickets<'a> {
    pub clients: &'a [Client; 3],
    pub title: &'static str,
    pub lock: LockType,
    pub dice: Dice,
    /// The injected bug: deliveries ignore the ticket and acquire the lock.
    pub ignores_tickets: bool,
}

impl Tickets<'_> {
    pub fn run(mut self, control: &Control, report: &mut Report) {
        DELIVERIES.iter().for_each(|(case, _)| report.require(case));
        for (case, delivery) in DELIVERIES.into_iter().cycle() {
            if !control.continues(report) {
                return;
            }
            match self.publish(delivery).and_then(|ticket| self.deliver(&ticket)) {
                Some(0) => report.count(case),
                Some(overlaps) => report.violations.push(format!(
                    "{}: {overlaps} more worker(s) ran the work of one {case} ticket at the same time",
                    self.title
                )),
                None => report.inconclusive += 1,
            }
            sleep(Duration::from_millis(self.dice.below(600)));
        }
    }

    fn name(&self) -> String {
        self.title.replace(' ', "-")
    }

    /// Returns a ticket when it is due for delivery, or `None` if a fault prevented the hand-over.
    fn publish(&mut self, delivery: Delivery) -> Option<Ticket> {
        let publisher = &self.clients[self.dice.index(self.clients)];
        let guard = self.lock.acquire(publisher, &self.name(), TTL).ok()?;
        let jitter = Duration::from_millis(self.dice.below(60));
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
                    true => self.lock.acquire(client, &self.name(), TTL),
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
