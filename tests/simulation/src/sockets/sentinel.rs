//! Three sentinels for each node, and the planned failovers (`SENTINEL FAILOVER`) that they perform.
//!
//! The steps have the same order as in a real failover, in which two servers accept writes for several seconds. The
//! replica has all data at the moment of its promotion. Anything that the old primary accepts later is lost.

use std::net::SocketAddr;

use quorlock::testing::protocol::RespValue;

use crate::counts::Count;
use crate::net::Net;
use crate::net::calendar::Event;
use crate::net::server::Kept;
use crate::sockets::resp::{Reply, bulk};
use crate::sockets::server::Role;
use crate::sockets::{SERVER_PORT, SocketEvent, Sockets, address};

const SENTINELS: usize = 3;
const SENTINEL_PORT: u16 = 26_379;

/// The name under which the sentinels monitor the primary.
const PRIMARY_NAME: &str = "locks";

/// The sentinels of one node. Each failover increases the epoch, and promotes the server at `SERVER_PORT + epoch`.
pub(super) struct Group {
    node: usize,
    /// The index in `Sockets::hosts` of the first sentinel.
    first_host: usize,
    /// The epoch of the current primary.
    epoch: u16,
    /// The epoch of the primary that each sentinel reports.
    reported: [u16; SENTINELS],
    /// The sentinel that leads a failover, and its `failover-state`.
    leader: Option<(usize, &'static str)>,
}

/// The steps of a failover, in order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FailoverStep {
    /// One sentinel starts the failover and publishes `+try-failover`.
    Start,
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
pub(super) fn url(node: usize) -> String {
    let ports = (SENTINEL_PORT..).take(SENTINELS);
    let sentinels: Vec<_> = ports.map(|port| address(node, port).to_string()).collect();
    format!("redis+sentinel://{}/{PRIMARY_NAME}", sentinels.join(","))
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
            epoch: 0,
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
                let mut fields = vec![("config-epoch", bulk(epoch.to_string()))];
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
            _ => Reply::error("ERR", "unknown command"),
        }
    }

    fn is_failing_over(&self) -> bool {
        self.leader.is_some() || self.reported != [self.epoch; SENTINELS]
    }

    /// Returns the host and port of the primary of `epoch`, separated by a space.
    fn primary_at(&self, epoch: u16) -> String {
        let address = address(self.node, SERVER_PORT + epoch);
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
                let message = format!("master {PRIMARY_NAME} {}", group.primary_at(group.epoch));
                self.publish(at, host, b"+try-failover", message.as_bytes());
                // A sentinel needs at least one 100 ms timer tick to select the replica.
                self.schedule_step(at, node, (100, 300), FailoverStep::Promote);
            }
            FailoverStep::Promote => {
                group.epoch += 1;
                let port = SERVER_PORT + group.epoch;
                let old = self.sockets.primaries(node)[0];
                let data = Box::new(self.servers[node].clone());
                self.sockets.hosts[old].role = Role::OldPrimary(data);
                self.sockets.listen(node, Role::Primary(0), port, 1);
                self.servers[node].restart(Kept::All);
                self.counts.add(Count::Failover);
                self.schedule_step(at, node, (0, 1000), FailoverStep::Confirm);
                self.schedule_step(at, node, (3000, 10_000), FailoverStep::Demote(old));
            }
            FailoverStep::Confirm => {
                let (leader, _) = group.leader.expect("the failover is in progress");
                group.leader = Some((leader, "reconf_slaves"));
                group.reported[leader] = group.epoch;
                for index in 0..SENTINELS {
                    self.schedule_step(at, node, (0, 500), FailoverStep::Switch(index));
                }
            }
            FailoverStep::Switch(index) => {
                group.reported[index] = group.epoch;
                group.leader.take_if(|(leader, _)| *leader == index);
                let [old, new] = [group.epoch - 1, group.epoch].map(|at| group.primary_at(at));
                let (host, message) = (
                    group.first_host + index,
                    format!("{PRIMARY_NAME} {old} {new}"),
                );
                self.publish(at, host, b"+switch-master", message.as_bytes());
            }
            FailoverStep::Demote(host) => {
                self.sockets.hosts[host].role = Role::Stopped;
                for socket in self.sockets.sessions_of(host) {
                    self.close_session(at, socket);
                }
            }
        }
    }

    fn schedule_step(&mut self, now: u64, node: usize, delay_ms: (u64, u64), step: FailoverStep) {
        let at = now + 1000 * self.rng.within(delay_ms);
        let event = Event::Socket(SocketEvent::Failover(node, step));
        self.calendar.enter(at, event);
    }
}
