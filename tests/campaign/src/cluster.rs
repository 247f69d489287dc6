//! Independent servers behind fault proxies.

use std::time::Duration;

use quorlock::blocking::Client;
use quorlock_test_support::{Flow, Proxy, Server, ServerKind, ServerOptions, Servers, eventually};

use crate::logins::Logins;
use crate::options::Options;
use crate::process::Version;

/// Longer than any step takes on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Cluster {
    /// Each route has one proxy per server. A network fault affects only the clients of one route.
    pub routes: Vec<Vec<Proxy>>,
    pub servers: Servers,
    logins: Option<Logins>,
    healthy_flow: Flow,
}

impl Cluster {
    pub fn new(servers: Servers, routes: usize, seed: u64) -> Self {
        let proxy = |server: &Server| Proxy::start_seeded(server.addr(), seed);
        let route = |_| servers.iter().map(proxy).collect();
        Cluster {
            routes: (0..routes).map(route).collect(),
            servers,
            logins: None,
            healthy_flow: Flow::Pass,
        }
    }

    /// Starts five servers that have ACL users, and that keep their data if they are killed.
    pub fn durable(options: &Options) -> Self {
        let logins = Logins::new();
        let server = logins.configure(ServerOptions::new(ServerKind::Valkey).append_only());
        let mut cluster = Cluster::new(Servers::start(5, server), 1, options.seed);
        cluster.logins = Some(logins);
        if options.latency_ms > 0 {
            cluster.healthy_flow = Flow::delay(Duration::from_millis(options.latency_ms));
            cluster.heal();
        }
        cluster
    }

    pub fn logins(&self) -> &Logins {
        self.logins.as_ref().expect("a durable cluster")
    }

    pub fn urls(&self, route: usize) -> Vec<String> {
        self.routes[route].iter().map(Proxy::url).collect()
    }

    /// Returns the URLs with which `version` logs in to a durable cluster.
    pub fn login_urls(&self, version: Version) -> Vec<String> {
        let url = |proxy: &Proxy| self.logins().url(version, proxy.addr());
        self.routes[0].iter().map(url).collect()
    }

    /// Connects to every node of a durable cluster, like a worker of the current version.
    pub fn log_in(&self, ttl: Duration) -> Client {
        let builder = Client::builder()
            .ttl(ttl)
            .node_timeout(Duration::from_millis(300))
            .password_file(self.logins().password_file());
        let client = builder.connect(self.login_urls(Version::Current));
        let client = client.expect("valid nodes").into();
        wait_until_connected(&client);
        client
    }

    /// Ends all network faults.
    pub fn heal(&self) {
        for proxy in self.routes.iter().flatten() {
            proxy.pass();
            proxy.both(self.healthy_flow);
        }
    }
}

pub fn wait_until_connected(client: &Client) {
    eventually(TIMEOUT, "the client can use every node", || {
        let health = client.health();
        health.is_ok_and(|health| health.nodes.iter().all(|node| node.votes()))
    });
}
