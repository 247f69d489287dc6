//! The attempts of a call that does not wait: `try_acquire`, and any call whose wait is zero.
//!
//! Applications drop a job as a duplicate if such a call reports "held", so that result needs evidence. A split vote is
//! retried, because all competing callers may have lost it. A refusal by a minority of the nodes is an error.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::acquire::acquisition::{Acquisition, LockRequest, boxed};
use crate::config::LeaseOptions;
use crate::engine::Engine;
use crate::error::{NodeStatus, Result};
use crate::lease::{LocalWaiter, Share};
use crate::quorum::{
    Acquired, ClaimFailure, Evidence, FailReason, Strategy, VoteFailure, has_waiters,
};
use crate::runtime::return_to_engine;
use crate::types::Mode;

/// The maximum number of slots that a non-waiting semaphore call tries after its first guess. A slot can be free on the
/// queue node and held on the others.
const SLOT_ATTEMPTS_MAX: usize = 4;

/// The maximum number of slots that such a call tries if no node can keep a queue.
const GUESSES_MAX: u32 = 16;

/// The maximum number of retries after a vote that had no known winner.
const RETRIES_MAX: u32 = 5;

/// The bounds of the unit of backoff between those retries. The unit is the measured round trip.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// Acquires the lock without waiting. Returns `None` if it is contended.
pub(crate) async fn try_acquire(
    engine: Arc<Engine>,
    request: impl Into<LockRequest>,
    options: LeaseOptions,
) -> Result<Option<Share>> {
    let mut acquisition = Acquisition::new(engine, request.into(), options, "try_acquire");
    let local_waiter = acquisition.join_queue()?;
    match acquisition.without_waiting(local_waiter).await? {
        Ok(share) => Ok(Some(share)),
        Err(failure) if failure.is_contended() => {
            acquisition
                .engine
                .events
                .contended(&acquisition.request.keys);
            Ok(None)
        }
        Err(failure) => Err(acquisition.final_error(&failure)),
    }
}

/// Returns the failure of a call that yields to earlier callers without an attempt.
fn yielded() -> ClaimFailure {
    ClaimFailure::unsent(FailReason::Vote(VoteFailure::Contended))
}

impl Acquisition {
    /// Acquires the lock if it is free. The outer error is permanent, and is already reported.
    pub(super) async fn without_waiting(
        &mut self,
        local_waiter: LocalWaiter,
    ) -> Result<Result<Share, ClaimFailure>> {
        // Readers do not exclude each other, and a semaphore may have a free slot while another caller has the turn.
        let is_exclusive = !self.request.is_read() && !self.request.keys.is_slot_choice_pending();
        let turn = is_exclusive.then(|| local_waiter.try_turn()).flatten();
        if is_exclusive && turn.is_none() && local_waiter.is_contended() {
            return Ok(Err(yielded()));
        }
        self.connect().await?;
        let _voting = self.refresh_nodes();
        match self.try_until_decided().await {
            Ok(acquired) => {
                self.job = acquired.job;
                self.begin_lease(acquired, local_waiter).map(Ok)
            }
            Err(failure) => self.check_retryable(failure).map(Err),
        }
    }

    /// Tries to acquire the lock, and retries within the node timeout while no caller is known to have won.
    pub(super) async fn try_until_decided(&mut self) -> Result<Acquired, ClaimFailure> {
        let settings = &self.nodes.env.settings;
        // Like a single attempt, the call may take twice an explicit timeout.
        let steps = 1 + u32::from(settings.node_timeout.is_some());
        let budget = settings.node_timeout(self.options.ttl) * steps;
        let deadline = Instant::now() + budget;
        match self.try_once().await {
            Err(failure) if failure.is_undecided() => {
                boxed(|| self.retry_undecided(failure, deadline, budget)).await
            }
            result => result,
        }
    }

    async fn retry_undecided(
        &mut self,
        mut last: ClaimFailure,
        mut deadline: Instant,
        budget: Duration,
    ) -> Result<Acquired, ClaimFailure> {
        return_to_engine();
        let mut has_restarted = false;
        for retry in 1..=RETRIES_MAX {
            // Callers that have waited for the same pause often split the vote, so they get their time again.
            if !has_restarted && self.allow_for_pause() {
                self.nodes.wait_out_pause(Some(&self.request.keys)).await;
                (deadline, has_restarted) = (Instant::now() + budget, true);
            }
            let slowest = last.outcomes.iter().map(|outcome| outcome.elapsed).max();
            let unit = slowest.unwrap_or_default().clamp(BACKOFF_MIN, BACKOFF_MAX);
            let pause = unit / 2 + self.nodes.env.jitter(unit * 2 * retry);
            let attempt = async {
                sleep(pause).await;
                self.engine.calls.check_open().ok()?;
                Some(self.try_once().await)
            };
            match timeout_at(deadline, attempt).await {
                // The latest vote counts. The callers that split an earlier vote may all lack a majority.
                Ok(Some(Err(failure))) if failure.is_undecided() => last = failure,
                Ok(Some(result)) => return result,
                Err(_) if !has_restarted && self.allow_for_pause() => {}
                Ok(None) | Err(_) => {
                    // The competing callers have had too few chances to win. Waiters ahead remain a valid cause.
                    if retry <= 2 && last.refusals.waiters_ahead.is_none() {
                        last.refusals.evidence = Evidence::Minority;
                    }
                    break;
                }
            }
        }
        if last.refusals.evidence == Evidence::Minority {
            last.reason = FailReason::Vote(VoteFailure::Unavailable);
        }
        Err(last)
    }

