//! Fetches a cluster's slot map with `CLUSTER SLOTS`.
//!
//! Several servers are queried concurrently, and the first valid reply wins. A stale map is harmless, because a server
//! that no longer owns a slot replies with `MOVED`. A reply can lack the host of a shard (`?`, null or empty). The host
//! then comes from the entry's metadata, from another server's reply, or from the address that was queried.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::node::redis::auth::Identity;
use crate::node::redis::dialer::Dialer;
use crate::protocol::{Encoded, RespValue, classify};
use crate::types::CLUSTER_SLOTS;

/// An inclusive range of slots, and the address of the primary that owns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SlotRange {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) at: Endpoint,
    /// The cluster node id of the primary. Empty if the server reports none.
    pub(super) id: Vec<u8>,
    /// The cluster node id and the address of each replica.
    pub(super) replicas: Vec<(Vec<u8>, Endpoint)>,
}

/// An entry of a `CLUSTER SLOTS` reply, whose host may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReportedRange {
    first: u16,
    last: u16,
    primary: ReportedServer,
    replicas: Vec<ReportedServer>,
}

/// A primary or a replica in a [`ReportedRange`].
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReportedServer {
    /// The cluster node id.
    id: Vec<u8>,
    host: ReportedHost,
    port: u16,
}

/// The host of a shard, as one server reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ReportedHost {
    Known(String),
    /// The same host as the queried server. Contains the address from the metadata, for use if that would be ambiguous.
    SameAsQueried(Option<String>),
    /// The shard has no host name (`?`), and the metadata has no address either.
    Unknown,
}

/// Queries `servers` concurrently and returns the slot map as soon as every shard has an address. Returns the last
/// error if no server provides a map.
pub(super) async fn fetch_slots(
    dialer: &Dialer,
    servers: &[Endpoint],
) -> Result<Vec<SlotRange>, Fault> {
    let command = Encoded::plain(&["CLUSTER", "SLOTS"]);
    let replies = servers.iter().map(|at| {
        let command = &command;
        async move {
            let query = |identity: Identity| async move {
                let (tls, login) = (identity.tls.as_ref(), &identity.login);
                let reply = dialer.query(at, tls, login, command).await;
                dialer.auth.record_login(reply)
            };
            let address = dialer.config.address.member_address(at.clone());
            let reply = dialer.auth.attempt(&address, query).await?;
            Ok((parse_slots(&reply)?, at))
        }
    });
    let mut replies: FuturesUnordered<_> = replies.collect();
    let mut last = Fault::refused(
        FaultClass::Unreachable,
        "the cluster has no known server to connect to",
    );
    let mut reports: Vec<(Vec<ReportedRange>, &Endpoint)> = Vec::new();
    while let Some(reply) = replies.next().await {
        match reply {
            Ok(reply) => reports.push(reply),
            Err(fault) => last = fault,
        }
        if let Some(ranges) = resolve_ranges(&reports) {
            return Ok(ranges);
        }
    }
    // No reply had the missing address. The shard is most likely on the host that was queried.
    for (reported, _) in &mut reports {
        let unknown = reported
            .iter_mut()
            .map(|range| &mut range.primary)
            .filter(|one| one.host == ReportedHost::Unknown);
        unknown.for_each(|one| one.host = ReportedHost::SameAsQueried(None));
    }
    resolve_ranges(&reports).ok_or(last)
}

/// Returns the ranges of the first reply, with missing hosts taken from the other replies. Returns `None` if a host is
/// still missing.
fn resolve_ranges(reports: &[(Vec<ReportedRange>, &Endpoint)]) -> Option<Vec<SlotRange>> {
    let (first, queried) = reports.first()?;
    let address = |one: &ReportedServer, queried: &Endpoint, all: &[ReportedRange]| {
        let same = |ReportedRange { primary: other, .. }: &ReportedRange| {
            other.id != one.id
                && other.port == one.port
                && matches!(other.host, ReportedHost::SameAsQueried(_))
        };
        match &one.host {
            ReportedHost::Known(host) => Some(host.clone()),
            // Two shards cannot have the same host and port.
            ReportedHost::SameAsQueried(Some(metadata_host)) if all.iter().any(same) => {
                Some(metadata_host.clone())
            }
            ReportedHost::SameAsQueried(_) => Some(queried.host.clone()),
            ReportedHost::Unknown => None,
        }
    };
    let replica = |one: &ReportedServer| {
        let (host, port) = (address(one, queried, first)?, one.port);
        Some((one.id.clone(), Endpoint { host, port }))
    };
    let range = |range: &ReportedRange| {
        let one = &range.primary;
        let others = reports.iter().flat_map(|(reported, queried)| {
            let primaries = reported.iter().map(|other| &other.primary);
            let alike = primaries.filter(|other| other.id == one.id);
            alike.filter_map(|other| address(other, queried, reported))
        });
        let host = address(one, queried, first).or_else(|| others.into_iter().next())?;
        Some(SlotRange {
            first: range.first,
            last: range.last,
            at: Endpoint {
                host,
                port: one.port,
            },
            id: one.id.clone(),
            replicas: range.replicas.iter().filter_map(replica).collect(),
        })
    };
    first.iter().map(range).collect()
}

