//! Shows the Leftover oracle the key that a rollback may leave after a job, and the most similar keys that it must report.

use std::sync::Arc;

use quorlock::testing::types::{OwnerToken, TicketId};

use crate::broker::directed::QueuedJob;
use crate::directed::{FIRST, sleep_ms, wait_until};
use crate::judge::rollbacks::Rollbacks;
use crate::scenario::PublishScenario;
use crate::user::Stage;

/// The history of a publisher's key that remains on the first of three nodes after its job has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeftKey {
    /// A rollback restored the key, and the job's release then named the owner of a ticket that it had taken over.
    AfterTakeover,
    /// The same happened on a second node, so the keys block every majority.
    OnTwoNodes,
    /// No rollback restored the key.
    WithoutRollback,
    /// The rollback ran on another node.
    RollbackElsewhere,
    /// The rollback followed the release, and so had to delete the key.
    RollbackAfterRelease,
    /// The release named the key's owner, and so had to delete the key.
    WithoutTakeover,
}

impl LeftKey {
    pub(super) async fn play(self, stage: &Arc<Stage>, scenario: PublishScenario) {
        let job = QueuedJob::publish(stage, scenario).await;
        sleep_ms(50).await;
        let mut keys = stage.stored_keys();
        assert_eq!(keys.len(), 3, "every node must have the ticket's key");
        job.deliver_to(FIRST);
        wait_until("the job is done", || job.is_acknowledged()).await;
        job.acknowledge();
        sleep_ms(100).await;

        let owner = keys[0].owner.clone().expect("the key has an owner");
        let ticket = TicketId::published_by(&owner);
        let other = OwnerToken::parse(&format!("q1.{:040}.retry", 1)).expect("the token is valid");
        let named = match self {
            Self::WithoutTakeover => &owner,
            _ => &other,
        };
        let mut rollbacks = Rollbacks::default();
        for node in 0..keys.len() {
            let is_restored = match self {
                Self::WithoutRollback | Self::RollbackAfterRelease => false,
                Self::RollbackElsewhere => node == 1,
                _ => true,
            };
            if is_restored {
                rollbacks.restored(node, &ticket, &owner);
            }
            rollbacks.spent(node, &ticket, named);
            if self == Self::RollbackAfterRelease {
                rollbacks.restored(node, &ticket, &owner);
            }
        }
        keys.truncate(if self == Self::OnTwoNodes { 2 } else { 1 });
        let world = &stage.world;
        world.judge().check_jobs(world.now(), &keys, &rollbacks, 0);
    }
}
