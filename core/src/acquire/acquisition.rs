//! The life of one `acquire` or `upgrade` call. `without_waiting.rs` has the calls that do not wait.
//!
//! 1. The caller joins its client's local queue. Only the first caller there contacts the nodes.
//! 2. Unless the lock is known to be contended, it sends one attempt to all nodes.
//! 3. If that fails, it waits in the queue on the lock's *queue node*, the one node that orders the waiters of all
//!    clients. It attempts again when it is notified or polls (see `waiter.rs`).
//!
//! While it waits, another caller of the same client may hand it the lock directly (a *local handover*).
//!
//! Dropping the future at any point leaves the queues and rolls back the current attempt.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::acquire::upgrade::{prepare_upgrade, try_upgrade};
use crate::acquire::waiter::{Waiter, WriteIntents};
use crate::config::LeaseOptions;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, NodeOutcome, Result};
use crate::lease::{
    HandedLock, Lease, LocalWaiter, Share, describe_local_holder, race_with_handover,
};
use crate::protocol::SpentTicket;
use crate::quorum::{
    Acquired, ClaimFailure, ClaimTarget, FailReason, GRANTED_TOO_LATE, NodeSet, Released,
    SlowNodeRetry, Strategy, TaskToken, VoteFailure, claim, no_quorum_message,
};
use crate::report::WaitingCall;
use crate::runtime::return_to_engine;
use crate::types::{BootTime, Keys, Mode, RwState, TicketId};

/// How long a client expects a stale key on the queue node after it has acquired a lock without that node.
const STALE_KEY_SUSPECTED: Duration = Duration::from_secs(2);

/// The lock that a caller asks for, and how it wants to hold it.
#[derive(Clone)]
pub(crate) struct LockRequest {
    pub(crate) keys: Keys,
    /// The requested mode of a read/write lock. `None` for other lock types.
    pub(crate) rw_state: Option<RwState>,
    /// The expired ticket whose job runs under this lock, and how many milliseconds to remember its completion.
    pub(crate) consumes_ticket: Option<(TicketId, u64)>,
    /// Whether the caller is an election candidate. Its timeouts are routine and are not reported as failures.
    pub(crate) is_campaign: bool,
}

impl From<Keys> for LockRequest {
    fn from(keys: Keys) -> Self {
        LockRequest {
            keys,
            rw_state: None,
            consumes_ticket: None,
            is_campaign: false,
        }
    }
}

impl LockRequest {
    /// Creates a request for a read/write lock.
    pub(crate) fn for_rwlock(keys: Keys, rw_state: Option<RwState>) -> Self {
        LockRequest {
            rw_state,
            ..keys.into()
        }
    }

    /// Returns true if this requests read mode.
    pub(super) fn is_read(&self) -> bool {
        self.rw_state
            .is_some_and(|rw_state| rw_state.mode == Mode::Read)
    }
}

/// The state of one call that acquires or upgrades a lock.
pub(super) struct Acquisition {
    pub(super) engine: Arc<Engine>,
    /// The node list for the current attempt.
    pub(super) nodes: Arc<NodeSet>,
    pub(super) request: LockRequest,
    /// The lease to upgrade, if this call is an upgrade.
    upgraded_lease: Option<Arc<Lease>>,
    pub(super) options: LeaseOptions,
    operation: &'static str,
    started: BootTime,
    deadline: Instant,
    attempts: u32,
    _waiting: Option<WaitingCall>,
}

/// Upgrades `lease` to write mode, waiting up to `options.wait` for readers. A plain reader gets only one attempt.
pub(crate) async fn upgrade(
    engine: Arc<Engine>,
    lease: Arc<Lease>,
    mut options: LeaseOptions,
) -> Result<()> {
    if !prepare_upgrade(&lease, &mut options)? {
        return Ok(());
    }
    Acquisition::upgrading(engine, lease, options)
        .upgrade()
        .await
}

