//! The warnings about a server that evicts keys. A `volatile-lru` or `volatile-lfu` cache has none while it is healthy.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::protocol::{Capabilities, Command, Reply, ServerInfo};
use crate::quorum::{NodeSet, Round};
use crate::report::warnings::Warning;

/// How long a health check counts the evictions of a full cache.
const SAMPLE_TIME: Duration = Duration::from_millis(500);

/// Returns a warning if the server's policy has cost records, or will cost locks or records once the server is full.
pub(super) fn policy_warning(
    node: &str,
    info: &ServerInfo,
    caps: &Capabilities,
) -> Option<Warning> {
    let policy = info.active_policy()?;
    if caps.has_evicted_records {
        return Some(Warning::EvictedRecords(node.to_owned()));
    }
    let spares_locks = info.turnover_min().is_some() && (!info.is_lfu() || caps.raises_frequency);
    let is_safe = spares_locks && !info.evicts_any_key() && caps.queue;
    (!is_safe).then(|| Warning::Evicts(node.to_owned(), policy.to_owned()))
}

/// Returns a warning if the cache at `index` replaces its keys so fast that running clients discard its grants.
///
/// A new connection, such as that of `quorlock health`, has not watched the server for long enough to know that.
pub(super) async fn turnover_warning(
    nodes: &NodeSet,
    index: usize,
    info: &ServerInfo,
) -> Option<Warning> {
    if !info.may_be_evicting() || !info.finds_old_keys() || nodes.addresses[index].allow_eviction {
        return None;
    }
    let read = || async {
        let mut round = Round::new(nodes, nodes.env.settings.connect_timeout);
        round.send(index, &Command::Info.into());
        match round.next().await?.result {
            Ok(Reply::Info(info)) => Some(info),
            _ => None,
        }
    };
    let started = Instant::now();
    let before = read().await?.evicted_keys?;
    sleep(SAMPLE_TIME).await;
    let after = read().await?;
    let count = after.evicted_keys?.checked_sub(before)?;
    let is_too_fast = after.turns_over(count, started.elapsed());
    is_too_fast.then(|| Warning::EvictsLocks(nodes.all[index].address().to_owned()))
}
