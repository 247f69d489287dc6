//! Short campaigns. `make chaos`, `make test-breaks` and `make test-upgrade` run the long ones.

use std::time::Duration;

use quorlock_server_tests::Worker;

/// Runs a campaign that must exit with `code`, and returns its output.
fn run(arguments: &str, code: i32) -> String {
    let words = Vec::from_iter(arguments.split(' ').map(str::to_owned));
    let mut campaign = Worker::start(env!("CARGO_BIN_EXE_campaign"), &words);
    let status = campaign.finish(Duration::from_secs(240));
    let output = campaign.output().join("\n");
    assert_eq!(status.code(), Some(code), "{arguments}: {output}");
    output
}

fn assert_detects(arguments: &str, violation: &str) {
    let output = run(arguments, 1);
    let matches = |line: &str| line.starts_with("VIOLATION") && line.contains(violation);
    assert!(output.lines().any(matches), "{arguments}: {output}");
}

#[test]
#[ignore = "long: fault campaign"]
fn default_workloads_find_no_violation() {
    run("--seconds 6 --seed 1", 0);
}

#[test]
#[ignore = "long: fault campaign"]
fn second_fault_sequence_causes_no_violation() {
    run("counter tickets --seconds 6 --seed 2", 0);
}

#[test]
#[ignore = "long: fault campaign"]
fn holders_of_broken_locks_never_overlap() {
    run("break --names 1 --timeout 200 --breaks 20 --seed 1", 0);
}

#[test]
#[ignore = "long: fault campaign"]
fn counter_detects_write_without_lock() {
    assert_detects(
        "counter --seconds 2 --seed 1 --plant lockless",
        "increments were acknowledged",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn tickets_detects_delivery_that_ignores_ticket() {
    assert_detects(
        "tickets --seconds 1 --seed 1 --plant ticketless",
        "ran the work of one",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn order_detects_requeued_waiter() {
    assert_detects(
        "order --seconds 1 --seed 1 --plant requeue",
        "waiter order, ",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn failover_detects_stale_primary() {
    assert_detects(
        "failover --seconds 1 --seed 1 --plant stale-primary",
        "two holders",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn default_clients_of_one_server_never_overlap() {
    run("restart --seconds 1 --seed 2", 0);
}

#[test]
#[ignore = "long: fault campaign"]
fn restart_detects_two_holders_without_the_guard() {
    assert_detects(
        "restart --seconds 1 --seed 2 --plant unguarded",
        "has two holders",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn restart_detects_overlapping_work_without_write_back() {
    assert_detects(
        "restart --seconds 1 --seed 1 --plant unrestored",
        "a rival overlapped the work",
    );
}

#[test]
#[ignore = "long: fault campaign"]
fn break_detects_overlap_after_del() {
    assert_detects(
        "break --names 1 --timeout 200 --breaks 1 --seed 1 --plant delete",
        "two holders",
    );
}
