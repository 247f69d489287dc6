//! Warnings about nodes that cannot vote, or whose configuration weakens locks.
//!
//! `health` returns all warnings on request. Many applications never call it, so a client also emits the warnings that
//! are cheap to detect as events, once for each node, after it first connects (see `node_events.rs`).
//!
//! A message about one node should start with the node's address and a singular verb. The `quorlock` command relies on
//! that to merge equal messages into "each of A and B has ...".

use std::fmt;
use std::time::Duration;

use crate::config::{NodeAddress, Settings};
use crate::error::{Fault, FaultClass, words};
use crate::node::{ALTERNATING_SERVERS, Node, ServerTime, VoteStatus};
use crate::protocol::{
    CLOCK_TOLERANCE_MICROS, Capabilities, Command, EVICTED_RECORDS, EVICTS_LOCKS, EVICTS_NEW_KEYS,
    Reply, ServerInfo,
};
use crate::quorum::{NodeSet, Round};
use crate::report::schema::{Kind, report};
use crate::types::{Fencing, wake_channel};

/// A problem that [`Client::health`](crate::Client::health) found. `Display` describes the problem and its fix.
///
/// In every variant about a node, the first value is the node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Warning {
    /// Two addresses in the node list lead to the same server, which would count twice towards a majority. No lock can
    /// be acquired until you fix the list.
    SameServer(String, String),
    /// The node is a replica.
    NotPrimary(String),
    /// The server runs in a mode that cannot store locks. The second value is the mode, such as `sentinel`.
    Mode(String, String),
    /// The node can evict held locks or the records of completed jobs once its memory is full. The second value is its
    /// `maxmemory-policy`.
    Evicts(String, String),
    /// The node restarted without its data, or is new. The second value is the time until it can vote.
    Guarded(String, Duration),
    /// The node's ACL does not allow scripts, or does not allow a command that the scripts call.
    ///
    /// The first flag is true if locks have no fencing token. The second flag is true if locks have no queue. Without
    /// a queue, waiters are not served in order and read/write locks are unavailable.
    FewRights(String, bool, bool),
    /// The node's ACL denies the Pub/Sub channels that notify waiters, so waiters poll. The second value is the ACL
    /// rule that allows the channels.
    NoChannels(String, String),
    /// The node's ACL denies the script that detects data loss, so the node still counts towards a majority right after
    /// it has lost its locks.
    Unguarded(String),
    /// The client cannot detect every restart or failover of the node. If the server restarts with outdated data or a
    /// replica replaces it, the node counts towards a majority immediately, although it may have lost locks.
    RunUnknown(String),
    /// The address alternates between several writable servers that replicate each other. The node cannot vote.
    ActiveReplicas(String),
    /// AOF persistence is off, so a restart loses the node's locks. The node then temporarily cannot vote.
    NoPersistence(String),
    /// The node may have replicas, but it grants locks without waiting until the replicas have stored them. A failover
    /// can lose a lock.
    WeakVote(String),
    /// The node does not count towards a majority, because it has too few replicas. The values are the address, the
    /// number of connected replicas, and `min_replicas`.
    FewReplicas(String, u64, u8),
    /// The node is unreachable or rejects this client.
    Unreachable(String, Fault),
    /// The node responds but rejects writes, for example because its memory is full or it cannot save to disk.
    RefusesWrites(String, Fault),
    /// The node responds too slowly to count towards a majority. The values are the address, the response time, and
    /// `node_timeout`.
    TooSlow(String, Duration, Duration),
    /// The number of nodes is even. One node fewer would tolerate as many failures.
    EvenNodes(usize),
    /// There are only one or two nodes, so a single failure stops all locking.
    NoSpare(usize),
    /// `SSL_CERT_FILE`, `SSL_CERT_DIR` or `NODE_EXTRA_CA_CERTS` names a file that cannot be used. The second value is
    /// the reason.
    UnreadableCa(String, String),
    /// The node's sentinels deny `SENTINEL MASTER` and the restart guard is off, so a lock that is acquired during a
    /// planned failover can get two holders.
    SentinelAcl(String),
    /// The node's URL has `tls_check_hostname=false`, so a trusted certificate for any name is accepted.
    HostnameUnchecked(String),
    /// The key prefix contains whitespace, which is usually a mistake in a configuration file.
    PrefixWhitespace,
    /// Some of the node's sentinels are down. The second value lists their addresses and errors.
    SentinelDown(String, String),
    /// The client cannot watch some running sentinels of the node, so it may notice a planned failover too late. The
    /// second value lists their addresses and errors.
    SentinelUnwatched(String, String),
    /// The node uses at least 80% of its `maxmemory`. The second value is the percentage.
    LowMemory(String, u64),
    /// A failover after a crash can outlast a held lock, and the client needs this node for a majority. The values are
    /// the address, the name of the server setting that delays the failover, its value, and the smallest sufficient TTL.
    SlowFailover(String, String, Duration, Duration),
    /// A client that recently waited for a lock uses another address for this node, which is the second value. The two
    /// clients wait in different queues, and can starve each other.
    AddressMismatch(String, String),
    /// The server's clock differs from this client's by more than a second. The second value is the difference in
    /// milliseconds, which is positive if the server's clock is ahead.
    WrongClock(String, i64),
    /// The node has replicas and is managed by Sentinel, but its URL is not a Sentinel URL. A planned failover can give
    /// a lock two holders, even with the restart guard. The flag is false if the ACL denies the check for sentinels.
    SentinelBypassed(String, bool),
    /// The node is full and evicts recently used keys, such as held locks, so its grants do not count.
    EvictsLocks(String),
    /// The node has evicted keys under an `allkeys-*` policy, so it cannot confirm that a run-once job is not done.
    EvictedRecords(String),
    /// The node is full, has an LFU policy, and denies the commands that protect lock keys, so its grants do not count.
    EvictsNewKeys(String),
}