/// Parses a reply to `CLUSTER SLOTS`.
fn parse_slots(reply: &RespValue) -> Result<Vec<ReportedRange>, Fault> {
    let invalid = || Fault::refused(FaultClass::Protocol, "invalid reply to CLUSTER SLOTS");
    let list = match reply {
        RespValue::List(list) => list,
        // Matches "cluster" and Dragonfly's "Cluster".
        RespValue::Error(_, text) if text.contains("luster") && text.contains("disabled") => {
            let why = "the server is not in cluster mode. Write the URL as redis://host";
            return Err(Fault::refused(FaultClass::Topology, why));
        }
        RespValue::Error(_, text) if text.starts_with("unknown command") => {
            let why = "the server does not support the CLUSTER command. Write the URL as redis://host, or for \
                       a sentinel as redis+sentinel://host,host/name";
            return Err(Fault::refused(FaultClass::Topology, why));
        }
        RespValue::Error(code, _) if code == "NOPERM" => {
            let why = "NOPERM: the Redis user may not run CLUSTER SLOTS. Add +cluster|slots to the user's ACL";
            return Err(Fault::refused(FaultClass::Permission, why));
        }
        RespValue::Error(code, text) => return Err(classify(code, text)),
        _ => return Err(invalid()),
    };
    let reported: Option<Vec<ReportedRange>> = list.iter().map(parse_range).collect();
    match reported {
        Some(reported) if reported.is_empty() => {
            let why = "no server in the cluster has slots yet";
            Err(Fault::refused(FaultClass::Transient, why))
        }
        reported => reported.ok_or_else(invalid),
    }
}

fn parse_range(entry: &RespValue) -> Option<ReportedRange> {
    let RespValue::List(entry) = entry else {
        return None;
    };
    let [
        RespValue::Int(first),
        RespValue::Int(last),
        primary,
        replicas @ ..,
    ] = &entry[..]
    else {
        return None;
    };
    let slot = |number: &i64| {
        u16::try_from(*number)
            .ok()
            .filter(|slot| *slot < CLUSTER_SLOTS)
    };
    Some(ReportedRange {
        first: slot(first)?,
        last: slot(last)?,
        primary: parse_server(primary)?,
        replicas: replicas.iter().filter_map(parse_server).collect(),
    })
}

