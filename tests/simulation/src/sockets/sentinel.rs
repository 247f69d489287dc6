//! Three sentinels for each node, and the planned failovers (`SENTINEL FAILOVER`) that they perform.
//!
//! The steps have the same order as in a real failover, in which two servers accept writes for several seconds. The
//! replica has all data at the moment of its promotion. Anything that the old primary accepts later is lost.
//!
//! A failover can also be aborted, hang until its timeout, or promote the previous primary again. A URL lists all
//! sentinels, one sentinel, or a load balancer in front of them.

use std::net::SocketAddr;

use quorlock::testing::protocol::RespValue;

use crate::counts::Count;
use crate::net::Net;
use crate::net::calendar::Event;
use crate::net::server::Kept;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::sockets::resp::{Reply, bulk};
use crate::sockets::server::Role;
use crate::sockets::{SERVER_PORT, SocketEvent, Sockets, address};

const SENTINELS: usize = 3;
const SENTINEL_PORT: u16 = 26_379;
const BALANCER_PORT: u16 = 26_400;

/// The sentinels' `failover-timeout`, and the number of steps in which a hanging failover reaches it.
const FAILOVER_TIMEOUT_MS: u64 = 3000;
const HANG_STEPS: u64 = 6;

/// The name under which the sentinels monitor the primary.
const PRIMARY_NAME: &str = "locks";

/// The sentinels of one node. Each failover increases the epoch if it succeeds.
pub(super) struct Group {
    node: usize,
    /// The index in `Sockets::hosts` of the first sentinel.
    first_host: usize,
    /// The port of the primary of each epoch.
    ports: Vec<u16>,
    /// The previous primary's index in `Sockets::hosts`, and the node's run number when it was replaced.
    previous: Option<(usize, u64)>,
    /// The epoch of the primary that each sentinel reports.
    reported: [usize; SENTINELS],
    /// The sentinel that leads a failover, and its `failover-state`.
    leader: Option<(usize, &'static str)>,
}

/// The steps of a failover, in order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FailoverStep {
    /// One sentinel starts the failover and publishes `+try-failover`.
    Start,
    /// The replica is not promoted. The sentinel aborts the failover after this number of further steps.
    Hang(u64),
    /// The replica becomes writable. No sentinel reports it yet.
    Promote,
    /// The leading sentinel starts to report the new primary.
    Confirm,
    /// The sentinel with this index reports the new primary and publishes `+switch-master`.
    Switch(usize),
    /// The old primary, which is this index in `Sockets::hosts`, closes its connections.
    Demote(usize),
}

/// Returns the URL of the Sentinel group of `node`.
pub(super) fn url(plan: &Plan, node: usize) -> String {
    let ports = match Rng::stream(plan.quiet_micros + plan.clients as u64, node as u64).below(3) {
        0 => (SENTINEL_PORT..).take(SENTINELS),
        1 => (SENTINEL_PORT..).take(1),
        _ => (BALANCER_PORT..).take(1),
    };
    let sentinels: Vec<_> = ports.map(|port| address(node, port).to_string()).collect();
    format!("redis+sentinel://{}/{PRIMARY_NAME}", sentinels.join(","))
}

/// Returns the address that a new connection to `address` reaches.
pub(super) fn balance(mut address: SocketAddr, rng: &mut Rng) -> SocketAddr {
    if address.port() == BALANCER_PORT {
        address.set_port(SENTINEL_PORT + rng.index(SENTINELS) as u16);
    }
    address
}

/// Returns true if `address` belongs to a sentinel.
pub(super) fn is_sentinel(address: SocketAddr) -> bool {
    address.port() >= SENTINEL_PORT
}

impl Sockets {
    /// Starts the primary and the sentinels of `node`.
    pub(super) fn add_sentinel_group(&mut self, node: usize) {
        self.listen(node, Role::Primary(0), SERVER_PORT, 1);
        self.groups.push(Group {
            node,
            first_host: self.hosts.len(),
            ports: vec![SERVER_PORT],
            previous: None,
            reported: [0; SENTINELS],
            leader: None,
        });
        for (index, port) in (SENTINEL_PORT..).take(SENTINELS).enumerate() {
            self.listen(node, Role::Sentinel(index), port, 1);
        }
    }

    /// Returns true while any node has a failover in progress.
    pub(crate) fn is_failing_over(&self) -> bool {
        self.groups.iter().any(Group::is_failing_over)
    }
}

impl Group {
    /// Runs a command on the sentinel `index`.
    pub(super) fn execute(&self, index: usize, args: &[&[u8]]) -> Reply {
        let epoch = self.reported[index];
        match args {
            [b"SENTINEL", b"MASTER", _] => {
                let mut fields = vec![
                    ("config-epoch", bulk(epoch.to_string())),
                    ("num-other-sentinels", bulk((SENTINELS - 1).to_string())),
                    ("failover-timeout", bulk(FAILOVER_TIMEOUT_MS.to_string())),
                ];
                match self.leader {
                    Some((leader, state)) if leader == index => fields.extend([
                        ("flags", bulk("master,failover_in_progress")),
                        ("failover-state", bulk(state)),
                    ]),
                    _ => fields.push(("flags", bulk("master"))),
                }
                Reply::Map(fields)
            }
            [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", _] => {
                let parts = self.primary_at(epoch);
                Reply::Value(RespValue::List(parts.split(' ').map(bulk).collect()))
            }
            [b"SENTINEL", b"MYID"] => Reply::Value(bulk(format!("sentinel-{index}"))),
            [b"SENTINEL", b"SENTINELS", _] => {
                let describe = |peer: usize| {
                    let at = address(self.node, SENTINEL_PORT + peer as u16);
                    let (ip, port) = (at.ip(), at.port());
                    let fields =
                        format!("ip {ip} port {port} runid sentinel-{peer} flags sentinel");
                    RespValue::List(fields.split(' ').map(bulk).collect())
                };
                let peers = (0..SENTINELS).filter(|peer| *peer != index);
                Reply::Value(RespValue::List(peers.map(describe).collect()))
            }
            _ => Reply::error("ERR", "unknown command"),
        }
    }

