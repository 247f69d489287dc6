//! Compares the commands that list and break locks.
//!
//! A "ticket" is a string that hands a held lock to another process, usually inside a job.

use std::time::Duration;

use quorlock::Ticket;
use quorlock::testing::protocol::{Command, Reply, Scan};
use quorlock::testing::types::Keys;
use quorlock::testing::types::Mode::{Read, Upgradeable, Write};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

const TICKET: &str = "qlt1:d88285d8a0e5e6ed2a7825aa:86400000:1797744260266336:\
    q1%2Ed8445483300c62739288fa926bc1c60f1a2c604f%2Evm%2F25793%2Fpython%2Ffirst:ticket%3Aadopted:7516781a";

/// Returns the step that replaces the owner `number` with the owner `number + 100`.
fn break_owner(keys: &Keys, number: u64, remaining_max_ms: u64) -> Step {
    Step::Run(Command::Break {
        keys: keys.clone(),
        owner: owner(number),
        placeholder: owner(number + 100),
        remaining_max_ms,
        tombstone_ms: LONG_MS,
    })
}

/// Checks that only a break with the right owner and a large enough limit replaces the owner 1.
fn check_break(harness: &mut Harness, keys: &Keys) {
    let unchanged = harness.step(&break_owner(keys, 9, 2 * LONG_MS));
    assert_eq!(harness.step(&break_owner(keys, 1, 1)), unchanged);
    assert_ne!(harness.step(&break_owner(keys, 1, 2 * LONG_MS)), unchanged);
    assert_eq!(harness.step(&break_owner(keys, 1, 2 * LONG_MS)), unchanged);
}

#[test]
fn break_replaces_only_the_given_owner() {
    let harness = &mut Harness::new("break", DEFAULT_CAPABILITIES);
    for name in ["door", "pool#3#1#2"] {
        harness.run([break_owner(&keys(name), 8, LONG_MS), acquire(name, 1)]);
        check_break(harness, &keys(name));
        harness.run([extend(vec![renewal(name, 1)], None), acquire(name, 2)]);
        harness.run([release(name, 1), acquire(name, 2), release(name, 101)]);
    }
    let roof = keys("roof");
    let key = roof.lock().to_owned();
    harness.run([Step::Set(key.clone(), "foreign", None)]);
    harness.run([break_owner(&roof, 1, LONG_MS), Step::Remove(key.clone())]);
    harness.run([Step::SetHash(key), break_owner(&roof, 1, LONG_MS)]);

    for mode in [Read, Upgradeable, Write] {
        let name = mode.name();
        harness.run([1, 2].map(|by| rwlock(mode, 1, acquire(name, by))));
        check_break(harness, &Keys::rwlock(PREFIX, name).expect("valid"));
        harness.run([
            rwlock(mode, 1, extend(vec![renewal(name, 1)], None)),
            rwlock(mode, 1, release(name, 1)),
            rwlock(Write, 1, acquire(name, 3)),
        ]);
    }
}

#[test]
fn break_leaves_an_owner_with_a_ticket_note_unchanged() {
    let harness = &mut Harness::new("break-ticket", DEFAULT_CAPABILITIES);
    let shared = Keys::rwlock(PREFIX, "book").expect("valid");
    harness.run([acquire("door", 1), rwlock(Write, 1, acquire("book", 1))]);
    for keys in [keys("door"), shared] {
        harness.run([Step::Run(Command::StoreTicketNote {
            keys: keys.clone(),
            owner: owner(1),
            ticket: TICKET.into(),
            ttl: ttl(LONG_MS),
        })]);
        let unchanged = harness.step(&break_owner(&keys, 9, 2 * LONG_MS));
        assert_eq!(harness.step(&break_owner(&keys, 1, 2 * LONG_MS)), unchanged);
    }
}

#[test]
fn listing_commands_return_ticket_notes_waits_and_lock_keys() {
    let harness = &mut Harness::new("listing", DEFAULT_CAPABILITIES);
    let read_note = |number| {
        let (keys, owner) = (keys("door"), owner(number));
        Step::Run(Command::ReadTicketNote { keys, owner })
    };
    harness.run([Step::Run(Command::StoreTicketNote {
        keys: keys("door"),
        owner: owner(1),
        ticket: TICKET.into(),
        ttl: ttl(LONG_MS),
    })]);
    let ticket = Box::new(Ticket::decode(TICKET).expect("valid"));
    assert_eq!(
        harness.step(&read_note(1)),
        Some(Reply::TicketNote(Some(ticket)))
    );
    assert_eq!(harness.step(&read_note(2)), Some(Reply::TicketNote(None)));

    let longest_wait = Command::LongestWait { keys: keys("door") };
    let step = Step::Run(longest_wait.clone());
    assert_eq!(harness.step(&step), Some(Reply::Waited(None)));
    harness.run([acquire("door", 1), poll("door", 2, position("a", 1))]);
    for (target, reply) in harness.replies(&longest_wait) {
        let limit = Duration::from_millis(LONG_MS);
        let is_recent = matches!(reply, Reply::Waited(Some(waited)) if waited < limit);
        assert!(is_recent, "{target}: {reply:?}");
    }

    harness.run([
        Step::Set("t:empty".into(), "", None),
        Step::Set("t:text".into(), "quite long", None),
        Step::SetHash("t:hash".into()),
    ]);
    let names = ["t:empty", "t:text", "t:door", "t:hash", "t:missing"];
    for is_first in [true, false] {
        let keys = names.map(String::from).into();
        let reply = harness.step(&Step::Run(Command::Scan(Scan::Filter { keys, is_first })));
        let (keys, cursor) = (vec!["t:door".to_owned()], None);
        assert_eq!(reply, Some(Reply::Keys { keys, cursor }));
    }
    // The embedded node ignores the pattern, and servers return the keys in any order.
    let (pattern, cursor) = ("t:d*".to_owned(), "0".to_owned());
    for (target, reply) in harness.replies(&Command::Scan(Scan::Page { pattern, cursor })) {
        let has_lock =
            matches!(&reply, Reply::Keys { keys, cursor: None } if keys.contains(&"t:door".into()));
        assert!(has_lock, "{target}: {reply:?}");
    }
}
