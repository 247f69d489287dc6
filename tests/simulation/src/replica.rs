//! Replicas of one application. Each has a timer that fires the same schedule by the replica's own wall clock.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorlock::{AcquireOptions, Firing, Guard, Loss, Overlap, Schedule};
use tokio::time::sleep;

use crate::clock::BEGAN_MICROS;
use crate::counts::Count;
use crate::judge::Oracle;
use crate::judge::causes::Demand;
use crate::judge::jobs::Completion;
use crate::net::micros;
use crate::rng::Rng;
use crate::scenario::ScheduleScenario;
use crate::user::{Stage, User};
use crate::world::World;

/// Longer than any run. The Progress oracle limits the wait of a replica that can use a majority.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The limit of a job that may hang. It exceeds every TTL and every other job.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The replica that is never killed and never abandons a firing.
const SURVIVOR: usize = 0;

/// The timer settings that all replicas of a run share.
#[derive(Clone, Copy)]
struct Timer {
    scenario: ScheduleScenario,
    firings: u64,
    period: Duration,
    takeover: bool,
    by_window: bool,
    retry_failed: bool,
    skips: bool,
    /// True if the survivor has no timer, like a replica that a deployment starts after the timers have fired.
    has_new_replica: bool,
}

impl Timer {
    /// Returns the planned time of each firing, in microseconds of Unix time.
    fn planned(self) -> impl Iterator<Item = u64> {
        let period = micros(self.period);
        // No replica's wall clock is ahead of the first firing when the run starts.
        let first = (BEGAN_MICROS + 1_000_000).next_multiple_of(period);
        (0..self.firings).map(move |index| first + index * period)
    }
}

/// Starts one replica in each client.
pub(crate) fn start_replicas(stage: &Arc<Stage>, scenario: ScheduleScenario, seed: u64) {
    let plan = &stage.world.plan;
    let rng = &mut Rng::stream(seed, 40);
    let firings = plan.users.first().map_or(1, |(_, steps)| *steps);
    let takeover = !rng.chance(scenario.no_takeover);
    let timer = Timer {
        scenario,
        firings,
        period: Duration::from_millis(plan.quiet_micros / 1000 / firings),
        takeover,
        by_window: rng.chance(scenario.by_window),
        retry_failed: rng.chance(scenario.retry_failed) && takeover && plan.calm,
        has_new_replica: rng.chance(scenario.new_replica) && takeover,
        skips: scenario.skip > 0 && rng.chance(scenario.skip),
    };
    if plan.calm && !timer.skips && timer.has_new_replica {
        stage.world.judge().expect_resume();
    } else if plan.calm && !timer.skips {
        let mut judge = stage.world.judge();
        judge.expect_firings(timer.planned(), timer.takeover);
    }
    for client in 0..plan.clients {
        let replica = User::new(stage, client, rng.draw());
        replica.start(move |mut user| match client {
            SURVIVOR if timer.has_new_replica => Box::pin(async move { user.join(timer).await }),
            _ => Box::pin(async move { user.run_timer(timer).await }),
        });
    }
}

/// Starts the same firing in `client` on every call, without a timer.
pub(crate) fn start_firing(stage: &Arc<Stage>, scenario: ScheduleScenario, client: usize) {
    let timer = Timer {
        scenario,
        firings: 1,
        period: Duration::from_secs(60),
        takeover: true,
        by_window: false,
        retry_failed: false,
        skips: false,
        has_new_replica: false,
    };
    let replica = User::new(stage, client, 0);
    let due = UNIX_EPOCH + Duration::from_micros(BEGAN_MICROS);
    let firing = replica.schedule(timer).firing(Some(due));
    let firing = firing.expect("the time is within the retention");
    replica.start(move |mut user| Box::pin(async move { user.fire(timer, firing).await }));
}

impl User {
    fn schedule(&self, timer: Timer) -> Schedule {
        self.stage.clients[self.client]
            .schedule(&self.stage.names[0])
            .window(timer.period)
            .takeover(timer.takeover)
            .retry_failed(timer.retry_failed)
            .overlap(if timer.skips {
                Overlap::Skip
            } else {
                Overlap::Wait
            })
    }

