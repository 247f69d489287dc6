//! The simulation catches every injected bug, and the engine without the bug passes the same seeds.

use std::collections::HashSet;

use quorlock::testing::types::InjectedBug;
use quorlock_simulation::bugs::{first_seed, scenario_of};
use quorlock_simulation::campaign::Campaign;
use quorlock_simulation::run;

/// The number of seeds within which each bug must be caught.
const SEEDS_MAX: u64 = 3000;

/// Returns how many seeds of a bug's scenario the engine without the bug runs at least: 6, or 3 if `QUORLOCK_SEEDS` is
/// below 1,000. The seed that caught the bug always runs.
fn clean_seeds_min() -> u64 {
    let seeds = std::env::var("QUORLOCK_SEEDS").ok();
    match seeds.and_then(|seeds| seeds.parse::<u64>().ok()) {
        Some(..1000) => 3,
        _ => 6,
    }
}

#[test]
#[ignore = "long: injected bugs"]
fn every_injected_bug_is_caught() {
    let mut missed = Vec::new();
    // Runs are deterministic, so bugs that share a scenario and a seed need only one clean run.
    let mut passed = HashSet::new();
    for bug in InjectedBug::ALL.iter().copied() {
        let injected = Campaign {
            from: first_seed(bug),
            seeds: SEEDS_MAX,
            // The first seed usually catches the bug, so a second thread would only run a needless seed.
            jobs: 1,
            scenarios: scenario_of(bug).into(),
            bug: Some(bug),
        };
        let name = bug.name();
        let Some(caught) = injected.run(&|_| {}).caught else {
            missed.push(name);
            continue;
        };
        let violation = caught.violation.expect("a caught run has a violation");
        println!("{name:<26} seed {:>4}  {violation}", caught.seed);
        if caught.seed != injected.from {
            println!(
                "{name}: set first_seed to {} to skip this search",
                caught.seed
            );
        }
        let scenario = format!("{:?}", scenario_of(bug));
        let clean = Campaign {
            bug: None,
            ..injected
        };
        for seed in clean.from..(clean.from + clean_seeds_min()).max(caught.seed + 1) {
            if passed.insert((scenario.clone(), seed)) {
                assert_eq!(
                    run(&clean.order(seed)).violation,
                    None,
                    "seed {seed} of the scenario of {name} fails without the bug"
                );
            }
        }
    }
    assert!(
        missed.is_empty(),
        "not caught within {SEEDS_MAX} seeds: {missed:?}"
    );
}