report! {
    /// A problem that a health check found.
    impl Warning
    computed {
        /// The stable name of the problem.
        name: &'static str as Kind::Enum(Warning::NAMES),
        /// A description of the problem and its fix, for people to read. The wording can change between versions.
        message: String as Kind::Message,
    }
}

impl Warning {
    words! {
        /// Returns the warning's stable lower-case name, such as `no_persistence`.
        &self;
        Warning::SameServer(..) => "same_server",
        Warning::NotPrimary(_) => "not_primary",
        Warning::Mode(..) => "mode",
        Warning::Evicts(..) | Warning::EvictsLocks(_) | Warning::EvictedRecords(_)
            | Warning::EvictsNewKeys(_) => "evicts",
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
        Warning::HostnameUnchecked(_) => "hostname_unchecked",
        Warning::PrefixWhitespace => "prefix_whitespace",
        Warning::SentinelDown(..) => "sentinel_down",
        Warning::SentinelUnwatched(..) => "sentinel_unwatched",
        Warning::LowMemory(..) => "low_memory",
        Warning::SlowFailover(..) => "slow_failover",
        Warning::AddressMismatch(..) => "address_mismatch",
        Warning::WrongClock(..) => "wrong_clock",
        Warning::SentinelBypassed(..) => "sentinel_bypassed",
    }

    fn message(&self) -> String {
        self.to_string()
    }

