//! Operators who call `break_lock` at random times, from any client.

use std::sync::Arc;
use std::time::Duration;

use quorlock::{BreakOptions, BreakOutcome, HolderState};
use tokio::time::sleep;

use crate::counts::Count;
use crate::rng::Rng;
use crate::user::{Stage, User};
use crate::wanted::POOL;

/// Calls in a thousand that are cancelled within a few round trips, which leaves a half-finished break.
const CANCELLED: u64 = 150;

/// Starts the breaks of a run.
pub(crate) fn start_breakers(stage: &Arc<Stage>, seed: u64) {
    let plan = &stage.world.plan;
    let rng = &mut Rng::stream(seed, 43);
    for _ in 0..rng.within(plan.scenario.lock_breaks) {
        let at = Duration::from_micros(rng.below(plan.quiet_micros));
        User::new(stage, rng.index(plan.clients), rng.draw()).start(move |mut operator| {
            Box::pin(async move {
                sleep(at).await;
                operator.break_lock().await;
            })
        });
    }
}

impl User {
    /// Breaks a random lock of the run.
    pub(crate) async fn break_lock(&mut self) {
        let stage = Arc::clone(&self.stage);
        let (world, plan) = (&stage.world, &stage.world.plan);
        let wait = plan.longest_life();
        let mut options = BreakOptions::new("simulated").wait(wait);
        let (name, places) = if !plan.shared && self.rng.chance(plan.scenario.semaphore) {
            let mut slots = 0..plan.permits as usize;
            if self.rng.chance(500) {
                let slot = self.rng.index(slots.len());
                options = options.slot(slot as u32);
                slots = slot..slot + 1;
            }
            (POOL, slots.map(|slot| stage.names.len() + slot).collect())
        } else {
            let resource = self.rng.index(stage.names.len());
            (stage.names[resource].as_str(), vec![resource])
        };
        let round_trips = Duration::from_micros(self.rng.below(plan.scenario.delay_micros.1 * 6));
        let patience = self.rng.chance(CANCELLED).then_some(round_trips);
        let holders = world.judge().holders_of(&places);
        let breaking = stage.clients[self.client].break_lock(name, options);
        // Besides waiting, the call reads the holders, replaces them, and adopts and abandons tickets.
        let limit = wait + plan.call_slack() * 8;
        let Some(Ok(report)) = self.call("break_lock", limit, patience, breaking).await else {
            return;
        };
        let mut judge = world.judge();
        for holder in &report.holders {
            judge.count(match holder.state {
                HolderState::Ticket => Count::TicketBroken,
                _ => Count::HolderBroken,
            });
        }
        // A server that has come back with older data can hide a holder until the breaker notices that.
        if report.outcome != BreakOutcome::Expiring && !judge.has_restored_keys {
            judge.reported_free(world.now(), name, &holders);
        }
        drop(judge);
        world.stop_if_violated();
    }
}
