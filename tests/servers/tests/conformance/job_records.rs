//! Compares the records of jobs: the expiry record and completion mark of a run-once lock, and the mark of a displaced
//! ticket.

use quorlock::testing::protocol::{
    Command, CrashAction, ExpiryAction, ExpiryReset, JobRecords, Reply,
};
use quorlock::testing::types::TicketId;

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

const RECORD: &str = "t:quorlock:{t:door}:expiries";
const DISPLACED: &str = "t:quorlock:{t:door}:spent:090909090909090909090909:displaced";

fn expiries(name: &str, action: ExpiryAction) -> Step {
    let keys = keys(name);
    Step::Run(Command::Expiries { keys, action })
}

fn store(name: &str, by: u64, count: Option<u32>) -> Step {
    let (owner, ms) = (owner(by), LONG_MS);
    expiries(name, ExpiryAction::Store { owner, count, ms })
}

/// Reads the record on every target, and returns its count.
fn count(harness: &mut Harness, name: &str) -> Option<u32> {
    match harness.step(&expiries(name, ExpiryAction::Read)) {
        Some(Reply::Expiries(record)) => record.map(|(count, _)| count),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_locks_owner_stores_an_expiry_record() {
    let harness = &mut Harness::new("expiry record", DEFAULT_CAPABILITIES);
    for name in ["door", "{user42}:cart"] {
        harness.run([store(name, 1, Some(5))]);
        harness.run([acquire(name, 1), store(name, 2, Some(5))]);
        assert_eq!(count(harness, name), None);
        for (given, stored) in [(None, 0), (Some(3), 3), (None, 3), (Some(0), 0)] {
            assert_eq!(harness.step(&store(name, 1, given)), Some(Reply::Stored));
            assert_eq!(count(harness, name), Some(stored));
        }
        for _ in 0..2 {
            let reply = harness.step(&expiries(name, ExpiryAction::Clear));
            assert_eq!((reply, count(harness, name)), (Some(Reply::Stored), None));
        }
    }
}

#[test]
fn damaged_expiry_record_is_ignored_and_replaced() {
    let harness = &mut Harness::new("damaged expiry record", DEFAULT_CAPABILITIES);
    harness.run([acquire("door", 1)]);
    for (value, ttl_ms, expected) in [
        ("7", Some(LONG_MS), Some(7)),
        ("seven", Some(LONG_MS), None),
        ("7", None, None),
    ] {
        harness.run([Step::Set(RECORD.into(), value, ttl_ms)]);
        assert_eq!(count(harness, "door"), expected);
    }
    harness.run([Step::SetHash(RECORD.into())]);
    assert_eq!(harness.step(&expiries("door", ExpiryAction::Read)), None);
    harness.run([store("door", 1, None), store("door", 1, Some(2))]);
    assert_eq!(count(harness, "door"), Some(2));
}

#[test]
fn delete_mark_removes_only_the_given_mark() {
    let harness = &mut Harness::new("delete mark", DEFAULT_CAPABILITIES);
    let mut check = |steps: Vec<Step>| {
        harness.run(steps);
        let reply = harness.step(&Step::Run(Command::CheckDone {
            keys: keys("door"),
            mark: ticket(9).displaced(),
            owner: None,
        }));
        matches!(reply, Some(Reply::DoneFor(Some(_))))
    };
    let delete = |mark| {
        let keys = keys("door");
        Step::Run(Command::DeleteMark { keys, mark })
    };
    assert!(!check(vec![delete(ticket(9).displaced())]));
    let mark = Step::Set(DISPLACED.into(), "spent", Some(LONG_MS));
    assert!(check(vec![mark, delete(ticket(9))]));
    assert!(!check(vec![delete(ticket(9).displaced())]));
}

#[test]
fn expire_mark_changes_nothing_if_the_given_owner_does_not_hold_the_lock() {
    let harness = &mut Harness::new("expire mark", DEFAULT_CAPABILITIES);
    harness.run([acquire("door", 1)]);
    for (by, ms, is_changed, has_mark) in [
        (Some(2), LONG_MS, false, false),
        (Some(1), LONG_MS, true, true),
        (Some(2), 0, false, true),
        (Some(1), 0, true, false),
        (None, LONG_MS, true, true),
    ] {
        let (keys, owner) = (keys("door"), by.map(owner));
        let check = Command::CheckDone {
            keys: keys.clone(),
            mark: TicketId::once(),
            owner: None,
        };
        let reply = harness.step(&Step::Run(Command::ExpireMark { keys, owner, ms }));
        assert_eq!(reply == Some(Reply::Stored), is_changed);
        let reply = harness.step(&Step::Run(check));
        assert_eq!(matches!(reply, Some(Reply::DoneFor(Some(_)))), has_mark);
    }
}

#[test]
fn second_unfinished_run_pauses_the_job() {
    let harness = &mut Harness::new("crash record", DEFAULT_CAPABILITIES);
    for name in ["door", "{user42}:cart"] {
        let step = |action| {
            Step::Run(Command::Crashes {
                keys: keys(name),
                action,
            })
        };
        let start = CrashAction::StartRun {
            first_ms: LONG_MS,
            longest_ms: LONG_MS,
            publishers_ms: LONG_MS,
            expiry_reset: ExpiryReset::Always,
        };
        for (action, is_paused) in [
            (start.clone(), false),
            (start.clone(), true),
            (start, true),
            (CrashAction::Clear, false),
        ] {
            assert_eq!(harness.step(&step(action)), Some(Reply::Stored));
            for read in [
                step(CrashAction::ReadPause),
                expiries(name, ExpiryAction::Read),
            ] {
                let reply = harness.step(&read);
                assert_eq!(matches!(reply, Some(Reply::PausedFor(1..))), is_paused);
            }
        }
    }
}

#[test]
fn start_of_a_run_deletes_the_expiry_record_only_under_its_condition() {
    let harness = &mut Harness::new("expiry reset", DEFAULT_CAPABILITIES);
    harness.run([acquire("door", 1)]);
    for (expiry_reset, stored, expected) in [
        (ExpiryReset::Never, 0, Some(0)),
        (ExpiryReset::IfZero, 0, None),
        (ExpiryReset::IfZero, 2, Some(2)),
        (ExpiryReset::Always, 2, None),
    ] {
        let action = CrashAction::StartRun {
            first_ms: LONG_MS,
            longest_ms: LONG_MS,
            publishers_ms: 0,
            expiry_reset,
        };
        let keys = keys("door");
        let start = Step::Run(Command::Crashes { keys, action });
        harness.run([store("door", 1, Some(stored)), start]);
        assert_eq!(count(harness, "door"), expected);
    }
}

/// Confirms the job of owner 1, and returns the reply with the stored values, their TTLs in minutes and the counter.
fn confirm(harness: &mut Harness, name: &str, is_one_script: bool) -> String {
    let (lock, mut lease) = (keys(name), renewal(name, 1));
    (lease.ttl, lease.fence) = (ttl(10 * LONG_MS), Some(token(77)));
    if is_one_script {
        lease.records = Some(Box::new(JobRecords {
            note: "note".into(),
            expiries: 2,
            expiries_ms: LONG_MS,
        }));
    } else {
        let note = Command::StoreTicketNote {
            keys: lock.clone(),
            owner: owner(1),
            ticket: "note".into(),
            ttl: lease.ttl,
        };
        harness.run([store(name, 1, Some(2)), Step::Run(note)]);
    }
    let reply = harness
        .step(&extend(vec![lease], Some(ticket(1))))
        .expect("a reply");
    let helpers =
        [lock.expiries(), lock.ticket_note(&owner(1))].map(|key| lock.helper_as_mutex(key));
    let mut stored = Vec::new();
    for keys in helpers.into_iter().chain([lock]) {
        for (_, reply) in harness.replies(&Command::Inspect { keys }) {
            let Reply::Inspected(mut view) = reply else {
                panic!("{reply:?}")
            };
            view.ttl_ms = view.ttl_ms.map(|ms| ms.div_ceil(LONG_MS));
            stored.push(view);
        }
    }
    format!("{reply:?} {stored:?}")
}

#[test]
fn one_confirmation_script_stores_the_same_keys_as_three_commands() {
    let mut harnesses =
        [false, true].map(|is_one| (Harness::new("confirmation", DEFAULT_CAPABILITIES), is_one));
    for holder in [None, Some(1), Some(2)] {
        for mark in [None, Some("taken"), Some("spent"), Some("tried")] {
            for (has_tombstone, is_full) in [(false, false), (true, false), (false, true)] {
                let name = &format!("{holder:?}:{mark:?}:{has_tombstone}:{is_full}");
                let [mark_key, tombstone] = keys(name).late_command_markers(&ticket(1), &owner(1));
                let [three, one] = harnesses.each_mut().map(|(harness, is_one)| {
                    harness.run([Step::Full(false)]);
                    harness.run(holder.map(|by| acquire(name, by)));
                    harness.run(mark.map(|value| Step::Set(mark_key.clone(), value, None)));
                    harness.run(has_tombstone.then(|| Step::Set(tombstone.clone(), "1", None)));
                    // The three commands cannot raise the counter on a full server that does not renew the key.
                    harness.run([Step::Full(is_full && *is_one)]);
                    confirm(harness, name, *is_one)
                });
                assert_eq!(one, three, "{name}");
            }
        }
    }
}