/// Acquires the lock. Waits until `options.wait` has passed or the client is closed.
pub(crate) async fn acquire(
    engine: Arc<Engine>,
    request: impl Into<LockRequest>,
    options: LeaseOptions,
) -> Result<Share> {
    let request = request.into();
    let operation = match request.consumes_ticket {
        Some(_) => "adopt",
        None => "acquire",
    };
    let mut acquisition = Acquisition::new(engine, request, options, operation);
    let mut local_waiter = acquisition.join_queue()?;
    if options.wait.is_zero() {
        return Box::pin(acquisition.last_attempt(local_waiter)).await;
    }
    if acquisition.accepts_handover() {
        local_waiter.expect_hand_over();
    }
    // Readers do not exclude each other, so they need no turn in the local queue.
    let reads = acquisition.request.is_read();
    let mut turn = (!reads).then(|| local_waiter.try_turn()).flatten();
    if turn.is_none() && !reads {
        turn = acquisition.turn(&local_waiter).await?;
        if turn.is_none() {
            return Box::pin(acquisition.last_attempt(local_waiter)).await;
        }
    }
    acquisition.connect().await?;
    if local_waiter.is_held_locally() && acquisition.accepts_handover() {
        let handover = Box::pin(
            acquisition.unless_closed(acquisition.wait_briefly_for_handover(&local_waiter)),
        );
        if let Some(handed) = handover.await? {
            // Free the turn now, so that the next local caller can register before this one releases.
            drop(turn);
            return Ok(acquisition.take_over(handed, local_waiter));
        }
    }
    let mut last = None;
    let is_contended = acquisition
        .engine
        .env
        .contention
        .contains(&acquisition.request.keys.queue_key());
    let needs_slots = acquisition.request.keys.is_slot_choice_pending();
    // An uncontended semaphore has other slots, so the next local caller may proceed concurrently.
    let turn = turn.filter(|_| !needs_slots || is_contended);
    let would_fail = is_contended || !needs_slots && local_waiter.is_held_locally();
    if reads || !would_fail {
        let _voting = acquisition.refresh_nodes();
        let on_outage = |_: &ClaimFailure| {
            local_waiter.set_contended(false);
            false
        };
        match acquisition.attempt_or(Strategy::Newcomer, on_outage).await {
            Ok(acquired) => return acquisition.begin_lease(acquired, local_waiter),
            Err(failure) => {
                local_waiter.set_contended(failure.is_contended());
                last = Some(acquisition.check_retryable(failure)?);
            }
        }
    }
    let turn = match turn {
        None if !reads => acquisition.turn(&local_waiter).await?,
        turn => turn,
    };
    let source = Box::pin(acquisition.wait_with_handover(&local_waiter, last)).await;
    // The next local caller can join the queue on the nodes while this one holds the lock.
    drop(turn);
    match source? {
        LockSource::Nodes(acquired) => acquisition.begin_lease(acquired, local_waiter),
        LockSource::LocalHolder(handed) => Ok(acquisition.take_over(handed, local_waiter)),
    }
}

impl Acquisition {
    pub(super) fn new(
        engine: Arc<Engine>,
        request: LockRequest,
        options: LeaseOptions,
        operation: &'static str,
    ) -> Self {
        let started = engine.env.clock.now();
        let deadline = Instant::now() + options.wait;
        Acquisition {
            nodes: engine.membership.current(),
            _waiting: (!request.is_campaign).then(|| engine.events.waiting()),
            engine,
            request,
            upgraded_lease: None,
            options,
            operation,
            started,
            deadline,
            attempts: 0,
        }
    }

    /// Creates the acquisition that upgrades `lease` to write mode.
    fn upgrading(engine: Arc<Engine>, lease: Arc<Lease>, options: LeaseOptions) -> Self {
        let request = LockRequest {
            keys: lease.held.keys.clone(),
            // An operation number above 1 marks the waiter as an upgrade.
            rw_state: Some(RwState {
                mode: Mode::Write,
                op: u64::MAX,
            }),
            consumes_ticket: None,
            is_campaign: false,
        };
        let acquisition = Acquisition::new(engine, request, options, "upgrade");
        Acquisition {
            upgraded_lease: Some(lease),
            ..acquisition
        }
    }

