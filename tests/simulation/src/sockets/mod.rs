//! The socket mode: clients run the real connection layer over simulated TCP, and the servers speak RESP.
//!
//! The message mode (`crate::net`) replaces the engine's nodes and passes whole commands. This mode replaces only the
//! sockets and the engine's thread, so the handshake, reconnects, pipelining, eager start and caller polling all run.
//! Both modes share the servers' data, the fault schedule, the users and the oracles.
//!
//! * [`tcp`] moves bytes, and delays, splits and loses them. [`stream`] is the client's end of a connection.
//! * [`server`] runs commands. [`resp`] is its codec, [`profile`] its version and ACL, [`sentinel`] its failovers.
//!   [`cluster`] turns a node into several shards.
//! * [`client`] builds a client. [`threads`] stands in for the engine's thread.
//! * [`callers`] and [`renaming`] add the user and operator actions that only this mode can test.
//!
//! Addresses are in 192.0.2.0/24, which is reserved for documentation. No real socket is ever opened.

mod callers;
pub(crate) mod client;
mod cluster;
mod profile;
pub(crate) mod renaming;
mod resp;
mod sentinel;
mod server;
mod stream;
mod tcp;
mod threads;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::counts::Count;
use crate::judge::Oracle;
use crate::net::calendar::{Calendar, Event};
use crate::net::{Net, micros};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::scenario::SocketScenario;
use profile::Profile;
use sentinel::{FailoverStep, Group};
use server::{Host, Role, Session};
use tcp::{Direction, Socket};

/// The first port of every server. Its other addresses, and the replicas that Sentinel promotes, use the next ports.
const SERVER_PORT: u16 = 6379;

/// The number of addresses under which a server can be reached, in runs without Sentinel.
const ADDRESSES_PER_SERVER: u16 = 4;

/// The random stream that starts with the profile of each server.
const PROFILE_STREAM: u64 = 40;

/// The time within which clients must use the permissions that an operator has granted.
pub(crate) const ACL_RECOVERY: Duration = Duration::from_secs(10);

/// The state of the socket mode. Empty in the message mode.
#[derive(Default)]
pub(crate) struct Sockets {
    scenario: SocketScenario,
    /// Every connection of the run, including closed ones. The index is the socket's id.
    sockets: Vec<Socket>,
    /// The connections that a server has accepted and not yet closed, by socket id.
    sessions: BTreeMap<usize, Session>,
    /// Every process that accepts connections.
    hosts: Vec<Host>,
    /// The index in `hosts` of the process that listens on each address.
    listeners: BTreeMap<SocketAddr, usize>,
    /// The version and ACL of each node.
    profiles: Vec<Profile>,
    /// The Sentinel group of each node. Empty in runs without Sentinel.
    groups: Vec<Group>,
    /// The slot map of each node. Empty in runs without clusters.
    slot_maps: Vec<cluster::SlotMap>,
    /// The shard that last checked each restart marker, by node and hash slot.
    marker_shards: BTreeMap<(usize, usize), u16>,
    /// The changes of restart markers on each node whose slots have moved.
    marker_changes: BTreeMap<usize, cluster::MarkerChanges>,
    /// A violation that a server has seen and that the judge has not received yet.
    pub(crate) violation: Option<(Oracle, String)>,
}

/// A scheduled event of the socket mode.
#[derive(Debug)]
pub(crate) enum SocketEvent {
    /// Packets may be due at one end of a connection.
    Deliver(usize, Direction),
    /// The send buffer of a socket has free space again.
    Writable(usize),
    /// The client notices that a connection is dead.
    Reset(usize),
    /// An operator runs `SCRIPT FLUSH` on a node.
    FlushScripts(usize),
    /// The ACL of a node denies scripts for a random time.
    DenyScripts(usize),
    /// The ACL of a node allows scripts again.
    AllowScripts(usize),
    /// The Sentinel failover of a node takes its next step.
    Failover(usize, FailoverStep),
    /// A range of slots moves to another shard of a node.
    MoveSlots(usize),
}

impl Sockets {
    /// Draws the servers of a run, and schedules the faults that only this mode has.
    pub(crate) fn new(plan: &Plan, seed: u64, calendar: &mut Calendar) -> Self {
        let Some(scenario) = plan.scenario.sockets else {
            return Sockets::default();
        };
        let rng = &mut Rng::stream(seed, PROFILE_STREAM);
        let mut sockets = Sockets {
            scenario,
            ..Sockets::default()
        };
        for node in 0..plan.servers() {
            sockets.profiles.push(Profile::draw(rng, plan, &scenario));
            if scenario.has_sentinels() {
                sockets.add_sentinel_group(node);
            } else if scenario.has_clusters() {
                sockets.add_cluster(node);
            } else {
                sockets.listen(node, Role::Primary(0), SERVER_PORT, ADDRESSES_PER_SERVER);
            }
        }
        let mut schedule = |times, event: &dyn Fn(usize) -> SocketEvent| {
            for _ in 0..rng.within(times) {
                let event = Event::Socket(event(rng.index(plan.nodes)));
                calendar.enter(rng.below(plan.quiet_micros), event);
            }
        };
        if !plan.calm {
            schedule(scenario.script_flushes, &SocketEvent::FlushScripts);
            schedule(scenario.failovers, &|node| {
                SocketEvent::Failover(node, FailoverStep::Start)
            });
            schedule(scenario.slot_moves, &SocketEvent::MoveSlots);
            schedule(scenario.script_denials, &SocketEvent::DenyScripts);
        }
        sockets
    }

