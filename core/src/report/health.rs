//! The preflight report: are these nodes fit to keep locks?

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::NodeAddress;
use crate::error::{Fault, FaultClass, NodeOutcome, NodeStatus, words};
use crate::node::{ALTERNATING_SERVERS, VoteStatus};
use crate::protocol::{Command, Reply, Request, ServerInfo};
use crate::quorum::{NodeSet, Round};
use crate::report::known::{InfoCache, ProbePlan};
use crate::report::weakness::handshake_warnings;
use crate::types::{Fencing, trial_key};

/// One late answer says little: so often is a node asked that was late.
const PROBE_ATTEMPTS_MAX: u32 = 3;

/// What is known of the nodes, and what is wrong with them.
///
/// Closed: programs make it and take it apart, so it gets no further field. What is new comes as a [`Warning`], or in a
/// report of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// Each node, in the order of the configuration.
    pub nodes: Vec<NodeHealth>,
    /// Votes that make a majority.
    pub quorum: usize,
    /// Everything worth a look, most serious first.
    pub warnings: Vec<Warning>,
}

impl Health {
    /// True where a majority of the nodes took in time what a lock needs, and votes: locks can be had.
    pub fn has_quorum(&self) -> bool {
        self.nodes.iter().filter(|node| node.votes()).count() >= self.quorum
    }
}

/// What one node says of itself, as far as its user may ask.
///
/// Closed: programs make it and take it apart, so it gets no further field. What is new comes as a [`Warning`], or in a
/// report of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeHealth {
    /// The node's address.
    pub node: String,
    /// Why no lock can be had there: it did not answer, or not within `node_timeout`, or refused the write that was
    /// tried.
    pub fault: Option<Fault>,
    /// How long the answer took, of up to three.
    pub round_trip: Duration,
    /// `redis`, `valkey` or `memory`.
    pub server: Option<String>,
    /// The server's version.
    pub version: Option<String>,
    /// `standalone`, `cluster` or `sentinel`.
    pub mode: Option<String>,
    /// `master` or `slave`.
    pub role: Option<String>,
    /// Whether an append-only file is on.
    pub append_only: Option<bool>,
    /// The eviction policy.
    pub eviction: Option<String>,
    /// Connected replicas.
    pub replicas: Option<u64>,
    /// How long its answers do not count, where it came back without its data.
    pub guarded: Option<Duration>,
}

impl NodeHealth {
    /// True where its answers count: it has a part in locks.
    pub fn votes(&self) -> bool {
        self.fault.is_none() && self.guarded.is_none()
    }

    /// How long its answers do not count, where it came back without its data: the better name of the field
    /// `guarded`.
    pub fn not_voting(&self) -> Option<Duration> {
        self.guarded
    }
}

/// One thing worth a look.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Warning {
    /// Two entries of the node list are one server, which would vote twice.
    SameServer(String, String),
    /// The node is a replica and takes no writes.
    NotPrimary(String),
    /// The node belongs to a cluster or is a sentinel.
    Mode(String, String),
    /// The node may evict locks: they are the keys with a ttl.
    Evicts(String, String),
    /// The node came back without its data; its answers do not count for so long.
    Guarded(String, Duration),
    /// The node runs no scripts for this user, or not all that is in them: its locks have no fencing token (the first
    /// flag), or no queue (the second), without which waiters try by chance and there are no read/write locks.
    FewRights(String, bool, bool),
    /// The user may not use the channels of waiters, which this rule of an ACL allows. They ask instead.
    NoChannels(String, String),
    /// The user's rights do not suffice to tell whether the node lost data: it votes all the same.
    Unguarded(String),
    /// The node does not tell one run of its server from the next, or hides several servers behind its address: one that
    /// comes back with an older state, or a replica that takes its place, votes at once.
    RunUnknown(String),
    /// Several servers take turns behind the node's address and write the same data: no vote of it counts.
    ActiveReplicas(String),
    /// The node forgets everything when it restarts: it is kept from voting then, or, with
    /// `restart_guard` off, can let a second holder in.
    NoPersistence(String),
    /// The node's votes do not wait for the replicas it has or, as a group, may have: a lock that the next
    /// primary has not heard of is lost at a failover.
    WeakVote(String),
    /// The node has fewer replicas than its votes wait for (`min_replicas`): they do not count.
    FewReplicas(String, u64, u8),
    /// The node cannot be reached, or lets this client do nothing.
    Unreachable(String, Fault),
    /// The node answers and refuses what a lock writes: its memory is full, or it cannot save to disk.
    RefusesWrites(String, Fault),
    /// The node's answers take so long, which is more than `node_timeout`: it has no part in any lock.
    TooSlow(String, Duration, Duration),
    /// An even number of nodes needs one vote more and survives no more failures.
    EvenNodes(usize),
    /// With one or two nodes, no node may fail.
    NoSpare(usize),
    /// `SSL_CERT_FILE`, `SSL_CERT_DIR` or `NODE_EXTRA_CA_CERTS` names a file that cannot be used. Holds the node and
    /// the reason.
    UnreadableCa(String, String),
    /// The node's sentinels deny `SENTINEL MASTER` and the restart guard is off, so a lock that is acquired during a
    /// planned failover can get two holders.
    SentinelAcl(String),
}