    /// Upgrades immediately if there are no other readers. Otherwise waits ahead of all other writers.
    async fn upgrade(mut self) -> Result<()> {
        let local_waiter = self.join_queue()?;
        let first = match self.options.wait.is_zero() {
            true => self.try_until_decided().await,
            false => self.attempt(Strategy::Newcomer).await,
        };
        let failure = match first {
            Ok(_) => return Ok(()),
            Err(failure) => self.check_retryable(failure)?,
        };
        if self.deadline <= Instant::now() {
            return Err(self.final_error(&failure));
        }
        self.wait(&local_waiter, Some(failure)).await.map(|_| ())
    }

    /// Acquires the lock if it is free now, and otherwise returns the call's error.
    async fn last_attempt(&mut self, local_waiter: LocalWaiter) -> Result<Share> {
        let result = self.without_waiting(local_waiter).await?;
        result.map_err(|failure| self.final_error(&failure))
    }

    pub(super) fn is_upgrade(&self) -> bool {
        self.upgraded_lease.is_some()
    }

    /// Returns true if this call can receive the lock by local handover.
    fn accepts_handover(&self) -> bool {
        let request = &self.request;
        let is_plain = request.rw_state.is_none() && request.consumes_ticket.is_none();
        self.options.local_handover && is_plain && !request.keys.is_multi()
    }

    pub(super) fn join_queue(&self) -> Result<LocalWaiter> {
        let limit = self.engine.env.settings.waiters_max;
        // A semaphore has one local queue for each request size. Only the queue node decides whether a small request
        // may overtake a large one.
        let joined = self.engine.local_queues.join(&self.request.keys, limit);
        joined.map_err(|full| self.report_failure(full, Vec::new()))
    }

    /// Waits for this caller's turn to contact the nodes. Returns `None` if the wait was too short for the caller ahead
    /// to find out whether the lock is held.
    async fn turn(&self, local_waiter: &LocalWaiter) -> Result<Option<OwnedSemaphorePermit>> {
        // Rare paths are boxed throughout this file. That keeps the future small, and every call allocates one.
        let turn = Box::pin(self.unless_closed(timeout_at(self.deadline, local_waiter.turn())));
        match turn.await? {
            Ok(Some(turn)) => Ok(Some(turn)),
            _ if !local_waiter.is_contended()
                && self.options.wait < self.nodes.env.settings.stall_timeout(self.options.ttl) =>
            {
                Ok(None)
            }
            // The caller ahead is blocked by unreachable nodes, so report that instead of contention.
            _ if !local_waiter.is_contended() || !self.engine.membership.current().can_vote() => {
                let error =
                    Self::no_quorum_error(&self.engine.membership.current().connection_outcomes());
                Err(self.report_failure(error, Vec::new()))
            }
            _ => {
                let reason = "earlier calls on the same client are still waiting for the lock";
                Err(self.contention_error(Vec::new(), reason))
            }
        }
    }

    /// Waits for the initial connections, so that connecting does not consume the first attempt's timeout.
    pub(super) async fn connect(&mut self) -> Result<()> {
        self.nodes = self.engine.membership.current();
        let nodes = &self.nodes;
        if nodes.is_connected() {
            return Ok(());
        }
        let until = Instant::now() + nodes.env.settings.connect_timeout;
        Box::pin(self.unless_closed(nodes.wait_connected(until))).await
    }

    /// Switches to the client's current node list, or for an upgrade to the lease's list. Keep the returned token until
    /// the attempt is over: a node list change waits for it.
    #[must_use]
    pub(super) fn refresh_nodes(&mut self) -> Option<TaskToken> {
        if let Some(lease) = &self.upgraded_lease {
            self.nodes = lease.nodes();
            return None;
        }
        let (nodes, voting) = self.engine.membership.current_for_vote();
        self.nodes = nodes;
        Some(voting)
    }

