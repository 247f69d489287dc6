//! A short run of the chaos campaign; `make chaos` is the long one.

use std::time::Duration;

use quorlock_server_tests::Worker;

/// Whether it finds nothing, and what it says.
fn campaign(args: &str) -> (bool, String) {
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    let mut chaos = Worker::start(env!("CARGO_BIN_EXE_chaos"), &args);
    let status = chaos.finish(Duration::from_secs(240));
    (status.success(), chaos.heard().join("\n"))
}

#[test]
fn a_short_campaign_of_random_faults_finds_no_violation() {
    for args in ["--seed 1", "--seed 2 --only faults"] {
        let (is_clean, said) = campaign(&format!("--seconds 6 {args}"));
        println!("{said}");
        assert!(is_clean, "{args}: {said}");
    }
}

#[test]
fn a_campaign_notices_a_worker_that_writes_without_the_lock() {
    let (is_clean, said) = campaign("--seconds 2 --seed 1 --only faults --plant lockless");
    assert!(
        !is_clean && said.contains("increments were acknowledged"),
        "{said}"
    );
}

#[test]
fn each_check_of_the_campaign_detects_its_injected_bug() {
    for (args, violation) in [
        ("faults --plant ticketless", "ran the work of one"),
        ("order --plant requeue", "waiter order, "),
        ("failovers --plant stale-primary", "two holders"),
    ] {
        let (is_clean, said) = campaign(&format!("--seconds 1 --seed 1 --only {args}"));
        let mut violations = said.lines().filter(|line| line.starts_with("VIOLATION"));
        let is_detected = violations.any(|line| line.contains(violation));
        assert!(!is_clean && is_detected, "{args}: {said}");
    }
}
