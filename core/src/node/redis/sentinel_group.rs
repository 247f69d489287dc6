//! Tracks which sentinels monitor a primary, and whether this client watches all of them.
//!
//! Only the sentinel that leads a failover reports its start, so a client must watch every running sentinel. A URL
//! often has fewer addresses, such as one load balancer. The missing addresses come from `SENTINEL SENTINELS`.
//!
//! This file does no I/O.

use crate::config::Endpoint;
use crate::protocol::{RespValue, config_value};

/// The maximum number of discovered sentinels to watch. Sentinel never forgets a peer, so its list can be long.
const DISCOVERED_MAX: usize = 32;

/// A peer that leaves another sentinel's `PING` unanswered for this long counts as down. Sentinel's own `s_down` flag
/// takes 30 s by default.
const UNANSWERED_PING_MAX_MS: u64 = 1000;

/// A sentinel as another sentinel reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) at: Endpoint,
    pub(super) id: String,
    pub(super) is_running: bool,
}

impl Peer {
    /// Parses the reply to `SENTINEL SENTINELS`. Returns `None` if the sentinel rejected the command.
    pub(super) fn read_all(reply: &RespValue) -> Option<Vec<Peer>> {
        match reply {
            RespValue::List(peers) => Some(peers.iter().filter_map(Peer::read).collect()),
            _ => None,
        }
    }

    fn read(fields: &RespValue) -> Option<Peer> {
        let field = |name| config_value(fields, name);
        let at = parse_endpoint(field("ip")?.as_bytes(), field("port")?.as_bytes())?;
        let is_flagged = field("flags")?
            .split(',')
            .any(|flag| matches!(flag, "s_down" | "disconnected"));
        let unanswered_ms = field("last-ping-sent").and_then(|ms| ms.parse().ok());
        // Port 0 marks a peer whose address now belongs to another sentinel.
        (at.port != 0).then_some(Peer {
            at,
            id: field("runid")?.to_owned(),
            is_running: !is_flagged && unanswered_ms.unwrap_or(0) < UNANSWERED_PING_MAX_MS,
        })
    }
}

/// Parses an address in a sentinel's reply or event.
pub(super) fn parse_endpoint(host: &[u8], port: &[u8]) -> Option<Endpoint> {
    let host = std::str::from_utf8(host).ok()?;
    let is_name =
        !host.is_empty() && host.len() <= 255 && host.bytes().all(|b| b.is_ascii_graphic());
    let port = std::str::from_utf8(port).ok()?.parse().ok()?;
    is_name.then(|| Endpoint {
        host: host.to_owned(),
        port,
    })
}

/// An address that the client watches, and what the sentinel there reports about its group.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) at: Endpoint,
    /// True if the address is in the URL. It may lead to a different sentinel on each connection.
    pub(super) is_listed: bool,
    /// The id from `SENTINEL MYID` for a listed address, and the announced id for a discovered address.
    pub(super) id: Option<String>,
    /// Whether the latest poll succeeded. `None` until the first poll ends.
    pub(super) responds: Option<bool>,
    pub(super) has_ever_responded: bool,
    /// The sentinel's `num-other-sentinels`, which includes sentinels that are down.
    pub(super) peer_count: usize,
    /// `None` if the sentinel denies `SENTINEL SENTINELS`.
    pub(super) peers: Option<Vec<Peer>>,
    /// True if the sentinel reports that it cannot reach its primary.
    pub(super) is_primary_down: bool,
}

impl Member {
    /// Creates a member that has not been polled. `announced_id` is `None` for an address in the URL.
    pub(super) fn new(at: Endpoint, announced_id: Option<String>) -> Self {
        Member {
            at,
            is_listed: announced_id.is_none(),
            id: announced_id,
            responds: None,
            has_ever_responded: false,
            peer_count: 0,
            peers: None,
            is_primary_down: false,
        }
    }

    /// Returns true if both addresses are known to lead to the same sentinel.
    pub(super) fn has_same_id(&self, other: &Member) -> bool {
        self.id.is_some() && self.id == other.id
    }

    fn has_address_of(&self, peer: &Peer) -> bool {
        self.at == peer.at && (self.is_listed || self.id.as_ref() == Some(&peer.id))
    }

    fn leads_to(&self, peer: &Peer) -> bool {
        self.has_address_of(peer) || self.id.as_ref() == Some(&peer.id)
    }
}

/// All addresses that the client watches for one node.
pub(super) struct Group<'a>(pub(super) Vec<&'a Member>);

