//! Operators who forget the completion record of a payment, while other clients check and publish that payment.

use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::nodes_of;
use quorlock::testing::protocol::{Command, Reply};
use quorlock::testing::quorum::{NodeSet, Round, ask_all};
use quorlock::testing::types::{Keys, TicketId};
use quorlock::{AcquireOptions, ErrorKind};
use tokio::time::sleep;

use crate::broker::Actor;
use crate::judge::publishing::Forgotten;

/// How long a call can wait for the expiry of a record that keeps returning.
const REMOVALS: Duration = Duration::from_millis(4300);

/// The most rounds in one call: the acquire, a read and two writes for each removal, the last read and the release.
const ROUNDS: u32 = 15;

/// The number of checks that one checker makes.
const CHECKS: u32 = 40;

impl Actor {
    /// Calls `forget` `calls` times. Most calls follow a completion of the payment.
    pub(super) async fn forget_repeatedly(mut self, calls: u64) {
        let world = Arc::clone(&self.user.stage.world);
        for _ in 0..calls {
            let share = world.plan.quiet_micros / calls;
            let gives_up_at = world.now() + self.user.rng.below(share);
            while world.now() < gives_up_at && !world.judge().is_still_paid(self.payment) {
                sleep(world.plan.tick()).await;
            }
            sleep(self.user.some_ms((0, 50))).await;
            self.start_checkers();
            self.start_publishers_during_call();
            let client = self.user.rng.index(world.plan.clients);
            let actor = self.with_user();
            let forgetting = self.user.run_in(client, |user| actor(user).forget());
            forgetting.await;
            self.broker()
                .start(|caller| caller.publish_until_accepted(0));
        }
    }

    async fn forget(mut self) {
        let stage = Arc::clone(&self.user.stage);
        let (world, scenario) = (&stage.world, &stage.world.plan.scenario);
        let once = self.once().expect("only run-once payments are forgotten");
        let wait = self.user.some_ms((0, 300)) * u32::from(self.user.rng.chance(500));
        let longest_patience = [20, 1100][self.user.rng.index(2)];
        let patience = self.user.some_ms((0, longest_patience));
        let patience = self.user.rng.chance(scenario.cancel).then_some(patience);
        self.maybe_crash();
        let call = world
            .judge()
            .forget_began(world.now(), self.user.client, self.payment);
        let forgetting = once.start_forget(AcquireOptions::new().wait(wait));
        let limit = wait + REMOVALS + world.plan.call_slack() + world.plan.node_timeout * ROUNDS;
        let result = match self.user.call("forget", limit, patience, forgetting).await {
            Some(Ok(true)) => Forgotten::Removed,
            Some(Ok(false)) => Forgotten::NoRecord,
            Some(Err(error))
                if matches!(error.kind(), ErrorKind::Contended | ErrorKind::Timeout) =>
            {
                Forgotten::Contended
            }
            Some(Err(_)) | None => Forgotten::Interrupted,
        };
        world.judge().forget_ended(world.now(), call, result);
        stage.check_jobs();
    }

    /// Starts clients that check the record without the lock, either during the first round trips or during the wait.
    fn start_checkers(&mut self) {
        let stage = Arc::clone(&self.user.stage);
        for _ in 0..self.user.rng.within((0, 3)) {
            let mut checker = self.broker();
            checker.user.client = self.user.rng.index(stage.world.plan.clients);
            let (is_last_release, pause_max) =
                (self.user.rng.chance(500), self.user.rng.index(2) * 60);
            checker.start(move |mut checker| async move {
                for _ in 0..CHECKS {
                    checker.check(is_last_release).await;
                    sleep(checker.user.some_ms((1, 1 + pause_max as u64))).await;
                }
            });
        }
    }

    async fn check(&self, is_last_release: bool) {
        let once = self.once().expect("only run-once payments are forgotten");
        if !is_last_release {
            let _ = once.is_done().await;
        } else if let Some(nodes) = nodes_of(&self.user.stage.clients[self.user.client]) {
            let keys = Keys::new(&nodes.env.settings.key_prefix, once.name());
            check_like_last_release(&nodes, keys.expect("the name is valid")).await;
        }
    }

    /// Starts publishers that arrive with the call, during its wait, or when the record has just expired.
    fn start_publishers_during_call(&mut self) {
        for _ in 0..self.user.rng.within((0, 2)) {
            let span = [(0, 10_000), (0, 1_000_000), (1_000_000, 1_040_000)];
            let span = span[self.user.rng.index(span.len())];
            let delay = self.user.rng.within(span);
            self.broker()
                .start(move |caller| caller.publish_until_accepted(delay));
        }
    }
}

/// Sends the commands with which the last release checks a record, and copies it to the nodes that lack it. Those
/// clients run during an upgrade, so this function must not follow changes of the engine.
async fn check_like_last_release(nodes: &NodeSet, keys: Keys) {
    let (settings, asked_at) = (&nodes.env.settings, nodes.env.clock.now());
    let (timeout, mark) = (settings.node_timeout(settings.ttl), TicketId::once());
    let check = Command::CheckDone {
        keys: keys.clone(),
        mark: mark.clone(),
        owner: None,
    };
    let mut round = ask_all(nodes, check, timeout);
    let (mut left_ms, mut lacking, mut replies) = (None, Vec::new(), 0);
    while let Some(response) = round.next().await {
        if let Ok(Reply::DoneFor(left)) = response.result {
            (left_ms, replies) = (left_ms.max(left), replies + 1);
            lacking.extend(left.is_none().then_some(response.node));
        }
    }
    let elapsed = nodes.env.clock.now().since(asked_at) + settings.minority_timeout(settings.ttl);
    let left = Duration::from_millis(left_ms.unwrap_or(0)).saturating_sub(elapsed);
    let ms = left.as_millis() as u64;
    if replies >= nodes.quorum() && ms > 0 {
        let copy = Arc::new(Command::MarkDone { keys, mark, ms }.into());
        let mut round = Round::new(nodes, timeout);
        for node in lacking {
            round.send(node, &copy);
        }
        while round.next().await.is_some() {}
    }
}
