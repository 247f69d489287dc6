//! A job may run twice only if a data loss has removed that job's own mark.

use quorlock::testing::types::InjectedBug;
use quorlock_simulation::counts::Count;
use quorlock_simulation::plan::{Breakage, Order};
use quorlock_simulation::scenario::Scenario;
use quorlock_simulation::{Oracle, Outcome, run};

fn run_seed(seed: u64, scenario: &Scenario, bug: Option<InjectedBug>) -> Outcome {
    run(&Order {
        seed,
        scenario: scenario.clone(),
        bug,
        verbose: false,
    })
}

fn allowing_losses(scenario: Scenario) -> Scenario {
    Scenario {
        may_lose_records: true,
        ..scenario
    }
}

#[test]
fn lost_marks_explain_repeats() {
    for breakage in [Breakage::ForgottenJobs, Breakage::ForgottenTickets] {
        let strict = breakage.scenario();
        let has_repeat = |seed: &u64| run_seed(*seed, &strict, None).violation.is_some();
        let seed = (0..300).find(has_repeat).expect("a job runs twice");
        let outcome = run_seed(seed, &allowing_losses(strict), None);
        assert_eq!(outcome.violation, None, "{}", breakage.name());
    }
}

/// A run ends at its first violation, so the counted data loss precedes the repeat.
#[test]
fn bugs_that_repeat_jobs_are_caught_after_a_data_loss() {
    let jobs = allowing_losses(Breakage::ForgottenJobs.scenario());
    let tickets = allowing_losses(Breakage::ForgottenTickets.scenario());
    let publishers = Scenario::restarting_publishers();
    for (bug, scenario, oracle) in [
        (InjectedBug::OnceChecksTooEarly, jobs, Oracle::Once),
        (InjectedBug::RelockChecksTooEarly, tickets, Oracle::Adoption),
        (InjectedBug::OnceTicketNotRecorded, publishers, Oracle::Once),
    ] {
        let is_caught = |seed: &u64| {
            let outcome = run_seed(*seed, &scenario, Some(bug));
            outcome.counts.of(Count::Wiped) > 0
                && outcome.violation.is_some_and(|one| one.oracle == oracle)
        };
        let name = bug.name();
        let seed = (0..300).find(is_caught).expect(name);
        println!("{name}: seed {seed}");
        assert_eq!(run_seed(seed, &scenario, None).violation, None);
    }
}