    /// Returns true if a lock that was contended a moment ago still has waiters. An attempt would fail then, and would
    /// hold keys that the first waiter needs, so a loop of attempts could starve that waiter.
    async fn yields_to_waiters(&self) -> bool {
        let (contention, keys) = (&self.engine.env.contention, &self.request.keys);
        // The waiters may be readers, which do not block a shared mode.
        let is_shared = self
            .request
            .rw_state
            .is_some_and(|state| state.mode != Mode::Write);
        if is_shared || self.is_upgrade() || !contention.contains(&keys.queue_key()) {
            return false;
        }
        // A semaphore may have slots to spare, which its queue node decides in the next step.
        keys.is_slot_choice_pending() && self.nodes.queue_node(keys, |_| false).is_some()
            || boxed(|| has_waiters(&self.nodes, keys)).await == Some(true)
    }

    /// Tries one choice of slots after another, because no node can choose them.
    async fn guess_slots(&mut self) -> Result<Acquired, ClaimFailure> {
        let deadline = Instant::now() + self.nodes.env.settings.node_timeout(self.options.ttl);
        // The first guesses can be outdated hints.
        let mut guesses = self
            .request
            .keys
            .total_permits()
            .saturating_mul(2)
            .min(GUESSES_MAX);
        loop {
            guesses -= 1;
            match self.attempt(Strategy::Newcomer).await {
                Err(failure)
                    if failure.is_contended() && guesses > 0 && Instant::now() < deadline => {}
                result => return result,
            }
        }
    }

    /// Makes one attempt on all nodes. If the guessed slots of a semaphore are held, lets the queue node choose others.
    async fn try_once(&mut self) -> Result<Acquired, ClaimFailure> {
        let first = match self.yields_to_waiters().await {
            true => Err(yielded()),
            false => self.attempt(Strategy::Newcomer).await,
        };
        if !self.request.keys.is_slot_choice_pending() {
            return first;
        }
        match first {
            Err(failure) if matches!(failure.reason, FailReason::Vote(VoteFailure::Contended)) => {
                let mut waiter = self.waiter();
                let (mut last, mut full_on) = (failure, None);
                for _ in 0..SLOT_ATTEMPTS_MAX {
                    let queue_node = match full_on {
                        Some(queue_node) => Some(waiter.alternative_to(queue_node)),
                        None => waiter.queue_node(),
                    };
                    let Some(queue_node) = queue_node else {
                        drop(waiter);
                        return boxed(|| self.guess_slots()).await;
                    };
                    let position = waiter.position_on(queue_node);
                    last = match self
                        .attempt(Strategy::QueueFirst(queue_node, position))
                        .await
                    {
                        Ok(acquired) => return Ok(acquired),
                        Err(failure) => failure,
                    };
                    if self.can_do_without_queue_node(Some(queue_node), &last) {
                        waiter.record_failure(Some(queue_node), &last);
                        if full_on.is_none() {
                            continue;
                        }
                        drop(waiter);
                        return boxed(|| self.guess_slots()).await;
                    }
                    let is_contended =
                        matches!(last.reason, FailReason::Vote(VoteFailure::Contended));
                    if !is_contended {
                        break;
                    }
                    // Either the chosen slot was free only on the queue node, and another slot may work. Or the queue
                    // node has no free slot, possibly because of stale keys, and one other node is asked.
                    let nodes = &self.nodes;
                    let is_last = full_on.is_some() || nodes.size() == nodes.quorum();
                    if let Some(ahead) = last.refusals.waiters_ahead {
                        // With waiters ahead, a slot that is free on the other nodes is theirs.
                        if is_last || ahead > 0 {
                            // The callers ahead of a free slot may not wait either, and may all leave without it.
                            if ahead > 0 && last.outcomes[queue_node].status == NodeStatus::Queued {
                                last.refusals.evidence = Evidence::SplitVote;
                            }
                            break;
                        }
                        full_on = Some(queue_node);
                    }
                    waiter.record_failure(Some(queue_node), &last);
                }
                Err(last)
            }
            first => first,
        }
    }
}
