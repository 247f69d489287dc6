//! Checks fencing tokens, and the counters that locks protect.

use std::path::Path;

use quorlock_server_tests::PlainStore;

use super::{Checked, ensure};

/// Checks that the next holder of `lock` got a higher token.
pub fn token_increases(lock: &str, last: u64, next: u64) -> Checked {
    ensure!(next > last, "{lock}: token {next} follows token {last}");
    Ok(())
}

/// Checks that the counter in `file` contains every increment. All writers must have finished.
pub fn counter_equals(file: &Path, expected: u64) -> Checked {
    let stored = PlainStore::open(file).and_then(|store| store.read());
    let (count, _) = stored.map_err(|error| format!("{file:?}: {error}"))?;
    ensure!(
        count == expected,
        "{expected} increments were acknowledged, but {file:?} contains {count}"
    );
    Ok(())
}
