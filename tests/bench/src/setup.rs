//! Starts the servers for the benchmarks, and reads their command counts.

use std::io;
use std::process::Command;
use std::time::Duration;

use quorlock_test_support::{Flow, Proxy, ServerKind, ServerOptions, Servers};

use crate::cores::{Side, pin_to};

/// Returns whether `BENCH_SERVER` selected one binary, which then replaces the default kind.
fn is_server_selected() -> bool {
    std::env::var_os("QUORLOCK_SERVER_UNDER_TEST").is_some()
}

/// Returns the installed kinds of server with the default first, or only the selected server.
pub(crate) fn kinds() -> impl Iterator<Item = ServerKind> {
    let kinds = [ServerKind::Valkey, ServerKind::Redis82, ServerKind::Redis62];
    let count = if is_server_selected() { 1 } else { kinds.len() };
    kinds
        .into_iter()
        .take(count)
        .filter(|kind| kind.binary().is_ok())
}

/// Returns the kind of server for benchmarks that use only one kind.
pub(crate) fn kind() -> io::Result<ServerKind> {
    kinds().next().ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::NotFound,
            "no Valkey or Redis server found: run `make setup`",
        )
    })
}

/// Formats a node count, such as `1 node` or `3 nodes`.
pub(crate) fn node_count_label(count: usize) -> String {
    match count {
        1 => "1 node".to_owned(),
        many => format!("{many} nodes"),
    }
}

/// Returns the product and version that a kind's binary reports, such as `Redis 7.0.15`.
pub(crate) fn version(kind: ServerKind) -> Option<String> {
    let output = Command::new(kind.binary().ok()?)
        .arg("--version")
        .output()
        .ok()?;
    let line = String::from_utf8(output.stdout).ok()?;
    let version = line.split(" v=").nth(1)?.split(' ').next()?;
    // Valkey 7.2 calls itself "Server".
    let product = if line.starts_with("Redis") {
        "Redis"
    } else {
        "Valkey"
    };
    Some(format!("{product} {version}"))
}

/// Returns the label of a kind in tables, such as `Redis 7.0`.
pub(crate) fn name(kind: ServerKind) -> String {
    let version = version(kind).unwrap_or_default();
    let label = version.rsplit_once('.').map(|(label, _patch)| label);
    label.unwrap_or("unknown server").to_owned()
}

/// Starts `count` servers.
pub(crate) fn servers(count: usize) -> Servers {
    servers_of(
        kind().expect("main has checked that a server is installed"),
        count,
    )
}

/// Starts `count` servers of a kind.
pub(crate) fn servers_of(kind: ServerKind, count: usize) -> Servers {
    pin_to(Side::Servers);
    let servers = Servers::start(count, ServerOptions::new(kind));
    pin_to(Side::Clients);
    servers
}

/// Starts a proxy for each server that adds `delay` in each direction.
pub(crate) fn delayed_proxies(servers: &Servers, delay: Duration) -> Vec<Proxy> {
    pin_to(Side::Servers);
    let proxies = servers.into_iter().map(|server| {
        let proxy = Proxy::start(server.addr());
        proxy.both(Flow::delay(delay));
        proxy
    });
    let proxies = proxies.collect();
    pin_to(Side::Clients);
    proxies
}

/// The number of commands that the servers have executed since they started, according to `INFO commandstats`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Commands {
    /// Calls of `EVAL` and `EVALSHA`.
    pub(crate) scripts: u64,
    /// `PUBLISH`, mostly inside scripts.
    pub(crate) published: u64,
    /// Calls of `PEXPIRE`, and of `SET`, with which other libraries renew. Each renews one lease on one node.
    pub(crate) renewals: u64,
    /// All commands, including those inside scripts.
    pub(crate) all: u64,
}

impl Commands {
    /// Returns the counts summed over all `servers`.
    pub(crate) fn of(servers: &Servers) -> Commands {
        let mut sum = Commands::default();
        for server in servers {
            let info = server
                .command(&["INFO", "commandstats"])
                .text()
                .unwrap_or_default();
            for line in info.lines() {
                let Some((name, fields)) = line
                    .strip_prefix("cmdstat_")
                    .and_then(|l| l.split_once(':'))
                else {
                    continue;
                };
                let calls = fields
                    .strip_prefix("calls=")
                    .and_then(|f| f.split(',').next());
                let calls: u64 = calls.and_then(|number| number.parse().ok()).unwrap_or(0);
                match name {
                    "eval" | "evalsha" => sum.scripts += calls,
                    "publish" => sum.published += calls,
                    "pexpire" | "set" => sum.renewals += calls,
                    "info" => continue,
                    _ => {}
                }
                sum.all += calls;
            }
        }
        sum
    }

    /// Returns the increase since `before`.
    pub(crate) fn since(self, before: Commands) -> Commands {
        Commands {
            scripts: self.scripts - before.scripts,
            published: self.published - before.published,
            renewals: self.renewals - before.renewals,
            all: self.all - before.all,
        }
    }
}
