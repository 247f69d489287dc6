//! Operators who free queued tickets as `quorlock free-queued` does, while the broker still has their jobs.

use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::nodes_of;
use quorlock::testing::quorum::{expire_ticket, read_lock};
use quorlock::testing::types::{Keys, TicketId};
use tokio::time::sleep;

use crate::broker::{Actor, LockType};
use crate::counts::Count;
use crate::wanted::POOL;

impl Actor {
    /// Sometimes starts an operator for a message that is delivered in `delay` microseconds.
    pub(super) fn maybe_start_freeing(&mut self, delay: u64) {
        let world = Arc::clone(&self.user.stage.world);
        let (scenario, rng) = (&world.plan.scenario, &mut self.user.rng);
        if scenario.free_queued == 0
            || world.now() > world.plan.quiet_micros
            || !rng.chance(scenario.free_queued)
        {
            return;
        }
        let round_trips = 8 * scenario.delay_micros.1;
        let scans_in = rng.below(delay + round_trips);
        // The operator confirms immediately, during the adoption, or during the work and its retry.
        let frees_in = match rng.index(3) {
            0 => scans_in,
            1 => (delay + rng.below(2 * round_trips)).saturating_sub(round_trips),
            _ => delay + rng.below(scenario.hold_ms.1 * 1000 + round_trips),
        };
        let client = rng.index(world.plan.clients);
        let mut operator = self.broker();
        operator.user.client = client;
        operator.start(move |operator| async move {
            sleep(Duration::from_micros(scans_in)).await;
            let pause = Duration::from_micros(frees_in.saturating_sub(scans_in));
            operator.free_queued(pause).await;
        });
    }

    /// Finds the tickets of the payment's lock, and frees each ticket after `pause`.
    async fn free_queued(mut self, pause: Duration) {
        let stage = Arc::clone(&self.user.stage);
        let (world, name) = (&stage.world, &stage.names[self.payment]);
        let Some(nodes) = nodes_of(&stage.clients[self.user.client]) else {
            return;
        };
        let prefix = &nodes.env.settings.key_prefix;
        let lock = match self.lock_type {
            LockType::Mutex | LockType::Once | LockType::Multi => Keys::new(prefix, name),
            LockType::Write => Keys::rwlock(prefix, name),
            LockType::Permit => Keys::semaphore(prefix, POOL, 1, 1),
        };
        let lock = lock.expect("the name is valid");
        let reading = read_lock(&nodes, &lock, world.plan.node_timeout).await;
        for holder in reading.holders {
            let (Some(ticket), Some(owner)) = (holder.ticket(&nodes).await, holder.owner()) else {
                continue;
            };
            sleep(pause).await;
            self.maybe_crash();
            let patience = self.user.some_ms((0, 20));
            let is_cancelled = self.user.rng.chance(world.plan.scenario.cancel);
            let patience = is_cancelled.then_some(patience);
            let owner = TicketId::published_by(owner);
            world.judge().freeing_began(owner.as_str());
            let freeing = expire_ticket(&nodes, &lock, &ticket);
            // The call reads the lock, deletes the key, and reads the lock again.
            let limit = world.plan.call_slack() * 3;
            let result = self.user.call("free_queued", limit, patience, freeing);
            let count = match result.await {
                Some(Ok(true)) => Count::TicketFreed,
                Some(Ok(false)) => Count::NoTicketToFree,
                _ => Count::FreeInterrupted,
            };
            world.judge().count(count);
            stage.check_jobs();
        }
    }
}