    /// Resumes unfinished firings while the other replicas run, and again after they have all stopped.
    async fn join(&mut self, timer: Timer) {
        let stage = Arc::clone(&self.stage);
        let (world, plan) = (&stage.world, &stage.world.plan);
        let starts_at = self.rng.below(2 * plan.quiet_micros);
        sleep(Duration::from_micros(starts_at)).await;
        self.resume(timer).await;
        let has_stopped =
            |client| client == SURVIVOR || world.is_idle(client) || stage.is_stranded(client);
        while !(0..plan.clients).all(has_stopped) {
            sleep(plan.tick()).await;
        }
        self.resume(timer).await;
    }

    /// Does what `Schedule::resume` does, with the oracles watching each firing.
    async fn resume(&mut self, timer: Timer) {
        let schedule = self.schedule(timer);
        let unfinished = schedule.unfinished(AcquireOptions::new().wait(WAIT_MAX));
        let unfinished = self.call("unfinished", WAIT_MAX, None, unfinished).await;
        for firing in unfinished.and_then(Result::ok).unwrap_or_default() {
            self.stage.world.judge().count(Count::FiringResumed);
            self.fire(timer, firing).await;
        }
    }

    async fn run_timer(&mut self, timer: Timer) {
        let stage = Arc::clone(&self.stage);
        let world = &stage.world;
        let pace = Arc::clone(&world.net().paces[self.client]);
        let schedule = self.schedule(timer);
        let late_percent = match timer.by_window {
            true => self.rng.below(80),
            false => self.rng.within(timer.scenario.late_percent),
        };
        for planned in timer.planned() {
            let fires_at = planned + micros(timer.period) * late_percent / 100;
            // The wall clock may step while the timer sleeps.
            while let left @ 1.. = fires_at.saturating_sub(pace.wall_micros(world.now())) {
                sleep(Duration::from_micros(left)).await;
            }
            let may_miss = self.client != SURVIVOR && timer.scenario.miss > 0;
            if may_miss && self.rng.chance(timer.scenario.miss) {
                continue;
            }
            let due = UNIX_EPOCH + Duration::from_micros(planned);
            let firing = schedule.firing((!timer.by_window).then_some(due));
            let firing = match firing {
                Err(error) if error.kind() == quorlock::ErrorKind::Closed => return,
                firing => firing.expect("the time is within the retention"),
            };
            // Like a real scheduler, the timer does not wait for the previous run.
            let run = User::new(&stage, self.client, self.rng.draw());
            run.start(move |mut user| Box::pin(async move { user.fire(timer, firing).await }));
        }
    }

    async fn fire(&mut self, timer: Timer, firing: Firing) {
        let world = Arc::clone(&self.stage.world);
        let due = unix_micros(firing.due());
        let called_at = world.now();
        world.judge().firing_called(called_at, self.client, due);
        let options = match timer.scenario.hang {
            0 => AcquireOptions::new(),
            _ => AcquireOptions::new().hold_max(HOLD_MAX),
        };
        let begun = self.call("begin", WAIT_MAX, None, firing.begin(options));
        // Without takeover, a replica that may have recorded the firing must not try again.
        let demand = Demand {
            may_fail_early: !timer.takeover,
            is_firing: true,
            ..Demand::name(0, WAIT_MAX)
        };
        let begun = self.demand(demand, |_| false, begun).await;
        world.judge().firing_returned(self.client, due);
        match begun {
            Some(Ok(Some(guard))) => {
                self.run_firing(timer, &firing, called_at, Arc::new(guard))
                    .await
            }
            Some(Ok(None)) if !timer.skips => self.check_skipped(timer, &firing).await,
            Some(Err(error)) if world.plan.calm => {
                let what = format!("nothing failed, but {error}");
                world
                    .judge()
                    .report_violation(world.now(), Oracle::Schedule, what);
            }
            _ => {}
        }
        world.stop_if_violated();
    }

    /// Checks a firing that `begin` has reported as done, and reads its outcome.
    async fn check_skipped(&self, timer: Timer, firing: &Firing) {
        let (world, client, due) = (&self.stage.world, self.client, unix_micros(firing.due()));
        (world.judge()).firing_skipped(world.now(), client, due, timer.takeover);
        if timer.retry_failed {
            return world.judge().retry_skipped(world.now(), client, due);
        }
        // Without takeover, a firing is done before its job has an outcome.
        if timer.takeover
            && let Some(Ok(run)) = (self.call("last_run", WAIT_MAX, None, firing.last_run())).await
            && keeps_history(world)
        {
            (world.judge()).outcome_read(client, due, run.map(|run| run.outcome));
        }
    }