    /// Awaits `waiting`, or fails when the client is closed. Moves the call to the engine thread first, because the
    /// wait may be long.
    async fn unless_closed<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        return_to_engine();
        tokio::select! {
            biased;
            result = waiting => Ok(result),
            closed = self.engine.calls.closed() => Err(self.report_failure(closed, Vec::new())),
        }
    }

    /// Runs one attempt, and repeats it within the node timeout while only slow nodes prevent a majority.
    pub(super) async fn attempt(&mut self, strategy: Strategy) -> Result<Acquired, ClaimFailure> {
        self.attempt_or(strategy, |_| false).await
    }

    /// Like [`Acquisition::attempt`], and calls `on_outage` whenever too few nodes respond. If `on_outage` returns true,
    /// the caller has left the queue and retries as a newcomer.
    async fn attempt_or(
        &mut self,
        strategy: Strategy,
        on_outage: impl FnMut(&ClaimFailure) -> bool,
    ) -> Result<Acquired, ClaimFailure> {
        let retry = SlowNodeRetry::start(&self.nodes.env.settings, self.options.ttl);
        match self.attempt_once(strategy.clone()).await {
            Err(failure) if self.lacked_responses(&strategy, &failure) => {
                Box::pin(self.retry_for_slow_nodes(strategy, failure, retry, on_outage)).await
            }
            result => result,
        }
    }

    /// Returns true if an attempt failed because nodes that the majority needs did not respond.
    fn lacked_responses(&self, strategy: &Strategy, failure: &ClaimFailure) -> bool {
        match failure.reason {
            FailReason::Vote(VoteFailure::Unavailable) => true,
            FailReason::QueueNodeFailed => strategy
                .queue_node()
                .is_some_and(|queue_node| self.nodes.is_needed(queue_node)),
            _ => false,
        }
    }

    /// Returns true if only `queue_node` has failed, so that a call must try the other nodes before it gives up. An
    /// explicit node timeout allows no further attempt.
    pub(super) fn can_do_without_queue_node(
        &self,
        queue_node: Option<usize>,
        failure: &ClaimFailure,
    ) -> bool {
        let has_failed =
            matches!(failure.reason, FailReason::QueueNodeFailed) && !failure.refusals.foreign;
        let is_spare = queue_node.is_some_and(|queue_node| !self.nodes.is_needed(queue_node));
        has_failed && is_spare && self.nodes.env.settings.node_timeout.is_none()
    }

    async fn retry_for_slow_nodes(
        &mut self,
        mut strategy: Strategy,
        mut last: ClaimFailure,
        mut retry: SlowNodeRetry,
        mut on_outage: impl FnMut(&ClaimFailure) -> bool,
    ) -> Result<Acquired, ClaimFailure> {
        while let Some(pause) = retry.next_pause(&self.nodes, &last.outcomes) {
            if on_outage(&last) {
                strategy = Strategy::Newcomer;
            }
            return_to_engine();
            sleep(pause).await;
            if self.engine.calls.check_open().is_err() {
                break;
            }
            match timeout_at(retry.deadline(), self.attempt_once(strategy.clone())).await {
                Ok(Err(failure)) if self.lacked_responses(&strategy, &failure) => last = failure,
                Ok(result) => return result,
                Err(_) => break,
            }
        }
        Err(last)
    }

    async fn attempt_once(&mut self, strategy: Strategy) -> Result<Acquired, ClaimFailure> {
        self.attempts += 1;
        if let Some(lease) = &self.upgraded_lease {
            return Box::pin(try_upgrade(lease, &self.nodes, &self.options, strategy)).await;
        }
        let keys = &self.request.keys;
        let picked = (keys.is_slot_choice_pending() && matches!(strategy, Strategy::Newcomer))
            .then(|| keys.with_slots(&self.engine.context.slot_hints.take(keys)));
        let target = ClaimTarget {
            keys: picked.as_ref().unwrap_or(keys),
            rw_state: self.request.rw_state,
            upgrade: None,
        };
        Box::pin(claim(&self.nodes, target, &self.options, strategy)).await
    }

    pub(super) fn waiter(&self) -> Waiter {
        let request = &self.request;
        Waiter::new(&self.engine, &self.nodes, &request.keys, request.rw_state)
    }

    /// Returns an empty set of write intents if this requests write mode, or else `None`.
    fn intents(&self) -> Option<WriteIntents> {
        let request = &self.request;
        let writes = request
            .rw_state
            .is_some_and(|rw_state| rw_state.mode == Mode::Write);
        writes.then(|| WriteIntents::new(&self.nodes, &request.keys, self.upgraded_lease.is_some()))
    }

    pub(super) fn begin_lease(
        &self,
        mut acquired: Acquired,
        local_waiter: LocalWaiter,
    ) -> Result<Share> {
        if let Some((ticket, retention_ms)) = &self.request.consumes_ticket {
            acquired.held.ticket = Some(SpentTicket {
                ticket: ticket.clone(),
                from: acquired.held.token.clone(),
                retention_ms: *retention_ms,
            });
        }
        let expects_handover = local_waiter.is_handover_likely() && self.accepts_handover();
        local_waiter.record_source(false);
        let lease = Lease::begin(
            &self.engine.context,
            acquired,
            self.options,
            Some(local_waiter),
        );
        let share = lease.map_err(|closed| self.report_failure(closed, Vec::new()))?;
        if expects_handover {
            share.lease.reserve_ahead();
        }
        let waited = self.engine.env.clock.now().since(self.started);
        self.engine
            .events
            .acquired(&self.request.keys, waited, self.attempts);
        Ok(share)
    }

    /// Retries until the lock is acquired or the deadline passes. Waits on the queue node, or with jittered backoff if
    /// no node can keep a queue. `last` is the failure of the previous attempt, if there was one.
    async fn wait(
        &mut self,
        local_waiter: &LocalWaiter,
        mut last: Option<ClaimFailure>,
    ) -> Result<Acquired> {
        let mut waiter = self.waiter();
        let mut intents = self.intents();
        let (mut tries, mut seen) = (0, local_waiter.releases());
        loop {
            let mut notified = false;
            if let Some(failure) = &last {
                if Instant::now() >= self.deadline {
                    return Err(self.final_error(failure));
                }
                tries += 1;
                let pause = waiter.pause(failure, tries);
                if !pause.is_zero() {
                    let until = waiter.poll_by(Instant::now() + pause).min(self.deadline);
                    notified = self
                        .unless_closed(waiter.sleep(until, local_waiter, seen))
                        .await?;
                    if !notified && Instant::now() >= self.deadline {
                        return Err(self.final_error(failure));
                    }
                }
                let open = self.engine.calls.check_open();
                open.map_err(|closed| self.report_failure(closed, failure.outcomes.clone()))?;
            }
            let _voting = self.refresh_nodes();
            if waiter.switch_nodes(&self.nodes) {
                // The notification came from a queue on the old node list.
                notified = false;
                intents = self.intents();
            }
            notified &= waiter.may_skip_poll();
            let (queue_node, is_recheck) =
                (waiter.queue_node(), !notified && waiter.is_recheck_due());
            if let Some(queue_node) = queue_node {
                waiter.announce(queue_node, notified);
            }
            let needs_slots = self.request.keys.is_slot_choice_pending();
            // A semaphore cannot recheck on all nodes, because one node must choose the slots. Ask another node.
            let queue_node = queue_node.map(|queue_node| match is_recheck && needs_slots {
                true => waiter.alternative_to(queue_node),
                false => queue_node,
            });
            let position =
                queue_node.map(|queue_node| (queue_node, waiter.position_on(queue_node)));
            if let (Some(intents), Some((queue_node, position))) = (&mut intents, &position) {
                intents.renew(*queue_node, position);
            }
            let strategy = match position {
                Some((queue_node, position)) if notified => {
                    Strategy::Notified(queue_node, position)
                }
                Some((queue_node, position)) if is_recheck => {
                    Strategy::BypassQueueNode(queue_node, position)
                }
                Some((queue_node, position)) => Strategy::QueueFirst(queue_node, position),
                None => {
                    waiter.leave_queues();
                    intents.iter_mut().for_each(WriteIntents::withdraw);
                    Strategy::Newcomer
                }
            };
            seen = local_waiter.releases();
            let mut has_left = false;
            let on_outage = |failure: &ClaimFailure| {
                local_waiter.set_contended(false);
                has_left |= waiter.leave_without_majority(failure);
                if has_left {
                    intents.iter_mut().for_each(WriteIntents::withdraw);
                }
                has_left
            };
            let result = self.attempt_or(strategy, on_outage).await;
            let queue_node = queue_node.filter(|_| !has_left);
            match result {
                Ok(mut acquired) => {
                    acquired.queued = queue_node.is_some() && last.is_some();
                    acquired.held.position =
                        queue_node.and_then(|queue_node| waiter.depart(queue_node, local_waiter));
                    if acquired.bypassed_queue_node || is_recheck && needs_slots {
                        let queue_key = self.request.keys.queue_key();
                        self.engine
                            .bypassed_queue_nodes
                            .insert_for(&queue_key, STALE_KEY_SUSPECTED);
                    }
                    return Ok(acquired);
                }
                Err(failure) => {
                    let mut failure = self.check_retryable(failure)?;
                    if Instant::now() >= self.deadline
                        && self.can_do_without_queue_node(queue_node, &failure)
                    {
                        waiter.leave_queues();
                        drop(intents);
                        return match self.attempt(Strategy::Newcomer).await {
                            Ok(acquired) => Ok(acquired),
                            Err(failure) => Err(self.final_error(&self.check_retryable(failure)?)),
                        };
                    }
                    waiter.record_failure(queue_node, &failure);
                    waiter.leave_without_majority(&failure);
                    if !matches!(failure.reason, FailReason::QueueNodeFailed) {
                        local_waiter.set_contended(failure.is_contended());
                    }
                    // The waiter may have moved to the front.
                    if let Some(queue_node) =
                        queue_node.filter(|_| failure.refusals.waiters_ahead.is_some())
                    {
                        waiter.announce(queue_node, false);
                    }
                    waiter.update_recheck(queue_node, &failure, (notified, is_recheck));
                    if is_recheck && needs_slots {
                        waiter.require_poll();
                    }
                    if let Some(earlier) = &last {
                        failure.inherit_outcomes(earlier);
                    }
                    last = Some(failure);
                }
            }
        }
    }

    /// Converts a permanent failure into the call's error, and returns any other failure unchanged.
    pub(super) fn check_retryable(&self, failure: ClaimFailure) -> Result<ClaimFailure> {
        match failure.reason {
            FailReason::Misconfigured(error) => Err(self.report_failure(error, failure.outcomes)),
            FailReason::Vote(VoteFailure::Permanent) => {
                Err(self.report_failure(Self::no_quorum_error(&failure.outcomes), failure.outcomes))
            }
            _ => Ok(failure),
        }
    }

    /// Returns the error for a call whose last attempt ended with `failure`.
    pub(super) fn final_error(&self, failure: &ClaimFailure) -> Error {
        let outcomes = failure.outcomes.clone();
        match &failure.reason {
            FailReason::Vote(VoteFailure::Contended) => self.contention_error(
                outcomes,
                "another client holds the lock or is ahead in the queue",
            ),
            // The queue node has a key of another type under this name, so another program holds the lock.
            FailReason::QueueNodeFailed if failure.refusals.foreign => self.contention_error(
                outcomes,
                "another client holds the lock or is ahead in the queue",
            ),
            FailReason::ValidityExpired => {
                let error = Error::new(ErrorKind::QuorumUnavailable, GRANTED_TOO_LATE);
                self.report_failure(error, outcomes)
            }
            _ => self.report_failure(Self::no_quorum_error(&outcomes), outcomes),
        }
    }

    fn no_quorum_error(outcomes: &[NodeOutcome]) -> Error {
        let message = no_quorum_message("acquire the lock", outcomes.len(), outcomes);
        Error::new(ErrorKind::QuorumUnavailable, message)
    }

    /// Returns `Timeout`, or `Contended` if the wait is zero. Prefers naming a holder in this process over `reason`.
    /// Returns `QuorumUnavailable` instead if a majority is down, because that is why the queue does not move.
    fn contention_error(&self, outcomes: Vec<NodeOutcome>, reason: &'static str) -> Error {
        let own = self.upgraded_lease.as_ref().map(|lease| lease.id);
        let local_holder = describe_local_holder(&self.engine.context, &self.request.keys, own);
        if local_holder.is_none() && self.nodes.is_majority_down() {
            let outcomes = self.nodes.connection_outcomes();
            return self.report_failure(Self::no_quorum_error(&outcomes), outcomes);
        }
        let reason = local_holder.unwrap_or(reason);
        if self.options.wait.is_zero() {
            return self.report_failure(Error::new(ErrorKind::Contended, reason), outcomes);
        }
        let message = format!(
            "timed out after {} ms: {reason}",
            self.options.wait.as_millis()
        );
        self.report_failure(Error::new(ErrorKind::Timeout, message), outcomes)
    }

    /// Adds the call's context to `error`, and emits the failure event.
    fn report_failure(&self, error: Error, outcomes: Vec<NodeOutcome>) -> Error {
        let elapsed = self.engine.env.clock.now().since(self.started);
        let error = error
            .with_operation(self.operation)
            .with_resource(self.request.keys.name())
            .with_attempts(self.attempts, elapsed)
            .with_outcomes(outcomes);
        if !self.request.is_campaign || error.kind() != ErrorKind::Timeout {
            self.engine.events.failed(&self.request.keys, &error);
        }
        error
    }
}

