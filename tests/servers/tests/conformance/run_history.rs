//! Compares the script that maintains the run history of a schedule.

use quorlock::testing::protocol::{Capabilities, Command, HistoryChange, Reply};
use quorlock::testing::types::{RunEntry, RunState};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

const DUE_MS: u64 = 1_795_000_000_000;

/// A history with this many entries accepts no more waiting firings.
const WAITING_MAX: u64 = 250;

fn run(due_ms: u64, state: RunState) -> RunEntry {
    RunEntry {
        number: due_ms + 5,
        state,
        started_ms: due_ms + 3,
        runner: "host/1/rust/a label".to_owned(),
        ..RunEntry::waiting(due_ms)
    }
}

fn change(name: &str, add: Option<&RunEntry>, remove: &[RunEntry]) -> Step {
    let change = HistoryChange {
        add: add.map(|entry| (entry.clone(), LONG_MS)),
        remove: remove.to_vec(),
    };
    Step::Run(Command::Runs {
        keys: keys(name),
        change: Box::new(change),
    })
}

/// Changes the history on every target, and returns its entries.
fn apply(
    harness: &mut Harness,
    name: &str,
    add: Option<&RunEntry>,
    remove: &[RunEntry],
) -> Vec<RunEntry> {
    match harness.step(&change(name, add, remove)) {
        Some(Reply::Runs(entries)) => entries,
        other => panic!("{other:?}"),
    }
}

#[test]
fn entries_are_added_once_sorted_and_removed() {
    let harness = &mut Harness::new("run history", DEFAULT_CAPABILITIES);
    let entries = [
        run(DUE_MS, RunState::Failed),
        run(DUE_MS, RunState::Running),
        RunEntry::waiting(DUE_MS + 1),
        RunEntry {
            is_manual: true,
            ..run(DUE_MS + 2, RunState::Succeeded)
        },
    ];
    for name in ["report", "{user42}:report"] {
        assert_eq!(apply(harness, name, None, &entries), []);
        for entry in entries.iter().rev().chain(&entries) {
            apply(harness, name, Some(entry), &[]);
        }
        assert_eq!(apply(harness, name, None, &[]), entries);
        // The script deletes before it adds.
        let kept = apply(harness, name, Some(&entries[2]), &entries[..3]);
        assert_eq!(kept, entries[2..]);
        assert_eq!(apply(harness, name, None, &entries), []);
    }
}

#[test]
fn full_history_rejects_only_waiting_firings() {
    let harness = &mut Harness::new("full run history", DEFAULT_CAPABILITIES);
    let waiting: Vec<_> = (0..=WAITING_MAX).map(RunEntry::waiting).collect();
    let (extra, accepted) = waiting.split_last().expect("not empty");
    harness.run((accepted.iter()).map(|entry| change("report", Some(entry), &[])));
    assert_eq!(apply(harness, "report", Some(extra), &[]), accepted);
    let after_removal = apply(harness, "report", Some(extra), &waiting[..1]);
    assert_eq!(after_removal, waiting[1..]);
    let start = run(DUE_MS, RunState::Running);
    assert_eq!(
        apply(harness, "report", Some(&start), &[]).last(),
        Some(&start)
    );
}

#[test]
fn history_of_another_type_or_without_permission_is_an_error() {
    let start = run(DUE_MS, RunState::Running);
    let harness = &mut Harness::new("foreign run history", DEFAULT_CAPABILITIES);
    let key = keys("report").runs();
    for foreign in [Step::SetHash(key.clone()), Step::Set(key, "v2", None)] {
        harness.run([foreign]);
        assert_eq!(harness.step(&change("report", Some(&start), &[])), None);
        assert_eq!(harness.step(&change("report", None, &[])), None);
    }
    let without_sorted_sets = Capabilities {
        queue: false,
        ..DEFAULT_CAPABILITIES
    };
    let harness = &mut Harness::new("denied run history", without_sorted_sets);
    assert_eq!(harness.step(&change("report", Some(&start), &[])), None);
}
