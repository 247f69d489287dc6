//! What the servers of a client told of themselves, so that `health` can be asked often: `INFO` costs a server thirty
//! times as much as all else that is asked, and a write may cost it the wait for its disk.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::runtime::locked;
use crate::protocol::Facts;

/// So often something is written. Whoever asks once a minute has it written each time.
const WRITE_EVERY: Duration = Duration::from_secs(50);

/// By the nodes' addresses.
#[derive(Default)]
pub(crate) struct Known(Mutex<BTreeMap<String, Told>>);

/// What one node told.
struct Told {
    /// On which connection.
    epoch: Option<u64>,
    facts: Facts,
    /// When the trial lock last ran there. `None` after a failure.
    wrote: Option<Instant>,
    /// False where its user may not ask for the settings alone.
    tells_settings: bool,
}

/// What a node has to be asked.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Need {
    epoch: Option<u64>,
    /// For everything, and not for changes alone.
    pub(crate) all: bool,
    /// To write something, and not only whether it would.
    pub(crate) write: bool,
}

impl Known {
    /// What to ask the node whose connection has this number.
    pub(crate) fn need(&self, node: &str, epoch: Option<u64>) -> Need {
        let known = locked(&self.0);
        let told = known.get(node);
        let told = told.filter(|told| epoch.is_some() && told.epoch == epoch);
        let wrote = told.and_then(|told| told.wrote);
        Need {
            epoch,
            all: told.is_none_or(|told| !told.tells_settings),
            write: wrote.is_none_or(|wrote| wrote.elapsed() >= WRITE_EVERY),
        }
    }

    /// Makes the next report run the full trial again. The check without writes could hide the failure.
    pub(crate) fn trial_failed(&self, node: &str) {
        if let Some(told) = locked(&self.0).get_mut(node) {
            told.wrote = None;
        }
    }

    /// All that is known of a node that was asked what it had to be, and said this.
    pub(crate) fn learn(&self, node: &str, need: &Need, said: Facts) -> Facts {
        let mut known = locked(&self.0);
        let before = known.remove(node);
        let wrote = before.as_ref().and_then(|told| told.wrote);
        let wrote = need.write.then(Instant::now).or(wrote);
        let (facts, tells_settings) = match before {
            Some(told) if !need.all => {
                let tells_settings = said.eviction.is_some() && said.append_only.is_some();
                let facts = Facts {
                    role: said.role,
                    replicas: said.replicas,
                    eviction: said.eviction.or(told.facts.eviction),
                    append_only: said.append_only.or(told.facts.append_only),
                    ..told.facts
                };
                (facts, tells_settings)
            }
            // Once it was refused on this connection, it is not tried again.
            Some(told) if told.epoch == need.epoch => (said, told.tells_settings),
            _ => (said, true),
        };
        let told = Told {
            epoch: need.epoch,
            facts: facts.clone(),
            wrote,
            tells_settings,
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
        let facts = |role: &str, eviction: Option<&str>| Facts {
            role: Some(role.to_owned()),
            eviction: eviction.map(str::to_owned),
            append_only: eviction.map(|_| true),
            ..Facts::default()
        };
        let info = || Facts {
            version: Some("9.1".to_owned()),
            ..facts("master", Some("noeviction"))
        };
        let known = Known::default();
        let need = |epoch| {
            let need = known.need("a", epoch);
            ((need.all, need.write), need)
        };
        let (asks, first) = need(Some(1));
        assert_eq!(asks, (true, true));
        known.learn("a", &first, info());
        let (asks, second) = need(Some(1));
        assert_eq!(asks, (false, false));
        let told = known.learn("a", &second, facts("slave", Some("allkeys-lru")));
        assert_eq!(
            (told.role.as_deref(), told.version.as_deref()),
            (Some("slave"), Some("9.1"))
        );
        assert_eq!(told.eviction.as_deref(), Some("allkeys-lru"));
        tokio::time::advance(WRITE_EVERY).await;
        assert_eq!(need(Some(1)).0, (false, true));
        assert_eq!(need(Some(2)).0, (true, true), "another connection");
        assert_eq!(need(None).0, (true, true), "none");
        // A service that tells no settings is asked for everything, as before.
        let (_, third) = need(Some(1));
        let told = known.learn("a", &third, facts("master", None));
        assert_eq!(
            told.eviction.as_deref(),
            Some("allkeys-lru"),
            "as far as known"
        );
        let (asks, fourth) = need(Some(1));
        assert_eq!(asks, (true, false));
        known.learn("a", &fourth, info());
        assert_eq!(need(Some(1)).0, (true, false));
    }
}
