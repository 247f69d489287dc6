//! The `count` step: several processes increment a non-atomic counter under one lock.
//!
//! The supervisor runs the critical section: it reads the counter, pauses and writes. Whatever faults occur, no actor
//! may enter while another actor's lease is valid, no update may be lost, and fencing tokens must increase.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use crate::driver::{CALL_TIMEOUT, Driver};

/// The pause between the read and the write, which gives a second holder time to cause a lost update.
const PAUSE: Duration = Duration::from_millis(1);

/// The errors that an acquire may return while nodes fail.
const ALLOWED_ERRORS: [&str; 3] = [
    "QUORLOCK_TIMEOUT",
    "QUORLOCK_QUORUM_UNAVAILABLE",
    "QUORLOCK_LEASE_LOST",
];

/// A running `count` step.
pub(crate) struct Counting {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    over: AtomicBool,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    counter: u64,
    /// The actor in the critical section, and the time until which its lease is certainly valid.
    inside: Option<(String, Instant)>,
    token: u64,
    counted: BTreeMap<String, u64>,
    failed: BTreeMap<String, u64>,
    violations: Vec<String>,
}

impl Counting {
    /// Starts one thread per actor. For a multi-resource lock, each actor lists the names in a different order.
    pub(crate) fn begin(drivers: Vec<Arc<Driver>>, lock: &Map<String, Value>) -> Counting {
        let shared = Arc::new(Shared::default());
        let mut request = lock.clone();
        request.insert("client".to_owned(), "client".into());
        request.insert("guard".to_owned(), "counter".into());
        let threads = drivers.into_iter().map(|driver| {
            if let Some(Value::Array(names)) = request.get_mut("resources") {
                names.rotate_left(1);
            }
            shared.ledger().counted.insert(driver.actor(), 0);
            let (shared, request) = (Arc::clone(&shared), request.clone());
            std::thread::spawn(move || shared.count(&driver, &request))
        });
        Counting {
            threads: threads.collect(),
            shared,
        }
    }

    /// Stops after every actor has made `each` increments. Returns an error on a violation or a timeout.
    pub(crate) fn end(self, each: u64) -> Result<String, String> {
        let limit = Instant::now() + CALL_TIMEOUT;
        while Instant::now() < limit && !self.shared.ledger().is_over(each) {
            std::thread::sleep(PAUSE);
        }
        self.shared.over.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread
                .join()
                .map_err(|_| "a counting thread panicked".to_owned())?;
        }
        let ledger = self.shared.ledger();
        if !ledger.violations.is_empty() {
            return Err(ledger.violations.join("; "));
        }
        let sum: u64 = ledger.counted.values().sum();
        if sum != ledger.counter {
            return Err(format!(
                "{sum} increments, but the counter is {}",
                ledger.counter
            ));
        }
        let summary = format!("counted {:?}, failed {:?}", ledger.counted, ledger.failed);
        if ledger.counted.values().any(|count| *count < each) {
            return Err(format!(
                "some actors made fewer than {each} increments: {summary}"
            ));
        }
        Ok(summary)
    }
}

impl Ledger {
    /// Returns true after a violation, or when every actor has made `each` increments.
    fn is_over(&self, each: u64) -> bool {
        !self.violations.is_empty() || self.counted.values().all(|count| *count >= each)
    }
}

impl Shared {
    fn count(&self, driver: &Driver, request: &Map<String, Value>) {
        while !self.over.load(Ordering::Relaxed) {
            if let Err(violation) = self.turn(driver, request) {
                self.over.store(true, Ordering::Relaxed);
                self.ledger()
                    .violations
                    .push(format!("{}: {violation}", driver.actor()));
            }
        }
    }

    /// One acquire, one increment, one release.
    fn turn(&self, driver: &Driver, request: &Map<String, Value>) -> Result<(), String> {
        let guard = match driver.ask("acquire", request.clone())?.result {
            Ok(guard) => guard,
            Err(error) if ALLOWED_ERRORS.contains(&error["code"].as_str().unwrap_or_default()) => {
                *self.ledger().failed.entry(driver.actor()).or_default() += 1;
                return Ok(());
            }
            Err(error) => return Err(format!("acquire failed: {error}")),
        };
        let token = guard["fencing_token"]
            .as_u64()
            .ok_or("the guard has no fencing token")?;
        self.increment(driver, token)?;
        let released = driver.ask("release", guard_of_counter())?;
        released
            .result
            .map(drop)
            .map_err(|error| format!("release failed: {error}"))
    }

    fn increment(&self, driver: &Driver, token: u64) -> Result<(), String> {
        let Some(first) = valid_until(driver)? else {
            return Ok(());
        };
        let seen = {
            let mut ledger = self.ledger();
            let now = Instant::now();
            if first <= now {
                // The supervisor was paused since the request, so the lease may have expired.
                return Ok(());
            }
            if let Some((other, until)) = &ledger.inside
                && now < *until
            {
                return Err(format!(
                    "mutual exclusion failed: acquired the lock while {other} held it"
                ));
            }
            if token <= ledger.token {
                return Err(format!(
                    "mutual exclusion failed: fencing token {token} came after {}",
                    ledger.token
                ));
            }
            ledger.token = token;
            ledger.inside = Some((driver.actor(), first));
            ledger.counter
        };
        std::thread::sleep(PAUSE);
        let last = valid_until(driver)?;
        let mut ledger = self.ledger();
        if ledger
            .inside
            .as_ref()
            .is_some_and(|(actor, _)| *actor == driver.actor())
        {
            ledger.inside = None;
        }
        // Write only if the lease is still valid, as a correct application does.
        if last.is_some_and(|until| Instant::now() < until) {
            ledger.counter = seen + 1;
            *ledger.counted.entry(driver.actor()).or_default() += 1;
        }
        Ok(())
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time until which the lease is certainly valid, or `None` if it has expired.
fn valid_until(driver: &Driver) -> Result<Option<Instant>, String> {
    let asked = Instant::now();
    let remaining = driver.ask("remaining", guard_of_counter())?;
    let remaining = remaining
        .result
        .map_err(|error| format!("remaining failed: {error}"))?;
    let ms = remaining
        .as_u64()
        .ok_or_else(|| format!("invalid remaining time: {remaining}"))?;
    Ok((ms > 0).then(|| asked + Duration::from_millis(ms)))
}

fn guard_of_counter() -> Map<String, Value> {
    Map::from_iter([("guard".to_owned(), json!("counter"))])
}
