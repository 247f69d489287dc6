//! The `crowd` step: several processes repeatedly acquire permits of one semaphore while the supervisor tracks them.
//!
//! Whatever faults occur, the valid leases may never exceed the limit, and no slot may have two holders.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::driver::Driver;

/// One in this many callers requests two permits.
const TWO_PERMITS_EVERY: u64 = 4;

/// The maximum hold time is this duration times the limit, so that many permits are in use concurrently.
const HOLD_PER_PERMIT: Duration = Duration::from_millis(4);

/// The time limit for all permits to be in use.
const FILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters of a `crowd` step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SemaphoreLoad {
    /// The semaphore's limit.
    pub(crate) permits: u64,
    /// The number of concurrent callers in each process. Scenario files call it `hands`.
    pub(crate) callers: u64,
    /// The number of times that each caller acquires.
    pub(crate) rounds: u64,
}

#[derive(Default)]
struct Ledger {
    /// The holder of each slot, and the time until which its lease is certainly valid.
    slots: Vec<Option<(String, Instant)>>,
    most: usize,
    violations: Vec<String>,
}

impl SemaphoreLoad {
    /// Runs the step, and returns a summary of the peak usage. Returns an error on a violation. Also returns an error
    /// if the limit was never reached, because such a run proves nothing.
    pub(crate) fn execute(self, drivers: &[Arc<Driver>], resource: &str) -> Result<String, String> {
        let ledger = Mutex::new(Ledger {
            slots: vec![None; usize::try_from(self.permits).unwrap_or_default()],
            ..Ledger::default()
        });
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for driver in drivers {
                for caller in 0..self.callers {
                    let (ledger, over) = (&ledger, &over);
                    scope.spawn(move || {
                        for round in 0..self.rounds {
                            let turn = || self.turn(driver, resource, caller, round, ledger);
                            if over.load(Ordering::Relaxed) {
                                return;
                            }
                            if let Err(violation) = turn() {
                                over.store(true, Ordering::Relaxed);
                                let who = driver.actor();
                                locked(ledger)
                                    .violations
                                    .push(format!("{who}: {violation}"));
                            }
                        }
                    });
                }
            }
        });
        let ledger = ledger.into_inner().unwrap_or_else(PoisonError::into_inner);
        if !ledger.violations.is_empty() {
            return Err(ledger.violations.join("; "));
        }
        let summary = format!(
            "at most {} of {} permits were in use",
            ledger.most, self.permits
        );
        if !ledger.was_full() {
            return Err(format!("{summary}: the limit was never reached"));
        }
        Ok(summary)
    }

    /// Acquires, holds and releases permits once.
    fn turn(
        self,
        driver: &Driver,
        resource: &str,
        caller: u64,
        round: u64,
        ledger: &Mutex<Ledger>,
    ) -> Result<(), String> {
        let wanted = if self.permits > 1 && caller % TWO_PERMITS_EVERY == 1 {
            2
        } else {
            1
        };
        let guard = format!("hand {caller}");
        let who = format!("{guard} of {}", driver.actor());
        let request = json!({
            "client": "client", "kind": "semaphore", "resource": resource, "permits": self.permits, "guard": guard,
            "options": { "permits": wanted, "wait_ms": 600_000 },
        });
        let call = driver.send("acquire", request.as_object().cloned().unwrap_or_default())?;
        let reply = driver.reply(call, Duration::from_secs(600))?;
        let held = reply
            .result
            .map_err(|error| format!("acquire failed: {error}"))?;
        let slots = slots_of(&held);
        if slots.len() != wanted {
            return Err(format!(
                "requested {wanted} permits, but received the slots {slots:?}"
            ));
        }
        // The driver measured `remaining` after the request was sent, so `sent + remaining` is a safe lower bound.
        let remaining = held["remaining_ms"].as_u64().unwrap_or_default();
        locked(ledger).enter(&who, &slots, call.sent + Duration::from_millis(remaining))?;
        if round == 0 {
            // In the first round, hold the permits until all permits are in use.
            let limit = Instant::now() + FILL_TIMEOUT;
            while Instant::now() < limit && !locked(ledger).was_full() {
                std::thread::sleep(HOLD_PER_PERMIT);
            }
        } else {
            // The hold time varies by caller and round, but is the same in every run.
            let part = u32::try_from((caller * 7 + round * 5) % 8).unwrap_or_default();
            let permits = u32::try_from(self.permits).unwrap_or_default();
            std::thread::sleep(HOLD_PER_PERMIT * permits * part / 8);
        }
        locked(ledger).leave(&who, &slots);
        let request = json!({ "guard": guard });
        let released = driver.ask("release", request.as_object().cloned().unwrap_or_default())?;
        released
            .result
            .map(drop)
            .map_err(|error| format!("release failed: {error}"))
    }
}

impl Ledger {
    fn enter(&mut self, who: &str, slots: &[usize], until: Instant) -> Result<(), String> {
        let now = Instant::now();
        if until <= now {
            // The supervisor was paused since the reply, so the lease may have expired.
            return Ok(());
        }
        for slot in slots {
            let place = self.slots.get_mut(*slot);
            let place = place.ok_or_else(|| format!("slot {slot} exceeds the limit"))?;
            if let Some((other, valid_until)) = place
                && now < *valid_until
            {
                return Err(format!("acquired slot {slot} while {other} held it"));
            }
            *place = Some((who.to_owned(), until));
        }
        let in_use = self
            .slots
            .iter()
            .flatten()
            .filter(|(_, valid_until)| now < *valid_until);
        self.most = self.most.max(in_use.count());
        Ok(())
    }

    /// Returns whether all permits were ever in use concurrently.
    fn was_full(&self) -> bool {
        self.most >= self.slots.len()
    }

    /// Frees only the slots that `who` still holds. Another caller may have acquired an expired slot.
    fn leave(&mut self, who: &str, slots: &[usize]) {
        for slot in slots {
            self.slots[*slot].take_if(|(holder, _)| holder == who);
        }
    }
}

fn slots_of(guard: &Value) -> Vec<usize> {
    let slots = guard["slots"].as_array().into_iter().flatten();
    slots
        .filter_map(|slot| usize::try_from(slot.as_u64()?).ok())
        .collect()
}

fn locked(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}
