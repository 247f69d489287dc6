//! Clients that lend their runtime to their users, the user action that causes lending, and the Lending oracle.
//!
//! The users of a client with an even index wait like blocking callers. The other users wait like an event loop.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::types::InjectedBugs;
use quorlock::testing::{LendingEvent, LendingProcess, SimulatedLender};
use tokio::time::{Instant, sleep};

use crate::counts::Count;
use crate::judge::Oracle;
use crate::plan::Order;
use crate::process::Process;
use crate::rng::Rng;
use crate::user::User;
use crate::world::World;

/// The longest time that a ready engine task may wait while its process runs: two check intervals.
const DELAY_MAX: Duration = Duration::from_millis(2);

/// Returns a lender, and starts its oracle, if the seed selects `client` to lend its runtime.
pub(crate) fn start_lender(
    world: &Arc<World>,
    order: &Order,
    client: usize,
) -> Option<Arc<SimulatedLender>> {
    let share = order.scenario.sockets?.lending;
    if !Rng::stream(order.seed, 70_000 + client as u64).chance(share) {
        return None;
    }
    let process = ClientProcess {
        world: Arc::clone(world),
        process: Arc::clone(&world.net().processes[client]),
    };
    let bugs = order
        .bug
        .map_or_else(InjectedBugs::default, InjectedBugs::one);
    let lender = SimulatedLender::new(Box::new(process), bugs);
    drop(tokio::spawn(check_delays(
        Arc::clone(world),
        Arc::clone(&lender),
        client,
    )));
    Some(lender)
}

/// Reports a violation once an engine task of `client` has waited for longer than [`DELAY_MAX`].
async fn check_delays(world: Arc<World>, lender: Arc<SimulatedLender>, client: usize) {
    while lender.longest_delay() <= DELAY_MAX {
        sleep(Duration::from_millis(20)).await;
    }
    let delay = lender.longest_delay();
    let what = format!("an engine task of client {client} waited {delay:?} for a thread");
    world.judge().object(world.now(), Oracle::Lending, what);
    world.stop_if_violated();
}

struct ClientProcess {
    world: Arc<World>,
    process: Arc<Process>,
}

impl LendingProcess for ClientProcess {
    fn run_time(&self) -> Duration {
        Duration::from_micros(self.process.run_micros())
    }

    fn count(&self, event: LendingEvent) {
        self.world.judge().count(match event {
            LendingEvent::Lent => Count::Lent,
            LendingEvent::Turn => Count::TurnTaken,
            LendingEvent::EmptyTurn => Count::EmptyTurn,
            LendingEvent::RecalledByCheck => Count::RecalledByCheck,
        });
    }
}

impl User {
    /// Holds one private mutex while it acquires and releases another in quick succession. May then stop running the
    /// engine's tasks for longer than a TTL. Without faults, the first mutex must still be held afterwards.
    pub(crate) async fn make_quick_calls(&mut self) {
        let (stage, id) = (Arc::clone(&self.stage), self.rng.draw());
        let (client, world) = (&stage.clients[self.client], &stage.world);
        let Some(Some(held)) = self
            .try_private(&client.mutex(format!("held-{id:x}")))
            .await
        else {
            return;
        };
        let mutex = client.mutex(format!("quick-{id:x}"));
        for _ in 0..self.rng.within((2, 8)) {
            if self.rng.chance(300) {
                sleep(Duration::from_millis(1)).await;
            }
            if let Some(Some(guard)) = self.try_private(&mutex).await {
                let _ = self
                    .call("release", Duration::ZERO, None, guard.release())
                    .await;
            }
        }
        let stall = world.plan.ttl * 5 / 4;
        match self.rng.below(4) {
            0 => {
                world.judge().count(Count::CallerStalled);
                sleep(stall).await;
            }
            1 => self.repeat_calls_without_reply(stall).await,
            _ => {}
        }
        if world.plan.calm && !held.is_held() {
            let what = format!("client {} lost a lock although nothing failed", self.client);
            world.judge().object(world.now(), Oracle::Lending, what);
        }
        let _ = self
            .call("release", Duration::ZERO, None, held.release())
            .await;
    }

    /// Makes a call whose result is ready immediately, once per check interval.
    async fn repeat_calls_without_reply(&self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            let _ = self
                .call("local call", Duration::ZERO, None, ready(Ok(())))
                .await;
            sleep(Duration::from_millis(1)).await;
        }
    }
}