    /// Starts a process on the machine of `node`. It listens on `count` consecutive ports.
    fn listen(&mut self, node: usize, role: Role, first_port: u16, count: u16) {
        for port in first_port..first_port + count {
            self.listeners.insert(address(node, port), self.hosts.len());
        }
        self.hosts.push(Host::new(node, role));
    }

    /// Returns the indexes in `hosts` of the current primaries of `node`. Only a cluster has more than one.
    fn primaries(&self, node: usize) -> Vec<usize> {
        let is_primary = |host: &Host| host.node == node && matches!(host.role, Role::Primary(_));
        (0..self.hosts.len())
            .filter(|host| is_primary(&self.hosts[*host]))
            .collect()
    }

    /// Returns the socket ids of the open sessions of `host`.
    fn sessions_of(&self, host: usize) -> Vec<usize> {
        let sessions = self.sessions.iter();
        let of_host = sessions.filter(|(_, session)| session.host == host);
        of_host.map(|(socket, _)| *socket).collect()
    }
}

impl Net {
    /// Makes the ACL of `node` deny scripts until `until`, also on open connections.
    pub(crate) fn deny_scripts(&mut self, node: usize, until: u64) {
        self.counts.add(Count::ScriptsDenied);
        self.sockets.profiles[node].denies_scripts = true;
        // The oracles add the ordinary time for a recovery.
        let extra = ACL_RECOVERY.saturating_sub(self.plan.recovery());
        self.disturbances.server(node, until + micros(extra));
        self.calendar
            .enter(until, Event::Socket(SocketEvent::AllowScripts(node)));
    }

    /// Handles an event that is due.
    pub(crate) fn socket_event(&mut self, at: u64, event: SocketEvent) {
        match event {
            SocketEvent::Deliver(socket, Direction::ToServer) => self.deliver_to_server(at, socket),
            SocketEvent::Deliver(socket, Direction::ToClient) => self.deliver_to_client(at, socket),
            SocketEvent::Writable(socket) => self.sockets.sockets[socket].unblock_writes(),
            SocketEvent::Reset(socket) => self.reset_socket(at, socket),
            SocketEvent::FlushScripts(node) => self.flush_scripts(node),
            SocketEvent::DenyScripts(node) => {
                let percent = self.rng.within(self.plan.scenario.trouble_percent);
                let until = at + micros(self.plan.ttl) * percent / 100;
                self.deny_scripts(node, until.min(self.plan.quiet_micros));
            }
            SocketEvent::AllowScripts(node) => self.sockets.profiles[node].denies_scripts = false,
            SocketEvent::Failover(node, step) => {
                self.disturbances.server(node, at);
                self.fail_over(at, node, step);
            }
            SocketEvent::MoveSlots(node) => {
                self.disturbances.server(node, at);
                self.move_slots(at, node);
            }
        }
    }
}

/// Returns for each server whether `CLIENT INFO` shows its clients that no proxy is in between.
pub(crate) fn direct_servers(plan: &Plan, seed: u64) -> Vec<bool> {
    let rng = &mut Rng::stream(seed, PROFILE_STREAM);
    let is_direct = |_| {
        (plan.scenario.sockets)
            .is_none_or(|scenario| Profile::draw(rng, plan, &scenario).is_direct())
    };
    (0..plan.servers()).map(is_direct).collect()
}

/// Returns the address of `port` on the machine of `node`.
fn address(node: usize, port: u16) -> SocketAddr {
    let host = u8::try_from(node + 1).expect("a run has few nodes");
    SocketAddr::from((Ipv4Addr::new(192, 0, 2, host), port))
}

/// Returns the node on whose machine `address` is.
fn node_at(address: SocketAddr) -> usize {
    match address {
        SocketAddr::V4(address) => usize::from(address.ip().octets()[3]) - 1,
        SocketAddr::V6(_) => unreachable!("all simulated addresses are IPv4"),
    }
}

/// Returns the node that a client displays as `url`, in either mode.
pub(crate) fn node_of_url(url: &str) -> usize {
    let (_, rest) = url.split_once("://").expect("a URL has a scheme");
    let first = rest.split([',', '/']).next().unwrap_or(rest);
    first
        .parse()
        .unwrap_or_else(|_| node_at(first.parse().expect("an address")))
}

/// Returns the URL of `node`. `alias` selects one of the server's addresses.
pub(crate) fn url(plan: &Plan, node: usize, alias: u16) -> String {
    match plan.scenario.sockets {
        Some(scenario) if scenario.has_sentinels() => sentinel::url(plan, node),
        Some(scenario) if scenario.has_clusters() => cluster::url(node),
        Some(_) => format!("redis://{}", address(node, SERVER_PORT + alias)),
        None => format!("memory://node-{node}"),
    }
}