    /// Returns the sort key, which is lower for more serious warnings. Rank 0 means that the node cannot vote.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Warning::SameServer(..) => 1,
            Warning::Mode(..) => 2,
            Warning::FewRights(..) | Warning::AddressMismatch(..) => 3,
            Warning::Evicts(..) | Warning::LowMemory(..) | Warning::PrefixWhitespace => 4,
            Warning::Unguarded(_)
            | Warning::RunUnknown(_)
            | Warning::SentinelBypassed(..)
            | Warning::SentinelDown(..)
            | Warning::SentinelUnwatched(..) => 5,
            Warning::NoPersistence(_) => 6,
            Warning::WeakVote(_)
            | Warning::SentinelAcl(_)
            | Warning::SlowFailover(..)
            | Warning::WrongClock(..) => 7,
            Warning::NoChannels(..) | Warning::UnreadableCa(..) | Warning::HostnameUnchecked(_) => {
                8
            }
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
            Warning::Evicts(node, policy) => {
                let (risk, remedy) = match policy.as_str() {
                    "volatile-lfu" => (
                        "held locks or the records of completed jobs, and this Redis user may not protect them. By \
                         default, no lock can be acquired while it evicts",
                        "Grant the ACL permissions listed in docs/operations/connecting.md, including +dump \
                         +object|freq +restore, or set the policy to volatile-lru",
                    ),
                    "volatile-lru" | "volatile-lrm" => (
                        "the records of completed jobs, and this Redis user may not keep copies of them",
                        "Grant the ACL permissions listed in docs/operations/connecting.md, or set the policy to \
                         noeviction",
                    ),
                    "allkeys-lru" | "allkeys-lfu" | "allkeys-lrm" => (
                        "the records of completed jobs. By default, run-once jobs fail after its first eviction",
                        "Set the policy to volatile-lru or noeviction",
                    ),
                    _ => (
                        "held locks. By default, no lock can be acquired while it evicts",
                        "Set the policy to volatile-lru or noeviction",
                    ),
                };
                write!(
                    f,
                    "{node} has maxmemory-policy {policy} and may evict {risk}. {remedy} in the server's \
                     configuration, or in the parameter group or console of a managed service"
                )
            }
            Warning::EvictsLocks(node) => write!(f, "{node} cannot grant locks: {EVICTS_LOCKS}"),
            Warning::EvictsNewKeys(node) => {
                write!(f, "{node} cannot grant locks: {EVICTS_NEW_KEYS}")
            }
            Warning::EvictedRecords(node) => {
                write!(f, "{node} cannot start run-once jobs: {EVICTED_RECORDS}")
            }
            Warning::LowMemory(node, percent) => write!(
                f,
                "{node} has used {percent}% of its maxmemory. A full server rejects new locks or evicts held locks. \
                 Raise maxmemory, or shorten the retention of completed jobs and tickets"
            ),
            Warning::Guarded(node, remaining) => write!(
                f,
                "{node} may have lost locks in a restart or failover, or is new, and cannot vote for another {:.1} s. If no lock from \
                 before the restart can still be held, you can end the wait with `quorlock admit`",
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
                    "{node} does not allow this Redis user to run scripts, or denies a command that the scripts \
                     need. Locks on this node have {missing}. Grant the user the ACL permissions listed in \
                     docs/operations/connecting.md"
                )
            }
            Warning::NoChannels(node, channels) => write!(
                f,
                "{node} does not allow this Redis user to use Pub/Sub channels. Waiting clients poll instead of \
                 being notified, so they get the lock later. Add {channels} +publish +subscribe to the user's ACL \
                 rules"
            ),
            Warning::Unguarded(node) => write!(
                f,
                "{node} does not allow this Redis user to run the script that detects data loss. The node therefore \
                 votes even after it has lost its locks. Allow scripts, GET, SET, DEL, PEXPIRE and TIME"
            ),
            Warning::RunUnknown(node) => write!(
                f,
                "{node} can restart or fail over undetected. Either its INFO has no run_id, master_replid or \
                 uptime_in_seconds, or the address is a proxy for several shards. If the server comes back with \
                 older data, two clients can hold the same lock. If possible, connect directly to the server and \
                 allow INFO"
            ),
            Warning::ActiveReplicas(node) => write!(f, "{node} cannot vote: {ALTERNATING_SERVERS}"),
            Warning::NoPersistence(node) => write!(
                f,
                "{node} has AOF persistence off, so a restart loses its records of completed jobs and the locks of \
                 queued jobs. Set appendonly yes, or choose a managed plan with AOF. Turn AOF on while the server is \
                 running, because a restart that turns it on discards the existing data. To also survive a power \
                 loss, set appendfsync always, which makes every write wait for the disk"
            ),
            Warning::WeakVote(node) => write!(
                f,
                "{node} votes without waiting for replicas, so a failover can lose the latest records of completed jobs. \
                 If each primary has two or more replicas, add ?min_replicas=1 to the URL. With one replica, do not: \
                 a failover leaves no replica, so held locks expire"
            ),
            Warning::SlowFailover(node, setting, value, ttl_needed) => write!(
                f,
                "{node} has {setting} {}, so held locks can expire before a crashed primary is replaced. Another \
                 client can then start the same work. Set ttl to at least {} s, or lower {setting}",
                value.as_millis(),
                ttl_needed.as_millis().div_ceil(1000)
            ),
            Warning::AddressMismatch(node, other) => write!(
                f,
                "{node} is configured as {other} in another client. The two clients wait in different queues, so one \
                 can starve the other. Use the same address in every client. This warning clears up to 10 minutes \
                 after the change"
            ),
            Warning::WrongClock(node, ahead_ms) => write!(
                f,
                "{node} has a clock that is {} s {} this client's clock. Fencing tokens follow the clocks of a \
                 majority of the nodes, and schedules follow the client's clock. Compare both machines with an NTP \
                 server, and correct the wrong clock. Setting a server's clock forward expires its locks early, so \
                 keep the server stopped for the maximum TTL in use when you do that",
                ahead_ms.unsigned_abs().saturating_add(500) / 1000,
                if *ahead_ms > 0 { "ahead of" } else { "behind" }
            ),
            Warning::FewReplicas(node, connected, required) => write!(
                f,
                "{node} cannot vote: min_replicas is {required}, but the number of connected replicas is {connected}. \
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
                "{count} nodes tolerate no more failures than {} nodes, but each lock needs one more vote. Use an \
                 odd number of nodes. To change the nodes of running clients, follow \
                 docs/operations/changing-servers.md",
                count - 1
            ),
            Warning::NoSpare(count) => write!(
                f,
                "with only {count} node{}, a single failure stops all locking. To tolerate failures, use 3 or 5 nodes. \
                 To change the nodes of running clients, follow docs/operations/changing-servers.md",
                if *count == 1 { "" } else { "s" }
            ),
            Warning::UnreadableCa(node, reason) => {
                write!(f, "some CA certificates are not used for {node}: {reason}")
            }
            Warning::SentinelAcl(node) => write!(
                f,
                "the sentinels of {node} deny SENTINEL MASTER, so a lock acquired during a failover can get two \
                 holders. Allow +sentinel|master for the sentinel user, or leave restart_guard on"
            ),
            Warning::SentinelBypassed(node, true) => write!(
                f,
                "{node} is managed by Sentinel, but this client does not connect through the sentinels. In a planned \
                 failover, open connections stay on the old primary, so a lock can get two holders, even with \
                 restart_guard on. Use a URL such as redis+sentinel://host:26379/name"
            ),
            Warning::SentinelBypassed(node, false) => write!(
                f,
                "{node} has replicas, and its ACL denies the check for sentinels. If Sentinel manages it, use a URL \
                 such as redis+sentinel://host:26379/name, or a planned failover can give a lock two holders. \
                 Otherwise, add +pubsub|numsub to the user's ACL rules to clear this warning"
            ),
            Warning::SentinelDown(node, sentinels) => write!(
                f,
                "{node} has sentinels that are down: {sentinels}. Without a majority of the sentinels, automatic \
                 failover stops and new clients may be unable to connect. Restart these sentinels. If you removed \
                 them, update the URL and run SENTINEL RESET on each remaining sentinel, 30 s apart and only while \
                 the primary is up"
            ),
            Warning::SentinelUnwatched(node, sentinels) => write!(
                f,
                "{node} has sentinels that this client cannot watch: {sentinels}. If such a sentinel leads a planned \
                 failover, only the restart guard prevents two holders. List a reachable address of every sentinel \
                 in the URL, or check sentinel announce-ip and the sentinel user's ACL"
            ),
            Warning::HostnameUnchecked(node) => write!(
                f,
                "{node} is used without checking the name in its TLS certificate, so any server with a trusted \
                 certificate can impersonate it. Turn the host name check on, and add ?tls_server_name=NAME to the \
                 URL if the certificate has another name"
            ),
            Warning::PrefixWhitespace => write!(
                f,
                "key_prefix contains whitespace, which becomes part of every key. Clients whose prefix differs do \
                 not share these locks. Check the setting for a trailing comment or line break"
            ),
        }
    }
}

