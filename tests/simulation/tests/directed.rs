//! The oracles accept the rare situations that the guarantees allow, and report the violations closest to them.

use quorlock::testing::types::InjectedBug;
use quorlock_simulation::counts::{Count, Counts};
use quorlock_simulation::directed::{Grant, LeftKey, PauseCase, Script};
use quorlock_simulation::plan::Order;
use quorlock_simulation::scenario::{Scenario, SlowReconnect};
use quorlock_simulation::{Oracle, Outcome, run};

fn play(script: Script, bug: Option<InjectedBug>) -> Outcome {
    run(&Order {
        seed: 0,
        scenario: Scenario::directed(script),
        bug,
        verbose: false,
    })
}

fn accepted(script: Script) -> Counts {
    let outcome = play(script, None);
    assert_eq!(outcome.violation, None);
    outcome.counts
}

fn reported(script: Script, bug: Option<InjectedBug>, oracle: Oracle, message: &str) -> Counts {
    let outcome = play(script, bug);
    let violation = outcome.violation.expect("an oracle reports a violation");
    assert!(
        violation.oracle == oracle && violation.what.contains(message),
        "{violation}"
    );
    outcome.counts
}

#[test]
fn job_may_start_before_a_late_completion_returns() {
    let counts = accepted(Script::LateJob {
        loses_record: false,
    });
    assert_eq!(counts.of(Count::JobCompleted), 2);
    assert_eq!(counts.of(Count::DeliverySkipped), 1);
}

#[test]
fn job_must_not_start_after_a_late_completion_returns() {
    reported(
        Script::LateJob { loses_record: true },
        None,
        Oracle::Once,
        "client 0 starts",
    );
}

#[test]
fn firing_may_start_before_a_late_completion_returns() {
    let counts = accepted(Script::LateFiring {
        loses_record: false,
    });
    assert_eq!(counts.of(Count::FiringCompleted), 2);
    assert_eq!(counts.of(Count::FiringSkipped), 1);
}

#[test]
fn firing_must_not_start_after_a_late_completion_returns() {
    reported(
        Script::LateFiring { loses_record: true },
        None,
        Oracle::Schedule,
        "client 0 starts",
    );
}

#[test]
fn job_must_not_start_after_handle_has_released_its_lock() {
    let script = Script::HandledJob {
        is_unconfirmed: false,
    };
    assert_eq!(accepted(script).of(Count::DeliverySkipped), 1);
    reported(
        script,
        Some(InjectedBug::HandledJobNotRecorded),
        Oracle::Once,
        "client 2 starts",
    );
}

#[test]
fn job_may_start_while_the_record_of_handle_is_unconfirmed() {
    let counts = accepted(Script::HandledJob {
        is_unconfirmed: true,
    });
    assert_eq!(counts.of(Count::Adopted), 2);
}

#[test]
fn discarded_job_may_be_a_duplicate_during_keep_queued() {
    let counts = accepted(Script::DiscardedMessage {
        skips_too_long: false,
    });
    assert_eq!(counts.of(Count::Duplicate), 1);
    assert_eq!(counts.of(Count::Published), 2);
}

#[test]
fn discarded_job_must_not_be_a_duplicate_after_keep_queued() {
    let script = Script::DiscardedMessage {
        skips_too_long: true,
    };
    let counts = reported(script, None, Oracle::Lost, "reports a duplicate");
    assert_eq!(counts.of(Count::Duplicate), 2);
}

#[test]
fn break_must_free_a_holder_that_has_become_a_ticket() {
    let script = Script::BreakDuringSend;
    assert_eq!(accepted(script).of(Count::JobCompleted), 1);
    reported(
        script,
        Some(InjectedBug::BreakReplacesTicket),
        Oracle::Stuck,
        "no work was done",
    );
}

