//! A run-once job whose deliveries a script controls. Its workers are those of the random scenarios.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::{Error, Ticket};

use crate::broker::{Actor, LockType, Response, start_publishers};
use crate::counts::Count;
use crate::judge::publishing::{Message, Offer};
use crate::scenario::PublishScenario;
use crate::user::{Stage, User};

/// The only job in the broker.
pub(crate) struct QueuedJob {
    stage: Arc<Stage>,
    scenario: PublishScenario,
    message: Message,
    is_acknowledged: Arc<AtomicBool>,
}

fn actor(stage: &Arc<Stage>, scenario: PublishScenario, client: usize) -> Actor {
    Actor {
        user: User::new(stage, client, 0),
        scenario,
        payment: 0,
        lock_type: LockType::Once,
        without_relock: 0,
        head: None,
    }
}

impl QueuedJob {
    /// Publishes the job, and stores its message without delivering it.
    pub(crate) async fn publish(stage: &Arc<Stage>, scenario: PublishScenario) -> Self {
        Self::publish_slowly(stage, scenario, async {}).await
    }

    /// Publishes the job with a send that returns only after `during_send`.
    pub(crate) async fn publish_slowly(
        stage: &Arc<Stage>,
        scenario: PublishScenario,
        during_send: impl Future<Output = ()>,
    ) -> Self {
        start_publishers(stage, scenario, 0);
        let (world, publisher) = (&stage.world, actor(stage, scenario, 0));
        let send = |ticket: Ticket| {
            let (now, mut judge) = (world.now(), world.judge());
            let offer = Offer {
                payment: 0,
                ttl: ticket.ttl(),
                retried_job: None,
                backoff: Duration::ZERO,
                is_slow: false,
                sent_at: now,
                send_ends_at: now,
            };
            judge.ticket_offered(ticket.id(), offer);
            let message = Message {
                payment: 0,
                job: judge.job_published(),
                owner: ticket.id().to_owned(),
                ticket: ticket.encode(),
                due: now,
            };
            judge.message_stored(now, &message, false);
            async {
                during_send.await;
                Ok::<_, Error>(message)
            }
        };
        let once = publisher.once().expect("the lock is run-once");
        let sent = once.publish(publisher.options(), send).await;
        QueuedJob {
            stage: Arc::clone(stage),
            scenario,
            message: sent.expect("nothing fails").expect("the lock is free"),
            is_acknowledged: Arc::default(),
        }
    }

    /// Starts one delivery in `client`. The message stays in the broker.
    pub(crate) fn deliver_to(&self, client: usize) {
        let (message, is_acknowledged) = (self.message.clone(), Arc::clone(&self.is_acknowledged));
        actor(&self.stage, self.scenario, client).start(|worker| async move {
            let response = worker.process(message, &AtomicBool::new(false)).await;
            is_acknowledged.store(response == Some(Response::Acknowledge), Ordering::Relaxed);
        });
    }

    /// Returns true if the last worker has responded with an acknowledgement.
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.is_acknowledged.load(Ordering::Relaxed)
    }

    /// Removes the message of the finished job.
    pub(crate) fn acknowledge(&self) {
        let world = &self.stage.world;
        world
            .judge()
            .message_removed(world.now(), &self.message, true);
    }

    /// Fails the job permanently, and discards its message like a lost retry.
    pub(crate) async fn discard(&self) {
        self.stage
            .world
            .judge()
            .job_failed(&self.message, Count::JobFailed);
        let mut broker = actor(&self.stage, self.scenario, 0).broker();
        broker
            .deliver(self.message.clone(), Arc::new(AtomicBool::new(true)))
            .await;
    }

    /// Publishes the payment again. The broker delivers a new job automatically.
    pub(crate) async fn publish_copy(&self) {
        let published = actor(&self.stage, self.scenario, 0).publish().await;
        published.expect("nothing fails");
    }
}