/// The percentage of `maxmemory` at which `health` starts to warn.
const LOW_MEMORY_PERCENT: u64 = 80;

/// Returns true if the server is close to its `maxmemory`.
pub(super) fn is_memory_low(info: &ServerInfo) -> bool {
    info.memory_percent >= Some(LOW_MEMORY_PERCENT)
}

/// Returns a warning if the server is close to its `maxmemory`, unless it is a cache, which is normally full.
pub(super) fn memory_warning(node: &str, info: &ServerInfo) -> Option<Warning> {
    let (percent, is_cache) = (
        info.memory_percent?,
        info.evicted_keys > Some(0) && info.finds_old_keys(),
    );
    (is_memory_low(info) && !is_cache).then(|| Warning::LowMemory(node.to_owned(), percent))
}

/// Returns a warning if the server's `time` certainly differs too much from the client's Unix time `wall_micros`.
pub(super) fn clock_warning(node: &str, time: ServerTime, wall_micros: u64) -> Option<Warning> {
    let nearest = wall_micros.clamp(time.earliest, time.latest);
    let ahead_ms = (nearest / 1000).cast_signed() - (wall_micros / 1000).cast_signed();
    (nearest.abs_diff(wall_micros) > CLOCK_TOLERANCE_MICROS)
        .then(|| Warning::WrongClock(node.to_owned(), ahead_ms))
}

