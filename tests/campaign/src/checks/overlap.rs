//! Detects two holders: by their guards within one process, or by their recorded periods across processes.
//!
//! All processes read the same monotonic clock. A holder takes the start of a period after it has acquired the lock,
//! and the end before it releases the lock, so a busy machine can only shorten a period.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use quorlock::blocking::Guard;

use crate::locked;

/// The guards of all clients that must exclude each other.
///
/// The result does not depend on timing. A guard is valid for one uninterrupted interval. If an earlier guard is still
/// valid after a new guard was acquired, and the new guard is valid after that, the two intervals overlap.
#[derive(Default)]
pub struct Holders(Mutex<Vec<Arc<Guard>>>);

impl Holders {
    /// Registers `guard`, runs `work`, and releases the guard. Returns true if another guard was valid at the same time.
    pub fn overlaps(&self, guard: Guard, work: impl FnOnce()) -> bool {
        let guard = Arc::new(guard);
        let lock = || locked(&self.0);
        let mut holders = lock();
        let overlaps = holders.iter().any(|other| other.is_held()) && guard.is_held();
        holders.push(Arc::clone(&guard));
        drop(holders);
        work();
        lock().retain(|other| !Arc::ptr_eq(other, &guard));
        // A fault may make the release fail. The key then expires.
        let _ = guard.release();
        overlaps
    }
}

/// Returns the time of the clock that Python's `time.monotonic` reads on Linux.
pub fn now() -> Duration {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC);
    time.expect("a monotonic clock").into()
}

/// One period in which one guard held one place in one mode.
#[derive(Debug, Clone)]
pub struct Holding {
    /// A lock's name, or `<name>/<slot>` for a semaphore.
    pub place: String,
    /// `read`, `upgradeable` or `write`. A mutex and a slot use `write`.
    pub mode: String,
    pub start: Duration,
    pub end: Duration,
    pub version: String,
}

impl Holding {
    /// Parses a line of a program in `holders`: `held <place> <mode> <start ns> <end ns> <version>`.
    pub fn parse(line: &str) -> Option<Holding> {
        let words: Vec<&str> = line.split(' ').collect();
        let ["held", place, mode, start, end, version] = words[..] else {
            return None;
        };
        Some(Holding {
            place: place.to_owned(),
            mode: mode.to_owned(),
            start: Duration::from_nanos(start.parse().ok()?),
            end: Duration::from_nanos(end.parse().ok()?),
            version: version.to_owned(),
        })
    }

    fn conflicts_with(&self, other: &Holding) -> bool {
        let modes = [self.mode.as_str(), other.mode.as_str()];
        modes.contains(&"write") || modes == ["upgradeable"; 2]
    }
}

/// Returns each pair of conflicting periods that overlap, the earlier period first.
pub fn overlaps(holdings: &[Holding]) -> Vec<(&Holding, &Holding)> {
    let mut sorted: Vec<&Holding> = holdings.iter().filter(|one| one.start < one.end).collect();
    sorted.sort_by_key(|holding| holding.start);
    let mut open: BTreeMap<&str, Vec<&Holding>> = BTreeMap::new();
    let mut found = Vec::new();
    for holding in sorted {
        let earlier = open.entry(&holding.place).or_default();
        earlier.retain(|earlier| earlier.end > holding.start);
        let conflicts = earlier.iter().filter(|one| one.conflicts_with(holding));
        found.extend(conflicts.map(|earlier| (*earlier, holding)));
        earlier.push(holding);
    }
    found
}
