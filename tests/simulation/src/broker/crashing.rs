//! Jobs that kill their workers, and adapters that requeue a paused job.

use std::time::Duration;

use quorlock::{Error, ErrorKind, Ticket};

use crate::broker::{Actor, Response};
use crate::net::micros;

/// The chance, in thousandths, that a run kills its worker while the payment has crashes left.
const FATAL_RUN: u64 = 850;

/// Returns true if `error` rejects a delivery because its job is paused.
pub(super) fn is_pause(error: &Error) -> bool {
    error.kind() == ErrorKind::Contended && error.to_string().contains("the job is paused")
}

impl Actor {
    fn has_crashes_left(&self) -> bool {
        let killed = self.user.stage.world.judge().killed_workers(self.payment);
        self.scenario
            .backlog
            .is_some_and(|backlog| killed < backlog.crashes_max)
    }

    /// Returns true if this worker leaves a fatal job to the other processes, because client 0 always survives.
    pub(super) fn avoids_job(&self) -> bool {
        let (stage, plan) = (&self.user.stage, &self.user.stage.world.plan);
        let closing = plan.closing.map(|(client, _)| client);
        let can_work = |client| Some(client) != closing && !stage.is_stranded(client);
        self.user.client == 0 && self.has_crashes_left() && (1..plan.clients).any(can_work)
    }

    /// Sometimes lets the running job of `delivery` kill this process. Returns true if it did.
    pub(super) fn is_killed_by_job(&mut self, delivery: usize) -> bool {
        let client = self.user.client;
        let is_killed = client != 0 && self.has_crashes_left() && self.user.rng.chance(FATAL_RUN);
        if is_killed {
            let world = &self.user.stage.world;
            world.judge().run_crashed(self.payment, delivery);
            world.with_net(|net, now| net.kill_process(now, client));
        }
        is_killed
    }

    /// Requeues the paused `delivery` for the time that the engine recommends.
    pub(super) async fn requeue_paused(&self, delivery: usize, ticket: &Ticket) -> Response {
        let (stage, world) = (&self.user.stage, &self.user.stage.world);
        let pause_end = world
            .judge()
            .delivery_paused(world.now(), self.payment, delivery);
        let client = &stage.clients[self.user.client];
        let reading = client.start_copy_delay(ticket.resource(), Some(ticket));
        let delay = reading.await.unwrap_or(Duration::ZERO);
        let due = world.now() + micros(delay);
        world.judge().expect_delay(self.payment, due.min(pause_end));
        Response::Requeue(delay)
    }
}
