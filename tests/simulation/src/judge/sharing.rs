//! Read/write locks: who may be inside together, and whose turn it is.

use std::collections::BTreeMap;

use quorlock::Mode;

use crate::judge::{Judge, Oracle};

/// Where nothing fails, whoever has asked for the lock for so long is known wherever that matters: a few
/// messages one way, and the ticks between them.
const KNOWN_MICROS: u64 = 20_000;

/// Writers that may come in before a reader that waits: the one that keeps it out, and one whose messages
/// met those that began the readers' turn.
const WRITERS_MAX: u32 = 2;

/// One read/write lock, as the oracles know it.
#[derive(Default)]
pub(crate) struct Shared {
    /// Calls that wait for it.
    wants: BTreeMap<u64, Want>,
    /// When a writer was last seen to be done.
    written: u64,
}

struct Want {
    client: usize,
    mode: Mode,
    /// It has the lock already, and wants to write.
    upgrades: bool,
    since: u64,
    /// Since when it asks the servers: of a client's writers and upgradeables one does, the others stand
    /// behind it.
    asks_since: Option<u64>,
    /// Writers that came in meanwhile.
    writers: u32,
}

impl Want {
    /// True where it stands in its client's line until it is the first there.
    fn stands(&self) -> bool {
        self.mode != Mode::Read && !self.upgrades
    }
}

/// True where two may hold the lock in these modes at the same time.
pub(crate) fn together(one: Mode, other: Mode) -> bool {
    matches!(
        (one, other),
        (Mode::Read, Mode::Read | Mode::Upgradeable) | (Mode::Upgradeable, Mode::Read)
    )
}

impl Judge {
    /// A call of a client waits for a lock in `mode`; `upgrades` where it has it already.
    pub(crate) fn wants(
        &mut self,
        now: u64,
        (client, resource): (usize, usize),
        mode: Mode,
        upgrades: bool,
    ) -> u64 {
        let number = self.number();
        let mut want = Want {
            client,
            mode,
            upgrades,
            since: now,
            asks_since: Some(now),
            writers: 0,
        };
        let wants = &mut self.resources[resource].shared.wants;
        let mut line = wants.values().filter(|other| other.stands());
        if want.stands() && line.any(|other| other.client == client) {
            want.asks_since = None;
        }
        wants.insert(number, want);
        number
    }

    /// The call has ended; `got` where it has the lock. `calm`: nothing fails, so that turns are kept.
    pub(crate) fn wanted(
        &mut self,
        now: u64,
        (resource, number): (usize, u64),
        got: bool,
        calm: bool,
    ) {
        let log = &mut self.resources[resource];
        let shared = &mut log.shared;
        let Some(want) = shared.wants.remove(&number) else {
            return;
        };
        let mut line = shared.wants.values_mut().filter(|other| other.stands());
        let next = line.find(|other| other.client == want.client);
        if let Some(next) = next.filter(|_| want.stands()) {
            next.asks_since = Some(now);
        }
        if !got {
            return;
        }
        let mut objection = None;
        let came = want.since;
        if want.mode == Mode::Write {
            for other in shared.wants.values_mut() {
                let waits = other.mode == Mode::Read && now > other.since + KNOWN_MICROS;
                other.writers += u32::from(waits);
            }
        } else if want.mode == Mode::Read {
            // Whom a writer kept out, goes before the next.
            let is_new = shared.written + KNOWN_MICROS <= came;
            let mut writers = shared.wants.values().filter(|other| {
                let asks = other.asks_since;
                other.mode == Mode::Write && asks.is_some_and(|since| since + KNOWN_MICROS <= came)
            });
            if let Some(writer) = writers.next().filter(|_| is_new) {
                objection = Some(format!(
                    "{}: a reader of {came} µs went before a writer of {} µs",
                    log.name, writer.since
                ));
            }
            if want.writers > WRITERS_MAX {
                objection = Some(format!(
                    "{}: {} writers went before a reader of {came} µs",
                    log.name, want.writers
                ));
            }
        }
        if let Some(what) = objection.filter(|_| calm) {
            self.object(now, Oracle::Turns, what);
        }
    }

    /// A writer is done, or no writer any more.
    pub(crate) fn written(&mut self, now: u64, resource: usize) {
        self.resources[resource].shared.written = now;
    }
}