/// In this run a duplicate delivery adopts a ticket on one of three nodes, and is rolled back. The job then completes
/// after a takeover of its lost retry, so the release does not name the restored key's owner.
#[test]
fn rollback_may_leave_a_key_on_a_minority_after_a_takeover() {
    let outcome = run(&Order {
        seed: 318,
        scenario: Scenario::calm_forgotten_payments(),
        bug: None,
        verbose: true,
    });
    assert_eq!(outcome.violation, None);
    assert!(
        outcome
            .lines
            .iter()
            .any(|line| line.contains("rollback-key")),
        "the seed no longer leaves a key"
    );
}

fn assert_passes(seed: u64) {
    let outcome = run(&Order {
        seed,
        scenario: Scenario::of_seed(seed),
        bug: None,
        verbose: false,
    });
    assert_eq!(outcome.violation, None);
}

/// The clients retry a change of their node list more often than they poll a node that is in its grace.
#[test]
fn repeated_changes_of_the_node_list_do_not_prolong_a_grace() {
    assert_passes(1_799_510_674_005_885);
}

#[test]
fn call_to_a_server_that_hangs_in_its_grace_ends_with_the_connection() {
    assert_passes(1_799_510_674_018_629);
}

#[test]
fn no_other_key_of_a_publisher_may_remain_after_its_job() {
    accepted(Script::LeftKey(LeftKey::AfterTakeover));
    for key in [
        LeftKey::OnTwoNodes,
        LeftKey::WithoutRollback,
        LeftKey::RollbackElsewhere,
        LeftKey::RollbackAfterRelease,
        LeftKey::WithoutTakeover,
    ] {
        println!("{key:?}");
        reported(
            Script::LeftKey(key),
            None,
            Oracle::Leftover,
            "after its job",
        );
    }
}

#[test]
fn release_must_reach_a_server_that_missed_a_write_back() {
    accepted(Script::FailedWriteBack);
    reported(
        Script::FailedWriteBack,
        Some(InjectedBug::WriteBackCancelsRelease),
        Oracle::Leftover,
        "after the server's return",
    );
}

#[test]
fn waiter_may_wait_until_an_added_server_can_be_compared() {
    assert_eq!(accepted(Script::AddedServerLosesData).of(Count::Wiped), 2);
}

#[test]
fn each_step_of_the_short_pause_prevents_a_second_holder() {
    for (case, bug) in [
        (PauseCase::OldSnapshot, InjectedBug::OldSnapshotTrusted),
        (PauseCase::Witness, InjectedBug::WitnessIgnored),
        (PauseCase::PromotedReplica, InjectedBug::PromotionIgnored),
        (PauseCase::ReturnedRun, InjectedBug::ReturnedRunIgnored),
        (PauseCase::Outage, InjectedBug::NoGrace),
        (PauseCase::Outage, InjectedBug::HolderBacksOff),
        (PauseCase::RareRenewals, InjectedBug::WriteBackAwaitsRenewal),
        (PauseCase::EarlierOwner, InjectedBug::WriteBackNotChecked),
        (PauseCase::EarlierExpiry, InjectedBug::WriteBackNotChecked),
        (PauseCase::MovedConnection, InjectedBug::WitnessIgnored),
        (PauseCase::HiddenFailover, InjectedBug::HolderNeverPings),
        (PauseCase::StrictNewcomer, InjectedBug::EarlyOpeningAccepted),
    ] {
        println!("{case:?} with {bug:?}");
        let script = Script::ShortPause(case);
        assert_eq!(accepted(script).of(Count::BeyondLimits), 0);
        reported(script, Some(bug), Oracle::Exclusion, "both hold it");
    }
}

#[test]
fn longer_grace_outlasts_a_slow_reconnect() {
    for &cause in SlowReconnect::ALL {
        println!("{cause:?}");
        let script = Script::ShortPause(PauseCase::SlowReconnect(cause));
        assert_eq!(accepted(script).of(Count::BeyondLimits), 0);
        let bug = Some(InjectedBug::NoLongerGrace);
        reported(script, bug, Oracle::Exclusion, "both hold it");
    }
}