impl Warning {
    words! {
        /// The warning in one stable lower-case word.
        &self;
        Warning::SameServer(..) => "same_server",
        Warning::NotPrimary(_) => "not_primary",
        Warning::Mode(..) => "mode",
        Warning::Evicts(..) => "evicts",
        Warning::Guarded(..) => "guarded",
        Warning::FewRights(..) => "few_rights",
        Warning::NoChannels(..) => "no_channels",
        Warning::Unguarded(_) => "unguarded",
        Warning::RunUnknown(_) => "run_unknown",
        Warning::ActiveReplicas(_) => "active_replicas",
        Warning::NoPersistence(_) => "no_persistence",
        Warning::WeakVote(_) => "weak_vote",
        Warning::FewReplicas(..) => "few_replicas",
        Warning::Unreachable(..) => "unreachable",
        Warning::RefusesWrites(..) => "refuses_writes",
        Warning::TooSlow(..) => "too_slow",
        Warning::EvenNodes(_) => "even_nodes",
        Warning::NoSpare(_) => "no_spare",
        Warning::UnreadableCa(..) => "unreadable_ca",
        Warning::SentinelAcl(_) => "sentinel_acl",
    }
}

impl Warning {
    /// The less the more serious: first what keeps a node from having a part in locks.
    fn rank(&self) -> u8 {
        match self {
            Warning::SameServer(..) => 1,
            Warning::Mode(..) => 2,
            Warning::FewRights(..) => 3,
            Warning::Evicts(..) => 4,
            Warning::Unguarded(_) | Warning::RunUnknown(_) => 5,
            Warning::NoPersistence(_) => 6,
            Warning::WeakVote(_) | Warning::SentinelAcl(_) => 7,
            Warning::NoChannels(..) | Warning::UnreadableCa(..) => 8,
            Warning::EvenNodes(_) | Warning::NoSpare(_) => 9,
            _ => 0,
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::SameServer(first, second) => write!(
                f,
                "{second} is the same server or cluster as {first} and would vote twice, so no lock can be acquired. \
                 Remove one of them from the node list"
            ),
            Warning::NotPrimary(node) => write!(
                f,
                "{node} is a replica, so it cannot vote. Use the address of its primary"
            ),
            Warning::Mode(node, mode) => write!(
                f,
                "{node} runs in {mode} mode and cannot store locks. Use the address of a data server, or a \
                 redis+sentinel:// URL"
            ),
            Warning::Evicts(node, policy) => write!(
                f,
                "{node} has maxmemory-policy {policy} and may evict locks when its memory is full. Set the policy to \
                 noeviction in the server's configuration, or in the parameter group or console of a managed service"
            ),
            Warning::Guarded(node, remaining) => write!(
                f,
                "{node} restarted without its data, or is new, and cannot vote for another {:.1} s. Wait, or admit the \
                 node if no lock from before its restart can still be held",
                remaining.as_secs_f64()
            ),
            Warning::FewRights(node, no_tokens, no_queue) => {
                let missing = match (no_tokens, no_queue) {
                    (true, false) => "no fencing token",
                    (true, true) => "no fencing token and no queue",
                    (false, _) => "no queue",
                };
                write!(
                    f,
                    "{node} denies this user scripts, or commands that they call, so its locks have {missing}. Grant \
                     the user the ACL permissions listed in Quorlock's operations guide"
                )
            }
            Warning::NoChannels(node, channels) => write!(
                f,
                "{node} denies this user Pub/Sub channels, so waiters poll instead of being notified and get the lock \
                 later. Add {channels} +publish +subscribe to the user's ACL rules"
            ),
            Warning::Unguarded(node) => write!(
                f,
                "{node} denies this user the script that detects data loss, so it votes even after it has lost its \
                 locks. Allow scripts, GET, SET, DEL, PEXPIRE and TIME"
            ),
            Warning::RunUnknown(node) => write!(
                f,
                "{node} can restart or fail over undetected: its INFO has no run_id, master_replid or \
                 uptime_in_seconds, or the address is a proxy for several shards. A server that returns with older \
                 data can give a lock two holders. If possible, connect directly to the server and allow INFO"
            ),
            Warning::ActiveReplicas(node) => write!(f, "{node} cannot vote: {ALTERNATING_SERVERS}"),
            Warning::NoPersistence(node) => write!(
                f,
                "{node} has AOF persistence off, so a restart loses its locks and its records of completed jobs. The \
                 node then cannot vote until those locks have expired. If restart_guard is off (the default for 1 or 2 \
                 nodes), a lock can get two holders instead. Set appendonly yes and appendfsync always, or choose a \
                 managed plan that persists every write"
            ),
            Warning::WeakVote(node) => write!(
                f,
                "{node} votes without waiting for replicas, so a failover can lose a lock that was not yet replicated. \
                 If each primary has a replica, add ?min_replicas=1 to the URL"
            ),
            Warning::FewReplicas(node, connected, required) => write!(
                f,
                "{node} has {connected} connected replica(s) but min_replicas is {required}, so it cannot vote. \
                 Restore the replicas, or lower min_replicas in the URL"
            ),
            Warning::Unreachable(node, fault) => write!(f, "{node} cannot vote: {fault}"),
            Warning::RefusesWrites(node, fault) => {
                write!(
                    f,
                    "{node} rejects writes, so it cannot vote: {}",
                    fault.detail
                )
            }
            Warning::TooSlow(node, response_time, timeout) => write!(
                f,
                "{node} responds in {} ms but node_timeout is {} ms, so it cannot vote. Raise node_timeout to about \
                 twice the response time",
                response_time.as_millis(),
                timeout.as_millis()
            ),
            Warning::EvenNodes(count) => write!(
                f,
                "{count} nodes tolerate no more failures than {} nodes, but need one more vote. Use an odd number of \
                 nodes",
                count - 1
            ),
            Warning::NoSpare(count) => write!(
                f,
                "with {count} node(s), a single failure stops all locking. To tolerate failures, use 3 or 5 nodes"
            ),
            Warning::UnreadableCa(node, reason) => {
                write!(f, "some CA certificates are not used for {node}: {reason}")
            }
            Warning::SentinelAcl(node) => write!(
                f,
                "the sentinels of {node} deny SENTINEL MASTER, so a lock acquired during a failover can get two \
                 holders. Allow +sentinel|master for the sentinel user, or set restart_guard to on"
            ),
        }
    }
}

