//! Compares the scripts that maintain the line of requeued jobs and count the backlog.
//!
//! A "turn number" records the position of a requeued job among the jobs that wait for the same lock.

use std::time::Duration;

use quorlock::testing::protocol::{Command, Reply, TurnAction};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

const POOL: &str = "pool#2#1";

fn turn(action: TurnAction) -> Step {
    let keys = keys(POOL);
    Step::Run(Command::Turn { keys, action })
}

fn store(value: &'static str) -> Step {
    Step::Set(keys(POOL).turns(), value, Some(LONG_MS))
}

/// Sends `TurnAction::Ask` to every target. Returns the turn number, the position, the samples and the mean in
/// milliseconds.
fn ask(harness: &mut Harness, number: u64) -> (u64, u32, u32, u128) {
    match harness.step(&turn(TurnAction::Ask(number, Duration::ZERO))) {
        Some(Reply::Turn(at)) => (at.turn, at.position, at.samples, at.mean.as_millis()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn requeued_job_gets_a_turn_number_its_position_and_the_mean_job_duration() {
    let harness = &mut Harness::new("turns", DEFAULT_CAPABILITIES);
    let end = |ms| turn(TurnAction::End(Duration::from_millis(ms)));
    let start = |number| turn(TurnAction::Start(number));
    // Reports do not create a line.
    harness.run([end(700), start(1)]);
    let (_, position, samples, _) = ask(harness, 0);
    assert_eq!((position, samples), (1, 0));
    assert_eq!(ask(harness, 0).1, 2);

    // Times in the future count as now.
    harness.run([store("103 100 90 0 0 9000000000000 9000000000000")]);
    assert_eq!(ask(harness, 0), (104, 4, 0, 0));
    assert_eq!(ask(harness, 102), (102, 2, 0, 0));
    harness.run([end(1000), end(2000), start(101)]);
    assert_eq!(ask(harness, 104), (104, 3, 2, 1500));
    // Obsolete and unknown turn numbers do not advance the line, and are replaced.
    harness.run([start(90), start(999)]);
    assert_eq!(ask(harness, 90), (105, 4, 2, 1500));
    assert_eq!(ask(harness, u64::MAX), (106, 5, 2, 1500));
    // A job that was overtaken is at the front.
    assert_eq!(ask(harness, 95), (95, 1, 2, 1500));

    // The front jobs were last seen long ago, so the line restarts and keeps its mean.
    harness.run([store("150 100 90 32 64000 0 0")]);
    assert_eq!(ask(harness, 140), (151, 1, 32, 64));
    harness.run([end(96)]);
    assert_eq!(ask(harness, 151), (151, 1, 32, 65));
    // A much shorter job has a higher weight.
    harness.run([end(5)]);
    assert_eq!(ask(harness, 151), (151, 1, 32, 50));

    // A later version may append fields.
    harness.run([store("103 100 90 1 5000 9000000000000 9000000000000 more")]);
    assert_eq!(ask(harness, 0), (104, 4, 1, 5));
    for damaged in ["garbage", "1 2 3", "99999999999999999999 1 0 1 1 0 0"] {
        harness.run([store(damaged), end(5), start(1)]);
        let (_, position, samples, _) = ask(harness, 0);
        assert_eq!((position, samples), (1, 0), "{damaged}");
    }
    harness.run([Step::SetHash(keys(POOL).turns())]);
    assert_eq!(
        harness.step(&turn(TurnAction::Ask(0, Duration::ZERO))),
        None
    );
}

#[test]
fn turn_reply_reflects_how_late_jobs_return_and_how_many_times_the_holder_changed() {
    let harness = &mut Harness::new("turn-feedback", DEFAULT_CAPABILITIES);
    let ask = |harness: &mut Harness, number, late| {
        let action = TurnAction::Ask(number, Duration::from_secs(late));
        match harness.step(&turn(action)) {
            Some(Reply::Turn(at)) => (at.late.as_secs(), at.patience.as_millis()),
            other => panic!("{other:?}"),
        }
    };
    let holder = |owner| Step::Set(keys(POOL).slot(1), owner, Some(LONG_MS));
    harness.run([store("104 100 90 0 0 9000000000000 9000000000000")]);
    for (owner, late, expected) in [
        ("q1.1a", 8, (8, 0)),
        ("q1.1a", 0, (8, 0)),
        ("q1.2b", 0, (8, 500)),
        ("q1.3c", 0, (8, 1000)),
    ] {
        harness.run([holder(owner)]);
        assert_eq!(ask(harness, 101, late), expected);
    }
    assert_eq!(ask(harness, 104, 0), (8, 0));
    harness.run([turn(TurnAction::Start(101)), holder("q1.4d")]);
    assert_eq!(ask(harness, 102, 0), (6, 500));
}

#[test]
fn backlog_counts_the_requeued_jobs() {
    let harness = &mut Harness::new("backlog", DEFAULT_CAPABILITIES);
    let read = Step::Run(Command::ReadBacklog { keys: keys(POOL) });
    assert_eq!(harness.step(&read), Some(Reply::Backlog(0)));
    harness.run([
        turn(TurnAction::Ask(0, Duration::ZERO)),
        turn(TurnAction::Ask(0, Duration::ZERO)),
    ]);
    assert_eq!(harness.step(&read), Some(Reply::Backlog(2)));
    for (stored, jobs) in [
        ("103 100 90 0 0 0 0", 3),
        ("103 100 90 0 0 0 0 more", 3),
        ("100 103 90 0 0 0 0", 0),
        ("garbage", 0),
        ("99999999999999999999 1 0 1 1 0 0", 0),
    ] {
        harness.run([store(stored)]);
        assert_eq!(harness.step(&read), Some(Reply::Backlog(jobs)), "{stored}");
    }
    harness.run([Step::SetHash(keys(POOL).turns())]);
    assert_eq!(harness.step(&read), None);
}

#[test]
fn parked_jobs_are_summed_over_workers() {
    let harness = &mut Harness::new("parked", DEFAULT_CAPABILITIES);
    let read = Step::Run(Command::ReadParked { keys: keys(POOL) });
    for (worker, jobs, total) in [
        ("a:1", 5, 5),
        ("a:12", 7, 12),
        ("a:1", 2, 9),
        ("a:12", 0, 2),
    ] {
        let (keys, worker) = (keys(POOL), worker.to_owned());
        harness.run([Step::Run(Command::ReportParked { keys, worker, jobs })]);
        assert_eq!(harness.step(&read), Some(Reply::Backlog(total)));
    }
}
