//! Generates random steps from a seed.

use quorlock::testing::protocol::{
    Claim, Command, JobMark, QueuePosition, Release, Renewal, SpentTicket, Wake,
};
use quorlock::testing::types::{FencingToken, Mode};
use quorlock_test_support::Rng;

use crate::step::*;

/// Lock names in the syntax of [`keys`]: two mutexes (one with a hash tag), a multi-resource lock, and semaphore slots.
const NAMES: [&str; 6] = [
    "door",
    "win{d}ow",
    "door+win{d}ow",
    "pool#3#1#1",
    "pool#3#2#2,0",
    "pool#3#2#0,1",
];
const OWNERS: u64 = 5;
const TOKEN_MAX: u64 = 3000;
const TICKETS: u64 = 3;

/// A seeded generator of steps.
pub(crate) struct Random(Rng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Random(Rng::new(seed))
    }

    /// Returns the next steps for a mutex, multi-resource lock or semaphore.
    pub(crate) fn steps(&mut self) -> Vec<Step> {
        let name = self.name();
        let (by, other) = (self.number(OWNERS), self.number(OWNERS));
        match self.below(100) {
            0..18 => vec![Step::Run(Command::Acquire(self.claim(name, by)))],
            18..42 => {
                let name = without_slots(name);
                vec![Step::Run(Command::Poll(
                    self.claim(name, by),
                    self.position(),
                ))]
            }
            42..46 => self.expired_waiter(without_slots(name)),
            46..49 => vec![leave(
                first_name(without_slots(name)),
                self.position().waiter,
            )],
            49..51 => vec![notify_next(first_name(without_slots(name)), by % 2 == 0)],
            51..69 => vec![Step::Run(Command::Release(self.release(name, by)))],
            69..75 => {
                let leases = (0..self.number(3)).map(|_| self.renewal()).collect();
                let restore_for = self.one_in(2).then(|| self.ticket());
                vec![extend(leases, restore_for)]
            }
            75..80 => vec![Step::Run(Command::RaiseFence {
                keys: keys(name),
                token: owner(by),
                to: self.number(TOKEN_MAX),
                must_increase: self.one_in(2),
            })],
            80..86 => vec![Step::Run(Command::Adopt {
                claim: self.claim(name, by),
                from: owner(other),
                ticket: self.ticket(),
                job: Some(self.ticket()),
                retention_ms: LONG_MS,
                takes_free: false,
            })],
            86..90 => vec![unadopt(name, by, other, self.mark_ms())],
            90..98 => vec![Step::Remove(self.key(name, by))],
            98 => {
                let values = ["uuid", "41", "q1.short", ""];
                let (value, ttl_ms) = (values[self.below(4)], self.one_in(2).then_some(LONG_MS));
                vec![Step::Set(self.key(name, by), value, ttl_ms)]
            }
            // Skip locks with several keys, because a command may or may not read the key that has the wrong type.
            _ if keys(name).is_multi() || keys(name).is_semaphore() => Vec::new(),
            _ => vec![Step::SetHash(self.key(name, by))],
        }
    }

    /// Returns the next step for a read/write lock.
    pub(crate) fn rwlock_step(&mut self) -> Step {
        let name = NAMES[self.below(2)];
        let (by, other) = (self.number(OWNERS), self.number(OWNERS));
        let mode = [Mode::Read, Mode::Read, Mode::Upgradeable, Mode::Write][self.below(4)];
        let op = if self.one_in(3) { self.number(4) } else { 1 };
        let step = match self.below(100) {
            0..22 => Step::Run(Command::Acquire(self.claim(name, by))),
            22..42 => Step::Run(Command::Poll(self.claim(name, by), self.position())),
            42..46 => leave(name, self.position().waiter),
            46..66 => Step::Run(Command::Release(self.release(name, by))),
            66..74 => {
                // A read/write lock has exactly one name, so use only the first two names.
                let leases = (0..self.number(3)).map(|_| Renewal {
                    ttl: self.ttl(),
                    fence: self.fence(),
                    ..renewal(NAMES[self.below(2)], self.number(OWNERS))
                });
                let leases = leases.collect();
                let restore_for = self.one_in(2).then(|| self.ticket());
                extend(leases, restore_for)
            }
            74..79 => {
                let heartbeat_ms = if self.one_in(3) { 0 } else { LONG_MS };
                return write_intent(name, self.position().waiter, self.one_in(4), heartbeat_ms);
            }
            79..86 => return downgrade(name, by, mode, op, self.one_in(2)),
            86..90 => raise(name, by, self.number(TOKEN_MAX)),
            90..95 => Step::Run(Command::Adopt {
                claim: self.claim(name, by),
                from: owner(other),
                ticket: self.ticket(),
                job: Some(self.ticket()),
                retention_ms: LONG_MS,
                takes_free: false,
            }),
            95..98 => unadopt(name, by, other, self.mark_ms()),
            _ => return Step::Remove(keys(name).tombstone(&owner(by))),
        };
        rwlock(mode, op, step)
    }

    /// Queues a waiter whose heartbeat expires immediately, and then a waiter with a long heartbeat.
    ///
    /// Without the second waiter, the queue would expire after one second, which a busy machine can take between two
    /// targets.
    fn expired_waiter(&mut self, name: &str) -> Vec<Step> {
        let expired = QueuePosition {
            heartbeat_ms: 0,
            ..self.position()
        };
        vec![
            poll(name, self.number(OWNERS), expired),
            poll(
                name,
                self.number(OWNERS),
                QueuePosition {
                    heartbeat_ms: LONG_MS,
                    ..self.position()
                },
            ),
        ]
    }

    fn claim(&mut self, name: &str, by: u64) -> Claim {
        let proposal = match self.below(6) {
            0 => None,
            1 => Some(self.number(TOKEN_MAX)),
            _ => Some(1),
        };
        Claim {
            ttl: self.ttl(),
            proposal,
            respects_queue: !self.one_in(4),
            queued_since: None,
            checks_flag: false,
            ..claim(name, by)
        }
    }

    fn position(&mut self) -> QueuePosition {
        let client = ["a", "b", "gone"][self.below(3)];
        let score = match self.below(6) {
            0 => Some(OWN_SCORE),
            1 => Some(self.number(3)),
            _ => None,
        };
        // Use the waiter numbers 9 and 10, whose order as strings differs from their numeric order.
        QueuePosition {
            score,
            index: self.below(2),
            ..position(client, 8 + self.number(2))
        }
    }

    fn release(&mut self, name: &'static str, by: u64) -> Release {
        Release {
            fence: self.fence(),
            tombstone_ms: self.mark_ms(),
            spent: self.one_in(6).then(|| SpentTicket {
                ticket: self.ticket(),
                from: owner(self.number(OWNERS)),
                retention_ms: self.mark_ms(),
                job: self.one_in(3).then(|| JobMark {
                    id: self.ticket(),
                    retention_ms: self.mark_ms(),
                }),
            }),
            wake: [
                Wake::Skip,
                Wake::IfFree,
                Wake::Always,
                Wake::CheckQueue,
                Wake::ReadersTurn,
            ][self.below(5)],
            requeue: self.one_in(4).then(|| self.position()),
            ..release_of(
                if self.one_in(4) {
                    without_slots(name)
                } else {
                    name
                },
                by,
            )
        }
    }

    fn renewal(&mut self) -> Renewal {
        let name = self.name();
        Renewal {
            ttl: self.ttl(),
            fence: self.fence(),
            ..renewal(name, self.number(OWNERS))
        }
    }

    /// Returns a random key that belongs to the lock `name`.
    fn key(&mut self, name: &str, by: u64) -> String {
        let keys = keys(name);
        match self.below(7) {
            0 => keys.fence(),
            1 => keys.queue(),
            2 => keys.tombstone(&owner(by)),
            3 => keys.ticket_mark(&self.ticket()),
            _ => keys.lock().to_owned(),
        }
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len())]
    }

    fn fence(&mut self) -> Option<FencingToken> {
        self.one_in(3).then(|| token(self.number(TOKEN_MAX)))
    }

    fn ticket(&mut self) -> quorlock::testing::types::TicketId {
        ticket(u8::try_from(self.number(TICKETS)).expect("fits in a u8"))
    }

    fn ttl(&mut self) -> quorlock::testing::types::Ttl {
        // The TTLs differ enough to show which of them was applied.
        ttl([LONG_MS, 2 * LONG_MS, 4 * LONG_MS][self.below(3)])
    }

    fn mark_ms(&mut self) -> u64 {
        if self.one_in(5) { LONG_MS } else { 0 }
    }

    fn one_in(&mut self, chances: u64) -> bool {
        self.number(chances) == 1
    }

    /// Returns a number from 1 to `max`, inclusive.
    fn number(&mut self, max: u64) -> u64 {
        1 + self.0.below(max)
    }

    fn below(&mut self, count: usize) -> usize {
        self.0.below(count as u64) as usize
    }
}

/// Removes the chosen slots from a semaphore's name. Returns other names unchanged.
fn without_slots(name: &'static str) -> &'static str {
    match name {
        "pool#3#1#1" => "pool#3#1",
        "pool#3#2#2,0" | "pool#3#2#0,1" => "pool#3#2",
        name => name,
    }
}

/// Returns the first name of a multi-resource lock, because a waiter is in only one queue at a time.
fn first_name(name: &'static str) -> &'static str {
    if name == "door+win{d}ow" {
        "door"
    } else {
        name
    }
}