/// How long a caller waits only for a local handover. After that it also joins the queue on the nodes, behind the
/// waiters of other clients.
const LOCAL_WAIT_MAX: Duration = Duration::from_millis(5);

/// The source of an acquired lock.
enum LockSource {
    /// A majority of nodes granted it.
    Nodes(Acquired),
    /// Another caller of the same client handed it over.
    LocalHolder(HandedLock),
}

impl Acquisition {
    /// Waits up to [`LOCAL_WAIT_MAX`] for a handover, if another caller of this client holds the lock.
    async fn wait_briefly_for_handover(&self, local_waiter: &LocalWaiter) -> Option<HandedLock> {
        let seen = local_waiter.releases();
        let until = self.deadline.min(Instant::now() + LOCAL_WAIT_MAX);
        if !local_waiter.is_held_locally() || until == self.deadline {
            return None;
        }
        let local_wait = async {
            tokio::select! {
                biased;
                () = local_waiter.released_since(seen) => {}
                () = sleep_until(until) => {}
            }
            Err::<Infallible, _>(())
        };
        race_with_handover(local_waiter, self.options, local_wait)
            .await
            .ok()
    }

    /// Waits like [`Acquisition::wait`], and also accepts a local handover.
    async fn wait_with_handover(
        &mut self,
        local_waiter: &LocalWaiter,
        last: Option<ClaimFailure>,
    ) -> Result<LockSource> {
        if !self.accepts_handover() {
            return self.wait(local_waiter, last).await.map(LockSource::Nodes);
        }
        let options = self.options;
        match race_with_handover(local_waiter, options, self.wait(local_waiter, last)).await {
            Ok(handed) => Ok(LockSource::LocalHolder(handed)),
            Err(acquired) => acquired.map(LockSource::Nodes),
        }
    }

    /// Takes the share of a handed-over lock, and reports the release and the acquisition as events.
    fn take_over(&self, handed: HandedLock, local_waiter: LocalWaiter) -> Share {
        let HandedLock { share, held_for } = handed;
        local_waiter.record_source(true);
        share.lease.set_local_waiter(local_waiter);
        share.lease.check_remote_waiters();
        let (events, keys) = (&self.engine.events, &self.request.keys);
        events.released(keys, &Released::Released, Duration::ZERO, held_for);
        let waited = self.engine.env.clock.now().since(self.started);
        events.acquired(keys, waited, self.attempts);
        share
    }
}
