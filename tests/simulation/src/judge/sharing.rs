//! Checks read/write locks: which modes may overlap, and the order in which readers and writers are served.

use std::collections::BTreeMap;

use quorlock::Mode;

use crate::judge::{Judge, Oracle};

/// In a run without faults, all servers know a waiter after this time. It covers a few one-way messages and timer
/// ticks.
const KNOWN_MICROS: u64 = 20_000;

/// The maximum number of writers that may go before a waiting reader. One writer blocks the reader, and another can
/// race with the start of the readers' turn.
const WRITERS_MAX: u32 = 2;

/// The oracles' state for one read/write lock.
#[derive(Default)]
pub(crate) struct Shared {
    /// The calls that wait for the lock.
    wants: BTreeMap<u64, Want>,
    /// The last time at which a writer finished.
    written: u64,
}

struct Want {
    client: usize,
    mode: Mode,
    /// True if the caller already holds the lock and wants to upgrade.
    upgrades: bool,
    since: u64,
    /// The time at which the call began to query the servers. Only one writer or upgradeable reader per client does so.
    /// The others wait in the client's local queue.
    asks_since: Option<u64>,
    /// The number of writers that acquired the lock during this wait.
    writers: u32,
}

impl Want {
    /// Returns true if the call goes through its client's local queue.
    fn queues_locally(&self) -> bool {
        self.mode != Mode::Read && !self.upgrades
    }
}

/// Returns true if two holders may have the lock in these modes at the same time.
pub(crate) fn together(one: Mode, other: Mode) -> bool {
    matches!(
        (one, other),
        (Mode::Read, Mode::Read | Mode::Upgradeable) | (Mode::Upgradeable, Mode::Read)
    )
}

impl Judge {
    /// Records that a call waits for a lock in `mode`. `upgrades` is true if the caller already holds the lock.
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
        let mut line = wants.values().filter(|other| other.queues_locally());
        if want.queues_locally() && line.any(|other| other.client == client) {
            want.asks_since = None;
        }
        wants.insert(number, want);
        number
    }

    /// Records the end of a call. `got` is true if it acquired the lock. `calm` is true if the run has no faults, so
    /// the order must hold.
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
        let mut line = shared
            .wants
            .values_mut()
            .filter(|other| other.queues_locally());
        let next = line.find(|other| other.client == want.client);
        if let Some(next) = next.filter(|_| want.queues_locally()) {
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
            // A reader that one writer blocked goes before the next writer.
            let is_new = shared.written + KNOWN_MICROS <= came;
            let mut writers = shared.wants.values().filter(|other| {
                let asks = other.asks_since;
                other.mode == Mode::Write && asks.is_some_and(|since| since + KNOWN_MICROS <= came)
            });
            if let Some(writer) = writers.next().filter(|_| is_new) {
                objection = Some(format!(
                    "{}: a reader queued at {came} µs went before a writer queued at {} µs",
                    log.name, writer.since
                ));
            }
            if want.writers > WRITERS_MAX {
                objection = Some(format!(
                    "{}: {} writers went before a reader queued at {came} µs",
                    log.name, want.writers
                ));
            }
        }
        if let Some(what) = objection.filter(|_| calm) {
            self.report_violation(now, Oracle::Turns, what);
        }
    }

    /// Records that a writer has released or downgraded the lock.
    pub(crate) fn written(&mut self, now: u64, resource: usize) {
        self.resources[resource].shared.written = now;
    }
}
