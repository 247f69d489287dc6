//! Upgrade and downgrade: a lease of a read/write lock becomes stronger or weaker while it is held.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::acquire::acquisition::Acquisition;
use crate::config::LeaseOptions;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, NodeStatus, Result};
use crate::lease::{Due, Lease, extend};
use crate::protocol::RenewStatus;
use crate::quorum::{
    Acquired, ClaimFailure, ClaimTarget, FailReason, NodeSet, Refusals, Strategy, claim,
    downgrade as start_downgrade,
};
use crate::runtime::locked;
use crate::types::Mode;

/// What other guards of a lease count on.
const MODE_CHANGE_ACTION: &str = "its mode changes";

/// Makes a lease a writer's, waiting for its readers as long as the terms allow; a reader's is tried
/// once, because two that wait would wait for each other.
pub(crate) async fn upgrade(
    engine: Arc<Engine>,
    lease: Arc<Lease>,
    mut terms: LeaseOptions,
) -> Result<()> {
    let sign = |error| lease.annotate("upgrade", error);
    lease.check().map_err(sign)?;
    match lease.mode() {
        None => return Err(sign(not_rwlock_error())),
        Some(Mode::Write) => return Ok(()),
        Some(Mode::Read) => terms.wait = Duration::ZERO,
        Some(Mode::Upgradeable) => {}
    }
    lease
        .check_not_reentered(MODE_CHANGE_ACTION)
        .map_err(sign)?;
    Acquisition::upgrading(engine, lease, terms).upgrade().await
}

/// Makes a lease a reader's, at once.
pub(crate) async fn downgrade(lease: &Arc<Lease>) -> Result<()> {
    let sign = |error| lease.annotate("downgrade", error);
    if lease.held.rw_state.is_none() {
        return Err(sign(not_rwlock_error()));
    }
    loop {
        {
            // A renewal that says what it was must not come behind the word that it is less: the nodes would have
            // heard of something newer, and the lease would count as lost.
            let _gate = locked(&lease.context.renewal_gate);
            lease
                .check_not_reentered(MODE_CHANGE_ACTION)
                .map_err(sign)?;
            lease.check().map_err(sign)?;
            if lease.mode() == Some(Mode::Read) {
                return Ok(());
            }
            let (nodes, was) = lease.snapshot();
            let was = was.into_owned();
            if let Some(to) = lease.downgrade() {
                start_downgrade(&nodes, &was, to, false);
                return Ok(());
            }
        }
        lease.renewal_over().await;
    }
}

/// One try to make `lease` a writer's, on the nodes that it stands on. No renewal of it is under way meanwhile, so that
/// no node hears of the older stance behind the newer one.
///
/// An approach through a home speaks of `nodes`: where the lease has followed its client from there, it has to be found
/// anew.
pub(crate) async fn try_upgrade(
    lease: &Arc<Lease>,
    nodes: &Arc<NodeSet>,
    terms: &LeaseOptions,
    approach: Strategy,
) -> Result<Acquired, ClaimFailure> {
    if matches!(
        lease.due(lease.context.nodes.env.now(), Duration::ZERO),
        Due::Renew
    ) {
        // Tries may follow each other too closely for the background renewal to come between.
        let _ = extend(lease, None).await;
    }
    let (nodes, (turn, to, back)) = loop {
        lease.renewal_over().await;
        let _gate = locked(&lease.context.renewal_gate);
        lease.check().map_err(fatal_failure)?;
        let here = lease.nodes();
        if !matches!(approach, Strategy::Newcomer) && !Arc::ptr_eq(&here, nodes) {
            return Err(not_won(FailReason::QueueNodeFailed));
        }
        if let Some(begun) = lease.begin_upgrade(&here) {
            break (here, begun);
        }
    };
    if back.mode == Mode::Read && !terms.wait.is_zero() {
        let message = "it was downgraded while it waited to be upgraded";
        return Err(fatal_failure(Error::new(ErrorKind::NotHeld, message)));
    }
    let bid = ClaimTarget {
        keys: &lease.held.keys,
        rw_state: Some(to),
        upgrade: Some((&lease.held.token, back)),
    };
    let terms = LeaseOptions {
        ttl: lease.ttl(),
        ..*terms
    };
    let won = match claim(&nodes, bid, &terms, approach).await {
        Ok(won) => won,
        Err(not_won) => {
            // They take an upgrade from those alone whom they know: the next try may find it known.
            let said = not_won.outcomes.iter().enumerate();
            let unknown = said.filter(|(_, said)| said.status == NodeStatus::Missing);
            lease.refill(
                &nodes,
                unknown.map(|(node, _)| (node, RenewStatus::Missing)),
            );
            return Err(not_won);
        }
    };
    // Whatever ends the lease sees the one or the other.
    let gate = locked(&lease.context.renewal_gate);
    if !lease.upgrade(&won, to) {
        drop(gate);
        start_downgrade(&nodes, &won.held, back, true);
        return Err(fatal_failure(lease.ended_error()));
    }
    drop(gate);
    drop(turn);
    Ok(won)
}

fn not_rwlock_error() -> Error {
    let message = "only a read/write lock can be upgraded or downgraded";
    Error::invalid("guard", message)
}

fn fatal_failure(error: Error) -> ClaimFailure {
    not_won(FailReason::Misconfigured(error))
}

/// No node was asked.
fn not_won(why: FailReason) -> ClaimFailure {
    ClaimFailure {
        reason: why,
        refusals: Refusals::default(),
        outcomes: Vec::new(),
    }
}

impl Acquisition {
    /// Upgrades: at once where nobody else reads, else as the first of the waiting writers.
    async fn upgrade(mut self) -> Result<()> {
        let local_waiter = self
            .join_queue()
            .map_err(|full| self.report_failure(full, Vec::new()))?;
        let not_won = match self.attempt(Strategy::Newcomer).await {
            Ok(_) => return Ok(()),
            Err(not_won) => self.check_retryable(not_won)?,
        };
        if self.deadline <= Instant::now() {
            return Err(self.final_error(&not_won));
        }
        self.wait(&local_waiter, Some(not_won)).await.map(|_| ())
    }
}
