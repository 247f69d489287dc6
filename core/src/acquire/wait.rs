//! The loop of a caller that waits on the nodes: pause, attempt, and record the failure.
//!
//! Dropping the future at any point rolls back the current attempt. Dropping the [`Waiter`] leaves the queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::acquire::acquisition::{Acquisition, boxed};
use crate::acquire::heartbeat::FRONT;
use crate::acquire::waiter::{Trigger, Waiter};
use crate::error::Result;
use crate::lease::LocalWaiter;
use crate::quorum::{Acquired, ClaimFailure, FailReason, Strategy};

/// How long a client expects a stale key on the queue node after it has acquired a lock without that node.
const STALE_KEY_SUSPECTED: Duration = Duration::from_secs(2);
/// The shortest wait for which a waiter defers polls. With less time, it could time out on a free lock.
const LONG_WAIT: Duration = Duration::from_secs(3);

impl Acquisition {
    /// Retries until the lock is acquired or the deadline passes. Waits on the queue node, or with jittered backoff if
    /// no node can keep a queue. `last` is the failure of the previous attempt, if there was one.
    pub(super) async fn wait(
        &mut self,
        waiter: &mut Waiter,
        local_waiter: &LocalWaiter,
        mut last: Option<ClaimFailure>,
    ) -> Result<Acquired> {
        let (mut tries, mut releases_seen) = (0, local_waiter.releases());
        let mut was_interrupted = false;
        waiter.can_defer_polls = Instant::now() + LONG_WAIT <= self.deadline.at;
        loop {
            let mut is_notified = false;
            if let Some(failure) = &last {
                tries += 1;
                waiter.record_latency(failure);
                let pause = waiter.pause(failure, tries);
                if !pause.is_zero() && Instant::now() < self.deadline.at {
                    is_notified = boxed(|| {
                        self.unless_closed(self.idle(waiter, pause, local_waiter, releases_seen))
                    })
                    .await?;
                }
                self.allow_for_pause();
                if !is_notified && Instant::now() >= self.deadline.at {
                    if !waiter.has_untried_slots() {
                        return Err(self.final_error(failure));
                    }
                    return boxed(|| self.try_other_slots(waiter, local_waiter, failure)).await;
                }
                let open = self.engine.calls.check_open();
                open.map_err(|closed| self.report_failure(closed, failure.outcomes.clone()))?;
            }
            let _voting = self.refresh_nodes();
            // A notification from a queue on the old node list does not count.
            is_notified &= !waiter.switch_nodes(&self.nodes);
            let mut trigger = waiter.trigger(is_notified);
            releases_seen = local_waiter.releases();
            // A rollback can notify this waiter, so the check after an interrupted check always runs to its end.
            let may_interrupt = trigger == Trigger::StaleKeyCheck
                && self.request.keys.is_semaphore()
                && !std::mem::take(&mut was_interrupted);
            let (queue_node, result) = if may_interrupt {
                let attempt;
                (trigger, attempt) = boxed(|| self.check_other_node(waiter, local_waiter)).await;
                was_interrupted = trigger == Trigger::Notification;
                attempt
            } else {
                self.attempt_as(waiter, trigger, local_waiter).await
            };
            let mut failure = match result {
                Ok(mut acquired) => {
                    acquired.queued = queue_node.is_some() && last.is_some();
                    acquired.held.position =
                        queue_node.and_then(|queue_node| waiter.depart(queue_node, local_waiter));
                    let keys = &self.request.keys;
                    if acquired.bypassed_queue_node
                        || trigger == Trigger::StaleKeyCheck && keys.is_semaphore()
                    {
                        self.engine
                            .bypassed_queue_nodes
                            .insert_for(&keys.queue_key(), STALE_KEY_SUSPECTED);
                    }
                    return Ok(acquired);
                }
                Err(failure) => self.check_retryable(failure)?,
            };
            if Instant::now() >= self.deadline.at
                && self.can_do_without_queue_node(queue_node, &failure)
            {
                waiter.leave_queues();
                return match self.attempt(Strategy::Newcomer).await {
                    Ok(acquired) => Ok(acquired),
                    Err(failure) => Err(self.final_error(&self.check_retryable(failure)?)),
                };
            }
            waiter.after_failure(queue_node, &failure, trigger);
            if !matches!(failure.reason, FailReason::QueueNodeFailed) {
                local_waiter.set_contended(failure.is_contended());
            }
            if let Some(earlier) = &last {
                failure.inherit_outcomes(earlier);
            }
            last = Some(failure);
        }
    }

