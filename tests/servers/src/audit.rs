//! Inspects the keys and command counts of a server directly, without using Quorlock.

use quorlock_test_support::Server;

/// Returns all keys except the permanent ones: fencing counters, the marker and address records.
///
/// The result includes tombstones and the marks of spent tickets until they expire.
pub fn leftovers(server: &Server) -> Vec<String> {
    let keys = server.command(&["KEYS", "*"]);
    let mut found: Vec<String> = keys.items().iter().filter_map(|key| key.text()).collect();
    let permanent = ["quorlock:fence", "quorlock:marker", "quorlock:addresses"];
    found.retain(|key| !permanent.iter().any(|name| key.contains(name)));
    found.sort();
    found
}

/// Returns only the lock keys: [`leftovers`] without tombstones, ticket records, queues and other auxiliary keys.
pub fn locks(server: &Server) -> Vec<String> {
    let mut found = leftovers(server);
    let auxiliary = [":tomb:", ":spent:", ":ticket:"];
    found.retain(|key| !auxiliary.iter().any(|mark| key.contains(mark)));
    let waiting = [
        ":queue",
        ":beats",
        ":waiting",
        ":passes",
        ":readqueue",
        ":writequeue",
        ":sharedbeats",
        ":operations",
        ":turns",
        ":runs",
    ];
    found.retain(|key| !waiting.iter().any(|mark| key.ends_with(mark)));
    found
}

/// Returns an estimate of how many requests a server has handled.
///
/// Counts script calls, `SET`, `DELIFEQ` and `DELEX`. The estimate can be too high, because calls inside scripts also
/// count.
pub fn requests(server: &Server) -> u64 {
    let stats = server.command(&["INFO", "commandstats"]).text();
    let stats = stats.unwrap_or_default();
    let calls = |name: &str| {
        let prefix = format!("cmdstat_{name}:calls=");
        let line = stats.lines().find_map(|line| line.strip_prefix(&prefix));
        let count = line.and_then(|line| line.split(',').next()?.parse::<u64>().ok());
        count.unwrap_or(0)
    };
    let names = ["evalsha", "eval", "set", "delifeq", "delex"];
    names.into_iter().map(calls).sum()
}
