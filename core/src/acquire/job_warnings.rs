//! Detects jobs that cannot run because their tickets expire, although no call fails permanently.

use crate::engine::Engine;
use crate::quorum::{Blocker, read_ticket_note};
use crate::types::{Keys, Ticket};

/// Warns if one of `blockers` is another queued job, which has got the lock since `ticket` expired.
pub(super) async fn warn_if_overtaken(
    engine: &Engine,
    keys: &Keys,
    ticket: &Ticket,
    blockers: &[Blocker],
) {
    // A run-once job takes the lock over, and a semaphore can have other free permits.
    if ticket.is_once() || keys.is_semaphore() || engine.events.has_overtaken_warning() {
        return;
    }
    let nodes = engine.membership.current();
    if let Some(blocker) = blockers.iter().max_by_key(|blocker| blocker.nodes)
        && !blocker.owner.runs_job()
        && let Some(queued) = read_ticket_note(&nodes, keys, &blocker.owner).await
        && queued.id.job() != ticket.id.job()
    {
        engine.events.ticket_overtaken(keys, ticket.ttl());
    }
}