    /// Returns the epoch of the current primary.
    fn epoch(&self) -> usize {
        self.ports.len() - 1
    }

    fn is_failing_over(&self) -> bool {
        self.leader.is_some() || self.reported != [self.epoch(); SENTINELS]
    }

    /// Returns the host and port of the primary of `epoch`, separated by a space.
    fn primary_at(&self, epoch: usize) -> String {
        let address = address(self.node, self.ports[epoch]);
        format!("{} {}", address.ip(), address.port())
    }
}

impl Net {
    /// Performs one step of the failover of `node`, and schedules the following steps.
    pub(super) fn fail_over(&mut self, at: u64, node: usize, step: FailoverStep) {
        self.trace
            .note(at, "failover", &[node as u64], || format!("{step:?}"));
        let group = &mut self.sockets.groups[node];
        match step {
            FailoverStep::Start if group.is_failing_over() => {}
            FailoverStep::Start => {
                let leader = self.rng.index(SENTINELS);
                group.leader = Some((leader, "wait_promotion"));
                let host = group.first_host + leader;
                let message = format!("master {PRIMARY_NAME} {}", group.primary_at(group.epoch()));
                self.publish(at, host, b"+try-failover", message.as_bytes());
                // A sentinel needs at least one 100 ms timer tick to select the replica.
                let next = match self.rng.below(8) {
                    0 => FailoverStep::Hang(0),
                    1 => FailoverStep::Hang(HANG_STEPS),
                    _ => FailoverStep::Promote,
                };
                self.schedule_step(at, node, (100, 300), next);
            }
            FailoverStep::Hang(0) => group.leader = None,
            FailoverStep::Hang(left) => {
                let pause = FAILOVER_TIMEOUT_MS / HANG_STEPS;
                self.schedule_step(at, node, (pause, pause), FailoverStep::Hang(left - 1));
            }
            FailoverStep::Promote => {
                let old = self.promote(at, node);
                self.counts.add(Count::Failover);
                self.schedule_step(at, node, (0, 1000), FailoverStep::Confirm);
                self.schedule_step(at, node, (3000, 10_000), FailoverStep::Demote(old));
            }
            FailoverStep::Confirm => {
                let (leader, _) = group.leader.expect("the failover is in progress");
                group.leader = Some((leader, "reconf_slaves"));
                group.reported[leader] = group.epoch();
                for index in 0..SENTINELS {
                    self.schedule_step(at, node, (0, 500), FailoverStep::Switch(index));
                }
            }
            FailoverStep::Switch(index) => {
                group.reported[index] = group.epoch();
                group.leader.take_if(|(leader, _)| *leader == index);
                let is_last = !group.is_failing_over();
                let [old, new] = [group.epoch() - 1, group.epoch()].map(|at| group.primary_at(at));
                let (host, message) = (
                    group.first_host + index,
                    format!("{PRIMARY_NAME} {old} {new}"),
                );
                self.publish(at, host, b"+switch-master", message.as_bytes());
                // After maintenance, an operator often fails over again to restore the original primary.
                let group = &self.sockets.groups[node];
                if is_last && group.epoch() == 1 && self.rng.chance(400) {
                    self.fail_over(at, node, FailoverStep::Start);
                }
            }
            FailoverStep::Demote(host) => self.demote(at, host),
        }
    }

    /// Promotes a new server or the previous primary. Returns the index in `Sockets::hosts` of the replaced primary.
    fn promote(&mut self, at: u64, node: usize) -> usize {
        let (old, run) = (
            self.sockets.primaries(node)[0],
            self.servers[node].run_number(),
        );
        self.sockets.hosts[old].role = Role::OldPrimary(Box::new(self.servers[node].clone()));
        self.servers[node].restart(Kept::All);
        self.servers[node].promote();
        let group = &mut self.sockets.groups[node];
        match group
            .previous
            .replace((old, run))
            .filter(|_| self.rng.chance(700))
        {
            Some((host, replaced_in)) => {
                group.ports.push(group.ports[group.epoch() - 1]);
                self.demote(at, host);
                let host = &mut self.sockets.hosts[host];
                host.role = Role::Primary(0);
                host.runs_as_replica += run + 1 - replaced_in;
            }
            None => {
                let port = SERVER_PORT + group.ports.len() as u16;
                group.ports.push(port);
                self.sockets.listen(node, Role::Primary(0), port, 1);
            }
        }
        old
    }

    /// Closes the connections of an old primary, unless it has been promoted again.
    fn demote(&mut self, at: u64, host: usize) {
        if matches!(self.sockets.hosts[host].role, Role::OldPrimary(_)) {
            self.sockets.hosts[host].role = Role::Stopped;
            for socket in self.sockets.sessions_of(host) {
                self.close_session(at, socket);
            }
        }
    }

    fn schedule_step(&mut self, now: u64, node: usize, delay_ms: (u64, u64), step: FailoverStep) {
        let at = now + 1000 * self.rng.within(delay_ms);
        let event = Event::Socket(SocketEvent::Failover(node, step));
        self.calendar.enter(at, event);
    }
}