/// Asks every node about itself, and tries there what a lock needs. What is `known` is not asked for again.
pub(crate) async fn check_health(nodes: &Arc<NodeSet>, known: &InfoCache) -> Health {
    let addresses = &nodes.addresses;
    let bound = nodes.env.settings.node_timeout(nodes.env.settings.ttl);
    let patience = nodes
        .env
        .settings
        .connect_timeout
        .max(nodes.env.settings.stall_timeout(nodes.env.settings.ttl));
    nodes.wait_connected(Instant::now() + patience).await;
    let (facts, outcomes) = probe_nodes(nodes, known, patience, bound).await;
    let standings: Vec<_> = nodes.all.iter().map(|node| node.vote_status()).collect();
    let told = facts.iter().zip(outcomes).zip(&standings);
    let mut seen: Vec<NodeHealth> = told
        .map(|((facts, outcome), standing)| NodeHealth {
            fault: node_fault(&outcome, standing.as_ref(), facts, bound),
            node: outcome.node,
            round_trip: outcome.elapsed,
            server: facts.server.clone(),
            version: facts.version.clone(),
            mode: facts.mode.clone(),
            role: facts.role.clone(),
            append_only: facts.append_only,
            eviction: facts.eviction.clone(),
            replicas: facts.replicas,
            guarded: standing.as_ref().and_then(VoteStatus::not_voting_for),
        })
        .collect();
    let mut warnings: Vec<Warning> = seen
        .iter()
        .zip(addresses)
        .zip(&standings)
        .filter_map(|((node, address), standing)| {
            blocking_warning(node, address, standing.as_ref(), bound)
        })
        .collect();
    warnings.extend(duplicate_servers(&seen, &facts, &standings));
    for (index, (node, address)) in seen.iter().zip(addresses).enumerate() {
        warnings.extend(configuration_warnings(node, address));
        if let Some(can) = nodes.all[index].capabilities() {
            let standing = standings[index].as_ref();
            warnings.extend(handshake_warnings(
                &node.node,
                &can,
                standing,
                &nodes.env.settings,
            ));
        }
    }
    if seen.len() < 3 {
        warnings.push(Warning::NoSpare(seen.len()));
    } else if seen.len().is_multiple_of(2) {
        warnings.push(Warning::EvenNodes(seen.len()));
    }
    warnings.sort_by_key(Warning::rank);
    let is_twin = |warning: &Warning| matches!(warning, Warning::SameServer(..));
    if warnings.iter().any(is_twin) {
        let why = "a server is listed twice, so no lock can be acquired. Remove the duplicate from the node list";
        for node in &mut seen {
            let fault = Fault::refused(FaultClass::Topology, why);
            node.fault.get_or_insert(fault);
        }
    }
    Health {
        nodes: seen,
        quorum: nodes.quorum(),
        warnings,
    }
}

