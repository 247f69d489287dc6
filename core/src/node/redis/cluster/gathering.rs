//! Combines the replies and connection states of a cluster's shards, so that the cluster looks like one node.
//!
//! A lock can be on any shard, so the combined value is usually the worst one: the capabilities that all shards share,
//! or the least durable configuration. The cluster counts as connected while any shard is.
//!
//! Each shard has its own *restart marker*, the key that reveals whether it has lost data. The restart guard sees one
//! combined marker, whose id lists the shards concerned. [`op_for_shard`] maps the guard's decision back to them.

use std::sync::{Arc, Mutex, PoisonError};

use crate::error::{Fault, FaultClass};
use crate::node::redis::cluster::standing::combine_markers;
use crate::node::{Listener, Responder, Response};
use crate::protocol::{RenewStatus, Reply, ServerInfo};

type Results = Vec<Result<Reply, Fault>>;
type Merge = Box<dyn FnOnce(Results) -> Result<Reply, Fault> + Send>;

/// A listener that collects one response for each part of a split command, and then responds with the merged result.
pub(super) struct FanIn(Mutex<FanInState>);

struct FanInState {
    parts: Vec<Option<Result<Reply, Fault>>>,
    end: Option<(Responder, Merge)>,
}

impl FanIn {
    /// Creates a listener for `count` parts. If `count` is 0, responds with a fault immediately.
    pub(super) fn new(count: usize, answer: Responder, merge: Merge) -> Arc<Self> {
        let mut end = Some((answer, merge));
        if count == 0
            && let Some((answer, _)) = end.take()
        {
            answer.respond(Err(slots_unknown()));
        }
        Arc::new(FanIn(Mutex::new(FanInState {
            parts: vec![None; count],
            end,
        })))
    }
}

impl Listener for FanIn {
    fn on_response(&self, answered: Response) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.parts[answered.node] = Some(answered.result);
        if state.parts.iter().any(Option::is_none) {
            return;
        }
        let answers = state.parts.iter_mut().filter_map(Option::take).collect();
        let end = state.end.take();
        drop(state);
        if let Some((answer, merge)) = end {
            answer.respond(merge(answers));
        }
    }
}

/// Merges the results of a renewal of `count` leases that was split by slot. `indexes` lists the leases of each part. A
/// failed part leaves only its own leases unconfirmed.
pub(super) fn merge_renewals(
    count: usize,
    places: &[Vec<usize>],
    answers: Results,
) -> Result<Reply, Fault> {
    let mut words = vec![RenewStatus::Unconfirmed; count];
    let mut fault = None;
    for (places, answer) in places.iter().zip(answers) {
        match answer {
            Ok(Reply::Extended(said)) => {
                for (&place, word) in places.iter().zip(said) {
                    words[place] = word;
                }
            }
            Ok(_) => {}
            Err(why) => fault = Some(why),
        }
    }
    match fault {
        Some(fault) if words.iter().all(|word| *word == RenewStatus::Unconfirmed) => Err(fault),
        _ => Ok(Reply::Extended(words)),
    }
}

/// Merges the restart markers of the shards that replied.
pub(super) fn merge_markers(answers: Results) -> Result<Reply, Fault> {
    let mut markers = Vec::with_capacity(answers.len());
    let mut fault = None;
    for answer in answers {
        match answer {
            Ok(Reply::Marker(marker)) => markers.push(Arc::from(marker)),
            Ok(_) => {}
            // Skip this shard. When it reconnects, its marker is evaluated together with the others.
            Err(why) => fault = Some(why),
        }
    }
    match combine_markers(&markers) {
        Some(marker) => Ok(Reply::Marker(Box::new(marker))),
        None => Err(fault.unwrap_or_else(slots_unknown)),
    }
}

/// Merges the results of the health check's trial write, which must succeed on every shard.
pub(super) fn merge_trials(answers: Results) -> Result<Reply, Fault> {
    for answer in answers {
        answer?;
    }
    Ok(Reply::Ok)
}

/// Merges the shards' server information, keeping the worst value of each field.
pub(super) fn merge_info(answers: Results) -> Result<Reply, Fault> {
    let mut all: Option<ServerInfo> = None;
    for answer in answers {
        let Reply::Info(one) = answer? else { continue };
        all = Some(match all {
            None => *one,
            Some(all) => worst_of(all, *one),
        });
    }
    all.map(|facts| Reply::Info(Box::new(facts)))
        .ok_or_else(slots_unknown)
}

fn worst_of(all: ServerInfo, one: ServerInfo) -> ServerInfo {
    let evicts = |facts: &ServerInfo| {
        facts
            .eviction
            .as_deref()
            .is_some_and(|policy| policy != "noeviction")
    };
    let least = |a: Option<u64>, b: Option<u64>| a.zip(b).map(|(a, b)| a.min(b));
    ServerInfo {
        eviction: if evicts(&one) {
            one.eviction
        } else {
            all.eviction
        },
        role: if one.role.as_deref() == Some("slave") {
            one.role
        } else {
            all.role
        },
        append_only: all.append_only.zip(one.append_only).map(|(a, b)| a && b),
        memory_max: least(all.memory_max, one.memory_max),
        replicas: least(all.replicas, one.replicas),
        // The minimum is the same from any seed address, which reveals a cluster that is listed twice.
        run_id: all.run_id.min(one.run_id),
        ..all
    }
}

fn slots_unknown() -> Fault {
    let why = "the slots of the cluster are not known yet";
    Fault::refused(FaultClass::Unreachable, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_away_costs_only_its_own_leases() {
        use RenewStatus::{Missing, Renewed, Unconfirmed};
        let away = || Err(Fault::refused(FaultClass::Unreachable, "gone"));
        let said = Ok(Reply::Extended(vec![Renewed, Missing]));
        let places = [vec![0, 2], vec![1]];
        let merged = merge_renewals(3, &places, vec![said, away()]).expect("two are known");
        assert_eq!(merged, Reply::Extended(vec![Renewed, Unconfirmed, Missing]));
        assert!(merge_renewals(3, &places, vec![away(), away()]).is_err());
    }

    #[test]
    fn of_each_fact_the_least_good_is_told() {
        let facts_of = |eviction: &str, append_only, replicas, run_id: &str| {
            Ok(Reply::Info(Box::new(ServerInfo {
                eviction: Some(eviction.to_owned()),
                append_only: Some(append_only),
                replicas,
                run_id: Some(run_id.to_owned()),
                ..ServerInfo::default()
            })))
        };
        let all = vec![
            facts_of("noeviction", true, Some(2), "b"),
            facts_of("allkeys-lru", false, Some(1), "a"),
            facts_of("noeviction", true, Some(3), "c"),
        ];
        let told = facts_of("allkeys-lru", false, Some(1), "a");
        assert_eq!(merge_info(all), told);
        assert!(merge_info(Vec::new()).is_err());
    }
}
