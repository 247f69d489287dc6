//! The simulation catches every injected bug, and the engine without the bug passes the same seeds.

use quorlock::testing::types::InjectedBug;
use quorlock_simulation::bugs::{first_seed, scenario_of};
use quorlock_simulation::campaign::{Campaign, cores};

/// The number of seeds within which each bug must be caught.
const SEEDS_MAX: u64 = 3000;

/// The engine without the bug runs at least this many seeds of the bug's scenario.
const CLEAN_SEEDS_MIN: u64 = 6;

#[test]
fn every_injected_bug_is_caught() {
    let mut missed = Vec::new();
    for bug in InjectedBug::ALL.iter().copied() {
        let injected = Campaign {
            from: first_seed(bug),
            seeds: SEEDS_MAX,
            jobs: cores(),
            scenarios: scenario_of(bug).into(),
            bug: Some(bug),
        };
        let name = bug.name();
        let Some(caught) = injected.run(&|_| {}).caught else {
            missed.push(name);
            continue;
        };
        let violation = caught.violation.expect("it was caught");
        println!("{name:<26} seed {:>4}  {violation}", caught.seed);
        if caught.seed != injected.from {
            println!(
                "{name}: set first_seed to {} to skip this search",
                caught.seed
            );
        }
        let clean = Campaign {
            seeds: CLEAN_SEEDS_MIN.max(caught.seed - injected.from + 1),
            bug: None,
            ..injected
        };
        if let Some(false_alarm) = clean.run(&|_| {}).caught {
            panic!(
                "seed {} of the scenario of {name} fails without the bug: {:?}",
                false_alarm.seed, false_alarm.violation
            );
        }
    }
    assert!(
        missed.is_empty(),
        "not caught within {SEEDS_MAX} seeds: {missed:?}"
    );
}
