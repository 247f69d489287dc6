//! Editors, who hold the ordinary mutex with the name of a run-once payment while that payment is published.

use std::sync::Arc;
use std::time::Duration;

use quorlock::AcquireOptions;
use tokio::time::sleep;

use crate::broker::Actor;
use crate::net::micros;
use crate::wanted::places_of;

impl Actor {
    /// Edits the payment in random processes, and starts a publisher during each edit.
    pub(super) async fn edit_repeatedly(mut self) {
        let world = Arc::clone(&self.user.stage.world);
        let edits = self.user.rng.within(self.scenario.edits);
        for _ in 0..edits {
            let pause = self.user.rng.below(world.plan.quiet_micros / edits / 2);
            sleep(Duration::from_micros(pause)).await;
            let delay = self.user.rng.below(micros(world.plan.ttl));
            self.broker()
                .start(move |caller| caller.publish_until_accepted(delay));
            let client = self.user.rng.index(world.plan.clients);
            let actor = self.with_user();
            self.user.run_in(client, |user| actor(user).edit()).await;
        }
    }

    async fn edit(mut self) {
        let stage = Arc::clone(&self.user.stage);
        let (world, lock) = (&stage.world, self.lock());
        let wait = self.user.some_ms((0, 300));
        self.maybe_crash();
        // Like a worker, the editor is a reason for workers to find the lock held.
        let edit =
            (world.judge()).lock_use_began(world.now(), self.user.client, self.payment, None);
        let acquiring = lock.acquire(AcquireOptions::new().wait(wait));
        if let Some(Ok(guard)) = self.user.call("acquire", wait, None, acquiring).await {
            let guard = Arc::new(guard);
            let number = self.user.watch(&places_of(&stage.names, &guard), &guard);
            sleep(self.user.some_ms((0, micros(world.plan.ttl) * 3 / 2000))).await;
            world.judge().set_releasing(number, true);
            let _ = guard.release().await;
        }
        world.judge().delivery_ended(world.now(), edit);
    }
}