    /// Tries a semaphore's other slots after the wait has ended, for at most one node timeout. A slot that only the queue
    /// node granted does not show that the semaphore is full, and a call without a wait would try others too.
    async fn try_other_slots(
        &mut self,
        waiter: &mut Waiter,
        local_waiter: &LocalWaiter,
        failure: &ClaimFailure,
    ) -> Result<Acquired> {
        let limit = self.deadline.at + self.nodes.env.settings.node_timeout(self.options.ttl);
        let mut last = None;
        while waiter.has_untried_slots()
            && Instant::now() < limit
            && self.engine.calls.check_open().is_ok()
        {
            let _voting = self.refresh_nodes();
            waiter.switch_nodes(&self.nodes);
            let attempt = self.attempt_as(waiter, Trigger::Timer, local_waiter);
            match timeout_at(limit, attempt).await {
                Ok((_, Ok(acquired))) => return Ok(acquired),
                Ok((queue_node, Err(failure))) => {
                    waiter.record_failure(queue_node, &failure);
                    last = Some(self.check_retryable(failure)?);
                }
                Err(_) => break,
            }
        }
        Err(self.final_error(last.as_ref().unwrap_or(failure)))
    }

    /// Asks another node for a semaphore's slots. If a notification arrives first, rolls back and asks the queue node.
    /// Returns the last attempt with its trigger.
    ///
    /// A notification usually means that the queue node has free slots. That node does not know which slots the other
    /// node has picked, and could assign the same slots to the next waiter, which would then lose its turn.
    async fn check_other_node(
        &mut self,
        waiter: &mut Waiter,
        local_waiter: &LocalWaiter,
    ) -> (Trigger, (Option<usize>, Result<Acquired, ClaimFailure>)) {
        let listener = Arc::clone(&waiter.listener);
        // Near the deadline, there is no time to repeat the check if the queue node still has a stale key.
        let margin = self.nodes.env.settings.stall_timeout(self.options.ttl);
        let time_left = self
            .deadline
            .at
            .saturating_duration_since(Instant::now() + margin);
        tokio::select! {
            biased;
            Ok(()) = timeout(time_left, listener.notified()), if !time_left.is_zero() => {}
            attempt = self.attempt_as(waiter, Trigger::StaleKeyCheck, local_waiter) => {
                return (Trigger::StaleKeyCheck, attempt);
            }
        }
        let attempt = self.attempt_as(waiter, Trigger::Notification, local_waiter);
        (Trigger::Notification, attempt.await)
    }

    /// Makes one attempt for `waiter`. Also returns the node in whose queue it is afterwards.
    async fn attempt_as(
        &mut self,
        waiter: &mut Waiter,
        trigger: Trigger,
        local_waiter: &LocalWaiter,
    ) -> (Option<usize>, Result<Acquired, ClaimFailure>) {
        loop {
            self.arrivals_at_attempt = local_waiter.arrivals();
            let strategy = waiter.prepare(trigger, local_waiter.followers());
            let (mut queue_node, omits_slots) = (strategy.queue_node(), strategy.omits_slots());
            let on_outage = |failure: &ClaimFailure| {
                local_waiter.set_contended(false);
                if waiter.leave_without_majority(failure) {
                    queue_node = None;
                }
                queue_node.is_none()
            };
            match self.attempt_or(strategy, on_outage).await {
                // Joining and polling count as one attempt.
                Err(failure) if omits_slots && waiter.needs_slots_after(&failure) => {
                    self.attempts -= 1
                }
                result => return (queue_node, result),
            }
        }
    }

    /// Sleeps for `pause`, and then for as long as heartbeats show waiters ahead. Returns true for a notification.
    async fn idle(
        &self,
        waiter: &mut Waiter,
        pause: Duration,
        local_waiter: &LocalWaiter,
        releases_seen: u64,
    ) -> bool {
        let mut until = waiter.poll_by(Instant::now() + pause);
        let listener = Arc::clone(&waiter.listener);
        while !waiter
            .sleep(until.min(self.deadline.at), local_waiter, releases_seen)
            .await
        {
            let may_idle =
                Instant::now() < self.deadline.at && self.engine.membership.is_current(&self.nodes);
            let Some(queue_node) = waiter.heartbeat_node().filter(|_| may_idle) else {
                return false;
            };
            if waiter.last_progress.0 < Some(FRONT) {
                waiter.renew_intents(queue_node);
            }
            let interval = tokio::select! {
                biased;
                () = listener.notified() => return true,
                interval = waiter.heartbeat(queue_node) => interval,
                () = sleep_until(self.deadline.at) => None,
            };
            match interval {
                Some(interval) => until = Instant::now() + interval,
                None => return false,
            }
        }
        true
    }
}