    async fn run_firing(
        &mut self,
        timer: Timer,
        firing: &Firing,
        called_at: u64,
        guard: Arc<Guard>,
    ) {
        let due = unix_micros(firing.due());
        let (world, client) = (Arc::clone(&self.stage.world), self.client);
        // All firings count as holders of one resource, so the Exclusion oracle reports runs that overlap.
        let number = self.watch(&[0], &guard);
        if timer.skips {
            world.judge().check_not_replayed(world.now(), client, due);
        } else if world.plan.calm {
            world.judge().check_firing_order(world.now(), client, due);
        }
        world
            .judge()
            .firing_started(world.now(), (client, called_at), due, timer.takeover);
        world.stop_if_violated();
        if timer.scenario.audits && world.plan.calm {
            self.inspect_schedule(timer, due).await;
        }
        if timer.scenario.hang > 0 && self.rng.chance(timer.scenario.hang) {
            return self.hang(due, number, &guard).await;
        }
        sleep(self.some_ms(world.plan.scenario.hold_ms)).await;
        world.judge().write(world.now(), number);
        if client != SURVIVOR && self.rng.chance(timer.scenario.kill) {
            if world.plan.calm && timer.takeover && !timer.skips {
                let ttl = world.plan.ttl;
                world.judge().runner_killed(world.now(), client, due, ttl);
            }
            world.with_net(|net, now| net.kill_process(now, client));
            return std::future::pending().await;
        }
        world.judge().set_releasing(number, true);
        if client != SURVIVOR && self.rng.chance(timer.scenario.abandon) {
            return guard.abandon();
        }
        let completion = Completion::begin(world.now(), client, &guard);
        let has_failed = self.rng.chance(timer.scenario.fail);
        if has_failed {
            guard.mark_failed();
        }
        world.judge().firing_ending(due, has_failed);
        // `complete` retries an unconfirmed record until the lease's deadline, and each retry takes two rounds.
        // It stores a failure in the same way before that.
        let limit = (world.plan.ttl + world.plan.call_slack()) * (1 + u32::from(has_failed));
        let deadline = world.now() + micros(guard.remaining()) * 9 / 10;
        let completed = self.call("complete", limit, None, guard.complete());
        let Some(Ok(())) = completed.await else {
            return;
        };
        // The run is recorded, but another replica may have acquired the lock before that.
        if guard.loss().is_some() {
            return;
        }
        match has_failed && timer.retry_failed {
            true => world.judge().retry_allowed(due),
            false => (world.judge()).firing_completed(world.now(), completion, due),
        }
        // `complete` waits for the record of a success only until the lease's deadline.
        if timer.scenario.audits
            && !has_failed
            && world.now() < deadline
            && let Some(Ok(run)) = (self.call("last_run", WAIT_MAX, None, firing.last_run())).await
            && keeps_history(&world)
        {
            (world.judge()).success_read(world.now(), due, run.map(|run| run.outcome));
        }
    }

    /// Inspects the schedule while this replica runs the firing `due`, so that no other run changes the result.
    async fn inspect_schedule(&self, timer: Timer, due: u64) {
        let (world, client) = (&self.stage.world, &self.stage.clients[self.client]);
        let inspection = client.inspect_all(&self.stage.names[0]);
        if let Some(Ok(all)) = self.call("inspect_all", WAIT_MAX, None, inspection).await {
            let last_run = all.last_run.map(|run| unix_micros(run.due));
            let unfinished = all.unfinished.iter().map(|firing| unix_micros(firing.due));
            let unfinished = (!timer.skips).then(|| unfinished.collect());
            (world.judge()).schedule_inspected(world.now(), due, last_run, unfinished);
        }
    }

    /// Hangs until the lock is lost. The job then stops immediately, or only after its keys have expired.
    async fn hang(&mut self, due: u64, number: u64, guard: &Guard) {
        let world = Arc::clone(&self.stage.world);
        if guard.lost().await == Loss::HoldLimit {
            world.judge().firing_timed_out(due);
        }
        world.judge().set_releasing(number, true);
        if self.rng.chance(500) {
            sleep(2 * world.plan.ttl).await;
        }
    }
}

/// Returns true if every client may write the run history, and the same servers still have all their data.
fn keeps_history(world: &World) -> bool {
    let net = world.net();
    let losses = [Count::Wiped, Count::Tailed, Count::Replaced];
    world.plan.relists == 0
        && losses.iter().all(|loss| net.counts.of(*loss) == 0)
        && net.wires.iter().all(|wire| wire.abilities.queue)
}

fn unix_micros(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, micros)
}
