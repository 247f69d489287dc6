//! A short run of the campaign that breaks locks. `make test-breaks` is the long run.

use std::time::Duration;

use quorlock_server_tests::Worker;

/// Returns whether the campaign passed, and its output.
fn campaign(arguments: &str) -> (bool, String) {
    let arguments = format!("--names 1 --seconds 200 {arguments}");
    let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
    let mut breaks = Worker::start(env!("CARGO_BIN_EXE_breaks"), &arguments);
    let status = breaks.finish(Duration::from_secs(240));
    (status.success(), breaks.heard().join("\n"))
}

#[test]
fn holders_of_broken_locks_never_overlap() {
    let (is_clean, output) = campaign("--breaks 20");
    assert!(is_clean, "{output}");
}

#[test]
fn the_campaign_detects_the_overlap_that_del_causes() {
    let (is_clean, output) = campaign("--breaks 1 --plant delete");
    assert!(!is_clean && output.contains("two holders"), "{output}");
}