/// What every node says of itself, and how it took the write that was tried there.
async fn probe_nodes(
    nodes: &Arc<NodeSet>,
    known: &InfoCache,
    patience: Duration,
    bound: Duration,
) -> (Vec<ServerInfo>, Vec<NodeOutcome>) {
    let key: Arc<str> = trial_key(&nodes.env.settings.key_prefix).into();
    let fencing = nodes.env.settings.fencing != Fencing::Off;
    let [trial, probe] = [true, false].map(|writes| {
        let key = Arc::clone(&key);
        Arc::new(Request::from(Command::Trial {
            key,
            writes,
            fencing,
        }))
    });
    let (all, changes) = (Command::Info.into(), Command::RefreshInfo.into());
    let mut facts: Vec<ServerInfo> = vec![ServerInfo::default(); nodes.size()];
    let mut round = Round::new(nodes, patience);
    let needs: Vec<ProbePlan> = (0..nodes.size())
        .map(|node| known.plan(nodes.all[node].address(), nodes.epoch(node)))
        .collect();
    for (node, need) in needs.iter().enumerate() {
        round.send(node, if need.full_info { &all } else { &changes });
        round.send(node, if need.write { &trial } else { &probe });
    }
    while let Some(answered) = round.next().await {
        if let Ok(Reply::Info(said)) = answered.result {
            let node = answered.node;
            facts[node] = known.update(nodes.all[node].address(), &needs[node], *said);
        }
    }
    let mut outcomes = round.outcomes();
    for _ in 1..PROBE_ATTEMPTS_MAX {
        let is_late = |outcome: &NodeOutcome| {
            outcome.elapsed > bound && !matches!(outcome.status, NodeStatus::Faulted(_))
        };
        let mut round = Round::new(nodes, patience);
        let late = (0..nodes.size()).filter(|&node| is_late(&outcomes[node]));
        late.for_each(|node| round.send(node, &trial));
        while round.next().await.is_some() {}
        for (outcome, again) in outcomes.iter_mut().zip(round.outcomes()) {
            if again.status == NodeStatus::Granted {
                outcome.elapsed = outcome.elapsed.min(again.elapsed);
            }
        }
    }
    for (node, outcome) in nodes.all.iter().zip(&outcomes) {
        if outcome.status != NodeStatus::Granted {
            known.trial_failed(node.address());
        }
    }
    (facts, outcomes)
}

