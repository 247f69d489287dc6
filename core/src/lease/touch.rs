//! Touches the keys of long leases every 3 s. See "Touching long leases" in `docs/internals/proofs.md`.
//!
//! A lease is *long* if its TTL exceeds [`SHORT_PAUSE_MAX`], which is also the default TTL. A *touch* checks the owner
//! like a renewal, but changes neither an expiry nor the deadline, and does not count as a renewal. It has three effects:
//!
//! * The keys never become old, so a cache does not evict them.
//! * A lease whose keys are gone ends, so a restart does not write back a lock that another process has released.
//! * The holder finds a dead or moved connection within the restart guard's short pause.
//!
//! The task runs only while the client has a long lease.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::NodeOutcome;
use crate::lease::renewal::BATCH_KEYS_MAX;
use crate::lease::{HeldMode, Lease, LeaseContext};
use crate::protocol::{Renewal, SHORT_PAUSE_MAX};
use crate::quorum::{Backing, LeaseStatus, LeaseVotes, Loss, NodeSet, RenewalRound};
use crate::runtime::locked;
use crate::types::{InjectedBug, Ttl};

/// The time between two touches of a lease, and the time for which a touch waits for replies.
const INTERVAL: Duration = Duration::from_secs(3);

/// The time between two batches, which keeps thousands of leases from delaying the client's other requests.
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// Leases of one node list that are touched with one command.
type Batch = (Arc<NodeSet>, Vec<Arc<Lease>>);

impl Lease {
    /// Starts the client's task if `ttl` is long. Call this after the lease is registered and has that TTL.
    pub(super) fn start_touching(&self, ttl: Ttl) {
        let (context, env) = (&self.context, &self.context.nodes.env);
        if is_long(ttl)
            && !env.bugs.has(InjectedBug::HolderNeverPings)
            && !context.is_touching.swap(true, Ordering::SeqCst)
        {
            env.spawner.spawn(Box::pin(run(Arc::downgrade(context))));
        }
    }

    /// Sets whether the program has lost interest in a drop-in's lock. Such a lease is neither touched nor written back.
    pub(crate) fn set_unattended(&self, is_unattended: bool) {
        self.is_unattended.store(is_unattended, Ordering::Release);
    }

    pub(super) fn is_unattended(&self) -> bool {
        self.is_unattended.load(Ordering::Acquire)
    }

    /// Returns true for the lock of a drop-in, which any process that has the token can release.
    fn is_drop_in(&self) -> bool {
        self.outlives_client.load(Ordering::Acquire) || locked(&self.state).is_deleted_by_holder
    }

    /// Touches a drop-in's lock on paused servers, to learn whether its write-back has arrived. Another write-back would
    /// undo a release by another process.
    pub(super) fn confirm_write_back(self: &Arc<Self>) {
        if self.is_drop_in() {
            spawn_touch((self.nodes(), vec![Arc::clone(self)]));
        }
    }

    /// Returns true if a touch has found a drop-in's key on `node` during the node's current pause.
    pub(super) fn is_written_back(&self, nodes: &NodeSet, node: usize) -> bool {
        let pause = self.pause_id(nodes, node);
        pause.is_some_and(|id| locked(&self.state).written_back_in.contains(&id))
    }

    /// Returns the marker's ID if `node` is paused. Every data loss changes that ID.
    fn pause_id(&self, nodes: &NodeSet, node: usize) -> Option<String> {
        let status = nodes.server(node, &self.held.keys).vote_status()?;
        let marker = status.marker().filter(|_| !status.votes())?;
        Some(marker.id.clone())
    }

    /// Returns the request for a touch, or `None` if the lease needs none.
    fn touch(&self) -> Option<Renewal> {
        if !self.is_held() || self.is_unattended() {
            return None;
        }
        let state = locked(&self.state);
        Some(Renewal {
            keys: self.held.keys.clone(),
            token: self.held.token.clone(),
            ttl: state.ttl,
            // No deadline depends on the reply, so the restart guard has nothing to record.
            holder_ttl: Ttl::MIN,
            needs_script: true,
            is_touch: true,
            sequence: state.renewal_sequence,
            is_exact: false,
            fence: None,
            rw_state: state.mode.as_ref().map(HeldMode::rw_state),
            worker_lock: self.held.worker_lock(),
            records: None,
        })
    }

    /// Returns the ID of the pause of each node on which a drop-in's key may have been written back.
    fn pauses(&self, nodes: &NodeSet) -> Vec<Option<String>> {
        let watched = if self.is_drop_in() { nodes.size() } else { 0 };
        let ids = (0..watched).map(|node| self.pause_id(nodes, node));
        ids.collect()
    }

    /// Records the pauses in which a touch has found the key. `pauses` is from before the touch, and `found_on` has one
    /// bit for each node.
    fn record_write_backs(&self, nodes: &NodeSet, pauses: Vec<Option<String>>, found_on: u32) {
        let confirmed = pauses.into_iter().enumerate().filter_map(|(node, id)| {
            let is_there = found_on & (1 << node) != 0 || self.is_written_back(nodes, node);
            id.filter(|id| is_there && self.pause_id(nodes, node).as_ref() == Some(id))
        });
        let confirmed: Vec<_> = confirmed.collect();
        if !confirmed.is_empty() {
            locked(&self.state).written_back_in = confirmed;
        }
    }

