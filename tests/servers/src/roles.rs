//! What workers do with read/write locks, leaderships and jobs that are done once. Each tells what broke.

use std::fs::OpenOptions;
use std::path::Path;
use std::time::Duration;

use quorlock::AcquireOptions;
use quorlock::blocking::{Client, Guard};
use quorlock_test_support::Rng;

use crate::PlainStore;

/// The counter goes up by so much in one round of [`share`].
pub const SHARED_PER_ROUND: u64 = 4;

/// How long it is remembered that a job is done.
const RETENTION: Duration = Duration::from_secs(600);

/// Writes, reads, and upgrades to write once more. A writer leaves the counter odd while it is at work, and
/// nobody who reads may see that, or a change.
pub fn share(client: &Client, store: &PlainStore, rng: &mut Rng) -> Result<(), String> {
    let lock = client.rwlock("page");
    let writer = lock.write().acquire(patience()).map_err(text)?;
    write(&writer, store)?;
    writer.downgrade().map_err(text)?;
    read(&writer, store, rng)?;
    writer.release().map_err(text)?;
    for _ in 0..3 {
        let reader = lock.read().acquire(patience()).map_err(text)?;
        read(&reader, store, rng)?;
        reader.release().map_err(text)?;
    }
    let upgraded = lock.upgradeable().acquire(patience()).map_err(text)?;
    read(&upgraded, store, rng)?;
    upgraded.upgrade(patience()).map_err(text)?;
    write(&upgraded, store)?;
    upgraded.release().map(drop).map_err(text)
}

fn write(guard: &Guard, store: &PlainStore) -> Result<(), String> {
    let token = guard.fencing_token().map_or(0, |token| token.get());
    let (count, last) = store.read().map_err(text)?;
    if token <= last || count % 2 > 0 {
        return Err(format!("token {token} writes after {last} at {count}"));
    }
    store.write(count + 1, token).map_err(text)?;
    std::thread::sleep(Duration::from_micros(300));
    store.write(count + 2, token).map_err(text)?;
    guard.check().map_err(text)
}

fn read(guard: &Guard, store: &PlainStore, rng: &mut Rng) -> Result<(), String> {
    let before = store.read().map_err(text)?;
    std::thread::sleep(Duration::from_micros(rng.below(600)));
    let after = store.read().map_err(text)?;
    guard.check().map_err(text)?;
    if before != after || before.0 % 2 > 0 {
        return Err(format!("reads {before:?}, then {after:?}"));
    }
    Ok(())
}

/// Leads for a few steps, each of which counts, and hands over.
pub fn lead(client: &Client, store: &PlainStore, steps: u64) -> Result<(), String> {
    let election = client.elect("chair", ()).map_err(text)?;
    let tenure = election
        .won_within(Duration::from_secs(120))
        .map_err(text)?;
    let token = tenure.fencing_token().map_or(0, |token| token.get());
    for step in 0..steps {
        let (count, last) = store.read().map_err(text)?;
        if token < last || step == 0 && token == last || !election.is_leader() {
            return Err(format!("token {token} leads after {last}"));
        }
        std::thread::sleep(Duration::from_micros(200));
        store.write(count + 1, token).map_err(text)?;
        tenure.check().map_err(text)?;
    }
    election.resign().map(drop).map_err(text)
}

/// Tries each of `count` jobs in random order. A job creates a file that must not exist yet.
///
/// Prints a progress line every 100 jobs: near the end, other workers have completed most jobs and few new files appear.
pub fn jobs(client: &Client, folder: &Path, count: u64, rng: &mut Rng) -> Result<(), String> {
    let mut left: Vec<u64> = (0..count).collect();
    while !left.is_empty() {
        if left.len().is_multiple_of(100) {
            crate::worker::say("progress");
        }
        let name = format!("job-{}", left.swap_remove(rng.index(&left)));
        let begun = client.once(&name, RETENTION).begin(patience());
        let Some(guard) = begun.map_err(text)? else {
            continue;
        };
        let path = folder.join(&name);
        let made = OpenOptions::new().write(true).create_new(true).open(path);
        made.map_err(|error| format!("{name} is done twice: {error}"))?;
        std::thread::sleep(Duration::from_micros(rng.below(2000)));
        guard.complete().map_err(text)?;
    }
    Ok(())
}

fn patience() -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_secs(120))
}

fn text(error: impl Into<Box<dyn std::error::Error>>) -> String {
    error.into().to_string()
}
