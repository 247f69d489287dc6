//! Compares the copies of completion marks, which servers that can evict store among the fencing counters.

use std::thread;
use std::time::Duration;

use quorlock::testing::protocol::{
    Capabilities, Command, JobMark, RefusalKind, Release, Reply, SpentTicket,
};
use quorlock::testing::types::{Mode, TicketId};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

const EVICTING: Capabilities = Capabilities {
    may_evict: true,
    has_copies: true,
    ..DEFAULT_CAPABILITIES
};

fn mark_done(name: &str, ms: u64) -> Step {
    let (keys, mark) = (keys(name), TicketId::once());
    Step::Run(Command::MarkDone { keys, mark, ms })
}

fn evict(name: &str, mark: &TicketId) -> Step {
    Step::Remove(keys(name).ticket_mark(mark))
}

fn is_done(harness: &mut Harness, name: &str) -> bool {
    let (keys, mark, owner) = (keys(name), TicketId::once(), None);
    match harness.step(&Step::Run(Command::CheckDone { keys, mark, owner })) {
        Some(Reply::DoneFor(left)) => left.is_some(),
        other => panic!("{other:?}"),
    }
}

fn release_with(name: &str, by: u64, spent: SpentTicket) -> Step {
    Step::Run(Command::Release(Release {
        spent: Some(spent),
        ..release_of(name, by)
    }))
}

fn list(cursor: &str) -> Command {
    let keys = keys("door");
    Command::ListCopies {
        keys: keys.helper_as_mutex(keys.fence()),
        cursor: cursor.to_owned(),
    }
}

#[test]
fn copy_replaces_an_evicted_mark_until_it_expires_or_is_forgotten() {
    let harness = &mut Harness::new("copies", EVICTING);
    for is_full in [false, true] {
        let [a, b, short] = ["a", "b", "short"].map(|name| format!("{name}:{is_full}"));
        harness.run([Step::Full(false), acquire(&a, 1), Step::Full(is_full)]);
        let spent = SpentTicket::once(owner(1), LONG_MS);
        harness.run([
            release_with(&a, 1, spent),
            mark_done(&b, LONG_MS),
            mark_done(&short, 1),
        ]);
        thread::sleep(Duration::from_millis(5));
        assert!(!is_done(harness, &short));
        for name in [&a, &b] {
            // A later write must not shorten the copy.
            harness.run([evict(name, &TicketId::once()), mark_done(name, 1)]);
            assert!(is_done(harness, name));
            let (keys, owner, ms) = (keys(name), None, 0);
            harness.run([Step::Run(Command::ExpireMark { keys, owner, ms })]);
            assert!(!is_done(harness, name));
        }
    }
}

#[test]
fn adoption_is_refused_if_only_a_copy_shows_that_the_job_is_done() {
    let harness = &mut Harness::new("copies of tickets", EVICTING);
    let jobs = [None, Some(ticket(8)), Some(TicketId::once())];
    for (number, (job, is_rwlock)) in jobs
        .iter()
        .flat_map(|job| [(job, false), (job, true)])
        .enumerate()
    {
        let name = &format!("door{number}");
        let wrap = |step| {
            if is_rwlock {
                rwlock(Mode::Write, 1, step)
            } else {
                step
            }
        };
        let mut adoption = adopt(name, 1, 2, 9);
        if let Step::Run(Command::Adopt { job: mark, .. }) = &mut adoption {
            mark.clone_from(job);
        }
        let spent = SpentTicket {
            job: job.clone().map(|id| JobMark {
                id,
                retention_ms: LONG_MS,
            }),
            ..spent(9, 1, LONG_MS)
        };
        harness.run(
            [
                acquire(name, 1),
                adoption.clone(),
                release_with(name, 2, spent),
            ]
            .map(wrap),
        );
        harness.run(job.iter().chain([&ticket(9)]).map(|mark| evict(name, mark)));
        let reply = harness.step(&wrap(adoption));
        assert!(
            matches!(&reply, Some(Reply::Refused(refusal)) if refusal.kind == RefusalKind::Spent),
            "{reply:?}"
        );
    }
}

#[test]
fn listing_returns_every_copy_although_copies_are_deleted_between_pages() {
    let harness = &mut Harness::new("list copies", EVICTING);
    let name = |number: u64| format!("job{number:03}");
    harness.prepare((0..300).map(|number| mark_done(&name(number), LONG_MS + number)));
    let marks = |from: u64, to: u64| -> Vec<String> {
        (from..to)
            .map(|number| keys(&name(number)).ticket_mark(&TicketId::once()))
            .collect()
    };
    let mut cursors = Vec::new();
    for (target, reply) in harness.replies(&list("0")) {
        let Reply::Keys { keys, cursor } = reply else {
            panic!("{target}: {reply:?}")
        };
        assert_eq!(keys, marks(0, 250), "{target}");
        cursors.push(cursor.expect("another page"));
    }
    // Without the cursor's own copy, the listing starts again.
    for forgotten in [0..10, 10..250] {
        harness.prepare(forgotten.map(|number| {
            let (keys, owner, ms) = (keys(&name(number)), None, 0);
            Step::Run(Command::ExpireMark { keys, owner, ms })
        }));
        for (index, cursor) in cursors.iter().enumerate() {
            let (target, reply) = harness.replies(&list(cursor)).swap_remove(index);
            let keys = marks(250, 300);
            assert_eq!(reply, Reply::Keys { keys, cursor: None }, "{target}");
        }
    }
}

#[test]
fn one_job_deletes_many_expired_copies() {
    let harness = &mut Harness::new("expired copies", EVICTING);
    harness.prepare((0..20).map(|number| mark_done(&format!("job{number}"), 2_000)));
    thread::sleep(Duration::from_millis(2_050));
    harness.prepare([mark_done("kept", LONG_MS)]);
    let fence = keys("kept").fence();
    // This command lists the members of any sorted set.
    let keys = keys("kept").helper_as_mutex(fence);
    for (target, reply) in harness.replies(&Command::ReadAddresses { keys }) {
        let members = format!("{reply:?}");
        assert!(
            members.contains("kept") && !members.contains("job"),
            "{target}: {members}"
        );
    }
}
