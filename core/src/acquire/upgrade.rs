//! Upgrades and downgrades a held read/write lock.
//!
//! An upgrade is an acquisition in write mode with the lease's existing owner token. This file makes single attempts,
//! and `acquisition.rs` waits between them. If the upgrade fails, the lease keeps its mode. A downgrade needs no vote:
//! it takes effect locally, and the nodes are informed in the background.
//!
//! Renewals carry the mode too. Mode changes are therefore ordered with renewals, so that no node receives an older
//! mode after a newer one.

use std::sync::Arc;
use std::time::Duration;

use crate::config::LeaseOptions;
use crate::error::{Error, ErrorKind, NodeStatus, Result};
use crate::lease::{Due, Lease, extend};
use crate::protocol::RenewStatus;
use crate::quorum::{
    Acquired, ClaimFailure, ClaimTarget, FailReason, NodeSet, Strategy, claim,
    downgrade as start_downgrade,
};
use crate::runtime::locked;
use crate::types::Mode;

/// The action that [`Lease::check_not_reentered`] names in its error.
const MODE_CHANGE_ACTION: &str = "upgrading or downgrading it";

/// Checks that `lease` can be upgraded. Returns false if it is already in write mode. Sets the wait of a plain reader
/// to zero, because two waiting readers would deadlock.
pub(super) fn prepare_upgrade(lease: &Lease, options: &mut LeaseOptions) -> Result<bool> {
    let annotate = |error| lease.annotate("upgrade", error);
    lease.check().map_err(annotate)?;
    match lease.mode() {
        None => return Err(annotate(not_rwlock_error())),
        Some(Mode::Write) => return Ok(false),
        Some(Mode::Read) => options.wait = Duration::ZERO,
        Some(Mode::Upgradeable) => {}
    }
    lease
        .check_not_reentered(MODE_CHANGE_ACTION)
        .map_err(annotate)?;
    Ok(true)
}

/// Downgrades `lease` to read mode. Waits only for an upgrade attempt that is in progress.
pub(crate) async fn downgrade(lease: &Arc<Lease>) -> Result<()> {
    let annotate = |error| lease.annotate("downgrade", error);
    if lease.held.rw_state.is_none() {
        return Err(annotate(not_rwlock_error()));
    }
    loop {
        {
            // The gate keeps a renewal with the old mode from being sent after the downgrade. The nodes would reject
            // that renewal as outdated, and the lease would count as lost.
            let _gate = locked(&lease.context.renewal_gate);
            lease
                .check_not_reentered(MODE_CHANGE_ACTION)
                .map_err(annotate)?;
            lease.check().map_err(annotate)?;
            if lease.mode() == Some(Mode::Read) {
                return Ok(());
            }
            let (nodes, held) = lease.snapshot();
            let held = held.into_owned();
            if let Some(requested) = lease.downgrade() {
                start_downgrade(&nodes, &held, requested, false);
                return Ok(());
            }
        }
        lease.renewal_over().await;
    }
}

/// Makes one upgrade attempt on the lease's node list. Holds the renewal turn throughout.
///
/// A queue node in `strategy` is an index into `nodes`. If the lease has migrated to another list, the attempt fails as
/// if the queue node had failed, so that the caller chooses a new one.
pub(crate) async fn try_upgrade(
    lease: &Arc<Lease>,
    nodes: &Arc<NodeSet>,
    options: &LeaseOptions,
    strategy: Strategy,
) -> Result<Acquired, ClaimFailure> {
    if matches!(
        lease.due(lease.context.nodes.env.now(), Duration::ZERO),
        Due::Renew
    ) {
        // Renew here, because back-to-back attempts can keep the background renewal from getting its turn.
        let _ = extend(lease, None).await;
    }
    let (nodes, (turn, requested, rollback)) = loop {
        lease.renewal_over().await;
        let _gate = locked(&lease.context.renewal_gate);
        lease.check().map_err(fatal_failure)?;
        let lease_nodes = lease.nodes();
        if !matches!(strategy, Strategy::Newcomer) && !Arc::ptr_eq(&lease_nodes, nodes) {
            return Err(ClaimFailure::unsent(FailReason::QueueNodeFailed));
        }
        if let Some(begun) = lease.begin_upgrade(&lease_nodes) {
            break (lease_nodes, begun);
        }
    };
    if rollback.mode == Mode::Read && !options.wait.is_zero() {
        let message = "the lock was downgraded while this call was waiting to upgrade it";
        return Err(fatal_failure(Error::new(ErrorKind::NotHeld, message)));
    }
    let target = ClaimTarget {
        keys: &lease.held.keys,
        rw_state: Some(requested),
        upgrade: Some((&lease.held.token, rollback)),
    };
    let options = LeaseOptions {
        ttl: lease.ttl(),
        ..*options
    };
    let acquired = match claim(&nodes, target, &options, strategy).await {
        Ok(acquired) => acquired,
        Err(failure) => {
            // A node upgrades only a holder that it knows. Restore the missing keys for the next attempt.
            let outcome = failure.outcomes.iter().enumerate();
            let unknown = outcome.filter(|(_, outcome)| outcome.status == NodeStatus::Missing);
            lease.refill(
                &nodes,
                unknown.map(|(node, _)| (node, RenewStatus::Missing)),
            );
            return Err(failure);
        }
    };
    // Under the gate, a concurrent release sees the lease either before or after the upgrade.
    let gate = locked(&lease.context.renewal_gate);
    if !lease.upgrade(&acquired, requested) {
        drop(gate);
        start_downgrade(&nodes, &acquired.held, rollback, true);
        return Err(fatal_failure(lease.ended_error()));
    }
    drop(gate);
    drop(turn);
    Ok(acquired)
}

fn not_rwlock_error() -> Error {
    let message = "only a read/write lock can be upgraded or downgraded";
    Error::invalid("guard", message)
}

/// Wraps `error` in a failure that the acquisition does not retry.
fn fatal_failure(error: Error) -> ClaimFailure {
    ClaimFailure::unsent(FailReason::Misconfigured(error))
}