#[test]
fn holder_that_misses_the_short_pause_may_have_a_second_holder() {
    for case in [PauseCase::NoWitness, PauseCase::AbsentHolder] {
        let script = Script::ShortPause(case);
        assert_eq!(accepted(script).of(Count::BeyondLimits), 1, "{case:?}");
        // A wait that is shorter than the rule requires is never excused.
        let bug = match case {
            PauseCase::NoWitness => InjectedBug::NoGrace,
            _ => InjectedBug::WitnessIgnored,
        };
        reported(script, Some(bug), Oracle::Exclusion, "both hold it");
    }
}

#[test]
fn slow_round_trip_excuses_a_missed_grace() {
    let script = Script::ShortPause(PauseCase::SlowHolderInGrace);
    assert_eq!(accepted(script).of(Count::BeyondLimits), 1);
}

#[test]
fn slow_round_trip_excuses_nothing_in_a_full_pause() {
    let script = Script::ShortPause(PauseCase::SlowHolderInPause);
    assert_eq!(accepted(script).of(Count::BeyondLimits), 0);
    let bug = Some(InjectedBug::WriteBackAwaitsRenewal);
    reported(script, bug, Oracle::Exclusion, "both hold it");
}

#[test]
fn missed_grace_excuses_a_lease_that_was_granted_before_the_loss() {
    for grant in [Grant::BeforeLoss, Grant::BeforeTwoLosses] {
        let counts = accepted(Script::MissedGrace(grant));
        assert_eq!(counts.of(Count::BeyondLimits), 1, "{grant:?}");
    }
}

#[test]
fn missed_grace_does_not_excuse_a_lease_that_was_granted_after_the_loss() {
    let script = Script::MissedGrace(Grant::AfterLoss);
    reported(script, None, Oracle::Exclusion, "both hold it");
}

/// In this run a proxy switches servers as new clients start, and keeps the holder's connection open. With a grace of
/// 250 ms, the run ended with two holders.
#[test]
fn longer_grace_protects_a_holder_whose_connection_was_moved() {
    let outcome = run(&Order {
        seed: 135_005,
        scenario: Scenario::default_long_ttls().over_sockets(),
        bug: None,
        verbose: false,
    });
    assert_eq!(outcome.violation, None);
    assert_eq!(outcome.counts.of(Count::BeyondLimits), 0);
}

#[test]
fn paused_server_must_not_count_for_not_done() {
    accepted(Script::LostRecord);
    let bug = Some(InjectedBug::PausedNotDoneCounts);
    reported(
        Script::LostRecord,
        bug,
        Oracle::Once,
        "reported as not done",
    );
}

#[test]
fn job_is_recorded_while_scripts_are_denied_and_the_client_recovers() {
    // The seed selects the server's version.
    let completions = (0..8).map(|seed| {
        let outcome = run(&Order {
            seed,
            scenario: Scenario::directed(Script::DeniedScripts),
            bug: None,
            verbose: false,
        });
        assert_eq!(outcome.violation, None, "seed {seed}");
        outcome.counts.of(Count::JobCompleted)
    });
    assert_eq!(completions.sum::<u64>(), 8);
}

/// A twelfth of the TTL in `Script::SlowServer`.
const RESPONSE_TIME_MAX_MS: u64 = 100;

fn slow_server(round_trip_ms: u64, loses_key: bool) -> Script {
    Script::SlowServer {
        round_trip_ms,
        loses_key,
    }
}

#[test]
fn lease_must_be_renewed_if_a_majority_responds_within_a_twelfth_of_the_ttl() {
    let counts = accepted(slow_server(RESPONSE_TIME_MAX_MS, false));
    assert_eq!(counts.of(Count::Lost), 0);
    reported(
        slow_server(RESPONSE_TIME_MAX_MS, true),
        None,
        Oracle::Progress,
        "lost its lease",
    );
}

#[test]
fn lease_may_be_lost_if_its_majority_needs_a_slower_server() {
    let counts = accepted(slow_server(RESPONSE_TIME_MAX_MS + 1, false));
    assert_eq!(counts.of(Count::Lost), 1);
}
