//! What weakens the locks on a node: in the report of `health`, and told once when a client is first connected.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::client::report::events::Events;
use crate::client::report::health::Warning;
use crate::config::{Fencing, Settings, wake_channel};
use crate::error::FaultClass;
use crate::node::{Link, Standing};
use crate::protocol::{Abilities, Command, Facts, Reply};
use crate::quorum::{Nodes, Round};

/// After so long on a connection the server is asked about its memory: the first locks go before.
const ASK_AFTER: Duration = Duration::from_millis(200);

/// What the user's rights, or the server, keep from the locks on `node`, as the handshake found it.
pub(super) fn of_rights(
    node: &str,
    can: &Abilities,
    standing: Option<&Standing>,
    settings: &Settings,
) -> Vec<Warning> {
    let mut found = Vec::new();
    let counts = can.fencing || settings.fencing == Fencing::Off;
    if !counts || !can.queue {
        found.push(Warning::FewRights(node.to_owned(), !counts, !can.queue));
    }
    if standing == Some(&Standing::Blind) {
        found.push(Warning::Unguarded(node.to_owned()));
    }
    if standing.is_some_and(Standing::is_without_run) {
        found.push(Warning::RunUnknown(node.to_owned()));
    }
    if can.queue && !can.wake && !can.apart {
        let channels = format!("&{}*", wake_channel(&settings.key_prefix, ""));
        found.push(Warning::NoChannels(node.to_owned(), channels));
    }
    if can.hides_failovers && standing.and_then(Standing::marker).is_none() {
        found.push(Warning::SentinelAcl(node.to_owned()));
    }
    let problems = settings.sources.machine.problems();
    if let Some(why) = problems.filter(|_| node.starts_with("rediss")) {
        found.push(Warning::UnreadableCa(node.to_owned(), why));
    }
    found
}

/// True where the server evicts keys once its memory is full. Without a limit it never is.
fn can_evict(facts: &Facts) -> bool {
    let policy = facts.eviction.as_deref();
    policy.is_some_and(|policy| policy != "noeviction") && facts.memory_max != Some(0)
}

/// Waits until the node at `index` is connected, and tells what weakens its locks; ends then, or with the client.
pub(crate) async fn tell_once(nodes: Arc<Nodes>, events: Arc<Events>, index: usize) {
    let node = &nodes.all[index];
    let name = node.address();
    let mut link = node.link();
    let mut is_first = true;
    loop {
        let seen = link.borrow_and_update().clone();
        match &seen {
            Link::Up {
                abilities,
                standing,
                ..
            } => {
                if std::mem::take(&mut is_first) {
                    for warning in of_rights(name, abilities, Some(standing), &nodes.settings) {
                        events.warned(name, &warning);
                    }
                    if standing.takes_turns() {
                        events.warned(name, &Warning::ActiveReplicas(name.to_owned()));
                    }
                }
                sleep(ASK_AFTER).await;
                if let Some(told) = ask(&nodes, index).await {
                    if let Some(policy) = told.eviction.clone().filter(|_| can_evict(&told)) {
                        events.warned(name, &Warning::Evicts(name.to_owned(), policy));
                    }
                    return;
                }
            }
            Link::Down(fault) if fault.class == FaultClass::Closed => return,
            _ => {}
        }
        if link.changed().await.is_err() {
            return;
        }
    }
}

/// What a server says of its memory; nothing where it did not answer. A client that is closed has asked enough.
async fn ask(nodes: &Nodes, index: usize) -> Option<Facts> {
    let mut round = Round::new(nodes, nodes.settings.connect_timeout);
    round.ask(index, &Command::Memory.into());
    match round.next().await?.result {
        Ok(Reply::Facts(facts)) => Some(*facts),
        // It may not be asked, which stays so.
        Err(fault) if fault.class.is_permanent() => Some(Facts::default()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_evicts_only_where_its_memory_has_a_limit() {
        let facts = |policy: &str, memory_max| Facts {
            eviction: Some(policy.to_owned()),
            memory_max,
            ..Facts::default()
        };
        assert!(can_evict(&facts("volatile-lru", Some(1 << 20))));
        assert!(can_evict(&facts("allkeys-lfu", None)), "it may be hidden");
        assert!(!can_evict(&facts("volatile-lru", Some(0))));
        assert!(!can_evict(&facts("noeviction", Some(1 << 20))));
        assert!(!can_evict(&Facts::default()));
    }

    #[test]
    fn what_is_missing_is_named_with_the_rule_that_mends_it() {
        let settings = Settings {
            key_prefix: "app:".to_owned(),
            ..Settings::default()
        };
        let all = Abilities {
            scripts: true,
            time: true,
            fencing: true,
            queue: true,
            publish: true,
            wake: true,
            ..Abilities::default()
        };
        let words = |can: &Abilities, settings: &Settings| {
            let found = of_rights("redis://a", can, Some(&Standing::Blind), settings);
            let told = found.iter().map(|one| format!("{}: {one}", one.name()));
            told.collect::<Vec<_>>().join("\n")
        };
        assert!(words(&all, &settings).starts_with("unguarded: "));
        let deaf = Abilities { wake: false, ..all };
        let told = words(&deaf, &settings);
        assert!(told.contains("\nno_channels: "), "{told}");
        assert!(told.contains("&app:quorlock:wake:*"), "{told}");
        let least = words(&Abilities::default(), &settings);
        assert!(least.starts_with("few_rights: "), "{least}");
        assert!(least.contains("no fencing token and no queue"), "{least}");
        assert!(!least.contains("no_channels"), "{least}");
        let unfenced = Settings {
            fencing: Fencing::Off,
            ..settings
        };
        let least = words(&Abilities::default(), &unfenced);
        assert!(least.contains("have no queue"), "{least}");
    }
}
