//! Starts a Redis or Valkey cluster, and moves its slots.

use std::time::Duration;

use crate::{PortReservation, Reply, Server, ServerKind, ServerOptions, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The servers of one cluster.
pub struct Cluster {
    /// The primaries, which own equal shares of the slots, followed by the other servers.
    pub servers: Vec<Server>,
    _buses: Vec<PortReservation>,
}

impl Cluster {
    /// Starts a cluster, and waits until it serves requests. Replica `n` follows primary `n`.
    pub fn start(kind: ServerKind, primaries: usize, replicas: usize) -> Cluster {
        Cluster::start_with(kind, primaries, replicas, "")
    }

    /// Like [`Cluster::start`], with one more line in each server's configuration.
    pub fn start_with(kind: ServerKind, primaries: usize, replicas: usize, line: &str) -> Cluster {
        let all = Cluster::start_shards(kind, primaries, replicas, line);
        for replica in primaries..primaries + replicas {
            let id = all.id(replica - primaries);
            all.servers[replica].expect_ok(&["CLUSTER", "REPLICATE", &id]);
            eventually(TIMEOUT, "a replica", || {
                let info = all.servers[replica]
                    .command(&["INFO", "replication"])
                    .text();
                info.is_some_and(|info| info.contains("master_link_status:up"))
            });
        }
        all.wait_for_info("cluster_state:ok");
        all
    }

    /// Starts `primaries` servers with slots, and `spares` servers without slots.
    pub fn start_shards(kind: ServerKind, primaries: usize, spares: usize, line: &str) -> Cluster {
        let buses: Vec<_> = (0..primaries + spares)
            .map(|_| PortReservation::new().expect("a port"))
            .collect();
        let start = |bus: &PortReservation| {
            let options = ServerOptions::new(kind)
                .config("cluster-enabled yes")
                .config("cluster-node-timeout 2000")
                .config("cluster-replica-validity-factor 0")
                .config(format!("cluster-port {}", bus.port()))
                .config(line);
            options.start().expect("starts")
        };
        let servers: Vec<Server> = buses.iter().map(start).collect();
        let share = 16384 / primaries;
        for (index, server) in servers.iter().enumerate() {
            server.expect_ok(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            if index < primaries {
                let last = if index + 1 == primaries {
                    16383
                } else {
                    (index + 1) * share - 1
                };
                let (first, last) = ((index * share).to_string(), last.to_string());
                server.expect_ok(&["CLUSTER", "ADDSLOTSRANGE", &first, &last]);
            }
            let (port, bus) = (servers[0].port().to_string(), buses[0].port().to_string());
            if index > 0 {
                server.expect_ok(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
            }
        }
        let all = Cluster {
            servers,
            _buses: buses,
        };
        all.wait_for_info(&format!("cluster_known_nodes:{}", primaries + spares));
        all
    }

    /// Waits until `CLUSTER INFO` contains `what` on every server.
    pub fn wait_for_info(&self, what: &str) {
        eventually(TIMEOUT, what, || {
            self.servers.iter().all(|server| {
                let info = server.command(&["CLUSTER", "INFO"]).text();
                info.is_some_and(|info| info.contains(what))
            })
        });
    }

    /// Returns the cluster node ID of a server.
    pub fn id(&self, server: usize) -> String {
        let id = self.servers[server].command(&["CLUSTER", "MYID"]);
        id.text().expect("an id")
    }

    /// Returns a URL that lists all servers, followed by `options`.
    pub fn url(&self, options: &str) -> String {
        let seeds: Vec<String> = self
            .servers
            .iter()
            .map(|one| one.addr().to_string())
            .collect();
        format!("redis+cluster://{}{options}", seeds.join(","))
    }

    /// Sets how redirects identify servers, for example by `ip` or `hostname`.
    pub fn set_endpoint_type(&self, kind: &str) {
        for server in &self.servers {
            let setting = "cluster-preferred-endpoint-type";
            server.expect_ok(&["CONFIG", "SET", setting, kind]);
        }
    }

    /// Moves a slot with its keys.
    pub fn migrate(&self, slot: u16, from: usize, to: usize) {
        self.migrate_keys(slot, from, to);
        self.assign_slot(slot, from, to);
    }

    /// Moves the keys of a slot, as `--cluster reshard` does. The source still owns the slot.
    pub fn migrate_keys(&self, slot: u16, from: usize, to: usize) {
        let slot = slot.to_string();
        let (source, target) = (&self.servers[from], &self.servers[to]);
        let (source_id, target_id) = (self.id(from), self.id(to));
        target.expect_ok(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &source_id]);
        source.expect_ok(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &target_id]);
        let port = target.port().to_string();
        loop {
            let keys = source.command(&["CLUSTER", "GETKEYSINSLOT", &slot, "1"]);
            let Some(key) = keys.items().first().and_then(Reply::text) else {
                return;
            };
            let moved = source.command(&["MIGRATE", "127.0.0.1", &port, &key, "0", "5000"]);
            // It may have expired or been deleted meanwhile.
            assert!(moved.error().is_none(), "{moved:?}");
        }
    }

    /// Completes a migration by making `to` the owner of the slot.
    pub fn assign_slot(&self, slot: u16, from: usize, to: usize) {
        let (slot, id) = (slot.to_string(), self.id(to));
        for server in [to, from] {
            self.servers[server].expect_ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &id]);
        }
        // A server that has missed this epoch would claim its next slot with a lower one. The previous owner's gossip
        // would then undo that claim, and the two servers would redirect to each other forever.
        let epoch = config_epoch(&id, &self.servers[to]);
        eventually(TIMEOUT, "all servers know the new epoch", || {
            let mut servers = self.servers.iter();
            servers.all(|server| config_epoch(&id, server) >= epoch)
        });
    }
}

/// Returns the configuration epoch that `server` knows for the cluster node `id`.
fn config_epoch(id: &str, server: &Server) -> Option<u64> {
    let nodes = server.command(&["CLUSTER", "NODES"]).text()?;
    let line = nodes.lines().find(|line| line.starts_with(id))?;
    line.split(' ').nth(6)?.parse().ok()
}
