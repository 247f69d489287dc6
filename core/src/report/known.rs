//! What the servers of a client told of themselves, so that `health` can be asked often: `INFO` costs a server thirty
//! times as much as all else that is asked, and a write may cost it the wait for its disk.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::ServerInfo;
use crate::runtime::locked;

/// So often something is written. Whoever asks once a minute has it written each time.
const WRITE_INTERVAL: Duration = Duration::from_secs(50);

/// By the nodes' addresses.
#[derive(Default)]
pub(crate) struct InfoCache(Mutex<BTreeMap<String, CacheEntry>>);

/// What one node told.
struct CacheEntry {
    /// On which connection.
    epoch: Option<u64>,
    info: ServerInfo,
    /// When the trial lock last ran there. `None` after a failure.
    last_write: Option<Instant>,
    /// False where its user may not ask for the settings alone.
    can_read_config: bool,
}

/// What a node has to be asked.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProbePlan {
    epoch: Option<u64>,
    /// For everything, and not for changes alone.
    pub(crate) full_info: bool,
    /// To write something, and not only whether it would.
    pub(crate) write: bool,
}

impl InfoCache {
    /// What to ask the node whose connection has this number.
    pub(crate) fn plan(&self, node: &str, epoch: Option<u64>) -> ProbePlan {
        let known = locked(&self.0);
        let told = known.get(node);
        let told = told.filter(|told| epoch.is_some() && told.epoch == epoch);
        let wrote = told.and_then(|told| told.last_write);
        ProbePlan {
            epoch,
            full_info: told.is_none_or(|told| !told.can_read_config),
            write: wrote.is_none_or(|wrote| wrote.elapsed() >= WRITE_INTERVAL),
        }
    }

    /// Makes the next report run the full trial again. The check without writes could hide the failure.
    pub(crate) fn trial_failed(&self, node: &str) {
        if let Some(told) = locked(&self.0).get_mut(node) {
            told.last_write = None;
        }
    }

    /// All that is known of a node that was asked what it had to be, and said this.
    pub(crate) fn update(&self, node: &str, need: &ProbePlan, said: ServerInfo) -> ServerInfo {
        let mut known = locked(&self.0);
        let before = known.remove(node);
        let wrote = before.as_ref().and_then(|told| told.last_write);
        let wrote = need.write.then(Instant::now).or(wrote);
        let (facts, tells_settings) = match before {
            Some(told) if !need.full_info => {
                let tells_settings = said.eviction.is_some() && said.append_only.is_some();
                let facts = ServerInfo {
                    role: said.role,
                    replicas: said.replicas,
                    eviction: said.eviction.or(told.info.eviction),
                    append_only: said.append_only.or(told.info.append_only),
                    ..told.info
                };
                (facts, tells_settings)
            }
            // Once it was refused on this connection, it is not tried again.
            Some(told) if told.epoch == need.epoch => (said, told.can_read_config),
            _ => (said, true),
        };
        let told = CacheEntry {
            epoch: need.epoch,
            info: facts.clone(),
            last_write: wrote,
            can_read_config: tells_settings,
        };
        known.insert(node.to_owned(), told);
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_cannot_change_on_a_connection_is_asked_once() {
        let facts = |role: &str, eviction: Option<&str>| ServerInfo {
            role: Some(role.to_owned()),
            eviction: eviction.map(str::to_owned),
            append_only: eviction.map(|_| true),
            ..ServerInfo::default()
        };
        let info = || ServerInfo {
            version: Some("9.1".to_owned()),
            ..facts("master", Some("noeviction"))
        };
        let known = InfoCache::default();
        let need = |epoch| {
            let need = known.plan("a", epoch);
            ((need.full_info, need.write), need)
        };
        let (asks, first) = need(Some(1));
        assert_eq!(asks, (true, true));
        known.update("a", &first, info());
        let (asks, second) = need(Some(1));
        assert_eq!(asks, (false, false));
        let told = known.update("a", &second, facts("slave", Some("allkeys-lru")));
        assert_eq!(
            (told.role.as_deref(), told.version.as_deref()),
            (Some("slave"), Some("9.1"))
        );
        assert_eq!(told.eviction.as_deref(), Some("allkeys-lru"));
        tokio::time::advance(WRITE_INTERVAL).await;
        assert_eq!(need(Some(1)).0, (false, true));
        assert_eq!(need(Some(2)).0, (true, true), "another connection");
        assert_eq!(need(None).0, (true, true), "none");
        // A service that tells no settings is asked for everything, as before.
        let (_, third) = need(Some(1));
        let told = known.update("a", &third, facts("master", None));
        assert_eq!(
            told.eviction.as_deref(),
            Some("allkeys-lru"),
            "as far as known"
        );
        let (asks, fourth) = need(Some(1));
        assert_eq!(asks, (true, false));
        known.update("a", &fourth, info());
        assert_eq!(need(Some(1)).0, (true, false));
    }
}