    /// Ends the lease because a touch has found too few keys on `nodes`, unless that may be outdated or expected.
    /// `sequence` is the number of renewals that had started before the touch.
    async fn end_if_gone(
        &self,
        nodes: &Arc<NodeSet>,
        sequence: u64,
        votes: LeaseVotes,
        outcomes: &[NodeOutcome],
    ) {
        self.look_for_break(nodes, votes).await;
        let mut state = locked(&self.state);
        self.expire(&mut state);
        let is_certain = state.lease.status() == LeaseStatus::Held
            // A worker may have adopted the offered ticket.
            && !self.is_offered()
            // A migration deletes the keys on the nodes that it removes.
            && state.nodes.is_on(nodes)
            // A concurrent renewal has newer replies, and may have restored keys.
            && state.renewing.is_none()
            && state.renewal_sequence == sequence;
        // A touch would hide that injected bug, unless the key expires within 3 s after the pause.
        if is_certain && !nodes.env.bugs.has(InjectedBug::WriteBackNotChecked) {
            state.renewal_failures = outcomes.to_vec();
            let loss = (state.break_notice.as_ref()).map_or(Loss::Majority, |_| Loss::Broken);
            self.lose(&mut state, loss);
        }
    }
}

fn is_long(ttl: Ttl) -> bool {
    ttl.as_duration() > SHORT_PAUSE_MAX
}

/// Runs until the client has no long lease.
async fn run(context: Weak<LeaseContext>) {
    let mut due = Instant::now() + INTERVAL;
    loop {
        sleep_until(due).await;
        due = Instant::now() + INTERVAL;
        let Some(context) = context.upgrade() else {
            return;
        };
        // Clear the flag before reading the leases, so that a concurrent long lease is either found or starts a task.
        context.is_touching.swap(false, Ordering::SeqCst);
        let mut leases = context.leases.all();
        leases.retain(|lease| lease.is_held() && is_long(lease.ttl()));
        let continues = !leases.is_empty() && !context.is_touching.swap(true, Ordering::SeqCst);
        drop(context);
        let batches = batches(leases);
        let count = u32::try_from(batches.len()).unwrap_or(u32::MAX);
        let pause = BATCH_PAUSE.min(INTERVAL / 2 / count.max(1));
        for batch in batches {
            spawn_touch(batch);
            sleep(pause).await;
        }
        if !continues {
            return;
        }
    }
}

/// Splits `leases` into batches. Read/write locks cannot share a command with other locks.
fn batches(mut leases: Vec<Arc<Lease>>) -> Vec<Batch> {
    let is_rwlock = |lease: &Arc<Lease>| lease.held.rw_state.is_some();
    leases.sort_by_key(is_rwlock);
    let (mut batches, mut keys) = (Vec::<Batch>::new(), 0);
    for lease in leases {
        let (nodes, parts) = (lease.nodes(), lease.held.keys.parts().len());
        keys += parts;
        match batches.last_mut() {
            Some((list, batch))
                if keys <= BATCH_KEYS_MAX
                    && Arc::ptr_eq(list, &nodes)
                    && is_rwlock(&batch[0]) == is_rwlock(&lease) =>
            {
                batch.push(lease);
            }
            _ => {
                keys = parts;
                batches.push((nodes, vec![lease]));
            }
        }
    }
    batches
}

/// Touches a batch in a separate task, so that a slow node or shard does not delay other batches.
fn spawn_touch((nodes, leases): Batch) {
    let env = Arc::clone(&nodes.env);
    // `close` need not wait for this task.
    env.spawner.spawn(Box::pin(touch(nodes, leases)));
}

async fn touch(nodes: Arc<NodeSet>, leases: Vec<Arc<Lease>>) {
    let (mut requests, mut touched, mut backings) = (Vec::new(), Vec::new(), Vec::new());
    for lease in leases {
        if let Some(request) = lease.touch() {
            // A key on a paused server counts as found. A missing key there does not count as gone.
            backings.push(Backing::new(u32::MAX, nodes.env.now() + lease.remaining()));
            touched.push((request.sequence, lease.pauses(&nodes), lease));
            requests.push(request);
        }
    }
    if requests.is_empty() {
        return;
    }
    let mut round = RenewalRound::start(&nodes, requests, 0, None, INTERVAL);
    round.set_backings(backings);
    let replies = round.finish().await;
    let mut ends = Vec::new();
    for ((sequence, pauses, lease), votes) in touched.into_iter().zip(replies.votes) {
        lease.record_write_backs(&nodes, pauses, votes.renewed_by);
        if votes.is_lost() {
            let (nodes, outcomes) = (&nodes, &replies.outcomes);
            ends.push(async move { lease.end_if_gone(nodes, sequence, votes, outcomes).await });
        }
    }
    join_all(ends).await;
    // The nodes that are slower than the majority need the touch too.
    round.collect_remaining(INTERVAL).await;
}
