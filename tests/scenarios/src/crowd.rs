//! Several processes that want permits of one semaphore, again and again, and who is inside by the supervisor's count.
//!
//! What must hold, whatever the network does: those whose leases are certainly still good never have more permits together
//! than there are, and no slot is in two hands.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::driver::Driver;

/// Every so many hands one wants two permits.
const WANTS_TWO: u64 = 4;

/// How long a hand keeps its permits at most: so much for each permit there is, so that many are out at a time.
const STAY: Duration = Duration::from_millis(4);

/// How long it may take until all permits are out.
const FILLING: Duration = Duration::from_secs(5);

/// How a crowd comes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Crowd {
    /// The semaphore's limit.
    pub(crate) permits: u64,
    /// So many want some at a time, in each process.
    pub(crate) hands: u64,
    /// So often each of them comes in.
    pub(crate) rounds: u64,
}

#[derive(Default)]
struct Ledger {
    /// Who has which slot, and until when at the least.
    slots: Vec<Option<(String, Instant)>>,
    most: usize,
    violations: Vec<String>,
}

impl Crowd {
    /// Plays it to its end, and tells how many permits were out at a time. An error where a promise was broken, and where
    /// the limit was never reached: then nothing was shown.
    pub(crate) fn play(self, drivers: &[Arc<Driver>], resource: &str) -> Result<String, String> {
        let ledger = Mutex::new(Ledger {
            slots: vec![None; usize::try_from(self.permits).unwrap_or_default()],
            ..Ledger::default()
        });
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for driver in drivers {
                for hand in 0..self.hands {
                    let (ledger, over) = (&ledger, &over);
                    scope.spawn(move || {
                        for round in 0..self.rounds {
                            let turn = || self.turn(driver, resource, hand, round, ledger);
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
        let told = format!(
            "at most {} of {} permits were in use",
            ledger.most, self.permits
        );
        if !ledger.was_full() {
            return Err(format!("{told}: the limit was never reached"));
        }
        Ok(told)
    }

    /// In and out once.
    fn turn(
        self,
        driver: &Driver,
        resource: &str,
        hand: u64,
        round: u64,
        ledger: &Mutex<Ledger>,
    ) -> Result<(), String> {
        let wanted = if self.permits > 1 && hand % WANTS_TWO == 1 {
            2
        } else {
            1
        };
        let guard = format!("hand {hand}");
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
        // What remained when the reply was made cannot have been counted from before the request.
        let remaining = held["remaining_ms"].as_u64().unwrap_or_default();
        locked(ledger).enter(&who, &slots, call.sent + Duration::from_millis(remaining))?;
        if round == 0 {
            // The first to come stay until all permits are out.
            let limit = Instant::now() + FILLING;
            while Instant::now() < limit && !locked(ledger).was_full() {
                std::thread::sleep(STAY);
            }
        } else {
            // Others for each hand and round, and the same in every run.
            let part = u32::try_from((hand * 7 + round * 5) % 8).unwrap_or_default();
            let permits = u32::try_from(self.permits).unwrap_or_default();
            std::thread::sleep(STAY * permits * part / 8);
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
            // This process stood still since it was answered, and the next one may be there.
            return Ok(());
        }
        for slot in slots {
            let place = self.slots.get_mut(*slot);
            let place = place.ok_or_else(|| format!("slot {slot} exceeds the limit"))?;
            if let Some((other, good)) = place
                && now < *good
            {
                return Err(format!("acquired slot {slot} while {other} held it"));
            }
            *place = Some((who.to_owned(), until));
        }
        let out = self.slots.iter().flatten().filter(|(_, good)| now < *good);
        self.most = self.most.max(out.count());
        Ok(())
    }

    /// True once all permits were out at a time.
    fn was_full(&self) -> bool {
        self.most >= self.slots.len()
    }

    /// Whoever lost a slot meanwhile does not take it from the next one.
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
