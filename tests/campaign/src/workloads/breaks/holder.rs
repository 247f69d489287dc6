//! A holder that uses the engine directly.
//!
//! The start of a lock's name selects what its holders do. A holder relies on the last deadline that it saw, so it may
//! continue to work after it has noticed the loss.

use std::thread::sleep;
use std::time::Duration;

use quorlock::blocking::{Client, Guard};
use quorlock::{AcquireOptions, Mode, Result};
use quorlock_test_support::Rng;

use super::{CURRENT, TTL};
use crate::checks::overlap::{Holding, now};

/// The ways in which holders use a lock.
pub const KINDS: [&str; 6] = [
    "mutex",
    "handover",
    "multi",
    "semaphore",
    "rwlock",
    "ticket",
];

/// The limit of each semaphore.
pub const LIMIT: u32 = 2;

const STEP: Duration = Duration::from_millis(40);

/// Acquires the lock `name` once, works, and releases it. Passes each period to `record`.
pub fn hold(client: &Client, name: &str, rng: &mut Rng, record: &dyn Fn(Holding)) -> Result<()> {
    let mut guard = acquire(client, name, rng)?;
    let is_stuck = rng.below(100) < if name.starts_with("handover") { 5 } else { 80 };
    let until = now() + if is_stuck { TTL * 3 } else { Duration::ZERO };
    loop {
        let changes = name.starts_with("ticket") || guard.mode().is_some();
        let pause = STEP * (1 + rng.below(8) as u32);
        let stop = if changes {
            until.min(now() + pause)
        } else {
            until
        };
        work(&guard, stop, rng, record);
        if !guard.is_held() || now() >= until {
            return guard.release().map(drop);
        }
        // A failed upgrade or downgrade leaves the guard in a mode that it reports.
        match guard.mode() {
            Some(Mode::Write) => drop(guard.downgrade()),
            Some(Mode::Upgradeable) => drop(guard.upgrade(AcquireOptions::new().wait(STEP))),
            Some(_) => {}
            None => {
                let ticket = guard.detach()?;
                sleep(pause);
                guard = client.adopt(&ticket)?;
            }
        }
    }
}

fn acquire(client: &Client, name: &str, rng: &mut Rng) -> Result<Guard> {
    let options = AcquireOptions::new().wait(TTL * 2);
    match name.split(':').next() {
        Some("rwlock") => {
            let modes = [Mode::Read, Mode::Upgradeable, Mode::Write];
            let mode = modes[rng.index(&modes)];
            client.rwlock(name).in_mode(mode).acquire(options)
        }
        Some("semaphore") => client.semaphore(name, LIMIT).acquire(options),
        Some("multi") => {
            let both = [name.to_owned(), format!("{name}:second")];
            match rng.below(3) {
                0 => client.mutex(&both[1]).acquire(options),
                _ => client.multi(both).acquire(options),
            }
        }
        _ => client.mutex(name).acquire(options),
    }
}

/// Works until `stop`, or until the lock is lost. Half of the holders that lose the lock continue until their deadline.
fn work(guard: &Guard, stop: Duration, rng: &mut Rng, record: &dyn Fn(Holding)) {
    let start = now();
    let mut deadline = start;
    loop {
        let (checked, remaining) = (now(), guard.remaining());
        if remaining.is_zero() {
            if rng.below(2) == 0 {
                sleep(deadline.saturating_sub(checked));
            }
            break;
        }
        deadline = checked + remaining;
        sleep(stop.saturating_sub(checked).clamp(STEP / 20, STEP));
        if now() >= stop {
            break;
        }
    }
    let end = deadline.min(now());
    let places: Vec<String> = match guard.slots() {
        [] => guard.resources().into_iter().map(str::to_owned).collect(),
        slots => Vec::from_iter(
            slots
                .iter()
                .map(|slot| format!("{}/{slot}", guard.resource())),
        ),
    };
    let mode = guard.mode().unwrap_or(Mode::Write).name();
    for place in places {
        record(Holding {
            place,
            mode: mode.to_owned(),
            start,
            end,
            version: CURRENT.to_owned(),
        });
    }
}

/// Waits for the mutex `name` and holds it briefly. This reveals a wrapper that frees the mutex under running work.
pub fn probe(client: &Client, name: &str, record: &dyn Fn(Holding)) -> Result<()> {
    let guard = client
        .mutex(name)
        .acquire(AcquireOptions::new().wait(TTL * 4))?;
    let start = now();
    let deadline = start + guard.remaining();
    record(Holding {
        place: name.to_owned(),
        mode: "write".to_owned(),
        start,
        end: deadline.min(now()),
        version: CURRENT.to_owned(),
    });
    guard.release()?;
    sleep(TTL / 3);
    Ok(())
}
