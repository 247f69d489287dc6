//! What weakens the locks on a node: in the report of `health`, and told once when a client is first connected.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::config::Settings;
use crate::error::FaultClass;
use crate::node::{ConnectionState, VoteStatus};
use crate::protocol::{Capabilities, Command, Reply, ServerInfo};
use crate::quorum::{NodeSet, Round};
use crate::report::events::EventEmitter;
use crate::report::health::Warning;
use crate::types::{Fencing, wake_channel};

/// After so long on a connection the server is asked about its memory: the first locks go before.
const EVICTION_CHECK_DELAY: Duration = Duration::from_millis(200);

/// What the user's rights, or the server, keep from the locks on `node`, as the handshake found it.
pub(super) fn handshake_warnings(
    node: &str,
    can: &Capabilities,
    standing: Option<&VoteStatus>,
    settings: &Settings,
) -> Vec<Warning> {
    let mut found = Vec::new();
    let counts = can.fencing || settings.fencing == Fencing::Off;
    if !counts || !can.queue {
        found.push(Warning::FewRights(node.to_owned(), !counts, !can.queue));
    }
    if standing == Some(&VoteStatus::MarkerDenied) {
        found.push(Warning::Unguarded(node.to_owned()));
    }
    if standing.is_some_and(VoteStatus::lacks_server_id) {
        found.push(Warning::RunUnknown(node.to_owned()));
    }
    if can.queue && !can.wake && !can.dedicated_subscriber {
        let channels = format!("&{}*", wake_channel(&settings.key_prefix, ""));
        found.push(Warning::NoChannels(node.to_owned(), channels));
    }
    if can.hides_failovers && standing.and_then(VoteStatus::marker).is_none() {
        found.push(Warning::SentinelAcl(node.to_owned()));
    }
    let problems = settings.sources.machine_cas.problems();
    if let Some(why) = problems.filter(|_| node.starts_with("rediss")) {
        found.push(Warning::UnreadableCa(node.to_owned(), why));
    }
    found
}

/// True where the server evicts keys once its memory is full. Without a limit it never is.
fn can_evict(facts: &ServerInfo) -> bool {
    let policy = facts.eviction.as_deref();
    policy.is_some_and(|policy| policy != "noeviction") && facts.memory_max != Some(0)
}

/// Waits until the node at `index` is connected, and tells what weakens its locks; ends then, or with the client.
pub(crate) async fn warn_on_first_connect(
    nodes: Arc<NodeSet>,
    events: Arc<EventEmitter>,
    index: usize,
) {
    let node = &nodes.all[index];
    let name = node.address();
    let mut link = node.connection_state();
    let mut is_first = true;
    loop {
        let seen = link.borrow_and_update().clone();
        match &seen {
            ConnectionState::Up {
                capabilities: abilities,
                vote_status: standing,
                ..
            } => {
                if std::mem::take(&mut is_first) {
                    for warning in
                        handshake_warnings(name, abilities, Some(standing), &nodes.env.settings)
                    {
                        events.warned(name, &warning);
                    }
                    if standing.has_alternating_servers() {
                        events.warned(name, &Warning::ActiveReplicas(name.to_owned()));
                    }
                }
                sleep(EVICTION_CHECK_DELAY).await;
                if let Some(told) = read_memory_info(&nodes, index).await {
                    if let Some(policy) = told.eviction.clone().filter(|_| can_evict(&told)) {
                        events.warned(name, &Warning::Evicts(name.to_owned(), policy));
                    }
                    return;
                }
            }
            ConnectionState::Down(fault) if fault.class == FaultClass::Closed => return,
            _ => {}
        }
        if link.changed().await.is_err() {
            return;
        }
    }
}

/// What a server says of its memory; nothing where it did not answer. A client that is closed has asked enough.
async fn read_memory_info(nodes: &NodeSet, index: usize) -> Option<ServerInfo> {
    let mut round = Round::new(nodes, nodes.env.settings.connect_timeout);
    round.send(index, &Command::MemoryInfo.into());
    match round.next().await?.result {
        Ok(Reply::Info(facts)) => Some(*facts),
        // It may not be asked, which stays so.
        Err(fault) if fault.class.is_permanent() => Some(ServerInfo::default()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_evicts_only_where_its_memory_has_a_limit() {
        let facts = |policy: &str, memory_max| ServerInfo {
            eviction: Some(policy.to_owned()),
            memory_max,
            ..ServerInfo::default()
        };
        assert!(can_evict(&facts("volatile-lru", Some(1 << 20))));
        assert!(can_evict(&facts("allkeys-lfu", None)), "it may be hidden");
        assert!(!can_evict(&facts("volatile-lru", Some(0))));
        assert!(!can_evict(&facts("noeviction", Some(1 << 20))));
        assert!(!can_evict(&ServerInfo::default()));
    }

    #[test]
    fn what_is_missing_is_named_with_the_rule_that_mends_it() {
        let settings = Settings {
            key_prefix: "app:".to_owned(),
            ..Settings::default()
        };
        let all = Capabilities {
            scripts: true,
            time: true,
            fencing: true,
            queue: true,
            publish: true,
            wake: true,
            ..Capabilities::default()
        };
        let words = |can: &Capabilities, settings: &Settings| {
            let found =
                handshake_warnings("redis://a", can, Some(&VoteStatus::MarkerDenied), settings);
            let told = found.iter().map(|one| format!("{}: {one}", one.name()));
            told.collect::<Vec<_>>().join("\n")
        };
        assert!(words(&all, &settings).starts_with("unguarded: "));
        let deaf = Capabilities { wake: false, ..all };
        let told = words(&deaf, &settings);
        assert!(told.contains("\nno_channels: "), "{told}");
        assert!(told.contains("&app:quorlock:wake:*"), "{told}");
        let least = words(&Capabilities::default(), &settings);
        assert!(least.starts_with("few_rights: "), "{least}");
        assert!(least.contains("no fencing token and no queue"), "{least}");
        assert!(!least.contains("no_channels"), "{least}");
        let unfenced = Settings {
            fencing: Fencing::Off,
            ..settings
        };
        let least = words(&Capabilities::default(), &unfenced);
        assert!(least.contains("have no queue"), "{least}");
    }
}