/// The time allowed for the election, the promotion and the client's reconnect, after a crash has been detected.
const PROMOTION_TIME: Duration = Duration::from_secs(4);

/// Returns a warning if a lock with this `ttl` can expire while the node replaces a crashed primary. `down_after` is
/// the sentinels' `down-after-milliseconds`.
pub(super) fn failover_warning(
    node: &str,
    down_after: Option<Duration>,
    info: &ServerInfo,
    ttl: Duration,
) -> Option<Warning> {
    let (setting, value, detection) = match down_after {
        Some(value) => ("down-after-milliseconds", value, value),
        None => {
            // The timeout starts with the first unanswered ping, which can be sent half a timeout after the crash.
            let value = info.cluster_node_timeout?;
            ("cluster-node-timeout", value, value * 3 / 2)
        }
    };
    // A lock is renewed after a third of its TTL, so only two thirds may be left at the crash.
    let ttl_needed = (detection + PROMOTION_TIME) * 3 / 2;
    (ttl < ttl_needed)
        .then(|| Warning::SlowFailover(node.to_owned(), setting.to_owned(), value, ttl_needed))
}

/// Returns a warning if the key prefix is probably not what the user meant.
pub(crate) fn prefix_warning(settings: &Settings) -> Option<Warning> {
    let has_whitespace = settings.key_prefix.contains(char::is_whitespace);
    has_whitespace.then_some(Warning::PrefixWhitespace)
}

/// Returns a warning if the node's certificate is verified, but its name is not.
pub(crate) fn hostname_warning(address: &NodeAddress, settings: &Settings) -> Option<Warning> {
    let is_unchecked = settings.tls_verify && !address.tls_check_hostname;
    is_unchecked.then(|| Warning::HostnameUnchecked(address.to_string()))
}

/// Returns the warnings about a node's sentinels.
pub(super) fn sentinel_warnings(node: &dyn Node) -> impl Iterator<Item = Warning> {
    let (problems, name) = (node.sentinel_problems(), || node.address().to_owned());
    let joined = |list: Vec<String>| (!list.is_empty()).then(|| list.join(", "));
    let down = joined(problems.down).map(|list| Warning::SentinelDown(name(), list));
    let unwatched = joined(problems.unwatched).map(|list| Warning::SentinelUnwatched(name(), list));
    down.into_iter().chain(unwatched)
}