fn parse_server(server: &RespValue) -> Option<ReportedServer> {
    let RespValue::List(server) = server else {
        return None;
    };
    let [host, RespValue::Int(port), more @ ..] = &server[..] else {
        return None;
    };
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).ok().map(str::to_owned);
    // Since Redis 7, the metadata has the `ip` or `hostname` that is not the preferred endpoint.
    let metadata_host = match more.get(1) {
        Some(RespValue::List(pairs)) => {
            let named = |name: &[u8]| {
                pairs.as_chunks::<2>().0.iter().find_map(|pair| match pair {
                    [RespValue::Bytes(key), RespValue::Bytes(value)]
                        if key == name && !value.is_empty() =>
                    {
                        text(value)
                    }
                    _ => None,
                })
            };
            named(b"ip").or_else(|| named(b"hostname"))
        }
        _ => None,
    };
    Some(ReportedServer {
        id: match more.first() {
            Some(RespValue::Bytes(id)) => id.clone(),
            _ => Vec::new(),
        },
        host: match host {
            // The cluster prefers host names, but this shard has none.
            RespValue::Bytes(host) if host == b"?" => {
                metadata_host.map_or(ReportedHost::Unknown, ReportedHost::Known)
            }
            RespValue::Bytes(host) if !host.is_empty() => ReportedHost::Known(text(host)?),
            // The shard does not know its own address, or all shards share one host.
            _ => ReportedHost::SameAsQueried(metadata_host),
        },
        port: u16::try_from(*port).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> RespValue {
        RespValue::Bytes(text.as_bytes().to_vec())
    }

    /// Builds a `CLUSTER SLOTS` entry for the shard `id`.
    fn slots(
        first: i64,
        last: i64,
        host: RespValue,
        id: &str,
        metadata_host: &[&str],
    ) -> RespValue {
        let metadata_host =
            RespValue::List(metadata_host.iter().map(|field| bytes(field)).collect());
        let primary = RespValue::List(vec![host, RespValue::Int(7000), bytes(id), metadata_host]);
        let replica = primary.clone();
        RespValue::List(vec![
            RespValue::Int(first),
            RespValue::Int(last),
            primary,
            replica,
        ])
    }

    /// Returns the host of each range, given the replies of servers named `a`, `b` and so on.
    fn found(replies: &[&[RespValue]]) -> Option<Vec<String>> {
        let queried: Vec<Endpoint> = ('a'..='z')
            .map(|name| Endpoint {
                host: name.to_string(),
                port: 7000,
            })
            .collect();
        let reports: Vec<_> = replies
            .iter()
            .zip(&queried)
            .map(|(reply, at)| {
                (
                    parse_slots(&RespValue::List(reply.to_vec())).expect("slots"),
                    at,
                )
            })
            .collect();
        let ranges = resolve_ranges(&reports)?;
        Some(ranges.iter().map(|one| one.at.host.clone()).collect())
    }

    #[test]
    fn missing_host_comes_from_metadata_or_another_reply() {
        let named = || slots(0, 99, bytes("n"), "1", &["ip", "10.0.0.1"]);
        let with = |host: RespValue, metadata_host: &[&str]| {
            found(&[&[named(), slots(100, 199, host, "2", metadata_host)]])
        };
        let hosts = |host: &str| Some(vec!["n".to_owned(), host.to_owned()]);
        assert_eq!(with(bytes("m"), &["ip", "10.0.0.2"]), hosts("m"));
        assert_eq!(with(bytes("?"), &["ip", "10.0.0.2"]), hosts("10.0.0.2"));
        assert_eq!(with(bytes("?"), &["ip", "", "hostname", "m"]), hosts("m"));
        assert_eq!(with(bytes("?"), &[]), None, "needs another reply");
        assert_eq!(
            with(RespValue::Nil, &["ip", "10.0.0.2"]),
            hosts("a"),
            "the queried host"
        );
        assert_eq!(with(bytes(""), &[]), hosts("a"));
        let (unknown, known) = (
            slots(100, 199, bytes("?"), "2", &[]),
            slots(100, 199, bytes("10.0.0.2"), "2", &[]),
        );
        assert_eq!(
            found(&[&[named(), unknown.clone()], &[named(), known]]),
            hosts("10.0.0.2")
        );
        let itself = slots(100, 199, RespValue::Nil, "2", &[]);
        assert_eq!(
            found(&[&[named(), unknown], &[named(), itself]]),
            hosts("b")
        );
    }

    #[test]
    fn two_servers_are_never_at_one_address() {
        let nameless = |first, id, ip| slots(first, first + 9, RespValue::Nil, id, &["ip", ip]);
        let both = [nameless(0, "1", "10.0.0.1"), nameless(10, "2", "10.0.0.2")];
        let hosts = ["10.0.0.1", "10.0.0.2"].map(str::to_owned);
        assert_eq!(found(&[&both]), Some(hosts.to_vec()));
    }

    #[test]
    fn reply_without_slots_is_a_fault() {
        let error = |text: &str| RespValue::Error("ERR".to_owned(), text.to_owned());
        let cases = [
            (
                error("This instance has cluster support disabled"),
                FaultClass::Topology,
            ),
            (error("unknown command 'CLUSTER'"), FaultClass::Topology),
            (RespValue::List(Vec::new()), FaultClass::Transient),
            (
                RespValue::List(vec![slots(0, 16384, RespValue::Nil, "1", &[])]),
                FaultClass::Protocol,
            ),
            (
                RespValue::List(vec![RespValue::Int(1)]),
                FaultClass::Protocol,
            ),
            (RespValue::Okay, FaultClass::Protocol),
        ];
        for (reply, class) in cases {
            assert_eq!(
                parse_slots(&reply).expect_err("none").class,
                class,
                "{reply:?}"
            );
        }
    }
}