impl Group<'_> {
    pub(super) fn responding(&self) -> impl Iterator<Item = &&Member> {
        self.0.iter().filter(|one| one.responds == Some(true))
    }

    fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.responding().flat_map(|one| one.peers.iter().flatten())
    }

    /// Counts the members that match `condition`. Several addresses of one sentinel count once.
    fn count(&self, condition: impl Fn(&Member) -> bool) -> usize {
        let is_first = |(index, one): &(usize, &&Member)| {
            let mut earlier = self.0[..*index].iter();
            condition(one) && !earlier.any(|other| condition(other) && other.has_same_id(one))
        };
        self.0.iter().enumerate().filter(is_first).count()
    }

    /// Returns the number of sentinels, including those that are down. Returns 0 if no sentinel responds.
    pub(super) fn size(&self) -> usize {
        let size = |one: &&Member| 1 + one.peers.as_ref().map_or(one.peer_count, Vec::len);
        self.responding().map(size).max().unwrap_or(0)
    }

    /// Returns a sentinel that the client must start to watch, if there is one.
    ///
    /// The sentinel behind a load balancer is also watched directly, because the next connection may reach another.
    pub(super) fn next_to_watch(&self) -> Option<Member> {
        let listed = self.count(|one| one.is_listed && one.responds != Some(false));
        if listed >= self.size() {
            return None;
        }
        // Sentinels that are down must leave room for those that start later.
        let discovered = self.0.iter().filter(|one| !one.is_listed).count();
        let fits = |peer: &Peer| discovered < DISCOVERED_MAX / if peer.is_running { 1 } else { 2 };
        let is_new = |peer: &Peer| !self.0.iter().any(|one| one.has_address_of(peer));
        let peer = self.peers().find(|peer| fits(peer) && is_new(peer))?;
        Some(Member::new(peer.at.clone(), Some(peer.id.clone())))
    }

    /// Returns true if `member` was discovered, but the responding sentinels no longer announce it.
    pub(super) fn has_forgotten(&self, member: &Member) -> bool {
        !member.is_listed
            && self.size() > 0
            && !self.peers().any(|peer| member.has_address_of(peer))
    }

    /// Returns, for each member, whether it was discovered but the listed sentinels no longer lead to it, directly or
    /// through other sentinels. Such members still announce each other after the URL has moved to a new deployment.
    ///
    /// A listed sentinel that cannot reach its primary may have restarted with an outdated configuration. Unless
    /// another listed sentinel responds, no member counts as detached.
    pub(super) fn detached(&self) -> Vec<bool> {
        let is_usable = |one: &&Member| one.is_listed && !one.is_primary_down;
        let has_usable = self.responding().any(is_usable);
        let mut detached: Vec<bool> = self
            .0
            .iter()
            .map(|one| has_usable && !one.is_listed)
            .collect();
        let mut to_visit: Vec<&Member> =
            self.0.iter().copied().filter(|one| one.is_listed).collect();
        while let Some(member) = to_visit.pop() {
            let peers = member
                .peers
                .as_deref()
                .filter(|_| member.responds == Some(true));
            for (other, is_detached) in self.0.iter().zip(&mut detached) {
                let is_announced = || {
                    peers
                        .unwrap_or_default()
                        .iter()
                        .any(|peer| other.has_address_of(peer))
                };
                if *is_detached && is_announced() {
                    *is_detached = false;
                    to_visit.push(other);
                }
            }
        }
        detached
    }

    /// Returns true if another sentinel reports `member` as running.
    pub(super) fn reports_running(&self, member: &Member) -> bool {
        self.peers()
            .any(|peer| peer.is_running && member.leads_to(peer))
    }

    /// Returns true if the sentinel at `member` responds, at this address or another.
    pub(super) fn is_watching(&self, member: &Member) -> bool {
        member.responds == Some(true)
            || !member.is_listed
                && (self.responding().any(|one| one.has_same_id(member))
                    || self.count(|one| one.is_listed && one.responds == Some(true))
                        >= self.size().max(1))
    }

    /// Returns the number of sentinels whose address is unknown, because `SENTINEL SENTINELS` is denied.
    pub(super) fn undiscoverable(&self) -> usize {
        match self.responding().any(|one| one.peers.is_some()) {
            true => 0,
            false => self.size().saturating_sub(self.count(|_| true)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BALANCER: u16 = 9;

    fn peer(port: u16, is_running: bool) -> Peer {
        let host = "host".to_owned();
        Peer {
            at: Endpoint { host, port },
            id: port.to_string(),
            is_running,
        }
    }

    /// Returns a listed address at `port` that leads to sentinel 1.
    fn listed(port: u16, peers: &[Peer]) -> Member {
        Member {
            id: Some("1".to_owned()),
            responds: Some(true),
            has_ever_responded: true,
            peers: Some(peers.to_vec()),
            ..Member::new(peer(port, true).at, None)
        }
    }

    #[test]
    fn two_addresses_of_one_sentinel_do_not_cover_a_group_of_two() {
        let [first, mut second] =
            [BALANCER, BALANCER + 1].map(|port| listed(port, &[peer(2, true)]));
        assert!(Group(vec![&first, &second]).next_to_watch().is_some());
        second.id = Some("2".to_owned());
        assert!(Group(vec![&first, &second]).next_to_watch().is_none());
    }

    #[test]
    fn sentinels_are_detached_only_if_a_usable_listed_sentinel_does_not_lead_to_them() {
        let discovered = |port: u16, other| Member {
            is_listed: false,
            id: Some(port.to_string()),
            ..listed(port, &[peer(other, true)])
        };
        let (second, third) = (discovered(2, 3), discovered(3, 2));
        for (announced, responds, is_primary_down, expected) in [
            (2, true, false, false),
            (7, true, false, true),
            (7, false, false, false),
            (7, true, true, false),
        ] {
            let first = Member {
                responds: Some(responds),
                is_primary_down,
                ..listed(BALANCER, &[peer(announced, true)])
            };
            let detached = Group(vec![&first, &second, &third]).detached();
            assert_eq!(detached, [false, expected, expected], "{first:?}");
        }
    }

    #[test]
    fn discovered_sentinel_is_kept_until_a_responding_sentinel_omits_it() {
        let mut first = listed(BALANCER, &[peer(2, false)]);
        let second = Group(vec![&first]).next_to_watch().expect("sentinel 2");
        assert!(!Group(vec![&first, &second]).has_forgotten(&second));
        first.peers = Some(Vec::new());
        assert!(Group(vec![&first, &second]).has_forgotten(&second));
        first.responds = Some(false);
        assert!(!Group(vec![&first, &second]).has_forgotten(&second));
    }
}