/// Returns a warning if Sentinel can replace the node at `index` without this client noticing. Sends a command only to
/// a single server that has replicas.
///
/// In a planned failover, the old primary accepts writes for about ten more seconds. Only the sentinels announce the
/// failover, and a new connection to the same address may reach either primary.
pub(super) async fn bypassed_sentinel_warning(
    nodes: &NodeSet,
    index: usize,
    info: &ServerInfo,
) -> Option<Warning> {
    let (node, address) = (&nodes.all[index], &nodes.addresses[index]);
    // If every replica must confirm a vote, the old primary cannot vote once a replica has been promoted.
    let is_confirmed = info.replicas? <= u64::from(address.min_replicas);
    if is_confirmed || address.is_group() || node.capabilities()?.sharded {
        return None;
    }
    let mut round = Round::new(nodes, nodes.env.settings.connect_timeout);
    round.send(index, &Command::CountSentinels.into());
    let is_certain = match round.next().await?.result {
        Ok(Reply::Info(info)) if info.sentinels > Some(0) => true,
        Err(fault) if fault.class == FaultClass::Permission => false,
        _ => return None,
    };
    Some(Warning::SentinelBypassed(
        node.address().to_owned(),
        is_certain,
    ))
}

/// Returns the warnings that follow from a connection's handshake, such as missing ACL permissions. Does no I/O.
pub(super) fn handshake_warnings(
    node: &str,
    capabilities: &Capabilities,
    status: Option<&VoteStatus>,
    settings: &Settings,
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let lacks_fencing = !capabilities.fencing && settings.fencing != Fencing::Off;
    if lacks_fencing || !capabilities.queue {
        warnings.push(Warning::FewRights(
            node.to_owned(),
            lacks_fencing,
            !capabilities.queue,
        ));
    }
    if status == Some(&VoteStatus::MarkerDenied) {
        warnings.push(Warning::Unguarded(node.to_owned()));
    }
    if status.is_some_and(VoteStatus::lacks_server_id) {
        warnings.push(Warning::RunUnknown(node.to_owned()));
    }
    if capabilities.queue && !capabilities.wake && !capabilities.dedicated_subscriber {
        let channels = format!("&{}*", wake_channel(&settings.key_prefix, ""));
        warnings.push(Warning::NoChannels(node.to_owned(), channels));
    }
    // A restart marker (the key in which the restart guard records the server's identity) would reveal the failover.
    if capabilities.hides_failovers && status.and_then(VoteStatus::marker).is_none() {
        warnings.push(Warning::SentinelAcl(node.to_owned()));
    }
    let ca_problems = settings.sources.machine_cas.problems();
    if let Some(reason) = ca_problems.filter(|_| node.starts_with("rediss")) {
        warnings.push(Warning::UnreadableCa(node.to_owned(), reason));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_permissions_are_reported_with_the_rule_that_grants_them() {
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
        let describe = |capabilities: &Capabilities, settings: &Settings| {
            let status = Some(&VoteStatus::MarkerDenied);
            let warnings = handshake_warnings("redis://a", capabilities, status, settings);
            let lines = warnings
                .iter()
                .map(|warning| format!("{}: {warning}", warning.name()));
            lines.collect::<Vec<_>>().join("\n")
        };
        assert!(describe(&all, &settings).starts_with("unguarded: "));
        let text = describe(&Capabilities { wake: false, ..all }, &settings);
        assert!(text.contains("\nno_channels: "), "{text}");
        assert!(text.contains("&app:quorlock:wake:*"), "{text}");
        let text = describe(&Capabilities::default(), &settings);
        assert!(text.starts_with("few_rights: "), "{text}");
        assert!(text.contains("no fencing token and no queue"), "{text}");
        assert!(!text.contains("no_channels"), "{text}");
        let unfenced = Settings {
            fencing: Fencing::Off,
            ..settings
        };
        let text = describe(&Capabilities::default(), &unfenced);
        assert!(text.contains("have no queue"), "{text}");
    }
}
