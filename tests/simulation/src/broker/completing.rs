//! Ends a successful job with `complete` or with the last step of `handle`, and reports its completion to the oracles.

use std::collections::BTreeSet;

use quorlock::Guard;
use quorlock::testing::owner_of;
use quorlock::testing::types::quorum;

use crate::broker::Actor;
use crate::judge::causes::StoredKey;
use crate::judge::jobs::Completion;
use crate::judge::publishing::Message;
use crate::net::micros;
use crate::net::server::Server;

impl Actor {
    /// Calls `complete`. Returns true to acknowledge the message.
    pub(super) async fn complete(&mut self, message: &Message, guard: &Guard) -> bool {
        let (world, client) = (&self.user.stage.world, self.user.client);
        // Every second client ends its jobs like Python's queue adapters.
        if client.is_multiple_of(2) {
            guard.keep_finished_work();
            guard.skip_final_renewal();
        }
        let completion = Completion::begin(world.now(), client, guard);
        let completing = self
            .user
            .call("complete", world.plan.ttl, None, guard.complete());
        if let Some(Ok(())) = completing.await {
            world
                .judge()
                .work_recorded(world.now(), completion, message);
        }
        // After an error, some applications fail the job, and the broker then delivers it again.
        self.user.rng.chance(800)
    }

    /// Calls the last step of `handle`. Returns true to acknowledge the message.
    ///
    /// That step also succeeds if its record is unconfirmed. The job therefore counts as completed only if a majority
    /// has released the lock during the call. The marks are not read, because a missing mark is the fault to detect.
    pub(super) async fn end_handle(&self, message: &Message, guard: &Guard) -> bool {
        let (world, client) = (&self.user.stage.world, self.user.client);
        let server_runs = || Vec::from_iter(world.net().servers.iter().map(Server::run_number));
        let (began, before, runs_before) = (world.now(), self.keys_of(guard), server_runs());
        let completion = Completion::begin(began, client, guard);
        let ending = self
            .user
            .call("complete", world.plan.ttl, None, guard.start_end_job(true));
        if !matches!(ending.await, Some(Ok(()))) {
            return false;
        }
        let (now, after, runs) = (world.now(), self.keys_of(guard), server_runs());
        let names = BTreeSet::from_iter(before.iter().map(|key| &key.name));
        let is_unexpired = |key: &&StoredKey| micros(key.ttl) / 100 * 99 > now - began + 1000;
        let has_released = |node: &usize| {
            let held = before.iter().filter(|key| key.node == *node);
            !names.is_empty()
                && held.filter(is_unexpired).count() == names.len()
                && runs[*node] == runs_before[*node]
                && after.iter().all(|key| key.node != *node)
        };
        let released = (0..runs.len()).filter(has_released).count();
        // `break_lock` and `close` also remove keys, and write no mark.
        let has_other_cause =
            world.plan.scenario.lock_breaks.1 > 0 || world.judge().closing.contains(&client);
        if released >= quorum(runs.len()) && !has_other_cause {
            world.judge().work_recorded(now, completion, message);
        }
        true
    }

    /// Returns the keys of `guard` on all servers.
    fn keys_of(&self, guard: &Guard) -> Vec<StoredKey> {
        let (mut keys, owner) = (self.user.stage.stored_keys(), Some(owner_of(guard)));
        keys.retain(|key| key.owner == owner);
        keys
    }
}