/// Why a node has no part in locks, if it has none.
fn node_fault(
    outcome: &NodeOutcome,
    standing: Option<&VoteStatus>,
    facts: &ServerInfo,
    bound: Duration,
) -> Option<Fault> {
    match (&outcome.status, standing) {
        (NodeStatus::Faulted(fault), _) | (_, Some(VoteStatus::MarkerUnreadable(fault))) => {
            Some(fault.clone())
        }
        // Some replicas take writes, and forget them when they hear from their primary.
        _ if is_replica(facts.role.as_deref()) => {
            let why = "READONLY: this is a replica";
            Some(Fault::refused(FaultClass::Operator, why))
        }
        _ if outcome.elapsed > bound => {
            let (taken, bound) = (outcome.elapsed.as_millis(), bound.as_millis());
            let why = format!("responds in {taken} ms but node_timeout is {bound} ms");
            Some(Fault::refused(FaultClass::Timeout, why))
        }
        _ => None,
    }
}

fn is_replica(role: Option<&str>) -> bool {
    role == Some("slave")
}

/// The one thing that keeps a node from having a part in locks, if there is any.
fn blocking_warning(
    node: &NodeHealth,
    address: &NodeAddress,
    standing: Option<&VoteStatus>,
    bound: Duration,
) -> Option<Warning> {
    let name = node.node.clone();
    if standing.is_some_and(VoteStatus::has_alternating_servers) {
        return Some(Warning::ActiveReplicas(name));
    }
    let Some(fault) = &node.fault else {
        return node.guarded.map(|left| Warning::Guarded(name, left));
    };
    if is_replica(node.role.as_deref()) {
        return Some(Warning::NotPrimary(name));
    }
    let wanted = address.min_replicas;
    if let Some(there) = node.replicas.filter(|there| *there < u64::from(wanted)) {
        return Some(Warning::FewReplicas(name, there, wanted));
    }
    Some(match fault.class {
        FaultClass::Operator => Warning::RefusesWrites(name, fault.clone()),
        FaultClass::Timeout if !fault.may_have_run && node.server.is_some() => {
            Warning::TooSlow(name, node.round_trip, bound)
        }
        _ => Warning::Unreachable(name, fault.clone()),
    })
}

/// Nodes that are one server: they are the same run or, where none is told, have the same marker.
fn duplicate_servers(
    nodes: &[NodeHealth],
    facts: &[ServerInfo],
    standings: &[Option<VoteStatus>],
) -> Vec<Warning> {
    let run = |node: usize| facts[node].run_id.as_deref();
    let marker = |node: usize| {
        let marker = standings[node].as_ref().and_then(VoteStatus::marker);
        marker.map(|marker| marker.id.as_str())
    };
    let is_one = |one, other| match (run(one), run(other)) {
        (Some(run), Some(other)) => run == other,
        _ => marker(one).is_some() && marker(one) == marker(other),
    };
    let twin_of = |node: usize| {
        let twin = (0..node).find(|&other| is_one(node, other))?;
        let names = (nodes[twin].node.clone(), nodes[node].node.clone());
        Some(Warning::SameServer(names.0, names.1))
    };
    (0..nodes.len()).filter_map(twin_of).collect()
}

/// What may go wrong with a node later.
fn configuration_warnings(node: &NodeHealth, address: &NodeAddress) -> Vec<Warning> {
    let name = || node.node.clone();
    let mut found = Vec::new();
    match node.mode.as_deref() {
        None | Some("standalone" | "cluster") => {}
        Some(mode) => found.push(Warning::Mode(name(), mode.to_owned())),
    }
    match node.eviction.as_deref() {
        None | Some("noeviction") => {}
        Some(policy) => found.push(Warning::Evicts(name(), policy.to_owned())),
    }
    if node.append_only == Some(false) {
        found.push(Warning::NoPersistence(name()));
    }
    let has_replicas = address.is_group() || node.replicas.is_some_and(|there| there > 0);
    if node.fault.is_none() && address.min_replicas == 0 && has_replicas {
        found.push(Warning::WeakVote(name()));
    }
    found
}
