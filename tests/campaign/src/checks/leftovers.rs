//! Checks that closed clients leave no keys on the servers.

use std::time::Duration;

use quorlock_server_tests::leftovers;
use quorlock_test_support::{Server, holds_within};

use super::{Checked, ensure};

const EXPIRY_WAIT: Duration = Duration::from_secs(7);

/// Checks that only the records of tickets remain, and the tombstones that `keeps_tombstone` accepts.
pub fn none_remain(servers: &[Server], keeps_tombstone: impl Fn(&str) -> bool) -> Checked {
    for server in servers {
        // The record of a consumed ticket stays for as long as its job may be delivered again.
        let may_remain =
            |key: &str| key.contains(":spent:") || key.contains(":tomb:") && keeps_tombstone(key);
        let mut keys = Vec::new();
        let is_clean = holds_within(EXPIRY_WAIT, || {
            keys = leftovers(server);
            keys.retain(|key| !may_remain(key));
            keys.is_empty()
        });
        ensure!(is_clean, "keys remain on {}: {keys:?}", server.url());
    }
    Ok(())
}
