//! A job queue whose jobs share one limit. The queue runs in the process that never fails, and delivers each job to
//! workers in the other processes until the job has run.

use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::types::Keys;
use quorlock::{Guard, Turn};
use tokio::time::sleep;

use crate::counts::Count;
use crate::judge::causes::Demand;
use crate::rng::Rng;
use crate::scenario::QueueScenario;
use crate::user::{Stage, User};
use crate::wanted::{POOL, Wanted, places_of};

/// The default time for which the job at the front of the line waits in its worker.
const WAIT: Duration = Duration::from_secs(2);

/// How long the queue at least delays a job after an error.
const REDELIVERY: Duration = Duration::from_millis(100);

/// Values that replace the hint. The empty value deletes it.
const DAMAGED_HINTS: &[&str] = &[
    "",
    "garbage",
    // An empty line, whose jobs took a microsecond.
    "7 7 7 32 1 0 0",
    // A line with a trillion jobs.
    "1790000000000 1 0 0 0 0 9000000000000",
    // An empty line, whose jobs took ten seconds.
    "7 7 7 32 10000000 0 0",
];

/// The result of one delivery.
enum Delivery {
    Ran,
    Requeued { turn: u64, delay: Duration },
    Failed,
}

/// Starts the queue's jobs, and the program that damages the hint.
pub(crate) fn start_queue(stage: &Arc<Stage>, scenario: QueueScenario, seed: u64) {
    let plan = &stage.world.plan;
    let rng = &mut Rng::stream(seed, 41);
    let (backlog, arrivals) = (rng.within(scenario.backlog), rng.within(scenario.arrivals));
    let (shortest, longest) = plan.scenario.hold_ms;
    let interval_ms = (shortest + longest) / 2 / u64::from(plan.permits);
    let damages = rng.within(scenario.damages);
    stage.world.judge().queue.checks_order = plan.calm && damages == 0 && scenario.wrong_turn == 0;
    for job in 0..backlog + arrivals {
        let arrives = Duration::from_millis(job + job.saturating_sub(backlog) * interval_ms);
        User::new(stage, plan.clients, rng.draw()).start(move |mut queue| {
            Box::pin(async move {
                sleep(arrives).await;
                queue.deliver_until_run(job, scenario).await;
            })
        });
    }
    for _ in 0..damages {
        let at = Duration::from_micros(rng.below(plan.quiet_micros));
        User::new(stage, plan.clients, rng.draw()).start(move |mut user| {
            Box::pin(async move {
                sleep(at).await;
                user.damage_hint();
            })
        });
    }
}

impl User {
    async fn deliver_until_run(&mut self, job: u64, scenario: QueueScenario) {
        let world = Arc::clone(&self.stage.world);
        let mut stored_turn = None;
        while !(0..world.plan.clients).all(|worker| self.stage.is_stranded(worker)) {
            world.judge().job_delivered(world.now(), job);
            world.stop_if_violated();
            match self.deliver(job, stored_turn).await {
                Delivery::Ran => return,
                Delivery::Failed => sleep(REDELIVERY.max(world.plan.ttl / 8)).await,
                Delivery::Requeued { turn, delay } => {
                    world.judge().job_requeued(world.now(), job);
                    stored_turn = Some(match self.rng.chance(scenario.wrong_turn) {
                        true => self.rng.draw() >> self.rng.below(64),
                        false => turn,
                    });
                    sleep(delay).await;
                }
            }
        }
    }

    /// Delivers a job to a random worker. The delivery fails if the worker's process dies.
    async fn deliver(&mut self, job: u64, turn: Option<u64>) -> Delivery {
        let client = self.rng.index(self.stage.world.plan.clients);
        let process = move |mut worker: User| async move { worker.process(job, turn).await };
        let delivery = self.run_in(client, process).await;
        delivery.unwrap_or(Delivery::Failed)
    }

    async fn process(&mut self, job: u64, turn: Option<u64>) -> Delivery {
        let stage = Arc::clone(&self.stage);
        let plan = &stage.world.plan;
        let now = stage.world.now();
        stage
            .world
            .judge()
            .job_reached_worker(now, job, self.client);
        let permits = stage.clients[self.client].semaphore(POOL, plan.permits);
        // The call may read the hint, try the lock, wait for it, and read the hint again.
        let limit = WAIT + plan.call_slack() * 4;
        let acquiring = permits.acquire_in_turn(turn, ());
        let acquiring = self.call("acquire_in_turn", limit, None, acquiring);
        let demand = Demand {
            may_fail_early: true,
            ..Wanted::Permits(permits.clone(), 1).demand(&stage.names, WAIT)
        };
        match self
            .demand(demand, |turn| matches!(turn, Turn::Later { .. }), acquiring)
            .await
        {
            Some(Ok(Turn::Acquired(guard))) => self.run_job(job, Arc::new(guard)).await,
            Some(Ok(Turn::Later { turn, delay })) => {
                // No oracle may depend on this count, which only listings read.
                let _ = permits.start_report_parked(0, 1).await;
                Delivery::Requeued { turn, delay }
            }
            _ => Delivery::Failed,
        }
    }

    async fn run_job(&mut self, job: u64, guard: Arc<Guard>) -> Delivery {
        let world = Arc::clone(&self.stage.world);
        let limit = world.plan.permits;
        world.judge().job_started(world.now(), job, &guard, limit);
        if world.judge().violation.is_some() {
            world.stop_if_violated();
            return Delivery::Ran;
        }
        let number = self.watch(&places_of(&self.stage.names, &guard), &guard);
        sleep(self.some_ms(world.plan.scenario.hold_ms)).await;
        world.judge().set_releasing(number, true);
        if !self.rng.chance(world.plan.scenario.forget) {
            let _ = self
                .call("release", Duration::ZERO, None, guard.finish())
                .await;
        }
        Delivery::Ran
    }

    /// Overwrites the hint on every server.
    fn damage_hint(&mut self) {
        let world = &self.stage.world;
        let keys = Keys::semaphore("", POOL, world.plan.permits, 1).expect("drawn within bounds");
        let value = DAMAGED_HINTS[self.rng.index(DAMAGED_HINTS.len())];
        world.judge().count(Count::HintDamaged);
        let now = world.now();
        for server in &mut world.net().servers {
            server.overwrite(now, &keys.turns(), value);
        }
    }
}
