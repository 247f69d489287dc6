//! Faults of networks, servers and workers, and their random injection.

use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

use quorlock_server_tests::PauseHandle;
use quorlock_test_support::{Flow, NewConnections, Proxy, Rng, Server, eventually};

use crate::cluster::{Cluster, TIMEOUT};
use crate::report::Report;

/// How long clients keep working after the last fault. A client can clean up only on reachable servers.
pub const RECOVERY: Duration = Duration::from_secs(3);

/// A fault of the link to one server.
#[derive(Debug, Clone, Copy)]
pub enum LinkFault {
    /// Delays both directions by a time between these bounds.
    Delay(Duration, Duration),
    /// Delays requests by up to this time.
    DelayRequests(Duration),
    Stall,
    StallRequests,
    /// Stalls the open connections only, so their requests can arrive after the client has reconnected.
    LateRequests,
    SplitRequests,
    LoseReply,
    /// Closes the open connections.
    Cut,
    /// Closes the open connections and rejects new ones.
    Disconnect,
}

impl LinkFault {
    /// Starts the fault. [`Cluster::heal`] ends it.
    pub fn start(self, proxy: &Proxy) {
        match self {
            Self::Delay(min, max) => proxy.both(Flow::delay_between(min, max)),
            Self::DelayRequests(max) => proxy.requests(Flow::delay_between(Duration::ZERO, max)),
            Self::Stall => proxy.both(Flow::Hold),
            Self::StallRequests => proxy.requests(Flow::Hold),
            Self::LateRequests => proxy.existing().requests(Flow::Hold),
            Self::SplitRequests => proxy.requests(Flow::trickle(64, Duration::from_millis(2))),
            Self::LoseReply => proxy.hold_replies_then_cut(),
            Self::Cut => proxy.cut(),
            Self::Disconnect => {
                proxy.on_connect(NewConnections::Reset);
                proxy.cut();
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    Link(LinkFault),
    KillServer,
    PauseServer,
    /// Restarts a server without its data. The server keeps its data if another emptied server cannot vote yet.
    EmptyServer,
    FlushScripts,
    /// Runs `CLIENT PAUSE`.
    PauseClients,
    /// Changes the password and closes the connections, as managed services do. Clients get the password later.
    RotatePassword,
    /// Pauses one worker for longer than this time.
    PauseWorker(Duration),
}

/// The nodes that a fault affects.
#[derive(Debug, Clone, Copy)]
pub enum Nodes {
    All,
    Any(usize),
    OneExceptFirst,
}

/// The faults that a workload permits, and their timing.
pub struct Plan {
    pub faults: Vec<(Fault, Nodes)>,
    pub duration_ms: Range<u64>,
    /// The time between two faults.
    pub interval_ms: Range<u64>,
}

impl Plan {
    /// Returns the server and network faults that [`Cluster::durable`] tolerates.
    pub fn durable() -> Self {
        let delay = LinkFault::Delay(Duration::ZERO, Duration::from_millis(150));
        Plan {
            faults: vec![
                (Fault::KillServer, Nodes::Any(2)),
                (Fault::PauseServer, Nodes::Any(2)),
                (Fault::Link(delay), Nodes::Any(2)),
                (Fault::Link(LinkFault::Cut), Nodes::Any(2)),
                (Fault::Link(LinkFault::LoseReply), Nodes::Any(2)),
                (Fault::Link(LinkFault::LateRequests), Nodes::Any(2)),
                (Fault::FlushScripts, Nodes::All),
                (Fault::PauseClients, Nodes::Any(2)),
                (Fault::PauseServer, Nodes::Any(3)),
                (Fault::RotatePassword, Nodes::All),
                (Fault::EmptyServer, Nodes::Any(1)),
            ],
            duration_ms: 50..550,
            interval_ms: 0..200,
        }
    }
}

/// Injects the faults of a plan, one at a time.
pub struct Injector<'a> {
    cluster: &'a Cluster,
    plan: Plan,
    report: &'a Report,
    rng: Rng,
    last_emptied: Option<&'a Server>,
}

impl<'a> Injector<'a> {
    pub fn new(cluster: &'a Cluster, plan: Plan, seed: u64, report: &'a Report) -> Self {
        Injector {
            cluster,
            plan,
            report,
            rng: Rng::new(seed),
            last_emptied: None,
        }
    }

    /// Injects a random fault, repairs it, and waits until the next fault is due.
    pub fn inject(&mut self, workers: &[PauseHandle]) {
        let cluster = self.cluster;
        let (mut fault, target) = *self.rng.choose(&self.plan.faults);
        let mut duration = self.rng.millis(self.plan.duration_ms.clone());
        match fault {
            Fault::Link(LinkFault::Cut) | Fault::FlushScripts => duration = Duration::ZERO,
            Fault::Link(LinkFault::LateRequests) => duration *= 2,
            Fault::PauseWorker(minimum) => duration += minimum,
            Fault::EmptyServer if !self.last_emptied.is_none_or(votes) => {
                (fault, duration) = (Fault::KillServer, Duration::ZERO);
            }
            _ => {}
        }
        let nodes = self.choose_nodes(target);
        let servers = || nodes.iter().map(|&node| &cluster.servers[node]);
        let run = |words: &[&str]| servers().for_each(|server| command(server, words));
        let name = format!("{fault:?} on {} node(s)", nodes.len());
        self.report
            .fault(&name, &format!("{nodes:?}, {duration:?}"));
        match fault {
            Fault::Link(fault) => {
                let route = self.rng.choose(&cluster.routes);
                nodes.iter().for_each(|&node| fault.start(&route[node]));
                sleep(duration);
                cluster.heal();
            }
            Fault::KillServer => {
                servers().for_each(Server::kill);
                sleep(duration);
                servers().for_each(Server::restart);
            }
            Fault::PauseServer => {
                servers().for_each(Server::pause);
                sleep(duration);
                servers().for_each(Server::resume);
            }
            Fault::EmptyServer => {
                servers().for_each(Server::restart_empty);
                self.last_emptied = servers().next();
            }
            Fault::FlushScripts => run(&["SCRIPT", "FLUSH"]),
            Fault::PauseClients => {
                run(&["CLIENT", "PAUSE", &duration.as_millis().to_string()]);
                sleep(duration);
            }
            Fault::RotatePassword => {
                let password = format!("canary-{}", self.rng.below(u64::MAX));
                cluster.logins().set_password(&password, || {
                    run(&["ACL", "LOAD"]);
                    run(&["CLIENT", "KILL", "USER", "app"]);
                    sleep(duration);
                });
            }
            Fault::PauseWorker(_) => {
                let worker = self.rng.choose(workers);
                worker.pause();
                sleep(duration);
                worker.resume();
            }
        }
        sleep(self.rng.millis(self.plan.interval_ms.clone()));
    }

    fn choose_nodes(&mut self, target: Nodes) -> Vec<usize> {
        let all = self.cluster.servers.len();
        let (first, count) = match target {
            Nodes::All => (0, all),
            Nodes::Any(count) => (0, count),
            Nodes::OneExceptFirst => (1, 1),
        };
        let mut nodes = Vec::from_iter(first..all);
        while nodes.len() > count {
            nodes.remove(self.rng.index(&nodes));
        }
        nodes
    }
}

/// Returns true if the server's marker shows that the restart guard lets it vote.
fn votes(server: &Server) -> bool {
    let marker = server.try_command(&["GET", "quorlock:marker"]);
    let marker = marker.ok().and_then(|marker| marker.text());
    marker.is_some_and(|marker| marker.starts_with("o "))
}

/// Sends a command until it succeeds, because it can time out on a busy machine.
fn command(server: &Server, words: &[&str]) {
    eventually(TIMEOUT, &format!("{} runs {words:?}", server.url()), || {
        let reply = server.try_command(words);
        reply.is_ok_and(|reply| reply.error().is_none())
    });
}
