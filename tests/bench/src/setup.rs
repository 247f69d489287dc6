//! Starts the servers for the benchmark.

use std::io;
use std::process::Command;

use quorlock_test_support::{ServerKind, ServerOptions, Servers};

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

/// Returns the default kind of server.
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

/// Starts `count` servers of a kind.
pub(crate) fn servers_of(kind: ServerKind, count: usize) -> Servers {
    pin_to(Side::Servers);
    let servers = Servers::start(count, ServerOptions::new(kind));
    pin_to(Side::Clients);
    servers
}
