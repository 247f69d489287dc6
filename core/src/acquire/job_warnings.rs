//! Detects two mistakes that keep jobs from running although no call fails permanently.

use crate::engine::Engine;
use crate::quorum::{Blocker, Holder, NodeSet, read_ticket_note};
use crate::types::{Keys, Ticket, is_newer_format};

/// Warns if `holder`, which makes a job a duplicate, seems to be the application's data instead of a lock.
pub(super) fn warn_if_data(engine: &Engine, nodes: &NodeSet, holder: &Holder) {
    let is_quorlock = holder.tokens().next().is_some() || is_newer_format(&holder.identity);
    // Another library can hold the lock during a migration.
    let is_other_lock = may_expire(nodes, holder) && is_random_token(&holder.identity);
    if holder.keys.is_mutex() && !is_quorlock && !is_other_lock {
        engine.events.key_collision(&holder.keys);
    }
}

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

/// Returns true unless the key of `holder` is known to have no TTL.
fn may_expire(nodes: &NodeSet, holder: &Holder) -> bool {
    // A node also reports no TTL if its ACL denies `PTTL`. The permissions for a queue include that command.
    let reports_ttls = holder.entries.iter().all(|entry| {
        let capabilities = nodes.server(entry.node, &holder.keys).capabilities();
        capabilities.is_some_and(|known| known.queue)
    });
    !reports_ttls || holder.remaining(nodes).is_some()
}

/// Returns true if `value` resembles a UUID, or random bytes in hex or Base64.
fn is_random_token(value: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_+/=:.".contains(byte);
    (16..=128).contains(&value.len()) && value.iter().all(is_allowed)
}
